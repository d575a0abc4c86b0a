"""Serves the operations of `administration` over HTTP."""
