"""Reads stored messages: their bodies, their parts, and the cached answers about them."""
