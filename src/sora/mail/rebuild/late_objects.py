"""Recognises objects that reach the object store only after a rebuild, for example by a copy that was still running.

If their mail is newer than the former catalogue, nothing else knows of it, and by the new catalogue it would count as
deleted. So a rebuild records the objects that it has seen, and a later run takes all other unknown ones as late.
"""

import struct
from collections.abc import Container, Sequence
from contextlib import suppress
from typing import Final

from blake3 import blake3

from sora.aio import Reactor
from sora.core.errors import Corrupt
from sora.mail.catalogue import PREFIX, SEEN_KEY
from sora.mail.catalogue_mark import MarkMissing
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.object_labels import LabelledOwner
from sora.mail.rebuild.heirs import read_heir
from sora.mail.rebuild.label_reading import ListedObject
from sora.mail.rebuild.plan import RebuildPlan
from sora.storage.disk.file_threads import BlockingRunner, FileThreads
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import ObjectStore, iterate_object_pages
from sora.storage.packs import PACK_PREFIX, is_pack_key
from sora.storage.text_packs import TEXT_PACK_PREFIX

_HEADER: Final = struct.Struct(">8s8sd")
"""Digests of the names of the rebuilt database and of its source, and the time from which the list counts."""
_DIGEST_SIZE: Final = 8
_COPY_TIME_MAX: Final = 30 * 86_400.0
"""Seconds after a run in which an unknown object may come from a copy of the bucket. Later ones are left by crashes."""


class LateObjectFinder:
    """Reads and writes the object `SEEN_KEY`: a header, and the digests of the keys of objects."""

    def __init__(self, plan: RebuildPlan, store: MailStore, thread: BlockingRunner, database: str) -> None:
        self._database = self._source = _make_digest(database)
        self._plan = plan
        self._store = store
        self._run_in_thread = thread
        self._since = 0.0
        """The mail of older objects is in a catalogue, or was deleted."""
        self.has_list = False
        """Whether an earlier run of this rebuild has recorded what it has seen."""

    async def read_list(self, objects: ObjectStore, source: str, catalogued_until: float) -> None:
        """Read what earlier runs have seen. `source` names the catalogues of this run. Raises `Corrupt`."""
        self._source, self._since = _make_digest(source), catalogued_until
        if (data := await objects.get(SEEN_KEY)) is None:
            return
        if len(data) < _HEADER.size or len(data) % _DIGEST_SIZE:
            raise Corrupt("the list of the objects that a rebuild has seen cannot be read")
        database, listed_source, since = _HEADER.unpack_from(data)
        if database == self._source:
            # A restore has replaced the rebuilt database, and the copy may keep the times of its objects.
            self._since = min(self._since, since)
        # A catalogue that has arrived since then judges all objects anew.
        if database != self._database or self._source not in (listed_source, self._database):
            return
        self._source, self._since, self.has_list = listed_source, since, True
        digests = (data[at : at + _DIGEST_SIZE] for at in range(_HEADER.size, len(data), _DIGEST_SIZE))
        await self._run_in_thread(self._plan.add_earlier_digests, digests)

    async def find_late(self, page: Sequence[ListedObject]) -> set[str]:
        """Record the objects with bodies as seen, and return the keys of those that an earlier rebuild has not seen."""
        keys = [key for key, _, modified in page if modified > self._since and may_have_bodies(key)]
        known_keys = await self._store.checks.find_known_keys(keys) if keys else set()
        digests = {key: _make_digest(key) for key in keys if key not in known_keys}
        unseen: set[str] = await self._run_in_thread(self._plan.add_seen_objects, digests)
        return unseen if self.has_list else set()

    async def find_heir(self, objects: ObjectStore, owner: LabelledOwner) -> LabelledOwner:
        """Return the owner of a late body: the one in its label, or the account that a rebuild has put in its place."""
        id, passed = owner.permanent_id, set()
        while id not in passed and await self._run_in_thread(self._plan.is_gone, id):
            passed.add(id)
            id = await read_heir(objects, id) or id
        # The heir may have another address by now.
        return owner if id == owner.permanent_id else LabelledOwner("", id)

    async def write_list(self, objects: ObjectStore) -> None:
        """Record what this run has seen."""
        digests = await self._run_in_thread(self._plan.join_seen_digests)
        await objects.put(SEEN_KEY, _HEADER.pack(self._database, self._source, self._since) + digests)


async def find_late_object(
    store: MailStore, objects: ObjectStore, clock: Reactor, ignored: Container[str]
) -> str | None:
    """Return the key of an object that has arrived soon after the last rebuild or restore, and was never looked at."""
    cataloguer = CatalogueWriter(store, objects, needs_mark=True)
    with suppress(MarkMissing):
        await cataloguer.confirm_origin()
    origin = await cataloguer.read_origin()
    lists = await objects.list_keys(prefix=SEEN_KEY, limit=1)
    # A database that was set back lacks many objects, and its import is still to come.
    if origin.lost_time is not None or not lists:
        return None
    until = lists[0][2] + _COPY_TIME_MAX
    plan, thread = RebuildPlan(), FileThreads(clock, 1, "plan")
    try:
        finder = LateObjectFinder(plan, store, thread.run, origin.name)
        with suppress(Corrupt):
            await finder.read_list(objects, origin.name, 0.0)
        if not finder.has_list:
            return None
        async for page in iterate_object_pages(objects):
            if late := await finder.find_late([one for one in page if one[2] < until and one[0] not in ignored]):
                return min(late)
        return None
    finally:
        thread.stop()
        plan.close()


def may_have_bodies(key: str) -> bool:
    """Tell whether an object is a pack or may be a single body."""
    return is_pack_key(key) or not key.startswith((PREFIX, PACK_PREFIX, TEXT_PACK_PREFIX))


def _make_digest(text: str) -> bytes:
    return blake3(text.encode()).digest(_DIGEST_SIZE)
