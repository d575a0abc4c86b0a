"""Tests of `sora.extraction`."""
