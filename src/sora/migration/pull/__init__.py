"""Copies mail from another IMAP server, once or repeatedly."""
