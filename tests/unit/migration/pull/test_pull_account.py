"""Tests of pulling an account from another IMAP server, including retries of unreadable messages."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from sora.mail.account_report import AccountReport
from sora.migration.pull import pull_account
from sora.migration.pull.pull_account import LATE_UID_GAP, AccountPull, PullOptions
from sora.migration.pull.remote import (
    NOT_ASKED_TEXT,
    FetchedMessages,
    FetchedSummaries,
    RemoteHungUp,
    RemoteMailboxStatus,
)
from sora.migration.pull.remote_answers import RemoteMailbox, RemoteMessageSummary
from tests.unit.migration.maildir.account import ANN, AccountCase

NOON = datetime(2026, 1, 5, 12, tzinfo=UTC)


class FakeRemoteServer:
    """Another server, with the UIDs of each mailbox; it cannot read some messages, and gives up after `patience`."""

    has_gmail_labels = False

    def __init__(self, **mailboxes: Sequence[int]) -> None:
        self.uids = {name.encode(): list(uids) for name, uids in mailboxes.items()}
        self.bad: set[int] = set()
        self.patience = 99
        self.closed = b""
        self.size = 30

    def list_subscribed(self) -> frozenset[bytes]:
        return frozenset(self.uids)

    def list_mailboxes(self) -> Any:
        return [RemoteMailbox(name, "/", frozenset()) for name in self.uids], []

    def open_mailbox(self, mailbox: RemoteMailbox) -> RemoteMailboxStatus:
        if mailbox.wire_name == self.closed:
            raise RemoteHungUp("it hung up")
        uids = self.uids[mailbox.wire_name]
        return RemoteMailboxStatus(7, max(uids, default=0) + 1, len(uids))

    def fetch_new_summaries(self, mailbox: RemoteMailbox, uid_from: int) -> FetchedSummaries:
        return self.fetch_summaries(mailbox, [uid for uid in self.uids[mailbox.wire_name] if uid >= uid_from])

    def fetch_summaries(self, mailbox: RemoteMailbox, uids: Sequence[int]) -> FetchedSummaries:
        remote_server = self.uids[mailbox.wire_name]
        return FetchedSummaries(
            [RemoteMessageSummary(uid, self.size, (), NOON) for uid in uids if uid in remote_server]
        )

    def fetch_flags(self, mailbox: RemoteMailbox, upto: int, since: int) -> dict[int, tuple[str, ...]]:
        return {uid: () for uid in self.uids[mailbox.wire_name] if uid <= upto}

    def fetch_messages(self, mailbox: RemoteMailbox, uids: Sequence[int]) -> FetchedMessages:
        fetched = FetchedMessages()
        for uid in uids:
            if len(fetched.errors) >= self.patience:
                fetched.skipped_uids.append(uid)
            elif uid in self.bad:
                fetched.errors[uid] = "it is damaged"
            else:
                fetched.bodies[uid] = b"Subject: %b %d\r\n\r\n" % (mailbox.wire_name, uid)
        return fetched


class PullCase(AccountCase):
    """An account into which mail comes from elsewhere."""

    def pull(self, remote_server: FakeRemoteServer, **options: Any) -> AccountReport:
        """Pull once, and return the report."""
        run = self.make_run()
        importer = run.make_importer(self.account)
        report = AccountReport(ANN, "ann at old.example")
        chosen = PullOptions(**{"size_max": 1_000} | options)
        self.get_result(AccountPull(run, importer, remote_server, chosen, report).pull_account())  # type: ignore[arg-type]
        return report

    def uids(self, name: str = "INBOX") -> list[int]:
        """Return the UIDs of a mailbox here."""
        opened = self.get_result(self.store.mailboxes.open(self.account.id, name, claim_recent=False))
        return list(opened.columns.uids)


class FailedMessageTests(PullCase):
    """Messages that cannot be taken over at once."""

    def test_import_from_an_imap_server_reports_damaged_messages_and_retries_them_next_time(self) -> None:
        remote_server = FakeRemoteServer(INBOX=range(1, 6))
        remote_server.bad = {2, 4}
        for messages in (3, 0):
            report = self.pull(remote_server)
            named = ["INBOX, UID 2: it is damaged", "INBOX, UID 4: it is damaged"]
            self.assertEqual((report.messages, report.problems), (messages, named))
        remote_server.bad = {4}
        self.assertEqual(self.pull(remote_server).messages, 1)
        remote_server.uids[b"INBOX"].remove(4)
        self.assertEqual(self.pull(remote_server).problems, [])
        self.assertEqual(len(self.uids()), 4)

    def test_repeated_import_from_an_imap_server_postpones_the_messages_that_failed_before(self) -> None:
        remote_server = FakeRemoteServer(INBOX=range(1, 11))
        remote_server.bad, remote_server.patience = set(range(1, 7)), 3
        report = self.pull(remote_server)
        self.assertEqual((report.messages, report.problems[-1]), (0, f"INBOX, UIDs 4:10: {NOT_ASKED_TEXT}"))
        self.assertEqual(self.pull(remote_server).problems[-1], f"INBOX, UIDs 7:10,1:3: {NOT_ASKED_TEXT}")
        self.assertEqual(self.pull(remote_server).messages, 4)

    def test_import_from_an_imap_server_assigns_a_higher_uid_when_it_retries_a_failed_message(self) -> None:
        remote_server = FakeRemoteServer(INBOX=range(1, 4))
        remote_server.bad = {2}
        self.pull(remote_server, preserve_uids=True)
        remote_server.bad = set()
        remote_server.uids[b"INBOX"].append(4)
        self.pull(remote_server, preserve_uids=True)
        self.assertEqual(self.uids(), [1, 3, 4, 5 + LATE_UID_GAP])

    def test_import_from_an_imap_server_fetches_a_skipped_message_after_the_size_limit_is_raised(self) -> None:
        remote_server = FakeRemoteServer(INBOX=[1])
        remote_server.size = 2_000
        self.assertIn("2000 octets", self.pull(remote_server).problems[0])
        self.assertEqual(self.pull(remote_server, size_max=3_000).messages, 1)

    def test_import_from_an_imap_server_continues_after_a_mailbox_that_cannot_be_opened(self) -> None:
        remote_server = FakeRemoteServer(INBOX=[1], Work=[1])
        remote_server.closed = b"INBOX"
        report = self.pull(remote_server)
        self.assertEqual((report.messages, report.problems), (1, ["INBOX: it hung up"]))

    def test_import_from_an_imap_server_merges_two_mailboxes_whose_names_decode_the_same(self) -> None:
        remote_server = FakeRemoteServer(**{"Caf&AOk-": [1, 2], "Café": [1, 2]})
        self.assertEqual(self.pull(remote_server).messages, 4)
        self.assertEqual((self.pull(remote_server).messages, len(self.uids("Café"))), (0, 4))


class RepeatedReportTests(SynchronousTestCase):
    """The output of a continuous pull."""

    def test_continuous_import_from_an_imap_server_reports_the_same_problem_only_once(self) -> None:
        told: list[list[str]] = []
        known: dict[str, list[str]] = {}
        for problems in ([], [], ["a"], ["a"], ["a", "b"], []):
            report = AccountReport(ANN, "there", problems=list(problems))
            pull_account._report_news(lambda one: told.append(one.problems), known, report)
        self.assertEqual(told, [[], ["a"], ["a", "b"]])
