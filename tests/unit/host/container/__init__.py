"""Tests of `sora.host.container`."""
