"""The continuous integration. It uses only the standard library, because it starts before any installation."""
