"""Events of webhooks share the fate of their mail in restores and fail-overs, and no restored mail is announced."""

from sora.recovery.journal import content, names
from sora.recovery.states import DatabaseState
from tests.contract.mail import message, new_message
from tests.integration.recovery.installation import ANN, BOB, InstallationCase
from tests.support.long import long_test

HIDDEN = "hiddenhidden"


class EventCase(InstallationCase):
    async def fill_installation(self) -> None:
        await self.store.webhooks.add_receiver("crm", f"http://127.0.0.1:9/{HIDDEN}", HIDDEN, ["message.delivered"], [])
        await self.deliver_with_event("first")
        self.moment = await self.write_journal()

    async def deliver_with_event(self, subject: str, to: str = ANN) -> None:
        new = new_message((await self.find_mailbox(address=to)).id, message(subject))
        new.trace = b"Return-Path: <>\r\n"
        await self.store.messages.insert([new])

    def read_events(self) -> list[object]:
        """Return the events, each with the hash of the message that its JMAP ids name instead of these."""
        return self.sql("""
            SELECT e.id, at, data - 'jmap_account_id' - 'jmap_email_id', e.trace::text,
                   (SELECT encode(y.hash, 'hex') FROM messages AS m JOIN bodies AS y ON y.id = m.body_id
                      JOIN mailboxes AS b ON b.id = m.mailbox_id
                     WHERE 'M' || m.email_id = data ->> 'jmap_email_id'
                       AND 'A' || b.account_id = data ->> 'jmap_account_id')
              FROM webhook_events AS e ORDER BY at""")


# Covers P17 of docs/develop/test-cases.md.
@long_test
class RestoredEventTests(EventCase):
    async def test_journal_has_neither_url_nor_secret_in_the_clear(self) -> None:
        await self.write_base()
        objects = [data for key, data in (await self.read_objects()).items() if not key.startswith(names.KEYS_PREFIX)]
        clear = b"".join(block.data for data in objects for block in content.decode_blocks(data))
        self.assertIn(b"message.delivered", clear)
        self.assertNotIn(HIDDEN.encode(), clear)

    async def test_statements_that_postgresql_may_log_have_neither_url_nor_secret(self) -> None:
        self.sql(f"ALTER TABLE webhooks ADD CHECK (current_query() NOT LIKE '%{HIDDEN}%') NOT VALID")
        await self.store.webhooks.add_receiver("desk", HIDDEN, HIDDEN, [], [])
        await self.store.webhooks.change_receiver("crm", {"url": HIDDEN, "secret": HIDDEN})
        self.assertEqual(self.sql("SELECT url FROM webhooks"), [(HIDDEN,)] * 2)

    async def test_restore_brings_earlier_and_later_events_and_pauses_the_receiver(self) -> None:
        await self.deliver_with_event("later")
        first, later = self.read_events()
        result = await self.restore(at=self.moment, replace=True)
        self.assertEqual(self.read_events(), [first, later])
        self.assertEqual(self.sql("SELECT is_paused FROM webhooks"), [(True,)])
        [warning] = [line for line in result.warnings if "webhook" in line]
        self.assertIn("`sora-admin webhooks set crm --resume`", warning)

    async def test_mail_that_a_restore_leaves_out_has_no_event_until_its_import(self) -> None:
        await self.create_account(BOB)
        await self.deliver_with_event("later")
        await self.deliver_with_event("later", BOB)
        events = self.read_events()
        await self.restore(at=self.moment, replace=True, with_later_mail=False)
        await self.import_objects(dry_run=True)
        self.assertEqual(self.read_events(), events[:1])
        await self.import_objects(only=frozenset([ANN]))
        self.assertEqual(self.read_events(), events[:2])
        await self.import_objects()
        self.assertEqual(self.read_events(), events)

    async def test_standby_that_lacks_an_event_goes_on_and_the_import_brings_it(self) -> None:
        standby = await self.copy_database()
        await self.deliver_with_event("lost")
        await self.write_journal()
        first, lost = self.read_events()
        await self.use_database(standby)
        self.sql("UPDATE mailboxes SET highest_modseq = highest_modseq + 1")
        await self.run_watch()
        await self.assert_state(DatabaseState.LACKS_MAIL)
        await self.import_objects()
        self.assertEqual(self.read_events(), [first, lost])
        self.assertEqual(self.sql("SELECT is_paused FROM webhooks"), [(False,)])

    async def test_standby_replays_the_journal_although_both_sides_have_sent_the_same_event(self) -> None:
        standby = await self.copy_database()
        self.sql("DELETE FROM webhook_events")
        await self.deliver_with_event("replayed")
        await self.write_journal()
        [replayed] = self.read_events()
        await self.use_database(standby)
        self.sql("DELETE FROM webhook_events")
        await self.run_watch()
        await self.assert_state(DatabaseState.WRITER)
        self.assertEqual(self.read_events(), [replayed])

    async def test_rehearsal_sends_no_test_event(self) -> None:
        await self.lose_database()
        await self.restore(is_rehearsal=True)
        self.assertIn("this database sends nothing", await self.run_command("webhooks", "test", "crm", code=1))


# Covers P17 of docs/develop/test-cases.md.
@long_test
class KeylessEventTests(EventCase):
    settings = ""

    async def test_restore_without_a_key_says_that_the_receivers_are_gone(self) -> None:
        await self.lose_database()
        self.assertIn("webhooks", (await self.import_objects()).not_restored)
        self.assertEqual(self.sql("SELECT id FROM webhooks UNION SELECT id FROM webhook_events"), [])
