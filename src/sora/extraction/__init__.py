"""Reads the text of documents, in a confined process for each file."""
