"""`sora-admin doctor`: runs the checks of `sora.host.checks`, and prints their findings."""
