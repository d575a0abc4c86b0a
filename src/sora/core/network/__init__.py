"""Listening addresses, other servers, the clients behind proxies, and the TLS of connections that sora opens."""
