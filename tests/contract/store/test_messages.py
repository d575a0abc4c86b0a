"""`MessagesContract` with single tombstones. `test_bulk_tombstones.py` runs it with the other kind."""

from sora.storage.interfaces.model import RetryCheck
from tests.contract.mail import message, new_message
from tests.contract.messages import MessagesContract
from tests.contract.store_cases import BlockingStoreCase


class MessagesTests(MessagesContract, BlockingStoreCase):
    """Messages in PostgreSQL."""

    # Covers D3 of docs/develop/test-cases.md.
    async def test_same_mail_is_stored_again_after_the_deduplication_window_has_passed(self) -> None:
        raw = message("Again")
        for moment, duplicate in ((0, False), (3599, True), (2, False), (10, True)):
            self.clock.advance(moment)
            (done,) = await self.insert(new_message(self.inbox, raw, retry_check=RetryCheck("Delivered-To: a", 3600.0)))
            self.assertEqual(done.is_duplicate, duplicate)
