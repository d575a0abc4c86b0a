"""Mailboxes as a whole: their names, rights, annotations and events, and the restoring of deleted mail."""
