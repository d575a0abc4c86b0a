"""The commands with the object store of an earlier release, and how the journal replaces its catalogue."""

import os
import shutil
import time

from sora.recovery.catalogue.remains import list_catalogue_names
from sora.recovery.states import DatabaseState
from tests.integration.recovery.catalogue.contents import describe_accounts
from tests.integration.recovery.catalogue.saved_bucket import DATABASE, EXPECTED, SavedBucket
from tests.integration.recovery.installation import BOB, SEALING_KEY, InstallationCase
from tests.support.long import long_test

OLGA = "olga@example.org"
LOSE_LATER_MAIL = """
DELETE FROM messages USING mailboxes AS b WHERE b.id = mailbox_id AND uid > 2;
DELETE FROM tombstones; DELETE FROM burials
"""


def list_messages(accounts: dict[str, dict[str, object]]) -> dict[str, list[str]]:
    """Return the messages of each mailbox without their UIDs."""
    return {
        f"{address} {name}": sorted(line.partition(" ")[2] for line in mailbox["messages"])
        for address, account in accounts.items()
        for name, mailbox in account["mailboxes"].items()
        if mailbox["messages"]
    }


class UpgradeTests(InstallationCase):
    settings = SEALING_KEY
    has_account = False

    async def fill_installation(self) -> None:
        self.bucket = SavedBucket(self)
        self.return_bucket()

    def return_bucket(self) -> None:
        shutil.copytree(self.bucket.folder, self.directory / "objects", dirs_exist_ok=True)

    async def become_its_database(self) -> None:
        """Let the database be the one that wrote the catalogue, just after its migration."""
        mark = float(await self.objects.get(f"catalogue/{DATABASE}/mark"))
        self.sql("UPDATE keys SET value = decode(%s, 'hex') WHERE name = 'catalogue'", (DATABASE,))
        self.sql("INSERT INTO keys VALUES ('catalogue state', convert_to(%s, 'UTF8'))", (f'{{"mark": {mark}}}',))
        await self.create_account(BOB)
        await self.deliver("present", to=BOB)

    @long_test
    async def test_new_database_waits_and_is_rebuilt_and_the_catalogue_stays_until_all_mail_has_an_owner(self) -> None:
        await self.assert_state(DatabaseState.WAITING)
        self.assertEqual((await self.import_objects()).unclaimed, 1)
        self.assertEqual(await describe_accounts(self.store, self.objects), EXPECTED["accounts"])
        self.assertEqual(await list_catalogue_names(self.objects), [DATABASE])
        await self.assert_state(DatabaseState.LACKS_MAIL)
        await self.import_objects(owner=OLGA)
        self.assertEqual(await list_catalogue_names(self.objects), [])
        await self.assert_state(DatabaseState.WRITER)

    @long_test
    async def test_upgraded_server_removes_its_catalogue_only_after_the_first_base(self) -> None:
        await self.become_its_database()
        await self.open_writer().write_segment()
        await self.run_watch()
        self.assertEqual(await list_catalogue_names(self.objects), [DATABASE])
        await self.write_journal()
        await self.run_watch()
        self.assertEqual(await list_catalogue_names(self.objects), [])

    @long_test
    async def test_database_whose_mark_is_older_than_that_of_its_catalogue_waits(self) -> None:
        await self.become_its_database()
        self.sql("""UPDATE keys SET value = '{"mark": 1}' WHERE name = 'catalogue state'""")
        await self.assert_state(DatabaseState.WAITING)

    @long_test
    async def test_database_that_is_lost_before_the_first_base_is_rebuilt_from_the_catalogue(self) -> None:
        await self.become_its_database()
        await self.open_writer().write_segment()
        await self.lose_database()
        await self.import_objects()
        self.assertEqual(await describe_accounts(self.store, self.objects), EXPECTED["accounts"])

    @long_test
    async def test_catalogue_that_an_earlier_release_has_written_after_the_journal_is_merged(self) -> None:
        await self.become_its_database()
        await self.write_journal()
        for path in (self.directory / "objects").rglob("*"):
            os.utime(path, (time.time() + 3_600,) * 2)
        await self.lose_database()
        await self.import_objects()
        self.assertGreater(len(await self.store.accounts.list_accounts()), 1)

    @long_test
    async def test_backup_from_before_the_journal_gets_its_later_mail_from_the_catalogue(self) -> None:
        await self.import_objects(only=frozenset({BOB}))
        self.sql(LOSE_LATER_MAIL)
        self.sql("DELETE FROM unmerged_states; DELETE FROM journal_position; DELETE FROM journal_watch")
        await self.stored.delete(await self.list_keys("journal/"))
        await self.back_up()
        await self.lose_database()
        await self.restore()
        found = list_messages(await describe_accounts(self.store, self.objects))
        self.assertEqual(found, list_messages(EXPECTED["accounts"]))
