"""The dialogue of `sora-admin quickstart`. `sora.host.setup` plans and makes the changes."""
