"""Lists a bucket's keys page by page in ascending order, also if a store handles start-after or tokens wrongly."""

from typing import Final

from twisted.logger import Logger

from sora.core.errors import ObjectStoreUnavailable
from sora.storage.s3 import xml
from sora.storage.s3.peculiarities import StorePeculiarity
from sora.storage.s3.refusal import S3Refused
from sora.storage.s3.requests import S3Request, S3Requests

log = Logger()

PAGE_MAX: Final = 1000
"""Maximum keys in one page."""
EMPTY_MAX: Final = 100
"""Maximum pages in a row without a key; stores may send such pages when they skip deleted objects."""

Entry = tuple[str, int, float]


class KeyListing:
    """Lists the keys of one bucket; all keys include the configured prefix."""

    def __init__(self, requests: S3Requests) -> None:
        self._requests = requests
        self._ways = requests.peculiarities
        self._last_position: tuple[str, str, str | None] = "", "", None
        """Prefix, last key and next token of the previous listing. The token is empty after the last page."""

    async def list_keys(self, prefix: str, after: str, limit: int) -> list[Entry]:
        """Return at most `limit` entries whose keys begin with `prefix` and are greater than `after`."""
        start = {"start-after": after} if after else {}
        if after and StorePeculiarity.LISTS_ANEW in self._ways:
            # The first version of this S3 request calls the parameter `marker`.
            start["marker"] = after
            if self._last_position[:2] == (prefix, after) and (token := self._last_position[2]) is not None:
                if not token:
                    # With other stores the listing is requested again, since some report the end too early.
                    return []
                try:
                    return await self._list_from(prefix, after, limit, {"continuation-token": token})
                except S3Refused:
                    log.debug("a listing's token has become too old", event="s3-token-old")
        return await self._list_from(prefix, after, limit, start)

    async def _list_from(self, prefix: str, after: str, limit: int, start: dict[str, str]) -> list[Entry]:
        entries: list[Entry] = []
        seen = ""
        empty = 0
        while len(entries) < limit:
            page = await self._read_page(prefix, start, limit - len(entries))
            last = max((key for key, _, _ in page.objects), default="")
            if page.has_more and page.objects and last <= seen:
                raise ObjectStoreUnavailable(f"the object store lists the same keys again and again, up to {last}")
            if "start-after" in start and any(key < start["start-after"] for key, _, _ in page.objects):
                self._ways.learn(StorePeculiarity.LISTS_ANEW)
            entries += sorted(
                entry for entry in page.objects if entry[0] > max(seen, after) and entry[0].startswith(prefix)
            )
            seen = max(seen, last)
            if not page.has_more:
                self._last_position = prefix, seen, ""
                break
            empty = 0 if page.objects else empty + 1
            if empty > EMPTY_MAX or not (page.next_token or page.objects):
                raise ObjectStoreUnavailable(
                    "the object store's listing is truncated, but does not say where to continue"
                )
            self._last_position = prefix, seen, page.next_token or None
            if page.next_token:
                start = {"continuation-token": page.next_token}
            else:
                start = {"start-after": max(seen, after), "marker": max(seen, after)}
        if len(entries) > limit:
            self._last_position = "", "", None
        return entries[:limit]

    async def _read_page(self, prefix: str, start: dict[str, str], limit: int) -> xml.ListingPage:
        # At least two: a store that includes the key of start-after would otherwise never get past it.
        size = str(min(max(limit, 2), PAGE_MAX))
        query = {"list-type": "2", "prefix": prefix, "encoding-type": "url", "max-keys": size}
        reply = await self._requests.send(S3Request(operation="list", method="GET", query={**query, **start}))
        return xml.parse_listing(reply.body, prefix)
