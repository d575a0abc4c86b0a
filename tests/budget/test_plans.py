"""Query plans of the hot statements: none may scan a big table sequentially.

A database with many mailboxes is filled and analysed. Each operation then runs through the store, and PostgreSQL's
statistics show whether a big table was scanned. They include the statements inside functions.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from twisted.internet.defer import Deferred

from sora.core.ids import AccountId, BodyId, MailboxId, ModSeq, Uid
from sora.core.mailbox.flags import DELETED, SEEN, FlagChangeMode
from sora.core.mailbox.uidset import UidSet
from sora.core.search import criteria as keys
from sora.core.search.criteria import SearchCriteria
from sora.storage.interfaces.model import Actor, FetchWant, FlagChange, MailboxByName, NewMailbox, RetryCheck
from tests.contract.mail import new_message
from tests.integration.database import DatabaseTests
from tests.support.long import long_test

ACCOUNTS: Final = 1_000
PER_MAILBOX: Final = 25
RUNS: Final = 7
BIG: Final = ("messages", "bodies", "body_texts", "mailboxes", "tombstones", "staged_bodies", "accounts", "addresses")
WRITTEN: Final = ("messages", "bodies", "body_texts", "mailboxes", "tombstones", "staged_bodies", "private_readers")
FILL: Final = """
TRUNCATE accounts, bodies CASCADE;
INSERT INTO accounts (id) SELECT n FROM generate_series(1001, 1000 + {accounts}) AS n;
INSERT INTO addresses SELECT 'u' || id || '@example.org', id, true FROM accounts;
INSERT INTO addresses SELECT 'a' || n || id || '@example.org', id, false FROM accounts, generate_series(1, 4) AS n;
INSERT INTO secrets (account_id, hash) SELECT id, 'x' FROM accounts;
INSERT INTO mailboxes (id, account_id, name, uid_next, highest_modseq, messages, unseen, recent_from, size)
SELECT account.id * 10 + n, account.id, name, {per} + 1, {per}, {per}, {per}, {per} + 1, {per} * 2000
  FROM accounts AS account, unnest(ARRAY['INBOX', 'Sent', 'Trash', 'Drafts']) WITH ORDINALITY AS u (name, n);
INSERT INTO bodies (id, scope, hash, size, object_key, stored, thread, envelope, structure, body, header, subject,
                    base_subject, sort_from, sort_to, sort_cc, display_from, display_to, preview)
SELECT n, 'domain/example.org', sha256(int8send(n)), 2000, 'k' || n, false, n, repeat('e', 300)::bytea,
       repeat('s', 120)::bytea, '', repeat('h', 500)::bytea, 's', 's', 'f', 't', '', 'f', 't', repeat('p', 100)
  FROM generate_series(1, {accounts} * {per}) AS n;
INSERT INTO body_texts SELECT id, true, '{{}}', 'h', 'b' FROM bodies;
INSERT INTO staged_bodies (body_id, size, data) SELECT id, 40, repeat('d', 40)::bytea FROM bodies;
INSERT INTO messages (mailbox_id, uid, body_id, modseq, email_id, thread_id, internal_date, size, flags, trace)
SELECT account.id * 10 + 1, uid, (account.id - 1001) * {per} + uid, uid, 1, 1, now(), 2000, 0, ''
  FROM accounts AS account, generate_series(1, {per}) AS uid;
INSERT INTO tombstones (mailbox_id, uid, modseq, account_id, body_id, email_id, thread_id, internal_date, save_date,
                        size, flags, trace, how, who_address, protocol, session)
SELECT mailbox_id + 1, uid, uid, mailbox_id / 10, body_id, 1, 1, now(), now(), 2000, 0, '', 'expunge', '', '', ''
  FROM messages;
SELECT setval(pg_get_serial_sequence(t, 'id'), 1000000) FROM unnest(ARRAY['accounts', 'mailboxes', 'bodies']) AS t;
ANALYZE;
"""
CLAIMED: Final = 8
BURST: Final = """
INSERT INTO bodies (id, scope, hash, size, object_key, stored, thread, envelope, structure, body, header, subject,
                    base_subject, sort_from, sort_to, sort_cc, display_from, display_to, preview)
SELECT n, 'domain/example.org', sha256(int8send(n)), 40, 'k' || n, false, n,
       '', '', '', '', '', '', '', '', '', '', '', ''
  FROM generate_series(1, 1000) AS n;
INSERT INTO staged_bodies (body_id, size, data) SELECT id, 40, repeat('d', 40)::bytea FROM bodies;
"""
CLAIM: Final = f"""
SELECT count(*) FROM claim_due_uploads('{{}}', {CLAIMED}, 1000000, 60, 0, 0);
SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'staged_bodies'
"""  # noqa: S608
PACKED: Final = 128
RECORD_PACK: Final = f"""
SELECT announce_pack('p', 60);
SELECT record_pack('p', array_agg(n::bigint), array_agg('k' || n), array_agg('p/' || n), NULL, 60)
  FROM generate_series({PACKED}, 1, -1) AS n;
SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'bodies'
"""  # noqa: S608


class PlanTests(DatabaseTests):
    """Operations of the store in a database with many mailboxes."""

    # With one connection, its statistics cover all statements.
    pool_max = 1
    needs_new_database = True

    async def _set_up(self) -> None:
        await super()._set_up()
        self.require_exact_statistics()
        fill = FILL.replace("{accounts}", str(ACCOUNTS)).replace("{per}", str(PER_MAILBOX)).replace("{{}}", "{}")
        self.load_rows(f"{fill} SELECT pg_stat_force_next_flush()")
        self.account = AccountId(1200)
        self.inbox = MailboxId(12_001)
        self.actor = Actor(self.account, "u1200@example.org", "imap", "s")
        self.address = "u1200@example.org"

    async def count_sequential_scans(self) -> dict[str, int]:
        """Return how often each big table was read from end to end."""
        await self.flush_statistics()
        rows = self.sql("SELECT relname, seq_scan FROM pg_stat_user_tables WHERE relname = ANY (%s)", (list(BIG),))
        return dict(rows)

    def operations(self) -> dict[str, Callable[[], Any]]:
        """Return the frequent operations by name."""
        return {
            **self.list_lookup_operations(),
            **self.list_read_operations(),
            **self.list_change_operations(),
            **self.list_delivery_operations(),
        }

    def list_lookup_operations(self) -> dict[str, Callable[[], Any]]:
        """Return the operations that find, open and refresh accounts and mailboxes."""
        accounts, mailboxes = self.store.accounts, self.store.mailboxes
        return {
            "list the first accounts": lambda: accounts.list_accounts(limit=20),
            "list the last accounts": lambda: accounts.list_accounts(limit=20, after="u199"),
            "list accounts of a domain": lambda: accounts.list_accounts(limit=20, after="u11", domain="example.org"),
            "a recipient's room": lambda: self.store.accounts.read_rooms(
                [self.address, "nobody@example.org", "a@example.net"]
            ),
            "a domain is sought": lambda: accounts.has_domain("example.org"),
            "a domain that is not ours is sought": lambda: accounts.has_domain("example.net"),
            "login": lambda: accounts.find_login_account(self.address),
            "recipients": lambda: accounts.find_recipients([self.address, "u1300@example.org"]),
            "listing": lambda: mailboxes.read_listing(self.account),
            "find": lambda: mailboxes.find(self.account, "INBOX"),
            "open": lambda: mailboxes.open(self.account, "INBOX", claim_recent=False),
            "open and claim": lambda: mailboxes.open(self.account, "INBOX", claim_recent=True),
            "some changes": lambda: mailboxes.read_changes(self.inbox, ModSeq(PER_MAILBOX - 5)),
            "changes and claim": lambda: mailboxes.read_changes(self.inbox, ModSeq(PER_MAILBOX - 5), claim_recent=True),
            "no changes": lambda: mailboxes.read_changes(self.inbox, ModSeq(2**40)),
        }

    def list_read_operations(self) -> dict[str, Callable[[], Any]]:
        """Return the operations that read and search messages."""
        messages, bodies = self.store.messages, self.store.bodies
        uids = [*range(1, PER_MAILBOX + 1)]
        listing = FetchWant.INTERNAL_DATE | FetchWant.SIZE | FetchWant.ENVELOPE | FetchWant.STRUCTURE

        def search(step: keys.Step) -> Deferred[Any]:
            return messages.search(self.inbox, SearchCriteria((step,)), recent_from=Uid(1), uid_max=PER_MAILBOX)

        return {
            "a listing": lambda: messages.fetch(self.inbox, uids, listing),
            "sizes": lambda: messages.fetch(self.inbox, uids, FetchWant.SIZE),
            "references": lambda: messages.fetch(self.inbox, uids, FetchWant.BODY_REF),
            "columns": lambda: messages.fetch_columns(self.inbox, uids, listing),
            "columns of many": lambda: messages.fetch_columns(self.inbox, range(1, 200), listing),
            "references of many": lambda: messages.fetch(self.inbox, range(1, 200), FetchWant.BODY_REF),
            "locations of many": lambda: messages.locate_bodies(self.inbox, range(1, 200)),
            "a location": lambda: messages.locate_bodies(self.inbox, [7]),
            "a header": lambda: messages.fetch(self.inbox, [7], FetchWant.HEADER),
            "staged bytes": lambda: bodies.read_staged([BodyId(n) for n in range(100, 120)]),
            "by size": lambda: search(keys.SizeCriterion(keys.SearchRelation.LARGER, 1000)),
            "by text": lambda: search(keys.TextCriterion(keys.SearchField.TEXT, "b")),
            "by subject": lambda: search(keys.TextCriterion(keys.SearchField.SUBJECT, "b")),
            "by UID": lambda: search(keys.UidCriterion(UidSet(((1, 5),)))),
        }

    def list_change_operations(self) -> dict[str, Callable[[], Any]]:
        """Return the operations that change flags, and copy, move and expunge messages."""
        messages = self.store.messages
        uids = tuple(range(1, 11))
        trash = MailboxByName(self.account, "Trash")
        one = iter(range(11, PER_MAILBOX))
        last = iter(range(PER_MAILBOX, 11, -1))

        async def expunge() -> None:
            await messages.store_flags(self.inbox, [FlagChange((uid := next(one),), FlagChangeMode.ADD, DELETED, ())])
            await messages.expunge(self.inbox, [uid], self.actor)

        return {
            "add a flag": lambda: messages.store_flags(
                self.inbox, [FlagChange(uids, FlagChangeMode.ADD, SEEN, ("Work",))]
            ),
            "replace flags": lambda: messages.store_flags(
                self.inbox, [FlagChange(uids, FlagChangeMode.REPLACE, 0, ())]
            ),
            "copy": lambda: messages.copy(self.inbox, uids, trash),
            "move": lambda: messages.move(self.inbox, [next(last)], trash, self.actor),
            "expunge": expunge,
            "expunge nothing": lambda: messages.expunge(self.inbox, None, self.actor),
        }

    def list_delivery_operations(self) -> dict[str, Callable[[], Any]]:
        """Return the operations that insert messages and upload their bodies."""
        bodies = self.store.bodies
        line = "Delivered-To: u1200@example.org"

        def deliver(mailbox: Any, retry_check: RetryCheck | None = None) -> Deferred[Any]:
            new = new_message(mailbox, trace=line.encode(), retry_check=retry_check)
            return self.store.messages.insert([new])

        async def upload() -> None:
            for one in await bodies.claim_uploads(10, 60.0):
                await bodies.record_uploads([one.ref.id])

        return {
            "deliver": lambda: deliver(self.inbox),
            "deliver once": lambda: deliver(self.inbox, RetryCheck(line, 60.0)),
            "append": lambda: deliver(MailboxByName(self.account, "INBOX")),
            "upload": upload,
        }

    @long_test
    async def test_frequent_database_operations_never_scan_a_big_table_sequentially(self) -> None:
        scanning = {}
        before = await self.count_sequential_scans()
        for name, operation in self.operations().items():
            # Often enough for a generic plan to be chosen.
            for _ in range(RUNS):
                await operation()
            after = await self.count_sequential_scans()
            if grown := {table: after[table] - before[table] for table in BIG if after[table] > before[table]}:
                scanning[name] = grown
            before = after
        self.assertEqual(scanning, {})
        # The statistics do show a sequential scan.
        await self.store.pool.query("SELECT count(*) FROM messages WHERE size = 1")
        self.assertEqual((await self.count_sequential_scans())["messages"], before["messages"] + 1)


class YoungDatabaseTests(DatabaseTests):
    """A database that was last analysed while it had one message."""

    pool_max = 1
    needs_new_database = True

    async def count_scanned_messages(self) -> int:
        await self.flush_statistics()
        return int(self.sql("SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = 'messages'")[0][0])

    @long_test
    async def test_copy_store_and_expunge_of_many_messages_do_not_scan_the_table(self) -> None:
        account = await self.store.accounts.create("anna@example.org", "hash", [NewMailbox("INBOX")])
        inbox, messages = (await self.store.mailboxes.find(account, "INBOX")).id, self.store.messages
        actor = Actor(account, "anna@example.org", "imap", "s")
        await messages.insert([new_message(inbox)])
        self.sql("ANALYZE messages")
        uids, scanned = [Uid(1)], {}
        while len(uids) < 1_000:
            first = (await self.store.mailboxes.find(account, "INBOX")).uid_next
            copies = [Uid(uid) for uid in range(first, first + 2 * len(uids))]
            spare = copies[len(uids) :]
            for name, operation in (
                ("copy", partial(messages.copy, inbox, uids, inbox)),
                ("copy again", partial(messages.copy, inbox, uids, inbox)),
                (
                    "store",
                    partial(messages.store_flags, inbox, [FlagChange(spare, FlagChangeMode.ADD, DELETED, ("A",))]),
                ),
                ("expunge", partial(messages.expunge, inbox, spare, actor)),
            ):
                before = await self.count_scanned_messages()
                await operation()
                scanned[name] = await self.count_scanned_messages() - before
            uids += copies[: len(uids)]
        self.assertEqual(self.sql("SELECT count(*) FROM messages"), [(len(uids),)])
        self.assertEqual(scanned, dict.fromkeys(scanned, 0))


class CheckConstraintTests(DatabaseTests):
    """The schema of an empty database."""

    async def test_frequently_written_tables_have_no_check_constraints(self) -> None:
        """PostgreSQL parses a CHECK for each statement that writes to its table, which costs as much as the row."""
        checked = "SELECT conname FROM pg_constraint WHERE contype = 'c' AND conrelid::regclass::text = ANY (%s)"
        self.assertEqual(self.sql(checked, (list(WRITTEN),)), [])
        self.assertNotEqual(self.sql(checked, (["accounts"],)), [])


class QueueTests(DatabaseTests):
    """The upload queue, which is usually empty but long after a burst of mail."""

    needs_new_database = True

    @long_test
    async def test_upload_job_reads_few_rows_from_a_long_queue(self) -> None:
        self.sql(BURST)
        self.sql("DELETE FROM staged_bodies WHERE body_id < 1000")
        self.sql("VACUUM ANALYZE staged_bodies")
        self.sql("DELETE FROM bodies")
        self.sql(BURST)
        [(read,)] = self.sql(CLAIM)
        self.assertLessEqual(read, 4 * CLAIMED)

    @long_test
    async def test_recording_a_pack_reads_only_its_bodies_after_a_burst_of_mail(self) -> None:
        self.sql(BURST)
        self.sql("UPDATE bodies SET stored = true; ANALYZE bodies; UPDATE bodies SET stored = false")
        [(read,)] = self.sql(RECORD_PACK)
        self.assertLessEqual(read, 3 * PACKED)
        self.assertEqual(self.sql("SELECT count(*) FROM bodies WHERE stored AND object_key = 'p/' || id"), [(PACKED,)])
