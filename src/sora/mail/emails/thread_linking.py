"""Joins messages that are linked by Message-ID, In-Reply-To or References into one thread, in any order of arrival.

A message arrives with a thread that follows from its first reference alone, which costs a delivery nothing and is right
for most mail. It is linked with the account's other messages when a JMAP client first sees it.
"""

import re
from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Final

from twisted.internet.defer import CancelledError
from twisted.logger import Logger
from twisted.python.failure import Failure

from sora import aio
from sora.core.errors import Temporary
from sora.core.ids import AccountId
from sora.mime.headers import find_raw_fields
from sora.mime.references import make_thread_id, parse_message_ids
from sora.storage.interfaces.thread_links import LinkPlan, ThreadLinkStore, UnlinkedMessage

PAGE_SIZE: Final = 200
"""Messages that are linked in one transaction."""
PAGES_WAITED_FOR: Final = 5
"""Pages for which a request waits. Further ones are linked in the background."""
_FIELD_MAX: Final = 2_000
"""Octets of a field that are searched for further ids."""
_IDS_MAX: Final = 20
"""Further ids of one field."""
_NONZERO_DIGIT: Final = re.compile("[1-9]")


def _list_message_ids(message: UnlinkedMessage) -> list[str]:
    """Return the stored ids of a message, and others that link it: without a domain, or of a second parent."""
    fields = find_raw_fields(message.header or b"", (b"message-id", b"in-reply-to", b"references"))[:3]
    written = [id for field in fields for id in parse_message_ids(field[:_FIELD_MAX], needs_domain=False)[:_IDS_MAX]]
    # Faulty programs write placeholders, such as `null`, which must not join their messages.
    return [*message.message_ids, *(id for id in written if "@" in id or _NONZERO_DIGIT.search(id))]


def list_keys(message: UnlinkedMessage) -> list[int]:
    """Return the keys that link a message with others, its present thread first; none if it has no message ids."""
    hashes = [make_thread_id((), message_id, b"") for message_id in _list_message_ids(message)]
    return list(dict.fromkeys([message.thread, *hashes])) if hashes else []


def plan_links(
    messages: Sequence[UnlinkedMessage], keys: Sequence[Sequence[int]], known: Mapping[int, int]
) -> LinkPlan:
    """Return how messages with their `keys` are linked, given the `known` threads of keys.

    A conversation takes the first thread that is known for one of its keys, or else the thread of its first message.
    """
    parents: dict[int, int] = {}

    def find_root(key: int) -> int:
        while (parent := parents.get(key, key)) != key:
            parents[key] = parents.get(parent, parent)
            key = parent
        return key

    threads = set(known.values())
    for linked in keys:
        roots = list(dict.fromkeys(find_root(known.get(key, key)) for key in linked))
        # A root that an earlier message of the page has chosen is a thread by now.
        winner = next((root for root in roots if root in threads), roots[0] if roots else 0)
        threads.add(winner)
        parents.update((root, winner) for root in roots)
    return LinkPlan(
        new_links={key: find_root(key) for linked in keys for key in linked if key not in known},
        merges={thread: find_root(thread) for thread in set(known.values()) if find_root(thread) != thread},
        threads=[find_root(known.get(message.thread, message.thread)) for message in messages],
    )


class _PageOutcome(Enum):
    LAST = "last"
    MORE = "more"
    OVERTAKEN = "overtaken"
    """Another process has linked messages of the account meanwhile."""


class ThreadLinker:
    """Links the new messages of accounts."""

    log = Logger()

    def __init__(self, store: ThreadLinkStore) -> None:
        self._store = store
        self._in_background: set[AccountId] = set()

    async def link_messages(self, account: AccountId) -> tuple[bool, bool]:
        """Link new messages. Returns whether all are linked now, and whether any may have got another thread."""
        has_moved = False
        for _ in range(0 if account in self._in_background else PAGES_WAITED_FOR):
            try:
                outcome, is_moved = await self._link_page(account)
            except Temporary:
                # Mail stays readable while the database takes no changes.
                return False, has_moved
            has_moved = has_moved or is_moved
            if outcome is _PageOutcome.LAST:
                return True, has_moved
        if account not in self._in_background:
            self._in_background.add(account)
            aio.start(self._link_remaining_pages(account)).addBoth(self._finish_background, account)
        return False, has_moved

    async def _link_remaining_pages(self, account: AccountId) -> None:
        while (await self._link_page(account))[0] is _PageOutcome.MORE:
            pass

    def _finish_background(self, result: Failure | None, account: AccountId) -> None:
        self._in_background.discard(account)
        if result is not None and not isinstance(result.value, Temporary | CancelledError):
            self.log.failure("the conversations of an account could not be linked", result, event="linking-broke")

    async def _link_page(self, account: AccountId) -> tuple[_PageOutcome, bool]:
        page = await self._store.list_unlinked(account, limit=PAGE_SIZE)
        if not page.messages:
            return _PageOutcome.LAST, False
        keys = [list_keys(message) for message in page.messages]
        all_keys = {key for linked in keys for key in linked}
        threads_by_key = await self._store.find_threads(account, all_keys) if all_keys else {}
        is_moved = await self._store.save_links(account, page, plan_links(page.messages, keys, threads_by_key))
        if is_moved is None:
            return _PageOutcome.OVERTAKEN, True
        return (_PageOutcome.MORE if len(page.messages) == PAGE_SIZE else _PageOutcome.LAST), is_moved
