"""Tests of Sieve scripts for IMAP events (RFC 6785): actions, interrupted events, and event recording."""

from collections.abc import Sequence
from typing import Any

from twisted.internet.defer import Deferred, fail
from twisted.trial.unittest import SynchronousTestCase

from sora.aio import start
from sora.core.errors import BodyUnavailable, DatabaseUnavailable
from sora.core.ids import MailboxId
from sora.core.mailbox.flags import DELETED, SEEN, FlagChangeMode
from sora.jobs.mailbox_events import ATTEMPTS_MAX
from sora.mail.mailbox.event_recorder import MailboxEventRecorder
from sora.mail.passed_on import SUPPLIED_MARK
from sora.mail.selected.mailbox_state_cache import MailboxStateCache, OpenMailbox
from sora.mail.selected.message_changer import MessageChanger
from sora.storage.interfaces.mailbox_events import SCRIPT_ENTRY, EventCause, EventMessages
from sora.storage.interfaces.model import BodyRef, FlagChange, MailboxByName
from sora.storage.interfaces.outbox import OutgoingMessage
from tests.dialogs.script import Account, Dialog, make_numbered_message
from tests.dialogs.world import MemoryDialogServer

ANN = "ann@example.org"
TRACE = (
    b"Return-Path: <bob@example.net>\r\nDelivered-To: ann@example.org\r\n"
    b"Received: from client.example.net\r\n\tby mx.example.org\r\n"
)


class EventCase(SynchronousTestCase):
    """Ann with three messages in INBOX, and a mailbox Forward that names a script."""

    script = "keep;"

    def setUp(self) -> None:
        messages = [("INBOX", [], TRACE, make_numbered_message(number)) for number in (1, 2, 3)]
        scripts = {"mine": self.script.encode()}
        account = Account(ANN, "x", [], [("Forward", None, False), ("Other", None, False)], messages, scripts=scripts)
        self.world = MemoryDialogServer(Dialog("events", [account], {}, (), []))
        self.done(self.world.set_up())
        self.ann = self.world.ids[ANN]
        self.name("Forward", b"mine")
        self.changer = MessageChanger(self.world.shared.messages, self.world.notes)
        self.mailbox_states = MailboxStateCache(self.world.store.mailboxes, self.world.store.feed)

    def done(self, work: Any) -> Any:
        """Return what a coroutine returns, which waits for nothing."""
        return self.successResultOf(start(work))

    def name(self, mailbox: str, value: bytes | None) -> None:
        """Have a mailbox name a script, or none."""
        self.done(self.world.metadata.write(self.ann, mailbox, {SCRIPT_ENTRY: value}))

    def open(self, name: str) -> OpenMailbox:
        """Open a mailbox."""
        return self.done(self.mailbox_states.open(self.ann, name, claim_recent=False))  # type: ignore[no-any-return]

    def copy(self, *uids: int, to: str = "Forward") -> None:
        """Copy messages from INBOX, as a session does."""
        self.done(self.changer.copy(self.open("INBOX"), uids, MailboxByName(self.ann, to), ANN))

    def flags(self, name: str = "Forward") -> list[int]:
        """Return the flags of a mailbox's messages."""
        return list(self.done(self.world.store.mailboxes.open(self.ann, name, claim_recent=False)).columns.flags)

    def queue(self) -> list[OutgoingMessage]:
        """Return the mail that waits to be sent."""
        return self.done(self.world.store.outbox.list_messages())  # type: ignore[no-any-return]

    def failure(self) -> str | None:
        """Return why the script failed."""
        (row,) = self.done(self.world.store.scripts.list_script_rows(self.ann))
        return row.failure  # type: ignore[no-any-return]


class RedirectTests(EventCase):
    """What is copied into a mailbox is sent on."""

    script = 'require "copy"; redirect :copy "bob@example.com"; redirect "eve@example.com";'

    def test_imapsieve_uses_the_mailbox_owner_as_the_sender_when_it_redirects_a_message(self) -> None:
        self.copy(1)
        self.copy(1)
        self.done(self.world.events())
        sent = self.queue()
        self.assertEqual([one.recipient for one in sent], ["bob@example.com", "eve@example.com"] * 2)
        self.assertEqual({one.sender for one in sent}, {ANN})
        self.assertTrue(
            sent[0].head.startswith(SUPPLIED_MARK + b"Received: from client.example.net\r\n\tby mx.example.org\r\n")
        )
        self.assertNotIn(b"Return-Path", sent[0].head)
        self.assertEqual(self.flags(), [DELETED, DELETED])

    def test_retried_imapsieve_event_does_not_redirect_twice(self) -> None:
        self.copy(1, 2)
        store = self.world.store.messages.store_flags
        broken = iter([False, True])

        def breaks(*around: Any, **options: Any) -> Deferred[Any]:
            return fail(DatabaseUnavailable("away")) if next(broken, False) else store(*around, **options)

        self.patch(self.world.store.messages, "store_flags", breaks)
        self.done(self.world.events())
        self.assertEqual((len(self.queue()), self.flags()), (4, [0, 0]))
        self.world.clock.advance(20)
        self.done(self.world.events())
        self.assertEqual((len(self.queue()), self.flags()), (4, [DELETED, DELETED]))


class TraceTests(EventCase):
    """The script sees the header that the user sees."""

    script = """require ["fileinto", "copy", "editheader"];
        if address "delivered-to" "ann@example.org" {
            fileinto :copy "INBOX"; addheader "X-A" "b"; fileinto :copy "INBOX";
        }
    """

    def test_imapsieve_sees_the_trace_header_and_files_into_inbox_once(self) -> None:
        self.copy(1)
        self.done(self.world.events())
        self.assertEqual(len(self.flags("INBOX")), 4)


class NotifyTests(EventCase):
    """Notifications of a flag, as in the RFC's second example."""

    script = r"""
        require ["enotify", "imap4flags", "variables", "environment", "imapsieve"];
        if environment :matches "imap.mailbox" "*" { set "mailbox" "${1}"; }
        if allof (hasflag "\\Flagged", environment :contains "imap.changedflags" "\\Flagged") {
            notify :message "Important message in ${mailbox}" "mailto:tim@example.com";
        }
    """

    def test_imapsieve_can_notify_when_a_message_is_flagged(self) -> None:
        self.copy(1, 2)
        forward = self.open("Forward")
        for change, flags, uids in (
            (FlagChangeMode.ADD, 4, (1,)),
            (FlagChangeMode.ADD, 4 | SEEN, (1,)),
            (FlagChangeMode.REMOVE, 4, (1, 2)),
        ):
            self.done(self.changer.store(forward, [FlagChange(uids, change, flags, ())], ANN))
        self.done(self.world.events())
        (told,) = self.queue()
        self.assertEqual((told.recipient, told.sender), ("tim@example.com", "ann@example.org"))
        self.assertIn(b"Subject: Important message in Forward\r\n", told.head)
        self.assertEqual(self.flags(), [SEEN, 0])


class EventFailureTests(EventCase):
    """Events that cannot be carried out now, or never."""

    script = 'require "imap4flags"; addflag "\\\\Seen";'

    def test_imapsieve_retries_an_unreadable_message_a_limited_number_of_times(self) -> None:
        async def read(refs: Sequence[BodyRef]) -> dict[Any, Any]:
            return {ref.id: BodyUnavailable("away") for ref in refs}

        before = self.world.reader.read_bodies
        self.patch(self.world.reader, "read_bodies", lambda refs: start(read(refs)))
        self.copy(1)
        self.done(self.world.events())
        self.assertEqual(self.flags(), [0])
        self.world.clock.advance(20)
        self.patch(self.world.reader, "read_bodies", before)
        self.done(self.world.events())
        self.assertEqual(self.flags(), [SEEN])
        self.patch(self.world.reader, "read_bodies", lambda refs: start(read(refs)))
        self.copy(1)
        for _ in range(ATTEMPTS_MAX + 1):
            self.done(self.world.events())
            self.world.clock.advance(4_000)
        self.assertEqual(self.done(self.world.store.mailbox_events.claim(1, 1.0)), [])

    def test_imapsieve_runs_for_every_message_of_a_large_copy(self) -> None:
        box = self.open("INBOX")
        for _ in range(7):
            self.done(self.changer.copy(box, tuple(box.version.uids), box.row.id, ANN))
        self.copy(*self.open("INBOX").version.uids)
        self.done(self.world.events())
        self.assertEqual((len(self.flags()), set(self.flags())), (384, {SEEN}))


class UnsupportedScriptTests(EventCase):
    """A script for deliveries."""

    script = 'require ["vacation", "imap4flags"]; addflag "\\\\Seen";'

    def test_imapsieve_refuses_to_run_a_script_that_uses_the_vacation_extension(self) -> None:
        self.copy(1)
        self.done(self.world.events())
        self.assertEqual((self.failure(), self.flags()), ("it cannot run for IMAP events: it requires vacation", [0]))


class EventRecordingTests(EventCase):
    """Which mailboxes record events."""

    def setUp(self) -> None:
        super().setUp()
        self.asked: list[tuple[EventCause, list[EventMessages]]] = []
        add = self.world.store.mailbox_events.add

        def record_event(
            mailbox: MailboxId, cause: EventCause, touched: list[EventMessages], **options: Any
        ) -> Deferred[None]:
            self.asked.append((cause, touched))
            return add(mailbox, cause, touched, **options)

        self.patch(self.world.store.mailbox_events, "add", record_event)

    def test_imapsieve_events_are_recorded_only_for_mailboxes_with_a_script(self) -> None:
        self.copy(1, to="Other")
        self.assertEqual(self.asked, [])
        self.name("Other", b"mine")
        self.copy(1, to="Other")
        self.name("Other", None)
        self.copy(1, to="Other")
        self.assertEqual(self.asked, [(EventCause.COPY, [EventMessages((2,))])])

    def test_database_outage_makes_imapsieve_assume_that_a_mailbox_may_have_a_script(self) -> None:
        notes = MailboxEventRecorder(self.world.store.mailbox_events, self.world.store.feed)
        other = self.open("Other").row.id
        self.assertTrue(notes.may_have_script(other))
        self.done(notes.start())
        self.addCleanup(notes.stop)
        self.assertFalse(notes.may_have_script(other))
        self.done(self.world.store.annotations.write(self.open("Other").row.id, self.ann, {SCRIPT_ENTRY: b"mine"}))
        self.assertTrue(notes.may_have_script(other))
        self.done(self.world.store.annotations.write(self.open("Other").row.id, self.ann, {SCRIPT_ENTRY: None}))
        self.assertFalse(notes.may_have_script(other))
        away = fail(DatabaseUnavailable("away"))
        self.patch(self.world.store.mailbox_events, "find_scripted_mailboxes", lambda mailbox=None: away)
        self.world.store.feed.notify_lost()
        self.assertTrue(notes.may_have_script(other))

    def test_imapsieve_records_events_while_the_latest_question_about_a_mailbox_is_unanswered(self) -> None:
        other = self.open("Other").row.id
        answers: list[Deferred[dict[MailboxId, bool]]] = [Deferred(), Deferred()]
        unasked = iter(answers)
        self.patch(self.world.store.mailbox_events, "find_scripted_mailboxes", lambda mailbox: next(unasked))
        by_command, by_feed = (start(self.world.notes.reload_mailbox(other)) for _ in answers)
        answers[0].callback({other: True})
        self.successResultOf(by_command)
        self.assertTrue(self.world.notes.may_have_script(other))
        answers[1].callback({other: False})
        self.successResultOf(by_feed)
        self.assertFalse(self.world.notes.may_have_script(other))

    def test_imapsieve_groups_messages_with_the_same_flag_change_into_one_event(self) -> None:
        self.copy(1, 2, 3)
        self.asked.clear()
        forward = self.open("Forward")
        for flags, keywords, uids in ((SEEN, (), (1,)), (SEEN | 4, ("Work",), (1, 2, 3)), (SEEN, ("work",), (1, 2))):
            self.done(self.changer.store(forward, [FlagChange(uids, FlagChangeMode.ADD, flags, keywords)], ANN))
        self.assertEqual(
            self.asked,
            [
                (EventCause.FLAG, [EventMessages((1,), "\\Seen", "\\Seen")]),
                (
                    EventCause.FLAG,
                    [
                        EventMessages((1,), "\\Flagged Work", "\\Seen \\Flagged Work"),
                        EventMessages((2, 3), "\\Seen \\Flagged Work", "\\Seen \\Flagged Work"),
                    ],
                ),
            ],
        )
