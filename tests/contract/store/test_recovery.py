"""`RecoveriesContract` with single tombstones. `test_bulk_tombstones.py` runs it with the other kind."""

from tests.contract.recovery import RecoveriesContract
from tests.contract.store_cases import BlockingStoreCase


class RecoveriesTests(RecoveriesContract, BlockingStoreCase):
    """Deleted mail that can be restored in PostgreSQL."""

    def wait(self) -> None:
        self.clock.advance(1)
