"""The methods of Emails, threads and search snippets (RFC 8621 3 to 5)."""
