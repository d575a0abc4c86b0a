"""A mailbox that a session has open: its state, the changes to its messages, and POP3's maildrop."""
