"""Finds out whether a recipient's domain blocks the author of a message."""

from typing import Final

from sora.core.bounded_cache import BoundedCache
from sora.core.senders import is_inside, list_matching_entries
from sora.mime.envelope import find_author
from sora.storage.interfaces.accounts import RecipientRow
from sora.storage.interfaces.mail_rules import MailRuleStore

_CACHED_SENDERS_MAX: Final = 200_000
"""Blocked senders of all domains in the cache of each process, some 0.1 KB each."""


class SenderBlocks:
    """Looks authors up in the block lists, each of which is read once after a change."""

    def __init__(self, rules: MailRuleStore) -> None:
        self._rules = rules
        self._lists = BoundedCache[str, frozenset[str]](_CACHED_SENDERS_MAX, lambda senders: len(senders) + 1)

    async def find_entry(self, recipient: RecipientRow, envelope: bytes) -> str:
        """Return the entry that blocks the From of an IMAP envelope, or an empty text. Raises the store's errors."""
        if recipient.block_list is None:
            return ""
        blocked = self._lists.get(recipient.block_list)
        if blocked is None:
            blocked = await self._rules.read_block_list(recipient.address.rpartition("@")[2])
            self._lists.put(recipient.block_list, blocked)
        author = find_author(envelope)
        for entry in list_matching_entries(author):
            if entry in blocked:
                # The organisation may have got the author's domain after it was blocked.
                return "" if is_inside(author, await self._rules.list_own_domains(recipient.address)) else entry
        return ""
