"""Tests of transports, TLS and certificates on real sockets."""
