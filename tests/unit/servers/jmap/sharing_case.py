"""The base of JMAP tests with a shared account."""

from typing import Any

from sora.core.mailbox.flags import FlagChangeMode
from sora.storage.interfaces.model import FlagChange
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase
from tests.unit.servers.user_api.user_api_case import BOB


def raw(number: int, root: int = 1) -> bytes:
    """Return a message of a thread."""
    new = RAW.replace(b"<1@", b"<%d.%d@" % (root, number))
    return new if number == 1 else b"References: <%d.1@example.org>\r\n" % root + new


class SharedAccountTestCase(JmapTestCase):
    """Bob has mail in two mailboxes, of which Ann may use one."""

    rights = "lrs"

    def setUp(self) -> None:
        super().setUp()
        self.bob = f"A{self.ids[BOB]}"
        self.bobs_token = self.sign_in(BOB)
        for number, mailbox in enumerate(("INBOX", "Plans", "Plans"), 1):
            self.call_ok("POST", f"/mailboxes/{mailbox}/messages", raw(number), token=self.bobs_token)
        if self.rights:
            self.share(self.rights)

    def call_as_sharee(self, name: str, **arguments: Any) -> Any:
        """Return what Ann's method call in Bob's account answers."""
        return self.method(name, accountId=self.bob, **arguments)

    def set_flags(self, name: str, uid: int, flags: int) -> None:
        """Give a message of Bob's flags."""
        row = self.successResultOf(self.store.mailboxes.find(self.ids[BOB], name))
        change = FlagChange((uid,), FlagChangeMode.ADD, flags, ())
        self.successResultOf(self.store.messages.store_flags(row.id, [change]))

    def session(self) -> Any:
        """Return the session object."""
        return self.http("GET", "/.well-known/jmap").json
