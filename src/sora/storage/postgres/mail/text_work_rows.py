"""The columns by which `texts.py` finds the work of the text jobs, and their reader."""

from collections.abc import Sequence
from typing import NamedTuple

from sora.core.ids import BodyId
from sora.storage.interfaces.texts import TextWork
from sora.storage.postgres.rows import make_body_ref


class TextWorkColumns(NamedTuple):
    """The kinds of work that are due, and one recent body. Without one, the columns from `due_at` on are NULL."""

    has_arrivals: bool
    has_due_texts: bool
    has_due_packs: bool
    has_due_copies: bool
    due_at: str
    id: BodyId | None
    hash: memoryview
    size: int
    object_key: str
    stored: bool


def make_text_work(rows: Sequence[TextWorkColumns], after: tuple[str, int] | None) -> TextWork:
    """Return the work that the rows describe. The position `after` stays if they have no body."""
    recent = [
        make_body_ref((row.id, row.hash, row.size, row.object_key, row.stored)) for row in rows if row.id is not None
    ]
    last = rows[-1]
    position = after if last.id is None else (last.due_at, last.id)
    return TextWork(last.has_arrivals, last.has_due_texts, last.has_due_packs, last.has_due_copies, recent, position)
