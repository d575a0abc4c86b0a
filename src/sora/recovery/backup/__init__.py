"""Makes backups, and keeps them in a directory or bucket."""
