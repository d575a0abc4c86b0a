"""Reads and renews what is derived from a stored message: its description, and its texts for searches."""
