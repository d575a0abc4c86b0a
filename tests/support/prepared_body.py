"""Prepares message bodies for tests that store messages without a delivery."""

from sora.core.ids import AccountId
from sora.mail.storing.append import Appender
from sora.storage.interfaces.model import NewBody


async def prepare_body(appender: Appender, raw: bytes, *, account: AccountId, address: str) -> NewBody:
    """Describe and place a body, as a delivery does. Raises `MessageTooLarge`, `ObjectStoreUnavailable`."""
    examined = await appender.describe_message(raw)
    return await appender.place_body(examined, appender.find_dedup_scope(account, address))
