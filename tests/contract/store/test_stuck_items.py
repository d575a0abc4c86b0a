"""The contract of `StuckItemStore`."""

from tests.contract.store_cases import BlockingStoreCase


class StuckItemsTests(BlockingStoreCase):
    """The stuck items of jobs."""

    async def list_stuck(self) -> list[tuple[str, int, str, str]]:
        return [(work.job, work.count, work.item, work.error) for work in await self.store.stuck_items.summarize()]

    async def test_failed_item_is_delayed_for_its_job_until_it_is_forgotten(self) -> None:
        stuck = self.store.stuck_items
        await stuck.delay("collect", ["a", "b", "a"], "403", shown=60)
        await stuck.delay("collect", ["a"], "500", shown=60)
        self.assertEqual([await stuck.is_delayed(job, "a") for job in ("collect", "other")], [True, False])
        self.assertEqual(await stuck.list_due("collect", limit=9), [])
        await stuck.forget("other", ["a"])
        self.assertEqual(await self.list_stuck(), [("collect", 2, "a", "500")])
        await stuck.forget("collect", ["a", "unknown"])
        self.assertFalse(await stuck.is_delayed("collect", "a"))
        self.assertEqual(await self.list_stuck(), [("collect", 1, "b", "403")])

    async def test_item_that_does_not_fail_again_expires(self) -> None:
        stuck = self.store.stuck_items
        await stuck.delay("collect", ["gone"], "403", shown=-60)
        await stuck.delay("collect", ["kept"], "403", shown=60)
        self.assertEqual(await self.list_stuck(), [("collect", 1, "kept", "403")])
        await stuck.delete_expired()
        self.assertEqual([await stuck.is_delayed("collect", item) for item in ("gone", "kept")], [False, True])
