"""The marks of schema 136, which had a row for each reader and message, and none before a reader's first mark."""

from unittest import mock

from twisted.internet import reactor
from twisted.trial import unittest

from sora.storage.postgres.schema import definitions, migrate
from tests.integration.database import server
from tests.support.long import long_test

RELEASED = 136
# Ann (1) owns three messages, and has read the first. Bob (2) has marks. Cy (3) reads by a group, and Di (4), in a
# linked domain, as anyone. Ed (5) may edit.
ROWS = """
SET session_replication_role = replica;
INSERT INTO organisations (id) VALUES ('00000000-0000-4000-8000-000000000001');
INSERT INTO domains (domain, organisation_id) SELECT unnest('{a.example,b.example}'::text[]), id FROM organisations;
INSERT INTO accounts (id) SELECT generate_series(1, 5);
INSERT INTO addresses (address, account_id, is_primary)
SELECT *, true
  FROM unnest('{ann@a.example,bob@a.example,cy@a.example,di@b.example,ed@a.example}'::text[]) WITH ORDINALITY;
INSERT INTO mailboxes (id, account_id, name, uid_next, messages, unseen)
SELECT n, 1, n, 4, 3, 2 FROM generate_series(1, 2) AS n;
INSERT INTO messages (mailbox_id, uid, body_id, modseq, email_id, thread_id, internal_date, size, flags, trace)
SELECT b.id, uid, 1, 1, uid, 1, now(), 1, (uid = 1)::integer, '' FROM mailboxes AS b, generate_series(1, 3) AS uid;
INSERT INTO groups (id, domain, name) OVERRIDING SYSTEM VALUE VALUES (1, 'a.example', 'staff');
INSERT INTO group_members (group_id, account_id) VALUES (1, 3), (1, 5);
INSERT INTO grants (mailbox_id, account_id, group_id, domain, negative, rights, has_own_marks)
VALUES (1, 2, NULL, NULL, false, 'lr', true), (1, NULL, 1, NULL, false, 'lr', true),
       (1, 5, NULL, NULL, false, 'lrsw', false),
       (2, NULL, NULL, 'a.example', false, 'lr', true), (2, NULL, 1, NULL, true, 'r', false);
INSERT INTO private_readers VALUES (1, 2, 2, 8);
INSERT INTO private_seen VALUES (1, 2, 1, 7, false), (1, 2, 2, 0, true), (1, 2, 3, 8, true);
"""


class MarksUpgradeTests(unittest.TestCase):
    @long_test
    async def test_everybody_keeps_the_marks_that_he_sees(self) -> None:
        name = server().create()
        self.addCleanup(server().drop, name)
        settings, deltas = server().settings(name), migrate.load_deltas()
        with (
            mock.patch.object(migrate, "load_deltas", lambda: deltas[:RELEASED]),
            mock.patch.object(definitions, "load_functions", list),
        ):
            await migrate.migrate_database(settings, reactor)
        server().execute(name, ROWS)
        await migrate.migrate_database(settings, reactor)
        marks = "SELECT mailbox_id, account_id, uids::text, seen FROM private_readers WHERE is_in_use ORDER BY 1, 2"
        expected = [(1, 2, "{[2,4)}", 2), (1, 3, "{[1,2)}", 1), (2, 2, "{[1,2)}", 1), (2, 4, "{[1,2)}", 1)]
        self.assertEqual(server().execute(name, marks), expected)
        shown = "SELECT uid, flags, modseq FROM list_messages_for_reader(2, 1, 0, 0) ORDER BY 1"
        self.assertEqual(server().execute(name, shown), [(1, 0, 7), (2, 1, 1), (3, 1, 8)])
