"""Two bodies that an earlier release has given one object keep it until both are gone, or get one each."""

from twisted.internet import reactor

from sora.recovery.storage_check import StorageCheck
from sora.storage.packing import PackingObjectStore
from tests.contract.mail import message
from tests.integration.recovery.backup_case import BackupCase
from tests.integration.recovery.installation import NOBODY
from tests.support.findings import iterate_findings


class SharedObjectTests(BackupCase):
    async def share_object(self) -> str:
        """Give two bodies one object, as the migration finds them."""
        [key, _] = await self.add_messages(message("one"), message("two"))
        self.sql(
            "UPDATE bodies AS b SET (scope, hash, size, object_key, object_sharer) = "
            "(SELECT 'other', hash, size, object_key, b.id FROM bodies WHERE object_key = %s) WHERE object_key <> %s",
            (key, key),
        )
        return key

    async def test_database_refuses_a_second_body_for_an_object(self) -> None:
        await self.share_object()
        with self.assertRaisesRegex(Exception, "bodies_object_key"):
            self.sql("UPDATE bodies SET object_sharer = 0")

    async def test_collector_keeps_a_shared_object_until_its_last_body_is_gone(self) -> None:
        key = await self.share_object()
        for uid, expected in ((1, []), (2, [key])):
            await self.store.messages.remove(self.inbox, [uid], NOBODY)
            keys = await self.store.bodies.collect_garbage(grace=-1, generation=-1, limit=9)
            self.assertEqual(keys, expected)

    async def test_repair_gives_a_body_a_copy_of_a_shared_object(self) -> None:
        await self.share_object()
        check = StorageCheck(self.store.checks, PackingObjectStore(self.objects), now=reactor.seconds, contents=True)
        findings = [finding async for finding in iterate_findings(check)]
        self.assertEqual(
            [await check.repair(finding) for finding in findings if finding.kind == "object-shared"], [True]
        )
        self.assertEqual([finding async for finding in iterate_findings(check)], [])
        self.assertEqual(self.sql("SELECT count(DISTINCT object_key), max(object_sharer) FROM bodies"), [(2, 0)])
