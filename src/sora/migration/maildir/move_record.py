"""Records from which user of Dovecot, and from which Maildir, an account is being moved."""

import json
from collections.abc import Collection, Mapping
from typing import Final

import attrs

from sora.core.ids import AccountId
from sora.storage.interfaces.import_progress import HEAD_PAGE, ImportProgressStore

_KEY: Final = "move from Dovecot"


@attrs.frozen
class DovecotMoveRecord:
    """The source of a move."""

    user: str
    source: str
    """From `MaildirStateDatabase.name_source`."""


def find_move_record(heads: Mapping[str, bytes]) -> DovecotMoveRecord | None:
    """Return the record in the result of `ImportProgressStore.read_heads`."""
    return DovecotMoveRecord(*json.loads(heads[_KEY])) if _KEY in heads else None


async def write_move_record(store: ImportProgressStore, account: AccountId, record: DovecotMoveRecord) -> None:
    """Store the record of an account."""
    await store.write_pages(account, _KEY, {HEAD_PAGE: json.dumps(attrs.astuple(record)).encode()})


async def list_omitted_users(store: ImportProgressStore, listed: Collection[str]) -> list[str]:
    """Return the users who were copied and have not been switched, except the `listed` ones."""
    users = {DovecotMoveRecord(*json.loads(head)).user for head in await store.read_unmoved_heads(_KEY)}
    return sorted(users - {user.lower() for user in listed})
