"""The session view, compared with a client that keeps a plain list, after random changes."""

from array import array

from hypothesis import strategies as st
from twisted.trial import unittest

from sora.core.mailbox import version
from sora.core.mailbox.flags import FlagChangeMode
from sora.core.mailbox.uidset import STAR, UidSet
from sora.core.mailbox.version import MailboxVersion
from sora.core.mailbox.view import ExpungePolicy, OwnStoreChange, SessionView
from tests.property.examples import check_property

ACTIONS = st.lists(
    st.tuples(
        st.sampled_from(["arrive", "expunge", "flag", "allowed", "forbidden", "own", "own silent", "reread", "fetch"]),
        st.integers(0, 1_000),
        st.integers(1, 3),
        st.integers(0, 31),
    ),
    max_size=60,
)

MANY = st.sampled_from((1, 16))
"""Values of `version._MANY`: the number of UIDs from which on the code looks for a contiguous range."""


class Server:
    """A mailbox as plain dictionaries, and the version that is kept up to date from it."""

    def __init__(self, count: int) -> None:
        self.modseq = 1
        self.next = 1
        self.mail: dict[int, tuple[int, int]] = {}
        for _ in range(count):
            self.mail[self.next] = (0, 1)
            self.next += 1
        self.version = self.build_version()

    def build_version(self) -> MailboxVersion:
        return MailboxVersion(self.modseq, **self.columns())

    def columns(self):
        return {
            "uids": array("I", self.mail),
            "flags": array("B", [bits for bits, _ in self.mail.values()]),
            "modseqs": array("Q", [modseq for _, modseq in self.mail.values()]),
            "keywords": {uid: (f"k{bits}",) for uid, (bits, _) in self.mail.items() if bits & 16},
        }

    def change(self, uids, gone=()):
        self.modseq += 1
        chosen = [uid for uid in uids]
        self.version = self.version.apply(
            self.modseq,
            uids=array("I", chosen),
            flags=array("B", [self.mail[uid][0] for uid in chosen]),
            modseqs=array("Q", [self.mail[uid][1] for uid in chosen]),
            keywords={uid: (f"k{self.mail[uid][0]}",) for uid in chosen if self.mail[uid][0] & 16},
            vanished=gone,
        )

    def arrive(self, many):
        fresh = list(range(self.next, self.next + many))
        self.next += many
        self.mail.update({uid: (0, self.modseq + 1) for uid in fresh})
        self.change(fresh)

    def pick(self, at, many):
        uids = list(self.mail)
        return sorted(set(uids[(at + step) % len(uids)] for step in range(many))) if uids else []

    def expunge(self, at, many):
        gone = self.pick(at, many)
        for uid in gone:
            del self.mail[uid]
        if gone:
            self.change([], gone)

    def flag(self, uids, bits):
        uids = [uid for uid in uids if uid in self.mail and self.mail[uid][0] != bits]
        self.mail.update({uid: (bits, self.modseq + 1) for uid in uids})
        if uids:
            self.change(uids)

    def reread(self):
        self.modseq += 1
        self.version = self.version.replace(self.modseq, **self.columns())


class ViewFollower:
    """A client's state as derived from the responses: a list of UIDs and their flags."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.view = SessionView(server.version, recent_from=server.next // 2 + 1)
        self.list = list(server.version.uids)
        self.flags = {uid: server.mail[uid][0] for uid in self.list}

    def apply_updates(self, expunges: ExpungePolicy) -> set[int]:
        """Follow the announcements; return the UIDs whose flags they name."""
        news = self.view.update(self.server.version, expunges)
        assert expunges is ExpungePolicy.ALLOWED or not news.expunged
        assert list(news.vanished) == sorted(self.list[number - 1] for number in news.expunged)
        for number in news.expunged:
            self.list.pop(number - 1)
        if news.exists is not None:
            assert news.exists > len(self.list)
            known = set(self.list)
            self.list += [uid for uid in self.view.uids[len(self.list) : news.exists] if uid not in known]
            assert len(self.list) == news.exists
            for uid in self.list:
                self.flags.setdefault(uid, self.view.flags(uid))
        for number, uid in news.changed:
            assert self.list[number - 1] == uid
            self.flags[uid] = self.view.flags(uid)
        assert bool(news) == bool(news.expunged or news.changed or news.exists or news.recent is not None)
        return {uid for _, uid in news.changed}

    def store(self, uids, bits, *, silent):
        """Replace the flags of messages that the client knows, as STORE does."""
        named = [uid for uid in uids if uid in self.server.mail and uid in self.flags]
        self.server.flag(named, bits)
        modseqs = [self.server.mail[uid][1] for uid in named]
        own = OwnStoreChange(named, modseqs, FlagChangeMode.REPLACE, bits)
        answered = self.view.record_store(own, version=self.server.version, silent=silent)
        for uid in named:
            self.flags[uid] = bits
        for number, uid in answered:
            assert self.list[number - 1] == uid
            self.flags[uid] = self.view.flags(uid)
        if not silent:
            assert [uid for _, uid in answered] == named
        self.apply_updates(ExpungePolicy.FORBIDDEN)

    def fetch(self, since):
        """Take the flags of the messages that changed after a MODSEQ, as FETCH with CHANGEDSINCE does."""
        view, mail = self.view, self.server.mail
        was_aligned = view.aligned_version is not None
        view.take_flags(self.server.version)
        assert list(view.uids) == self.list
        assert view.aligned_version is not None or not was_aligned
        changed = view.select_changed_since(view.select_messages(UidSet(((1, STAR),)), by_uid=False), since)
        fetched = [uid for uid in changed.uids if uid in mail]
        assert fetched == [uid for uid in self.list if uid in mail and mail[uid][1] > since]
        for uid in self.list:
            assert view.facts(uid)[:2] == mail[uid] if uid in mail else view.flags(uid) == self.flags[uid]
        searched = view.make_columns(self.server.version)
        assert list(zip(searched.flags, searched.modseqs, strict=True)) == [view.facts(uid)[:2] for uid in self.list]
        self.flags.update({uid: view.flags(uid) for uid in fetched})
        view.record_fetch(view.find_unannounced_changes(changed))
        assert self.apply_updates(ExpungePolicy.FORBIDDEN).isdisjoint(fetched)

    def check(self) -> None:
        view = self.view
        assert view.count == len(self.list)
        assert list(view.uids) == self.list == sorted(self.list)
        everything = [(number, uid) for number, uid in enumerate(self.list, 1)]
        assert list(view.select_messages(UidSet(((1, STAR),)), by_uid=False)) == everything
        assert list(view.select_messages(UidSet(((STAR, 1),)), by_uid=True)) == everything
        assert view.recent == sum(uid >= view.recent_from for uid in self.list)
        for number, uid in everything:
            assert view.find_number(uid) == number
            assert view.uid_at(number) == uid
            assert view.flags(uid) == self.flags[uid]
            assert view.keywords(uid) == ((f"k{self.flags[uid]}",) if self.flags[uid] & 16 else ())


# Covers P3 of docs/develop/test-cases.md.
class ViewModelTests(unittest.SynchronousTestCase):
    @check_property(100, st.integers(0, 6), ACTIONS, MANY)
    def test_two_imap_sessions_agree_with_a_reference_model_of_the_mailbox(self, count, actions, many):
        self.patch(version, "_MANY", many)
        server = Server(count)
        clients = [ViewFollower(server), ViewFollower(server)]
        for what, at, count, bits in actions:
            client = clients[at % 2]
            if what == "arrive":
                server.arrive(count)
            elif what == "expunge":
                server.expunge(at, count)
            elif what == "flag":
                server.flag(server.pick(at, count), bits)
            elif what == "reread":
                server.reread()
            elif what == "fetch":
                client.fetch(max(server.modseq - bits, 0))
                client.check()
            elif what in ("own", "own silent"):
                client.store(server.pick(at, count), bits, silent=what == "own silent")
                client.check()
            else:
                client.apply_updates(ExpungePolicy.ALLOWED if what == "allowed" else ExpungePolicy.FORBIDDEN)
                client.check()
        for client in clients:
            client.apply_updates(ExpungePolicy.ALLOWED)
            client.check()
            assert client.list == list(server.mail)
            assert client.flags.items() >= {uid: bits for uid, (bits, _) in server.mail.items()}.items()
            assert client.view.uids is server.version.uids

    @check_property(50, st.integers(0, 6), ACTIONS, MANY)
    def test_incrementally_updated_mailbox_version_equals_one_built_from_scratch(self, count, actions, many):
        self.patch(version, "_MANY", many)
        server = Server(count)
        first = server.version
        before = (first.uids[:], first.flags[:], first.modseqs[:], dict(first.keywords))
        for what, at, count, bits in actions:
            if what == "arrive":
                server.arrive(count)
            elif what == "expunge":
                server.expunge(at, count)
            elif what == "flag":
                server.flag(server.pick(at, count), bits)
        fresh = server.build_version()
        for name in ("modseq", "uids", "flags", "modseqs", "keywords"):
            assert getattr(server.version, name) == getattr(fresh, name), name
        assert before == (first.uids, first.flags, first.modseqs, first.keywords)
