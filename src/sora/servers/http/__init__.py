"""The HTTP server, and what the APIs and pages on it share, such as signing a browser in."""
