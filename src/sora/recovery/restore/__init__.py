"""Loads a saved database, and merges the mail of one database into another."""
