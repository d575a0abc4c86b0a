"""The contract of `OutlineStore`."""

import attrs

from sora.core.ids import BodyId
from sora.storage.interfaces.model import BodyRef
from sora.storage.interfaces.outlines import OutlineRule, OutliningProgress
from tests.contract.mail import new_message
from tests.contract.store_cases import BlockingStoreCase

RULE = OutlineRule(version=5, min_size=100)


class OutlinesTests(BlockingStoreCase):
    """Bodies in INBOX."""

    async def insert_body(self, size: int) -> BodyRef:
        return (await self.insert(new_message(self.inbox, b"\r\n".ljust(size, b"x"))))[0].body

    async def test_outline_is_replaced_except_by_an_earlier_version(self) -> None:
        body, outlines = await self.insert_body(100), self.store.outlines
        for version, outline, kept in ((5, b"\0a", b"\0a"), (5, b"b", b"b"), (4, b"c", b"b"), (6, b"d", b"d")):
            await outlines.store_outline(body, version, outline)
            self.assertEqual(await outlines.read_outlines([body.id, BodyId(body.id + 1)]), {body.id: kept})

    async def test_outline_is_not_stored_for_another_body_with_the_same_id(self) -> None:
        body = await self.insert_body(100)
        await self.store.outlines.store_outline(attrs.evolve(body, hash=bytes(32)), 5, b"a")
        self.assertEqual(await self.store.outlines.read_outlines([body.id]), {})

    async def test_only_large_bodies_without_a_current_outline_are_listed(self) -> None:
        small, bare, outdated, current, beyond = [await self.insert_body(size) for size in range(99, 104)]
        await self.store.outlines.store_outline(outdated, 4, b"a")
        await self.store.outlines.store_outline(current, 5, b"a")
        listed = await self.store.outlines.list_unoutlined(RULE, first=small.id, last=BodyId(beyond.id - 1), limit=9)
        self.assertEqual(listed, [bare, outdated])

    async def test_progress_is_kept_for_each_rule_and_never_goes_back(self) -> None:
        first, second, outlines = await self.insert_body(10), await self.insert_body(11), self.store.outlines
        await outlines.record_progress(RULE, first.id)
        await outlines.record_progress(RULE, BodyId(0))
        self.assertEqual(await outlines.read_progress(RULE), OutliningProgress(second.id, second.id))
        self.assertEqual(await outlines.read_progress(OutlineRule(5, 99)), OutliningProgress(first.id, second.id))
