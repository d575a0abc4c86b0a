"""The dialogs whose clients have already signed in give the same responses through a proxy."""

from twisted.trial import unittest

from tests.dialogs.every import every_dialog
from tests.dialogs.proxied import run_behind_proxy
from tests.dialogs.script import Dialog


@every_dialog("imap", over_tcp=True, begun=True)
class ImapBehindAProxyTests(unittest.TestCase):
    """IMAP."""

    async def run_dialog(self, dialog: Dialog) -> None:
        """Run one dialog."""
        await run_behind_proxy("imap", dialog)


@every_dialog("lmtp", over_tcp=True, begun=True)
class LmtpBehindAProxyTests(unittest.TestCase):
    """LMTP."""

    async def run_dialog(self, dialog: Dialog) -> None:
        """Run one dialog."""
        await run_behind_proxy("lmtp", dialog)
