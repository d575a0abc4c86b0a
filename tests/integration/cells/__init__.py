"""Tests of several cells, and of moves between them."""
