"""Searches the bodies of messages that the stored texts leave undecided, mostly because a limit has cut them.

The store is asked for each criterion first, since only it has the trace headers and the texts of attachments. The body
decides what stays open.

A body that is too costly to parse counts as a match unless its header rules it out. So it is never missed, and it
cannot make all searches of its mailbox fail.
"""

import time
from collections.abc import Sequence
from typing import Final

from sora.core import criteria as keys
from sora.core import limits
from sora.core.bounded_cache import BoundedCache
from sora.core.errors import BodyUnavailable, LimitReached, TooCostly
from sora.core.ids import Uid
from sora.core.mailbox.view import AnnouncedMessages, SessionView
from sora.mail.reading.message_reader import MessageReader, ReadMessage
from sora.mail.reading.part_reader import BackgroundRunner
from sora.mail.searching import in_view
from sora.mail.searching.in_packs import StepMatches
from sora.mail.selected.mailbox_state_cache import OpenMailbox
from sora.mime.parse import cut_header
from sora.mime.whole_text import decode_whole_text
from sora.storage.interfaces.mail_store import BodyReader, MessageStore
from sora.storage.interfaces.model import FetchWant
from sora.storage.text_matching import TextStep, find_field_name, list_sections, make_text_test
from sora.storage.text_packs import BodyTexts, TextSection, TextTable, encode_texts

_TOO_COSTLY_MAX: Final = 10_000
"""Bodies that are remembered, so that not each search waits for a parsing process to reach its limit."""
_RESULTS_AT_ONCE: Final = 250_000
"""Messages times criteria whose results are kept and combined together."""


class BodySearch:
    """Decides criteria by the whole texts of messages, which are decoded in the `background`."""

    def __init__(self, messages: MessageStore, bodies: BodyReader, background: BackgroundRunner) -> None:
        self._messages = messages
        self._reader = MessageReader(messages, bodies)
        self._background = background
        self._too_costly = BoundedCache[tuple[bytes, object], bool](_TOO_COSTLY_MAX)

    async def search(
        self, mailbox: OpenMailbox, view: SessionView, criteria: keys.SearchCriteria, uids: Sequence[int]
    ) -> list[int]:
        """Return those of some ascending UIDs that match. Raises `BodyUnavailable`, `LimitReached`."""
        steps = list(dict.fromkeys(in_view.list_other_steps(criteria)))
        matching, size = [], max(_RESULTS_AT_ONCE // len(steps), 1)
        for start in range(0, len(uids), size):
            if portion := view.select_announced(uids[start : start + size]):
                results = await self._ask_store(mailbox, steps, portion)
                read = await self._decide_by_bodies(mailbox, results, portion)
                matching += _combine_results(criteria, view.make_columns(mailbox.version), results, read)
        return matching

    async def _ask_store(
        self, mailbox: OpenMailbox, steps: Sequence[keys.Step], uids: list[int]
    ) -> dict[keys.Step, StepMatches]:
        """Return what the store knows about each criterion."""
        if len(steps) == 1 and isinstance(steps[0], TextStep):
            # The messages are undecided because of this one.
            return {steps[0]: StepMatches(set(), set(uids))}
        results, deadline = {}, time.monotonic() + limits.PACKED_SEARCH_TIME_MAX
        for step in steps:
            if time.monotonic() > deadline:
                raise LimitReached("the search takes too long")
            found = await self._messages.search(
                mailbox.row.id, keys.SearchCriteria((step,)), recent_from=Uid(0), uid_max=uids[-1], among=uids
            )
            results[step] = StepMatches(set(found.uids), set(found.undecided))
        return results

    async def _decide_by_bodies(
        self, mailbox: OpenMailbox, results: dict[keys.Step, StepMatches], uids: list[int]
    ) -> list[int]:
        """Add to the `results` what the bodies decide. Return the UIDs of the messages that still exist."""
        read = []
        async for page in self._reader.read_pages(mailbox.row.id, uids, FetchWant.BODY_REF):
            for message in page:
                read.append(uid := int(message.row.uid))
                steps = [step for step in results if isinstance(step, TextStep) and uid in results[step].undecided]
                for step, verdict in zip(steps, await self._match_body(message, steps) if steps else (), strict=True):
                    if verdict is not None:
                        results[step].undecided.remove(uid)
                    if verdict:
                        results[step].matching.add(uid)
        return read

    async def _match_body(self, message: ReadMessage, steps: Sequence[TextStep]) -> Sequence[bool | None]:
        raw, ref = message.data, message.row.ref
        if isinstance(raw, Exception):
            raise raw
        if raw is None or ref is None:
            raise BodyUnavailable("a message's bytes cannot be read now")
        for match_texts in (match_whole_text, match_header):
            if (ref.hash, match_texts) not in self._too_costly:
                try:
                    return await self._background(match_texts, raw, steps)
                except TooCostly:
                    self._too_costly.put((ref.hash, match_texts), True)
        return [None] * len(steps)


def match_whole_text(raw: bytes, steps: Sequence[TextStep]) -> list[bool | None]:
    """Return whether a body matches each criterion; None if only parts that no search reads could tell."""
    header = cut_header(raw)
    # The parts tell the charset of other octets in the header, and the language of the message.
    if header.isascii() and all(map(_is_in_header, steps)) and TextSection.BODIES not in list_sections(steps):
        raw = header
    return _match_texts(encode_texts(b"", decode_whole_text(raw)), steps)


def match_header(raw: bytes, steps: Sequence[TextStep]) -> list[bool | None]:
    """Do as `match_whole_text` without parsing anything after the header."""
    texts = decode_whole_text(cut_header(raw))
    texts.is_complete = False
    return _match_texts(encode_texts(b"", texts), steps)


def _match_texts(texts: BodyTexts, steps: Sequence[TextStep]) -> list[bool | None]:
    table = TextTable.from_texts({0: texts})
    return [
        make_text_test(step)(table, 0) or (False if texts.is_complete or _is_in_header(step) else None)
        for step in steps
    ]


def _is_in_header(step: TextStep) -> bool:
    return find_field_name(step) not in (None, keys.SearchField.FILE_NAMES.header)


def _combine_results(
    criteria: keys.SearchCriteria, messages: AnnouncedMessages, results: dict[keys.Step, StepMatches], uids: list[int]
) -> list[int]:
    """Return those of the UIDs that match, or may match."""

    def decide(step: keys.Step) -> tuple[int, int]:
        yes = in_view.make_mask(messages.uids, results[step].matching)
        return yes, yes | in_view.make_mask(messages.uids, results[step].undecided)

    _, may = in_view.compute_masks(criteria, messages, decide)
    return in_view.select_masked(messages.uids, may & in_view.make_mask(messages.uids, uids))
