"""`BodiesContract` with single tombstones. `test_bulk_tombstones.py` runs it with the other kind."""

from tests.contract.bodies import BodiesContract
from tests.contract.store_cases import BlockingStoreCase


class BodiesTests(BodiesContract, BlockingStoreCase):
    """Bodies in PostgreSQL."""

    async def test_upload_queue_reports_the_age_of_its_oldest_message_body(self) -> None:
        await self.stage()
        self.clock.advance(90)
        await self.stage()
        self.assertAlmostEqual((await self.store.bodies.read_upload_backlog())[2], 90.0, places=2)
