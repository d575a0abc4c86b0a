"""Tests of `sora.recovery` that need no database."""
