"""Asks the operating system: files, the clock, and the destination of the log."""
