"""Tests of the server as a whole: its start, its processes and its cluster."""
