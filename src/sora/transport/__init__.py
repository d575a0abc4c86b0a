"""Moves bytes to and from other hosts: the transport of all connections, and the clients of TLS and HTTP."""
