"""The state of an IMAP session's selected mailbox."""

from array import array
from collections.abc import Callable, Sequence
from typing import Protocol

import attrs

from sora.core import limits
from sora.core.mailbox.view import SessionView
from sora.mail.selected.mailbox_state_cache import OpenMailbox


class FollowedSearches(Protocol):
    """The interface of `search_contexts.SearchContexts`: the followed searches of the selected mailbox."""

    def remove_expunged(self, before: Sequence[int]) -> None:
        """Remove messages whose expunge is about to be announced; `before` are the UIDs by their present numbers."""

    async def announce_changes(self) -> None:
        """Update all searches with new and changed messages, after these were announced."""


@attrs.define
class SequentialReading:
    """The last message that a session fetched, and the direction in which it goes on."""

    _index: int = -1
    _step: int = 0
    _run_length: int = 0

    def predict_next(self, uids: "array[int]", index: int) -> Sequence[int]:
        """Record that the message at an index is fetched; return the UIDs of the next ones, more of them each time.

        Nothing is predicted before the third message in sequence, since people often read two.
        """
        step = index - self._index
        self._run_length = self._run_length + 1 if step == self._step and step in (1, -1) else 0
        self._index, self._step = index, step
        if not self._run_length:
            return ()
        count = min(1 << min(self._run_length, 16), limits.IMAP_READ_AHEAD)
        return uids[index + 1 : index + 1 + count] if step > 0 else uids[max(0, index - count) : index][::-1]


@attrs.define
class SelectedMailbox:
    """The selected mailbox of a session."""

    name: str
    mailbox: OpenMailbox
    view: SessionView
    read_only: bool
    stop_listening: Callable[[], None]
    """Unsubscribes from changes."""
    is_foreign: bool = False
    """Whether the mailbox is shared by another account, so that rights are checked before each command."""
    opened_by_examine: bool = False
    """Whether the mailbox was opened by EXAMINE, and stays read-only even if rights are granted."""
    contexts: FollowedSearches | None = None
    """The followed searches (RFC 5267)."""
    sequential_reading: SequentialReading = attrs.Factory(SequentialReading)
    """Detects that messages are read one after the other."""
    announced_keywords: int = 0
    """The number of keywords that the client knows."""
