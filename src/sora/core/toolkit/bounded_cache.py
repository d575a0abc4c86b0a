"""A cache with a limited total weight, which drops the least recently used entries first."""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterator
from typing import Final

ENTRY_OCTETS: Final = 400
"""Memory of an entry besides its value, with a short key. A cache whose weights are octets adds it to each."""


class BoundedCache[K: Hashable, V]:
    """Caches values by key, up to a total weight of `weight_max`."""

    __slots__ = ("_entries", "_keeps_newest", "_weigh", "weight", "weight_max")

    def __init__(
        self, weight_max: float, weigh: Callable[[V], int] = lambda _: 1, *, keeps_newest: bool = False
    ) -> None:
        """`weigh` returns the weight of a value. `keeps_newest`: keep the newest value even if it is too heavy."""
        self.weight_max = weight_max
        self.weight = 0
        """The weight of all values together."""
        self._weigh = weigh
        self._keeps_newest = keeps_newest
        self._entries: OrderedDict[K, tuple[V, int]] = OrderedDict()

    def __contains__(self, key: object) -> bool:
        return key in self._entries

    def __iter__(self) -> Iterator[K]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: K) -> V | None:
        """Return a value, which is then the most recently used one; None if it is not cached."""
        entry = self._entries.get(key)
        if entry is None:
            return None
        self._entries.move_to_end(key)
        return entry[0]

    def put(self, key: K, value: V) -> None:
        """Cache a value in place of an earlier one, or weigh the same value again after it has changed."""
        self.drop(key)
        weight = self._weigh(value)
        self._entries[key] = value, weight
        self.weight += weight
        while self.weight > self.weight_max and len(self._entries) > self._keeps_newest:
            self.weight -= self._entries.popitem(last=False)[1][1]

    def drop(self, key: K) -> None:
        """Remove a value if it is cached."""
        entry = self._entries.pop(key, None)
        if entry is not None:
            self.weight -= entry[1]

    def drop_where(self, condition: Callable[[K], bool]) -> None:
        """Remove all values whose keys meet a condition."""
        for key in [key for key in self._entries if condition(key)]:
            self.drop(key)
