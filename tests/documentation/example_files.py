"""The files that the manual's examples create."""

NEW_FILES = {
    "src/sora/servers/imap/echo.py",
    "src/sora/admin/commands/age.py",
    "src/sora/jobs/probe.py",
    "tests/unit/jobs/test_probe.py",
    "src/sora/storage/postgres/schema/deltas/NNNN_what.sql",
}
"""The files that readers are told to create."""
