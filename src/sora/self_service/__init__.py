"""Lets users manage their own accounts over HTTP. Administrators use the same functions for any account."""
