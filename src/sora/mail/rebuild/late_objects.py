"""Recognises objects that reach the object store only after a rebuild, for example by a copy that was still running.

If their mail is newer than the former catalogue, nothing else knows of it, and by the new catalogue it would count as
deleted. So a rebuild records the objects that it has seen, and a later run takes all other unknown ones as late.
"""

import struct
from collections.abc import AsyncIterable, Iterator, Sequence
from typing import Final

import attrs
from blake3 import blake3

from sora import aio
from sora.aio import Reactor
from sora.core.errors import Corrupt
from sora.mail.catalogue import PREFIX, SEEN_KEY
from sora.mail.object_labels import LabelledOwner
from sora.mail.rebuild.heirs import read_heir
from sora.mail.rebuild.label_reading import ListedObject
from sora.mail.rebuild.plan import RebuildPlan
from sora.storage.disk.file_threads import BlockingRunner
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.packs import PACK_PREFIX, is_pack_key
from sora.storage.text_packs import TEXT_PACK_PREFIX

_HEADER: Final = struct.Struct(">8s8sd")
"""Digests of the names of the rebuilt database and of its source, and the time from which the list counts."""
_DIGEST_SIZE: Final = 8
_COPY_TIME_MAX: Final = 30 * 86_400.0
"""Seconds after a run in which an unknown object may come from a copy of the bucket. Later ones are left by crashes."""


@attrs.frozen
class _SeenList:
    """The object `SEEN_KEY`: a header, and the digests of the keys of objects."""

    database: bytes
    source: bytes
    since: float
    data: bytes

    def iterate_digests(self) -> Iterator[bytes]:
        return (self.data[at : at + _DIGEST_SIZE] for at in range(_HEADER.size, len(self.data), _DIGEST_SIZE))


async def _read_seen_list(objects: ObjectStore) -> _SeenList | None:
    """Raises `Corrupt`."""
    if (data := await objects.get(SEEN_KEY)) is None:
        return None
    if len(data) < _HEADER.size or len(data) % _DIGEST_SIZE:
        raise Corrupt("the list of the objects that a rebuild has seen cannot be read")
    database, source, since = _HEADER.unpack_from(data)
    return _SeenList(database, source, since, data)


class LateObjectFinder:
    """Finds the late objects in one run of a rebuild, and records what that run has seen."""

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
        if (seen := await _read_seen_list(objects)) is None:
            return
        if seen.database == self._source:
            # A restore has replaced the rebuilt database, and the copy may keep the times of its objects.
            self._since = min(self._since, seen.since)
        # A catalogue that has arrived since then judges all objects anew.
        if seen.database != self._database or self._source not in (seen.source, self._database):
            return
        self._source, self._since, self.has_list = seen.source, seen.since, True
        await self._run_in_thread(self._plan.add_earlier_digests, seen.iterate_digests())

    async def find_late(self, page: Sequence[ListedObject]) -> set[str]:
        """Record the objects with bodies as seen, and return the keys of those that an earlier rebuild has not seen."""
        keys = [key for key, _, modified in page if modified > self._since and may_have_bodies(key)]
        # Known keys are recorded too: a staged body loses its key when it is packed, and its object may remain.
        digests = {key: _make_digest(key) for key in keys}
        unseen: set[str] = await self._run_in_thread(self._plan.add_seen_objects, digests)
        return set(await _find_unknown_keys(self._store, sorted(unseen))) if self.has_list else set()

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
    store: MailStore, objects: ObjectStore, reactor: Reactor, pages: AsyncIterable[Sequence[ListedObject]]
) -> str | None:
    """Return a key in `pages` whose object has arrived soon after the last rebuild or restore, and was never seen."""
    origin = await store.catalogue.identify_database()
    lists = await objects.list_keys(prefix=SEEN_KEY, limit=1)
    # A database that was set back lacks many objects, and its import is still to come.
    if origin.lost_time is not None or not lists:
        return None
    try:
        seen = await _read_seen_list(objects)
    except Corrupt:
        return None
    if seen is None or seen.database != _make_digest(origin.name):
        return None
    until, unknown = lists[0][2] + _COPY_TIME_MAX, dict[bytes, str]()
    async for page in pages:
        keys = [key for key, _, modified in page if seen.since < modified < until and may_have_bodies(key)]
        unknown |= {_make_digest(key): key for key in await _find_unknown_keys(store, keys)}
    if not unknown:
        return None
    late = await aio.run_in_thread(reactor, reactor.getThreadPool(), _remove_seen_keys, unknown, seen)
    return min(late, default=None)


async def _find_unknown_keys(store: MailStore, keys: Sequence[str]) -> list[str]:
    """Return the keys that the database lacks."""
    known_keys = await store.checks.find_known_keys(keys) if keys else set()
    return [key for key in keys if key not in known_keys]


def _remove_seen_keys(keys: dict[bytes, str], seen: _SeenList) -> list[str]:
    for digest in seen.iterate_digests():
        keys.pop(digest, None)
    return list(keys.values())


def may_have_bodies(key: str) -> bool:
    """Tell whether an object is a pack or may be a single body."""
    return is_pack_key(key) or not key.startswith((PREFIX, PACK_PREFIX, TEXT_PACK_PREFIX))


def _make_digest(text: str) -> bytes:
    return blake3(text.encode()).digest(_DIGEST_SIZE)
