"""The methods of an account's settings: passwords, forward, quotas, filter scripts and vacation reply."""
