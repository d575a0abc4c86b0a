"""Tests of the command line and the HTTP API, with backups, imports and rebuilds."""
