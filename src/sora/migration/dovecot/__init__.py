"""Copies and moves users between the Dovecot on this host and sora, through `doveadm`."""
