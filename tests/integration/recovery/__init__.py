"""Tests of the ways back after a loss, with a real PostgreSQL."""
