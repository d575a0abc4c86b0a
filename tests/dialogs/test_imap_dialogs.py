"""Every dialog of tests/dialogs/imap: over the in-memory store, also octet by octet; over PostgreSQL and TCP."""

from twisted.trial import unittest

from tests.dialogs.every import every_dialog, run_in_memory, run_over_tcp
from tests.dialogs.script import Dialog
from tests.integration.database import DatabaseTests


@every_dialog("imap", over_memory=True)
class ImapInMemoryTests(unittest.TestCase):
    """IMAP over memory."""

    piece: int | None = None

    async def run_dialog(self, dialog: Dialog) -> None:
        """Run one dialog."""
        await run_in_memory("imap", dialog, piece=self.piece)


class ImapOctetByOctetTests(ImapInMemoryTests):
    """The same dialogs in one-octet segments: no response depends on the segmentation (case T4)."""

    piece = 1


@every_dialog("imap", over_memory=False)
class ImapOverPostgresTests(DatabaseTests):
    """IMAP over PostgreSQL and TCP."""

    reuses_connections = True

    async def run_dialog(self, dialog: Dialog) -> None:
        """Run one dialog."""
        await run_over_tcp("imap", dialog, self.store)
