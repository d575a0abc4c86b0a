"""How commands call the operations of the HTTP API: in a server, on this host or another, or in their own process."""
