"""The ways back after a loss: the journal, backups, restores, the reader of old catalogues, and the data check."""
