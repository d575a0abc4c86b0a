"""Reads what the object store knows of a lost time, for restores, rebuilds and a server that starts after one."""
