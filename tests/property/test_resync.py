"""Case V6: VANISHED (EARLIER) is complete for any known UIDs, after any expunges, moves and copies back."""

import re

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.core.mailbox.flags import DELETED, FlagChangeMode
from sora.storage.interfaces.model import Actor, FlagChange, MailboxByName
from tests.dialogs.connections import MemoryClient
from tests.dialogs.script import Account, Dialog, make_numbered_message
from tests.dialogs.world import MemoryDialogServer
from tests.model.qresync_cache import parse_vanished
from tests.property.imap_client import ImapClient
from tests.support.long import long_test

USER = "anna@example.org"
FIRST = 6
ACTIONS = st.lists(
    st.tuples(
        st.sampled_from(["arrive", "expunge", "move away", "move within", "bring back", "flag", "forget", "look"]),
        st.integers(0, 100),
        st.integers(1, 4),
    ),
    max_size=25,
)


class History:
    """A mailbox with random changes, and the states that a client may have cached."""

    def __init__(self) -> None:
        self.world = MemoryDialogServer(Dialog("v6", [Account(USER, "tide", [], [("Away", None, False)])], {}, (), []))
        self.moments: list[tuple[int, set[int]]] = []
        """Pairs of a MODSEQ and the UIDs that existed then."""

    async def begin(self) -> None:
        await self.world.set_up()
        self.store = self.world.store
        self.account = self.world.ids[USER]
        self.actor = Actor(self.account, USER, "imap", "s")
        self.inbox = (await self.store.mailboxes.find(self.account, "INBOX")).id
        self.away = (await self.store.mailboxes.find(self.account, "Away")).id
        for number in range(FIRST):
            await self.act("arrive", number, 1)
        await self.act("look", 0, 1)

    async def uids(self, name: str = "INBOX") -> list[int]:
        opened = await self.store.mailboxes.open(self.account, name, claim_recent=False)
        return list(opened.columns.uids)

    async def act(self, what: str, at: int, many: int) -> None:
        uids, messages = await self.uids("Away" if what == "bring back" else "INBOX"), self.store.messages
        chosen = tuple(sorted({uids[(at + step) % len(uids)] for step in range(many)})) if uids else ()
        match what:
            case "arrive":
                await self.world._insert(self.world.dialog.accounts[0], "INBOX", [], b"", make_numbered_message(at))
            case "look":
                row = await self.store.mailboxes.find(self.account, "INBOX")
                self.moments.append((row.highest_modseq, set(uids)))
            case "forget":
                # The grace period ends, so the tombstones are collected.
                self.world.advance(1)
                await self.store.bodies.collect_garbage(grace=0.0, generation=1e9, limit=1000)
            case "move away":
                await messages.move(self.inbox, chosen, self.away, self.actor)
            case "move within":
                await messages.move(self.inbox, chosen, MailboxByName(self.account, "INBOX"), self.actor)
            case "bring back":
                await messages.move(self.away, chosen, self.inbox, self.actor)
            case _:
                flag = DELETED if what == "expunge" else 1 << at % 3
                await messages.store_flags(self.inbox, [FlagChange(chosen, FlagChangeMode.ADD, flag, ())])
                if what == "expunge":
                    await messages.expunge(self.inbox, chosen, self.actor)


async def check_resync(actions, subset, step, *, known: bool) -> None:
    """Resynchronize from each cached state by SELECT and by FETCH. `known`: the worker has the mailbox open."""
    history = History()
    await history.begin()
    factory = history.world.imap()
    before = await connect_with_qresync(history, factory)
    if known:
        await before.ok(b"SELECT INBOX")
    for action in actions:
        await history.act(*action)
    there = set(await history.uids())
    validity = (await history.store.mailboxes.find(history.account, "INBOX")).uid_validity
    for modseq, uids in history.moments:
        asked = sorted(uids)[subset % 3 :: step] if subset else sorted(uids)
        named = b" " + b",".join(b"%d" % uid for uid in asked) if asked and subset else b""
        client = await connect_with_qresync(history, factory)
        told = await client.ok(b"SELECT INBOX (QRESYNC (%d %d%b))" % (validity, modseq, named))
        if asked:
            check(told, set(asked), there, complete=bool(named))
        await client.ok(b"SELECT INBOX")
        told = await client.ok(b"UID FETCH 1:* (FLAGS) (CHANGEDSINCE %d VANISHED)" % modseq)
        check(told, uids, there, complete=False)


async def connect_with_qresync(history: History, factory) -> ImapClient:
    client = ImapClient(MemoryClient(factory, history.world.clock))
    await client.answer()
    await client.ok(b"LOGIN anna@example.org tide")
    await client.ok(b"ENABLE QRESYNC")
    return client


def check(told, asked, there, *, complete: bool) -> None:
    """Check that VANISHED names exactly those requested UIDs that no longer exist."""
    gone = {uid for line in told if (found := parse_vanished(line)) is not None for uid in found[1]}
    assert gone & asked == asked - there, (told, asked, there)
    assert not gone & there
    assert not complete or gone <= asked
    last = [line for line in told if re.match(rb"\* (VANISHED|\d+ FETCH)", line)]
    assert last == sorted(last, key=lambda line: b"VANISHED" not in line)


class ResyncTests(unittest.SynchronousTestCase):
    # Covers V6 of docs/develop/test-cases.md.
    @settings(deadline=None, max_examples=12, suppress_health_check=[HealthCheck.too_slow])
    @given(ACTIONS, st.integers(0, 3), st.integers(1, 3), st.booleans())
    def test_qresync_reports_every_expunged_uid_as_vanished(self, actions, subset, step, known):
        self.successResultOf(Deferred.fromCoroutine(check_resync(actions, subset, step, known=known)))

    @long_test
    @settings(deadline=None, max_examples=60, suppress_health_check=[HealthCheck.too_slow])
    @given(ACTIONS, st.integers(0, 3), st.integers(1, 3), st.booleans())
    def test_qresync_reports_every_expunged_uid_in_more_histories(self, actions, subset, step, known):
        self.successResultOf(Deferred.fromCoroutine(check_resync(actions, subset, step, known=known)))
