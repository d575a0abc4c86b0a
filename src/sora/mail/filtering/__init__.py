"""Runs filter scripts, and turns their actions into copies, redirects and automatic messages."""
