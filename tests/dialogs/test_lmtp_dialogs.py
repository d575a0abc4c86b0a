"""Every dialog of tests/dialogs/lmtp: over the in-memory store, also octet by octet; over PostgreSQL and TCP."""

from twisted.trial import unittest

from tests.dialogs.every import every_dialog, run_in_memory, run_over_tcp
from tests.dialogs.script import Dialog
from tests.integration.database import DatabaseTests


@every_dialog("lmtp", over_memory=True)
class LmtpInMemoryTests(unittest.TestCase):
    """LMTP over memory."""

    piece: int | None = None

    async def run_dialog(self, dialog: Dialog) -> None:
        """Run one dialog."""
        await run_in_memory("lmtp", dialog, piece=self.piece)


class LmtpOctetByOctetTests(LmtpInMemoryTests):
    """The same dialogs in one-octet segments: no reply depends on the segmentation (case T4)."""

    piece = 1


@every_dialog("lmtp", over_memory=False)
class LmtpOverPostgresTests(DatabaseTests):
    """LMTP over PostgreSQL and TCP."""

    reuses_connections = True

    async def run_dialog(self, dialog: Dialog) -> None:
        """Run one dialog."""
        await run_over_tcp("lmtp", dialog, self.store)
