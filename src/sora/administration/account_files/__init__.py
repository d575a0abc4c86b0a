"""Reads the files from which accounts are imported."""
