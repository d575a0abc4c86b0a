"""Records damaged and missing bodies as stuck items, whoever has found them, so that the health shows them.

The job `verification` (`restore/verification.py`) reads them again until they are right or no longer needed.
"""

from collections.abc import Collection
from contextlib import suppress
from typing import Final

from sora import aio
from sora.core.errors import SoraError
from sora.core.ids import BodyId
from sora.storage.interfaces.mail_store import MailStore

VERIFYING_JOB: Final = "verification"
BODY_ITEM: Final = "body "
REPAIR_ADVICE: Final = "`sora-admin restore --bodies` copies it back from the backups"
_SHOWN_SECONDS: Final = 30 * 86_400.0
"""A command may find damage long before a server runs the job."""


async def record_damage(store: MailStore, bodies: Collection[int]) -> None:
    """Record those of some bodies that the database still has. Never fails: the finder reports the damage too."""
    with suppress(SoraError):
        if bodies and (needed := await store.bodies.read_object_keys([BodyId(body) for body in bodies])):
            items, text = [f"{BODY_ITEM}{body}" for body in needed], f"it is damaged or missing; {REPAIR_ADVICE}"
            await store.stuck_items.delay(VERIFYING_JOB, items, text, shown=_SHOWN_SECONDS)


async def list_damaged_bodies(store: MailStore) -> frozenset[int]:
    """Return the bodies that are recorded as damaged or missing."""
    items = await store.stuck_items.list_items(VERIFYING_JOB)
    return frozenset(int(item.removeprefix(BODY_ITEM)) for item in items if item.startswith(BODY_ITEM))


class DamageRecorder:
    """Records what the readers of one process find, with one statement at a time."""

    def __init__(self, store: MailStore) -> None:
        self._store = store
        self._waiting: set[BodyId] = set()

    def add_body(self, body: BodyId) -> None:
        """Record a body soon."""
        is_idle = not self._waiting
        self._waiting.add(body)
        if is_idle:
            aio.start(self._record_waiting())

    async def _record_waiting(self) -> None:
        while bodies := set(self._waiting):
            await record_damage(self._store, bodies)
            self._waiting -= bodies
