"""Imports mail from files that mail programs write: mbox, .eml and .emlx, also in folders and archives."""
