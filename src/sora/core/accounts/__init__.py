"""The names and states of accounts and organisations, and the ways into an account."""
