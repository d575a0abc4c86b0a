"""The state of many shared mailboxes is computed with pauses."""

from types import SimpleNamespace
from typing import Any

from twisted.trial import unittest

from sora import aio
from sora.core.mailbox.rights import ALL_RIGHTS, RightsGrant
from sora.servers.jmap.mailbox.mailboxes import make_known_mailboxes
from sora.storage.interfaces.grants import DomainPrincipal, MailboxShare


class SharedView:
    """What the state needs of an account whose mailboxes are shared with 30 people each."""

    def __init__(self, count: int) -> None:
        row = SimpleNamespace(name="x", special_use=None, subscribed=True, rights=ALL_RIGHTS, sort_order=None)
        shares = [MailboxShare(1, DomainPrincipal("x", id), RightsGrant(ALL_RIGHTS)) for id in range(1, 31)]
        self.mailboxes = dict.fromkeys(range(count), SimpleNamespace(position=None, row=row))
        self.shares = dict.fromkeys(range(count), shares)


class PauseTests(unittest.SynchronousTestCase):
    def count_pauses(self, view: Any) -> int:
        pauses = []

        async def pause() -> None:
            pauses.append(None)

        self.assertEqual(len(self.successResultOf(aio.start(make_known_mailboxes(view, pause)))), len(view.mailboxes))
        return len(pauses)

    def test_only_many_shares_pause_and_only_the_first_time(self) -> None:
        many = SharedView(330)
        self.assertEqual([self.count_pauses(view) for view in (SharedView(10), many, many)], [0, 19, 0])
