"""Search criteria, sort keys, and the signatures that exclude most messages from a search."""
