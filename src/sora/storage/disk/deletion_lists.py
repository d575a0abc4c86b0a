"""A directory of objects that lists what it deletes, so that a copy of it can tell deleted files from lost ones.

    deleted/DAY/RANDOM    gzip: the paths of deleted files below the folder `objects`, one on each line

A list is written after the deletion. So it never names a file that was only meant to go, and a full disk delays no
deletion. `etc/host/copy-backups` reads the lists.
"""

import gzip
import secrets
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Final

from sora import aio
from sora.core.errors import StorageFull
from sora.storage.disk.object_store import DirectoryObjectStore

_PREFIX: Final = "deleted/"
_LIST_AGE_MAX: Final = timedelta(days=400)
"""A copy that is brought up to date once a year finds all lists."""


class DirectoryWithDeletionLists(DirectoryObjectStore):
    """Implements `ObjectStore` for one run of a command."""

    _has_dropped_old_lists = False

    @cached_property
    def _unlisted(self) -> set[str]:
        """The paths of deleted files that no list has yet."""
        return set()

    @aio.returns_deferred
    async def delete(self, keys: Iterable[str]) -> None:
        """Delete objects, and list them. What a full disk keeps from its list goes into the next one."""
        keys, now = list(keys), datetime.fromtimestamp(self._reactor.seconds(), UTC)
        if not self._has_dropped_old_lists:
            self._has_dropped_old_lists, first = True, f"{_PREFIX}{now - _LIST_AGE_MAX:%Y%m%d}"
            keys += [key for key, _, _ in await self.list_keys(prefix=_PREFIX, limit=10_000) if key < first]
        await super().delete(keys)
        self._unlisted.update(str(self._find_path(key).relative_to(self._objects)) for key in keys)
        if paths := sorted(self._unlisted):
            with suppress(StorageFull):
                content = gzip.compress("".join(f"{path}\n" for path in paths).encode())
                await self.put(f"{_PREFIX}{now:%Y%m%d}/{secrets.token_hex(8)}", content)
                self._unlisted.difference_update(paths)
