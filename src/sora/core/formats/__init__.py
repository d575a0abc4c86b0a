"""Reads and writes general formats: text files, tables, JSON, sizes and durations."""
