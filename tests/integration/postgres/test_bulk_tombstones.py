"""A bulk expunge leaves one row, which gives readers the same answers as individual tombstones."""

from sora.core.ids import ModSeq
from sora.core.mailbox.flags import DELETED
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.recovery import ALL_EXPUNGED
from sora.storage.postgres.schema import definitions
from tests.contract.bodies import BodiesContract
from tests.contract.deleted_mail import DeletedMailContract
from tests.contract.messages import MessagesContract
from tests.contract.recovery import RecoveriesContract
from tests.contract.store_cases import PostgresStoreCase
from tests.integration.database import server

MANY = 40
SET_BULK_MIN = (
    "CREATE OR REPLACE FUNCTION bulk_tombstone_min() RETURNS integer LANGUAGE sql IMMUTABLE AS $$ SELECT 1 $$"
)
COUNT_ROWS = "SELECT (SELECT count(*) FROM burials), (SELECT count(*) FROM tombstones)"


class BulkTombstoneCase(PostgresStoreCase):
    """A store that uses a bulk tombstone even for a single message."""

    async def make_store(self) -> MailStore:
        store = await super().make_store()
        [usual] = [one.sql for one in definitions.load_functions() if one.name == "bulk_tombstone_min"]
        server().execute(self.database_name, SET_BULK_MIN)
        self.addCleanup(server().execute, self.database_name, usual)
        return store


class RecoveriesTests(RecoveriesContract, BulkTombstoneCase):
    """The messages can be restored."""


class DeletedMailTests(DeletedMailContract, BulkTombstoneCase):
    """The messages can be viewed as deleted mail."""


class BodiesTests(BodiesContract, BulkTombstoneCase):
    """The bodies are kept until the grace period ends."""


class MessagesTests(MessagesContract, BulkTombstoneCase):
    """Other sessions see the messages vanish, and they are not delivered again."""


class BulkExpungeTests(PostgresStoreCase):
    """The conditions under which a bulk tombstone is written."""

    async def expunge(self) -> list[int]:
        """Expunge many messages at once."""
        uids = await self.fill(MANY, flags=DELETED)
        known = (await self.read_row()).highest_modseq
        _, gone = await self.store.messages.expunge(self.inbox, None, self.actor)
        self.assertEqual(list(gone), uids)
        changes = await self.store.mailboxes.read_changes(self.inbox, ModSeq(known))
        self.assertEqual((list(changes.vanished), changes.is_complete), (uids, False))
        return uids

    def count(self) -> tuple[object, ...]:
        """Count burials and tombstones."""
        return server().execute(self.database_name, COUNT_ROWS)[0]

    async def test_restoring_one_message_splits_its_bulk_tombstone_into_single_tombstones(self) -> None:
        await self.expunge()
        self.assertEqual(self.count(), (1, 0))
        self.assertEqual([lost.messages for lost in await self.store.recoveries.count_by_mailbox(self.account)], [MANY])
        await self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, self.inbox, limit=1)
        self.assertEqual(self.count(), (0, MANY))
        self.assertEqual(
            [lost.messages for lost in await self.store.recoveries.count_by_mailbox(self.account)], [MANY - 1]
        )
        self.assertEqual(await self.store.checks.find_contradictions(), [])
