"""The seeded test of the whole system (docs/develop/system-test.md)."""
