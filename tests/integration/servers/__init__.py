"""Tests of the protocols and of sign-ins, over sockets and PostgreSQL."""
