"""The name of `self_service` in the manual of sora 1.1."""
