"""A long transaction in one mailbox, such as a large COPY, does not hold up the changes of other accounts."""

from collections.abc import Callable
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import deferLater

from sora.aio import start
from sora.core.errors import Busy
from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.storage.interfaces.accounts import AccountChangeScope
from sora.storage.interfaces.model import Actor, FlagChange, MailboxByName, NewMailbox
from sora.storage.postgres.connection import batch, lock_turns
from sora.storage.postgres.connection.database_client import DatabaseTransaction
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.requester import UserSignIn, current_sign_in
from tests.contract.mail import new_message
from tests.integration.database import DatabaseTests, server
from tests.support.metric_values import read_metric
from tests.support.waiting import poll_until

RECORD_LOCK_WAITS = """
CREATE TABLE lock_waits (operation text, wait text);
CREATE FUNCTION record_lock_wait() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO lock_waits VALUES (TG_OP, current_setting('lock_timeout'));
    RETURN NULL;
END $$;
CREATE TRIGGER record_lock_wait AFTER INSERT OR UPDATE ON messages EXECUTE FUNCTION record_lock_wait();
"""
RECORD_STATEMENTS = RECORD_LOCK_WAITS.replace("current_setting('lock_timeout')", "current_query()")
WAITING = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
ACTOR = Actor(None, "anna@example.org", "imap", "session")
READ = FlagChange((1,), FlagChangeMode.ADD, SEEN, ())


class LockedMailboxTests(DatabaseTests):
    pool_max = 4

    async def _set_up(self) -> None:
        self.patch(batch, "_COMMIT_PATIENCE", 0.0)
        await super()._set_up()
        self.locked, self.other = [await self.create_inbox(name) for name in ("anna", "bert")]

    async def create_inbox(self, name: str) -> MailboxId:
        account = await self.store.accounts.create(f"{name}@example.org", "hash", [NewMailbox("INBOX")])
        inbox = (await self.store.mailboxes.find(account, "INBOX")).id
        await self.store.messages.insert([new_message(inbox)])
        return inbox

    async def assert_other_mailbox_is_served(self, change: Callable[[MailboxId], Deferred[Any]]) -> None:
        connection = server().connect(self.settings.name)
        self.addCleanup(connection.close)
        connection.cursor().execute("BEGIN; SELECT FROM mailboxes WHERE id = %s FOR NO KEY UPDATE", (self.locked,))
        waiting = []
        for _ in range(3):
            waiting.append(change(self.locked))
            # Each gets the turns in which it would become a batch of its own.
            for _ in range(5):
                await deferLater(reactor, 0)
        answered: list[Any] = []
        for one in waiting:
            one.addBoth(answered.append)
        await change(self.other)
        self.assertEqual(answered, [])
        connection.cursor().execute("COMMIT")
        await gatherResults(waiting)
        self.assertEqual([type(answer) for answer in answered], [list] * 3)

    async def assert_batch_leaves_the_locked_mailbox(self, change: Callable[[MailboxId], Deferred[Any]]) -> None:
        others = [self.other, *[await self.create_inbox(f"user{at}") for at in range(16)]]
        connection = server().connect(self.settings.name)
        self.addCleanup(connection.close)
        connection.cursor().execute("BEGIN; SELECT FROM mailboxes WHERE id = %s FOR NO KEY UPDATE", (self.locked,))
        timeouts = read_metric("sora_mailbox_lock_timeouts_total", protocol="all", lock_type="write")
        mark = self.board.read_mark(())
        boxes = [*others[:5], self.locked, *others[5:], self.locked]
        # All are requested in one turn, so they form one batch.
        changes = [change(mailbox) for mailbox in boxes]
        waiting = [changes.pop(), changes.pop(5)]
        await gatherResults(changes, consumeErrors=True)
        await change(self.other)
        self.assertEqual([one.called for one in waiting], [False, False])
        self.assertEqual(self.board.read_mark(()), mark, "all cached answers were dropped")
        connection.cursor().execute("COMMIT")
        (later,), (earlier,) = await gatherResults(waiting)
        self.assertLessEqual(earlier.modseq, later.modseq)
        self.assertEqual(read_metric("sora_mailbox_lock_timeouts_total", protocol="all", lock_type="write"), timeouts)

    async def test_deliveries_in_one_batch_with_a_locked_mailbox_are_stored_at_once_and_once(self) -> None:
        await self.assert_batch_leaves_the_locked_mailbox(lambda box: self.store.messages.insert([new_message(box)]))
        counts = dict(self.sql("SELECT id, messages FROM mailboxes"))
        self.assertEqual((counts.pop(self.locked), counts.pop(self.other), set(counts.values())), (3, 3, {2}))

    async def test_flags_in_one_batch_with_a_locked_mailbox_are_stored_at_once(self) -> None:
        change = FlagChange((1,), FlagChangeMode.ADD, SEEN, ())
        await self.assert_batch_leaves_the_locked_mailbox(lambda box: self.store.messages.store_flags(box, [change]))
        self.assertEqual(self.sql("SELECT sum(unseen) FROM mailboxes"), [(0,)])

    async def test_batches_wait_for_a_lock_as_long_as_their_batcher_says(self) -> None:
        self.patch(batch.RequestBatcher, "choose_lock_wait", lambda _, limit: 7_000)
        self.sql(RECORD_LOCK_WAITS)
        self.addCleanup(self.sql, "DROP FUNCTION record_lock_wait CASCADE; DROP TABLE lock_waits")
        boxes, messages = (self.locked, self.other), self.store.messages
        change = FlagChange((1,), FlagChangeMode.ADD, SEEN, ())
        # All are requested in one turn. The first of each kind may leave at once, alone.
        await gatherResults([messages.insert([new_message(box)]) for box in boxes * 2])
        await gatherResults([messages.store_flags(box, [change]) for box in boxes * 2])
        waits = self.sql("SELECT DISTINCT operation FROM lock_waits WHERE wait = '7s' ORDER BY 1")
        self.assertEqual(waits, [("INSERT",), ("UPDATE",)])

    async def test_first_batch_has_no_mail_in_the_text_that_postgresql_logs(self) -> None:
        store = await self.open()
        self.sql(RECORD_STATEMENTS)
        self.addCleanup(self.sql, "DROP FUNCTION record_lock_wait CASCADE; DROP TABLE lock_waits")
        messages = [new_message(box) for box in (self.locked, self.other) * 2]
        await gatherResults([store.messages.insert([message]) for message in messages])
        [(text,)] = self.sql("SELECT DISTINCT wait FROM lock_waits WHERE wait ~ 'add_messages_in_batch'")
        self.assertFalse(messages[-1].body.hash.hex() in text)

    async def test_delivery_is_stored_while_a_delivery_and_an_append_wait_for_another_mailbox(self) -> None:
        [(owner,)] = self.sql("SELECT account_id FROM mailboxes WHERE id = %s", (self.locked,))
        targets = iter([self.locked, MailboxByName(owner, "INBOX"), self.locked, self.other])
        await self.assert_other_mailbox_is_served(lambda _: self.store.messages.insert([new_message(next(targets))]))

    async def test_delivery_is_stored_while_several_wait_for_another_mailbox(self) -> None:
        await self.assert_other_mailbox_is_served(lambda mailbox: self.store.messages.insert([new_message(mailbox)]))

    async def test_flag_is_stored_while_several_changes_wait_for_another_mailbox(self) -> None:
        change = FlagChange((1,), FlagChangeMode.ADD, SEEN, ())
        await self.assert_other_mailbox_is_served(lambda mailbox: self.store.messages.store_flags(mailbox, [change]))


class LockTurnTests(DatabaseTests):
    """Twelve requests wait for Anna's rows, in a process with two connections."""

    pool_max = 2

    async def _set_up(self) -> None:
        await super()._set_up()
        self.store = await self.open(lock_timeout=60.0, min_connections=2)
        self.anna, self.locked = await self.create_account("anna")
        self.bert, self.other = await self.create_account("bert")

    async def create_account(self, name: str) -> tuple[AccountId, MailboxId]:
        account = await self.store.accounts.create(f"{name}@example.org", "hash", [NewMailbox("INBOX")])
        inbox = (await self.store.mailboxes.find(account, "INBOX")).id
        await self.store.messages.insert([new_message(inbox) for _ in range(12)])
        return account, inbox

    def lock(self, account: AccountId) -> Callable[[], object]:
        """Lock an account with its mailboxes, and return the function that ends the lock."""
        connection = server().connect(self.settings.name)
        self.addCleanup(connection.close)
        connection.cursor().execute(
            "BEGIN; SELECT FROM accounts AS a JOIN mailboxes ON account_id = a.id WHERE a.id = %s FOR NO KEY UPDATE",
            (account,),
        )
        return lambda: connection.cursor().execute("COMMIT")

    async def assert_only_they_wait(self, request: Callable[[int], Deferred[Any]]) -> None:
        unlock, answered = self.lock(self.anna), list[Any]()
        timeouts = read_metric("sora_mailbox_lock_timeouts_total", protocol="all", lock_type="write")
        waiting = [request(number).addBoth(lambda result: answered.append(1) or result) for number in range(1, 13)]
        await poll_until(lambda: self.sql(WAITING) != [(0,)], "a request waits in PostgreSQL")
        await self.store.messages.insert([new_message(self.other)])
        await self.store.messages.store_flags(self.other, [READ])
        await self.store.mailboxes.create(self.bert, NewMailbox("New"))
        self.assertEqual(answered, [])
        unlock()
        await gatherResults(waiting, consumeErrors=True)
        self.assertEqual(read_metric("sora_mailbox_lock_timeouts_total", protocol="all", lock_type="write"), timeouts)

    async def test_moves_wait_without_connections_and_are_done_once(self) -> None:
        target = (await self.store.mailboxes.create(self.anna, NewMailbox("Old"))).id
        await self.assert_only_they_wait(lambda uid: self.store.messages.move(self.locked, [uid], target, ACTOR))
        self.assertEqual(self.sql("SELECT messages, uid_next FROM mailboxes WHERE id = %s", (target,)), [(12, 13)])

    async def test_selects_that_claim_recent_wait_without_connections(self) -> None:
        await self.assert_only_they_wait(lambda _: self.store.mailboxes.open(self.anna, "INBOX", claim_recent=True))

    async def test_refreshes_that_claim_recent_wait_without_connections(self) -> None:
        await self.assert_only_they_wait(lambda _: self.store.mailboxes.read_changes(self.locked, 0, claim_recent=True))

    async def test_creations_of_mailboxes_wait_without_connections(self) -> None:
        await self.assert_only_they_wait(lambda number: self.store.mailboxes.create(self.anna, NewMailbox(f"{number}")))

    async def test_deliveries_to_different_locked_mailboxes_do_not_stop_the_batcher(self) -> None:
        boxes = [(await self.store.mailboxes.create(self.anna, NewMailbox(f"{number}"))).id for number in range(13)]
        await self.assert_only_they_wait(lambda number: self.store.messages.insert([new_message(boxes[number])]))
        self.assertEqual(self.sql("SELECT count(*) FROM messages WHERE mailbox_id = ANY (%s)", (boxes,)), [(12,)])

    async def test_transactions_on_mailboxes_wait_without_connections(self) -> None:
        await self.assert_only_they_wait(
            lambda _: self.store.transact(
                lambda store: store.messages.insert_all_or_none([new_message(self.locked)]), locking=[self.locked]
            )
        )
        self.assertEqual(self.sql("SELECT messages FROM mailboxes WHERE id = %s", (self.locked,)), [(24,)])

    async def test_transactions_on_an_account_wait_without_connections(self) -> None:
        scope = AccountChangeScope(account=self.anna)
        await self.assert_only_they_wait(
            lambda _: self.store.change_accounts(lambda store: store.scripts.list_script_rows(self.anna), scope)
        )

    async def occupy_the_turn(self) -> None:
        unlock = self.lock(self.anna)
        waiting = self.store.mailboxes.create(self.anna, NewMailbox("Late"))
        self.addCleanup(lambda: unlock() or waiting)
        await poll_until(lambda: self.sql(WAITING) == [(1,)], "the request waits in PostgreSQL")

    async def test_request_for_a_short_lock_does_not_wait_for_the_turn_of_a_long_one(self) -> None:
        await self.occupy_the_turn()
        unlock, counters = self.lock(self.bert), self.store.pool.counters
        before, waiting = counters.rolled_back, self.store.mailboxes.create(self.bert, NewMailbox("New"))
        await poll_until(lambda: counters.rolled_back > before + 1, "it has given up twice")
        unlock()
        self.assertEqual((await waiting).name, "New")

    async def test_without_a_turn_deferred_triggers_give_up_a_lock_early_but_the_commit_does_not(self) -> None:
        self.sql(
            RECORD_LOCK_WAITS.partition("CREATE TRIGGER")[0]
            + """CREATE CONSTRAINT TRIGGER late AFTER INSERT ON messages INITIALLY DEFERRED FOR EACH ROW
                 EXECUTE FUNCTION record_lock_wait()"""
        )
        self.addCleanup(self.sql, "DROP FUNCTION record_lock_wait CASCADE; DROP TABLE lock_waits")
        await self.occupy_the_turn()
        await self.store.messages.insert([new_message(self.other)])
        self.assertEqual(self.sql("SELECT wait FROM lock_waits"), [("5ms",)])
        self.assertEqual(await self.store.database.fetch("SHOW lock_timeout"), [("1min",)])

    async def test_transaction_without_a_turn_outlasts_the_lock_of_a_table_that_it_uses_for_the_first_time(
        self,
    ) -> None:
        await self.occupy_the_turn()
        connection, counters = server().connect(self.settings.name), self.store.pool.counters
        self.addCleanup(connection.close)
        connection.cursor().execute("BEGIN; LOCK TABLE stuck_items")
        statement, before = SqlStatement("SELECT count(*) FROM stuck_items"), counters.rolled_back
        self.patch(lock_turns, "_PAUSE_MAX", 0.0)
        waiting = self.store.database.transact(lambda transaction: transaction.fetch(statement))
        await poll_until(lambda: waiting.called or counters.rolled_back > before + 10, "it has given up many times")
        connection.cursor().execute("COMMIT")
        self.assertEqual(await waiting, [(0,)])

    async def test_first_delivery_without_a_turn_has_no_mail_in_the_text_that_postgresql_logs(self) -> None:
        self.store = await self.open(lock_timeout=60.0, min_connections=2)
        self.sql(RECORD_STATEMENTS)
        self.addCleanup(self.sql, "DROP FUNCTION record_lock_wait CASCADE; DROP TABLE lock_waits")
        await self.occupy_the_turn()
        message = new_message(self.other)
        await self.store.messages.insert([message])
        [(text,)] = self.sql("SELECT wait FROM lock_waits")
        self.assertFalse(message.body.hash.hex() in text)

    async def test_transaction_that_waits_for_a_connection_still_knows_its_sign_in(self) -> None:
        async def read_sign_in(_: DatabaseTransaction) -> UserSignIn | None:
            return current_sign_in.get()

        async def ask_as(sign_in: UserSignIn) -> UserSignIn | None:
            current_sign_in.set(sign_in)
            return await self.store.database.transact(read_sign_in)

        sign_ins = [UserSignIn(str(number), 1, None) for number in range(5)]
        self.assertEqual(await gatherResults([start(ask_as(one)) for one in sign_ins]), sign_ins)

    async def test_all_requests_for_a_lock_that_never_ends_are_refused(self) -> None:
        store = await self.open(lock_timeout=0.1)
        self.lock(self.anna)
        for waiting in [store.mailboxes.create(self.anna, NewMailbox(f"{number}")) for number in range(3)]:
            await self.assertFailure(waiting, Busy)
        await store.mailboxes.create(self.bert, NewMailbox("New"))
