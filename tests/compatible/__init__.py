"""Compares the behaviour of a released commit with that of the checkout: `make test-compatible`."""
