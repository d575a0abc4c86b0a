"""Keywords are compared without case by the rules of C, whatever the language of the database."""

import os
import re
from pathlib import Path
from unittest import mock

import psycopg2
from twisted.internet import reactor
from twisted.trial import unittest

import sora.storage.postgres
from sora.core.mailbox.flags import FlagChangeMode
from sora.core.search.criteria import KeywordCriterion, SearchCriteria
from sora.storage.interfaces.model import FlagChange, NewMailbox
from sora.storage.postgres.schema.migrate import migrate_database
from sora.storage.postgres.store import PostgresStore
from tests.contract.mail import new_message
from tests.integration.database import Server
from tests.support.long import long_test
from tests.support.needs import require

TURKISH = "CREATE DATABASE {} TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'tr-TR'"
FOLDING = re.compile(r"(?<![.\w])(?:lower|upper)\((?!run\)|s\.lost\)|.*COLLATE \"C\")")
"""Calls of `lower` and `upper`, except for those that return the bounds of a `run` of UIDs or of `lost` MODSEQs."""


class TurkishTests(unittest.TestCase):
    """A database in which the lower case of I is not i."""

    @long_test
    async def test_keyword_search_is_case_insensitive_even_in_a_database_with_a_turkish_locale(self) -> None:
        name = "test_turkish"
        # The embedded PostgreSQL has no ICU.
        require("system PostgreSQL")
        with mock.patch.dict(os.environ, SORA_TEST_POSTGRES=str(max(Path("/usr/lib/postgresql").glob("*/bin")))):
            server = Server()
        self.addCleanup(server.stop)
        try:
            server.execute("postgres", TURKISH.format(name))
        except (psycopg2.errors.FeatureNotSupported, psycopg2.errors.SyntaxError) as error:
            raise unittest.SkipTest("this PostgreSQL has no ICU for a database") from error
        await migrate_database(server.settings(name), reactor)
        store = PostgresStore(server.settings(name), reactor)
        await store.start()
        try:
            account = await store.accounts.create("a@example.org", "hash", [NewMailbox("INBOX")])
            inbox = (await store.mailboxes.find(account, "INBOX")).id
            await store.messages.insert([new_message(inbox, keywords=("$Important",)), new_message(inbox)])
            await store.messages.store_flags(inbox, [FlagChange((1, 2), FlagChangeMode.ADD, 0, ("$important",))])
            opened = await store.mailboxes.open(account, "INBOX", claim_recent=False)
            self.assertEqual(opened.mailbox.keywords, ("$Important",))
            found = await store.messages.search(
                inbox, SearchCriteria((KeywordCriterion("$important", wanted=True),)), recent_from=1, uid_max=9
            )
            self.assertEqual(list(found.uids), [1, 2])
        finally:
            await store.stop()


class SqlSourceTests(unittest.SynchronousTestCase):
    """A check of the SQL source, which needs no Turkish database."""

    def test_no_sql_statement_depends_on_the_database_collation_to_fold_case(self) -> None:
        folder = Path(sora.storage.postgres.__file__).parent
        files = [*folder.rglob("*.py"), *folder.glob("schema/functions/*.sql")]
        self.assertGreater(len(files), 30)
        found = [
            f"{file.name}: {line}" for file in files for line in file.read_text().splitlines() if FOLDING.search(line)
        ]
        self.assertEqual(found, [])
