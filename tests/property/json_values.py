"""Generates JSON values."""

from typing import Any

from hypothesis import strategies as some

WORDS = """accountId ids filter sort operator conditions AND OR NOT inMailbox text from header before minSize hasKeyword
property isAscending
keyword #ids resultOf name path /ids /list/*/id * $seen keywords/$seen mailboxIds/F1 receivedAt F1 a/b"""
NAMES = some.sampled_from(WORDS.split())
LEAVES = some.none() | some.booleans() | some.integers() | some.floats() | some.text(max_size=20) | NAMES
JSON: Any = some.recursive(
    LEAVES,
    lambda inner: some.lists(inner, max_size=4) | some.dictionaries(NAMES | some.text(max_size=8), inner, max_size=4),
    max_leaves=25,
)
