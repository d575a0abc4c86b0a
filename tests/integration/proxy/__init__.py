"""Tests of the proxies before real and misbehaving backends."""
