"""Imports the aliases, lists and forwards of another mail host."""
