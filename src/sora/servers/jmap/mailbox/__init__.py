"""The methods of mailboxes (RFC 8621 2), and their sharing."""
