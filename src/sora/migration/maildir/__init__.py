"""Imports Maildirs of Dovecot, Courier and other servers into accounts, and exports accounts as Maildirs."""
