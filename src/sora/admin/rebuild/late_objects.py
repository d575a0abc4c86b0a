"""Recognises objects that reach the object store only after a rebuild, for example by a copy that was still running.

If their mail is newer than the former catalogue, nothing else knows of it, and by the new catalogue it would count as
deleted. So a rebuild records the objects that it has seen, and a later run takes all other unknown ones as late.
"""

import struct
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from blake3 import blake3

from sora.admin.migration.bulk_run import BlockingRunner
from sora.admin.rebuild.label_reading import ListedObject
from sora.admin.rebuild.plan import RebuildPlan
from sora.aio import Reactor
from sora.core.errors import Corrupt
from sora.mail.catalogue import PREFIX, SEEN_KEY, UNCLAIMED_KEY
from sora.mail.catalogue_writer import CatalogueWriter
from sora.storage.disk.file_threads import FileThreads
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import ObjectStore, PackStore
from sora.storage.packs import is_pack_key
from sora.storage.text_packs import TEXT_PACK_PREFIX

_HEADER: Final = struct.Struct(">8s8sd")
"""Digests of the names of the rebuilt database and of its source, and the time from which the list counts."""
_DIGEST_SIZE: Final = 8
_PAGE_SIZE: Final = 1_000
_OTHER_PREFIXES: Final = (PREFIX, TEXT_PACK_PREFIX)
"""Objects that hold no bodies."""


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
        # A catalogue that has arrived since then judges all objects anew.
        if database != self._database or self._source not in (listed_source, self._database):
            return
        self._source, self._since, self.has_list = listed_source, since, True
        digests = (data[at : at + _DIGEST_SIZE] for at in range(_HEADER.size, len(data), _DIGEST_SIZE))
        await self._run_in_thread(self._plan.add_earlier_digests, digests)

    async def find_late(self, page: Sequence[ListedObject]) -> set[str]:
        """Record objects with bodies as seen, and return the keys of those that an earlier rebuild has not seen."""
        keys = [key for key, _, modified in page if modified > self._since]
        known_keys = await self._store.checks.find_known_keys(keys) if keys else set()
        digests = {key: _make_digest(key) for key in keys if key not in known_keys}
        unseen: set[str] = await self._run_in_thread(self._plan.add_seen_objects, digests)
        return unseen if self.has_list else set()

    async def write_list(self, objects: ObjectStore) -> None:
        """Record what this run has seen."""
        digests = await self._run_in_thread(self._plan.join_seen_digests)
        await objects.put(SEEN_KEY, _HEADER.pack(self._database, self._source, self._since) + digests)


async def keep_late_bodies(store: MailStore, objects: PackStore, clock: Reactor) -> None:
    """Record late bodies as ownerless before a restore, because only the database that it replaces can tell them."""
    plan, thread = RebuildPlan(), FileThreads(clock, 1, "plan")
    keys: set[str] = set()
    try:
        database = (await CatalogueWriter(store, objects).read_origin()).name
        finder, after = LateObjectFinder(plan, store, thread.run, database), ""
        with suppress(Corrupt):
            await finder.read_list(objects, database, 0.0)
        while finder.has_list and (page := await objects.list_keys(prefix="", after=after, limit=_PAGE_SIZE)):
            after = page[-1][0]
            for key in await finder.find_late([one for one in page if not one[0].startswith(_OTHER_PREFIXES)]):
                with suppress(Corrupt):
                    keys |= {body.key for body in await objects.list_packed_bodies(key)} if is_pack_key(key) else {key}
    finally:
        thread.stop()
        plan.close()
    if keys:
        keys.update((await objects.get(UNCLAIMED_KEY) or b"").decode().splitlines())
        await objects.put(UNCLAIMED_KEY, "\n".join(sorted(keys)).encode())


def _make_digest(text: str) -> bytes:
    return blake3(text.encode()).digest(_DIGEST_SIZE)
