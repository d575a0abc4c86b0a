"""Brings accounts and mail from other systems into sora, and exports them: Maildirs, mail files and IMAP servers."""
