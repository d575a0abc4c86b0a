"""Tells connected clients of new states, by Server-Sent Events or WebSocket."""
