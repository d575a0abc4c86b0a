"""Every dialog of tests/dialogs/lmtp: over transports in memory, also octet by octet; and over TCP."""

from twisted.trial import unittest

from tests.dialogs.every import every_dialog, run_in_memory, run_over_tcp
from tests.dialogs.script import Dialog
from tests.integration.database import DatabaseTests


@every_dialog("lmtp")
class LmtpInMemoryTests(unittest.TestCase):
    """LMTP over transports in memory."""

    piece: int | None = None

    async def run_dialog(self, dialog: Dialog) -> None:
        """Run one dialog."""
        await run_in_memory("lmtp", dialog, piece=self.piece)


class LmtpOctetByOctetTests(LmtpInMemoryTests):
    """The same dialogs in one-octet segments: no reply depends on the segmentation (case T4)."""

    piece = 1


@every_dialog("lmtp", over_tcp=True)
class LmtpOverTcpTests(DatabaseTests):
    """LMTP over TCP, with a store that runs on the reactor."""

    reuses_connections = True

    async def run_dialog(self, dialog: Dialog) -> None:
        """Run one dialog."""
        await run_over_tcp("lmtp", dialog, self.store)
