"""The methods of address books and contact cards (RFC 9610)."""
