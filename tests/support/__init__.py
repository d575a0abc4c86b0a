"""The kit of all suites: servers, clients, stores and ways to wait. docs/develop/tests.md shows its use."""
