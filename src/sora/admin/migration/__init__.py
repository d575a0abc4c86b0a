"""The commands that import and export accounts and mail. `sora.migration` does the work."""
