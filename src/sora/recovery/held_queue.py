"""Holds outgoing messages that another history may have sent or cancelled. They stay in the queue as failed."""

from collections.abc import Sequence
from typing import Final

from sora.storage.interfaces.holds import QueueHold
from sora.storage.postgres.store import PostgresStore

_LIST_WAITING: Final = """
SELECT id FROM outbox WHERE failed_at IS NULL AND coalesce(account_id, 0) NOT IN (SELECT account_id FROM held_accounts)
"""


async def hold_queue(store: PostgresStore) -> None:
    """Hold all waiting messages, because the later state cannot be read or is given up."""
    for (id,) in await store.database.fetch(_LIST_WAITING):
        await store.outbox.give_up(id, QueueHold.RESTORE.value)


async def describe_held_messages(store: PostgresStore) -> Sequence[str]:
    """Return a warning for each held message."""
    query = "SELECT id, sender, recipient FROM outbox WHERE failed_at IS NOT NULL AND error = %(doubt)s ORDER BY id"
    return [
        f"the message from <{sender}> to <{recipient}> is held, because {QueueHold.RESTORE.value}:"
        f" `sora-admin relay retry {id}` sends it"
        for id, sender, recipient in await store.database.fetch(query, {"doubt": QueueHold.RESTORE.value})
    ]
