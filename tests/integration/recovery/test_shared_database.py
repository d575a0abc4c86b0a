"""sora works, backs up and restores in a database that has other schemas, and the tables of other roles."""

import re
import secrets
from contextlib import closing

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.core.errors import ConfigurationInvalid, DatabaseUnavailable
from sora.recovery.backup.create import BackupRun, BackupSource
from sora.recovery.backup.repository import BackupRepository
from sora.recovery.errors import BackupFailed
from sora.storage.postgres.connection.opening import ConnectionOpener
from sora.storage.postgres.connection.server_checks import examine_server
from sora.storage.postgres.schema.migrate import migrate_database
from sora.storage.postgres.sql_store import StoragePolicy
from sora.storage.postgres.store import PostgresStore
from tests.integration.database import server
from tests.integration.recovery.installation import ANN, InstallationCase
from tests.support.long import long_test

_FOREIGN_OBJECTS = """
CREATE TABLE heartbeat (id bigserial PRIMARY KEY); INSERT INTO heartbeat DEFAULT VALUES;
CREATE TABLE readable (id bigserial PRIMARY KEY); INSERT INTO readable DEFAULT VALUES;
GRANT SELECT ON readable TO PUBLIC;
CREATE FUNCTION beat() RETURNS integer LANGUAGE sql AS 'SELECT 1'
"""


@long_test
class SchemaTests(InstallationCase):
    async def find_command(self) -> str:
        """Return the first SQL that the refused start suggests."""
        with self.assertRaises(ConfigurationInvalid) as caught:
            await migrate_database(server().settings(self.name), reactor)
        return re.findall("`(.*?)`", str(caught.exception))[0]

    async def reconnect_and_restore(self) -> None:
        await self.disconnect()
        await examine_server(server().settings(self.name), reactor, unsafe=True)
        await self.use_database(self.name)
        await self.back_up()
        await self.deliver("later")
        await self.write_journal()
        await self.lose_database()
        self.assertEqual((await self.restore()).losses, [])
        self.assert_mail("ann inbox old", "ann inbox later")

    async def test_schema_of_the_role_before_the_tables_stops_neither_backup_nor_journal(self) -> None:
        self.sql("CREATE SCHEMA sora")
        await self.reconnect_and_restore()

    async def test_schema_outside_the_search_path_is_named_and_may_have_a_capital_letter(self) -> None:
        self.sql('ALTER SCHEMA public RENAME TO "Mail"; CREATE SCHEMA public')
        command = await self.find_command()
        self.assertEqual(command, f'ALTER ROLE sora IN DATABASE {self.name} SET search_path = "Mail"')
        self.sql(command)
        self.assertEqual(await migrate_database(server().settings(self.name), reactor), [])
        await self.reconnect_and_restore()

    async def test_tables_in_two_schemas_are_refused_with_the_commands_that_join_them(self) -> None:
        self.sql("""
            CREATE SCHEMA sora; CREATE TABLE sora.notes (); ALTER TABLE webhooks SET SCHEMA sora;
            ALTER FUNCTION queue_account_events SET SCHEMA sora;
            CREATE FUNCTION sora.provide_named_domains() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
            CREATE OR REPLACE TRIGGER domain_named BEFORE INSERT ON webhooks
                FOR EACH ROW EXECUTE FUNCTION sora.provide_named_domains()
        """)
        self.sql(await self.find_command())
        self.assertEqual(self.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'sora'"), [("notes",)])
        strays = (
            "SELECT tgname FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE pronamespace = 'sora'::regnamespace"
        )
        self.assertEqual(self.sql(strays), [])
        await self.reconnect_and_restore()

    async def test_doctor_names_a_mailbox_without_uids(self) -> None:
        self.assertNotIn("no UID left", await self.run_command("doctor", "storage", code=None))
        self.sql("UPDATE mailboxes SET uid_next = 4294967296")
        self.assertIn(f"INBOX of {ANN} has no UID left", await self.run_command("doctor", "storage", code=1))


@long_test
class OtherRoleTests(InstallationCase):
    """sora's role is no superuser, and another role has objects in its schema."""

    has_account = False
    role = "sora"

    async def fill_installation(self) -> None:
        await self.store.stop()
        self.role = f"mail_{secrets.token_hex(4)}"
        server().execute("postgres", f"CREATE ROLE {self.role} LOGIN")
        self.addCleanup(server().execute, "postgres", f"DROP ROLE {self.role}")
        self.name = self.create_database("template0")
        self.sql(f"ALTER DATABASE {self.name} OWNER TO {self.role}; {_FOREIGN_OBJECTS}")
        await migrate_database(server().settings(self.name, user=self.role), reactor)
        await self.use_database(self.name)
        await self.create_account(ANN)
        await self.deliver("old")
        await self.write_journal()
        self.repository = BackupRepository(self.open_directory("backup"), reactor, key=None)
        await self.repository.open(create=True)

    async def open_store(self, name: str) -> PostgresStore:
        store = PostgresStore(server().settings(name, user=self.role), reactor, policy=StoragePolicy(audit_mail=False))
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        await store.start()
        return store

    def write_configuration(self) -> str:
        return super().write_configuration().replace('user = "sora"', f'user = "{self.role}"')

    async def run_backup(self) -> None:
        source = BackupSource(database=self.store.pool.settings, objects=self.stored, sealing_keys=[])
        await BackupRun(source, self.repository, reactor, lambda *_: None).run()

    async def test_backup_and_restore_leave_the_objects_of_another_role_alone(self) -> None:
        await self.run_backup()
        await self.expunge("old")
        self.assertEqual((await self.restore(replace=True)).losses, [])
        self.assert_mail("ann inbox old")
        self.assertEqual(
            self.sql("SELECT *, beat(), nextval('heartbeat_id_seq') FROM heartbeat, readable"), [(1, 1, 1, 2)]
        )

    async def test_connection_after_a_crash_skips_only_its_own_sequences(self) -> None:
        await self.disconnect()
        self.sql("DELETE FROM unbroken")
        await self.use_database(self.name)
        self.assertGreater(await self.deliver("later"), 100_000)

    async def test_backup_fails_if_it_may_not_read_one_of_its_own_tables(self) -> None:
        self.sql("ALTER TABLE vacations OWNER TO sora")
        with self.assertRaisesRegex(BackupFailed, "permission denied"):
            await self.run_backup()


class QuotingTests(unittest.TestCase):
    async def test_each_new_connection_is_refused_while_standard_conforming_strings_is_off(self) -> None:
        name = server().create()
        self.addCleanup(server().drop, name)
        opener = ConnectionOpener(server().settings(name), reactor)
        with closing(await opener.start()) as connection:
            source = "SELECT source FROM pg_settings WHERE name = 'standard_conforming_strings'"
            # A reload does not change what the session has set.
            self.assertEqual(await connection.query(source), [("session",)])
        server().execute(name, f"ALTER DATABASE {name} SET standard_conforming_strings = off")
        with self.assertRaisesRegex(DatabaseUnavailable, "standard_conforming_strings is off"):
            await opener.start()
