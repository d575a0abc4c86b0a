"""A store with one account, for the tests of the mail use cases."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock

from sora.aio import start
from sora.core.ids import MailboxId
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.mail.selected.mailbox_state_cache import MailboxStateCache
from sora.storage.interfaces.model import Actor, MailboxRow
from tests.contract.mail import new_message
from tests.support.blocking_store import BlockingStore
from tests.support.memory_objects import MemoryObjects
from tests.support.uncached_reader import UncachedBodyReader


class RecordingProxy:
    """Wraps a store: records the calls, and delays the answers of the methods in `holding`."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner
        self.calls: list[str] = []
        self.holding: set[str] = set()
        self.waiting: list[Deferred[Any]] = []
        self.failing: dict[str, Exception] = {}
        """Errors raised once a method has done its work: the answer was lost."""

    def __getattr__(self, name: str) -> Any:
        if name in ("make_unchanged_check", "has_changes_after"):
            return getattr(self._inner, name)

        def call(*args: Any, **kwargs: Any) -> Any:
            self.calls.append(name)
            answer = getattr(self._inner, name)(*args, **kwargs)
            if name in self.failing:
                error = self.failing.pop(name)
                answer.addCallback(lambda _: (_ for _ in ()).throw(error))
            if name in self.holding:
                gate: Deferred[Any] = Deferred()
                self.waiting.append(gate)
                return gate.addCallback(lambda _: answer)
            return answer

        return call

    def release(self) -> None:
        """Let one held answer go."""
        self.waiting.pop(0).callback(None)


class MailFixture:
    """A store with one account, its readers and caches, and shortcuts for tests."""

    def __init__(self, test: Any, **mailbox_states: Any) -> None:
        self.test = test
        clock = Clock()
        self.store = BlockingStore(clock)
        self.objects = MemoryObjects(clock)
        self.reader = UncachedBodyReader(self.store.bodies, self.objects)
        self.mailboxes = RecordingProxy(self.store.mailboxes)
        self.messages = RecordingProxy(self.store.messages)
        self.mailbox_states = MailboxStateCache(self.mailboxes, self.store.feed, **mailbox_states)
        self.account = self.get_result(self.store.accounts.create("alice@example.org", "x", DEFAULT_MAILBOXES))
        self.actor = Actor(self.account, "alice@example.org", "imap", "s1")

    def get_result(self, work: Any) -> Any:
        """Return the result of work that has already completed."""
        return self.test.successResultOf(start(work))

    def row(self, name: str) -> MailboxRow:
        return self.get_result(self.store.mailboxes.find(self.account, name))

    def id(self, name: str) -> MailboxId:
        return self.row(name).id

    def deliver(self, *raws: bytes | None, name: str = "INBOX", **around: Any) -> list[int]:
        mailbox = self.id(name)
        new = [new_message(mailbox, raw, **around) for raw in raws or (None,)]
        return [one.uid for one in self.get_result(self.store.messages.insert(new))]

    def expunge(self, uid: int) -> None:
        """Remove a message from INBOX, as another process would whose notification has not arrived yet."""
        self.store.feed.is_muted = True
        self.get_result(self.store.messages.remove(self.id("INBOX"), [uid], self.actor))
        self.store.feed.is_muted = False

    def set_subject(self, uid: int, subject: str) -> None:
        """Change the subject by which a message of INBOX is found and sorted, without notifying any process."""
        [(body,)] = self.store.sql(
            "SELECT body_id FROM messages WHERE mailbox_id = %s AND uid = %s", (self.id("INBOX"), uid)
        )
        self.store.sql("UPDATE bodies SET base_subject = %s WHERE id = %s", (subject, body))
        self.store.sql(
            "UPDATE body_texts SET fields = fields || jsonb_build_object('subject', %s) WHERE body_id = %s",
            (subject, body),
        )

    def open(self, name: str = "INBOX", *, claim_recent: bool = True) -> Any:
        return self.get_result(self.mailbox_states.open(self.account, name, claim_recent=claim_recent))
