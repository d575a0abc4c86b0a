"""Tests of the operations of the HTTP API, the admin page and the command line."""
