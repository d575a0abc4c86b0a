"""Every dialog of tests/dialogs/imap: over transports in memory, also octet by octet; and over TCP."""

from twisted.trial import unittest

from tests.dialogs.every import every_dialog, run_in_memory, run_over_tcp
from tests.dialogs.script import Dialog
from tests.integration.database import DatabaseTests
from tests.support.long import long_test


@every_dialog("imap")
class ImapInMemoryTests(unittest.TestCase):
    """IMAP over transports in memory."""

    piece: int | None = None

    async def run_dialog(self, dialog: Dialog) -> None:
        """Run one dialog."""
        await run_in_memory("imap", dialog, piece=self.piece)


# Covers T4 of docs/develop/test-cases.md.
@long_test
class ImapOctetByOctetTests(ImapInMemoryTests):
    """The same dialogs in one-octet segments: no response depends on the segmentation (case T4)."""

    piece = 1


@every_dialog("imap", over_tcp=True)
class ImapOverTcpTests(DatabaseTests):
    """IMAP over TCP, with a store that runs on the reactor."""

    reuses_connections = True

    async def run_dialog(self, dialog: Dialog) -> None:
        """Run one dialog."""
        await run_over_tcp("imap", dialog, self.store)
