"""The tests of the store on PostgreSQL, with one module for each interface."""
