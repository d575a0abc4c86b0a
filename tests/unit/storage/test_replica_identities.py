"""PostgreSQL refuses to change the rows of a published table that has no replica identity."""

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.support.blocking_store import BlockingStore

TABLES_WITHOUT_IDENTITY = """
SELECT relname::text FROM pg_class AS c
 WHERE relnamespace = current_schema()::regnamespace AND relkind IN ('r', 'p')
   AND relreplident <> 'f' AND NOT EXISTS (
       SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate
          AND CASE c.relreplident WHEN 'd' THEN indisprimary ELSE indisreplident END)
"""


class ReplicaIdentityTests(SynchronousTestCase):
    def test_each_table_has_a_replica_identity(self) -> None:
        store = BlockingStore(Clock())
        store.sql("SELECT keep_days('deliveries', 86400, 1)")
        self.assertEqual([name for (name,) in store.sql(TABLES_WITHOUT_IDENTITY)], [])
