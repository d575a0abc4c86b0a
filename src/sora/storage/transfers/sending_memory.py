"""The memory for JSON that cannot wait in the spool: unfinished JMAP answers, and the messages of WebSockets."""

from collections import Counter
from typing import Final

import attrs

from sora.core.errors import Busy
from sora.core.ids import AccountId
from sora.core.limits import UNAUTHENTICATED_HELD_MAX

UNCOUNTED_MAX: Final = UNAUTHENTICATED_HELD_MAX
"""Octets of a request or an answer that are not counted, so that small ones always have room."""
SENDING_OCTETS_MAX: Final = 268_435_456
"""Octets, enough for five messages of the largest size."""


class HttpMemoryCounter:
    """Counts octets by the account or key that they belong to.

    Each holder gets at most two thirds of the memory, so that slow connections of one account leave room for others.
    """

    def __init__(self) -> None:
        self._octets_by_holder: Counter[str] = Counter()

    @property
    def octets(self) -> int:
        """Octets of all holders together."""
        return self._octets_by_holder.total()

    def has_room(self, holder: str, octets: int, *, octets_max: int) -> bool:
        """Tell whether a holder may use `octets` more."""
        return self.octets + octets <= octets_max and self._octets_by_holder[holder] + octets <= octets_max * 2 // 3

    def add(self, holder: str, octets: int) -> None:
        """Count octets; a negative number releases them."""
        self._octets_by_holder[holder] += octets
        if not self._octets_by_holder[holder]:
            del self._octets_by_holder[holder]


@attrs.define
class SendingMemory:
    """Counts the JSON that is being made or queued for each account, over all connections of a process."""

    octets_max: int = SENDING_OCTETS_MAX
    memory: HttpMemoryCounter = attrs.field(factory=HttpMemoryCounter)

    def hold(self, account: AccountId, before: int, octets: int) -> None:
        """Count `octets` for something that was counted with `before`. Raises `Busy` if it grows without room."""
        more = octets - before
        has_others = self.memory.octets > before
        if more > 0 and has_others and not self.memory.has_room(str(account), more, octets_max=self.octets_max):
            raise Busy("the server is reading too many messages at once, try again")
        self.memory.add(str(account), more)
