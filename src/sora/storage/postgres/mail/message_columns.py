"""Columns of many messages, packed by the database into one row.

Each column is one value with the data of all messages, so that Python handles a few objects instead of a row for each
message.
"""

# ruff: noqa: S608  the pieces are constants of this folder

from array import array
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from itertools import accumulate
from typing import Any, Final, cast

from sora.aio import returns_deferred, sleep
from sora.core.errors import Corrupt
from sora.core.ids import MailboxId
from sora.core.toolkit.value import value
from sora.storage.interfaces.model import FetchWant, ListedMessages, LocatedMessages
from sora.storage.interfaces.texts import BodySummary
from sora.storage.postgres.connection.binary import OctetStatement
from sora.storage.postgres.connection.statement import format_integers
from sora.storage.postgres.rows import read_numbers
from sora.storage.postgres.sql_store import SqlStore
from sora.storage.text_packs import TextSection, TextTable

_DECODED_AT_ONCE: Final = 4_194_304
"""Octets of summaries that are decoded without a pause: 6 ms. Long lists of recipients make large summaries."""
_SECONDS_OF_2000: Final = 946_684_800
"""Seconds from 1970 to 2000, where PostgreSQL's timestamps begin."""


def _read_integers(column: Any) -> Sequence[int]:
    return read_numbers(column, "q")


def _read_seconds(column: Any) -> Sequence[int]:
    return [moment // 1_000_000 + _SECONDS_OF_2000 for moment in read_numbers(column, "q")]


def _split_texts(column: Any) -> Sequence[bytes]:
    return bytes(column).split(b"\0")


def _split_values(column: Any) -> Sequence[bytes | None]:
    """Return values that each follow their length; -1 stands for None."""
    octets, headers, at = bytes(column), list[bytes | None](), 0
    while at < len(octets):
        begin = at + 4
        size = int.from_bytes(octets[at:begin], "big", signed=True)
        at = begin + max(size, 0)
        headers.append(octets[begin:at] if size >= 0 else None)
    return headers


@value
class _ColumnKind:
    """How the database packs the values of a column into octets, and how they are read."""

    packed: str
    read: Callable[[Any], Sequence[Any]]


_DATES: Final = _ColumnKind("string_agg(timestamptz_send({}), '')", _read_seconds)
_NUMBERS: Final = _ColumnKind("string_agg(int8send({}), '')", _read_integers)
# Texts are separated by NUL, which strings in IMAP cannot contain (RFC 3501 9, CHAR8).
_OCTETS: Final = _ColumnKind("string_agg({}, '\\x00')", _split_texts)
_TEXTS: Final = _ColumnKind("string_agg(convert_to({}, 'UTF8'), '\\x00')", _split_texts)
_HEADERS: Final = _ColumnKind(
    "string_agg(int4send(coalesce(octet_length(trace) + octet_length({0}), -1)) || coalesce(trace || {0}, ''), '')",
    _split_values,
)
_SUMMARIES: Final = "string_agg(int4send(coalesce(octet_length(summary), -1)) || coalesce(summary, ''), '')"
_TRACES: Final = "string_agg(int4send(octet_length(trace)) || trace, '')"
SUMMARISED: Final = (
    FetchWant.ENVELOPE | FetchWant.STRUCTURE | FetchWant.PLAIN_STRUCTURE | FetchWant.PREVIEW | FetchWant.HEADER
)
"""The data that a body with a summary does not have in its columns."""
_IN_SUMMARY: Final = {
    FetchWant.ENVELOPE: "envelope",
    FetchWant.STRUCTURE: "structure",
    FetchWant.PLAIN_STRUCTURE: "plain_structure",
    FetchWant.PREVIEW: "preview",
}
COLUMNS: Final[dict[FetchWant, tuple[str, str, _ColumnKind]]] = {
    FetchWant.EMAIL: ("m.email_id", "emails", _NUMBERS),
    FetchWant.THREAD: ("m.thread_id", "threads", _NUMBERS),
    FetchWant.INTERNAL_DATE: ("m.internal_date", "internal_dates", _DATES),
    FetchWant.SAVE_DATE: ("m.save_date", "save_dates", _DATES),
    FetchWant.SIZE: ("m.size", "sizes", _NUMBERS),
    FetchWant.ENVELOPE: ("b.envelope", "envelopes", _OCTETS),
    FetchWant.STRUCTURE: ("b.structure", "structures", _OCTETS),
    FetchWant.PLAIN_STRUCTURE: ("b.body", "plain_structures", _OCTETS),
    FetchWant.PREVIEW: ("b.preview", "previews", _TEXTS),
    FetchWant.HEADER: ("b.header", "headers", _HEADERS),
}
"""For each `FetchWant`: the column, the attribute of `ListedMessages`, and the kind of its values."""


FEW_MESSAGES_MAX: Final = 50
"""Messages up to which each is looked up alone. For more, one scan of the index saves more than its planning costs."""


def write_message_query(columns: Sequence[str], *, are_few: bool) -> str:
    """Return a query for columns of the messages `uids` in `mailbox` (m) and their bodies (b), ascending by UID.

    PostgreSQL plans `= ANY` of a short array each time, which takes six times as long as reading a message. The form
    for few messages hides the parameters in subqueries, so it is planned only once.
    """
    select = f"SELECT {', '.join(columns)} FROM messages AS m"
    if any(column.startswith("b.") for column in columns):
        select += " JOIN bodies AS b ON b.id = m.body_id"
    if not are_few:
        return f"{select} WHERE m.mailbox_id = %(mailbox)s AND m.uid = ANY (%(uids)s::bigint[]) ORDER BY m.uid"
    return f"""
SELECT found.* FROM (SELECT DISTINCT uid FROM unnest((SELECT %(uids)s::bigint[])) AS uid ORDER BY uid) AS asked
 CROSS JOIN LATERAL ({select} WHERE m.mailbox_id = (SELECT %(mailbox)s::bigint) AND m.uid = asked.uid OFFSET 0) AS found
 ORDER BY asked.uid"""


@cache
def _make_statement(want: FetchWant, *, are_few: bool) -> tuple[OctetStatement, tuple[tuple[str, _ColumnKind], ...]]:
    """Return the statement that reads columns, and for each its attribute and kind."""
    selected_columns = [row for item, row in COLUMNS.items() if item & want]
    read = ["m.uid", *(column for column, _, _ in selected_columns), *(["m.trace"] if want & FetchWant.HEADER else [])]
    packed = ["string_agg(uid_octets(uid), '')"]
    packed += [kind.packed.format(column.partition(".")[2]) for column, _, kind in selected_columns]
    if want & SUMMARISED:
        read.append("b.summary")
        packed += [_SUMMARIES, _TRACES if want & FetchWant.HEADER else "NULL::bytea"]
    statement = OctetStatement(f"SELECT {', '.join(packed)} FROM ({write_message_query(read, are_few=are_few)}) AS x")
    return statement, tuple((name, kind) for _, name, kind in selected_columns)


@cache
def _make_locating_statement(*, are_few: bool) -> OctetStatement:
    """Return the statement that reads the trace headers of messages and the locations of their bodies."""
    read = ("m.uid", "m.internal_date", "m.trace", "b.id", "b.size", "b.stored", "b.hash", "b.object_key")
    return OctetStatement(f"""
SELECT string_agg(uid_octets(uid), ''), string_agg(int8send(id), ''), string_agg(int8send(size), ''),
       string_agg(boolsend(stored), ''), string_agg(hash, ''), {_TEXTS.packed.format("object_key")},
       string_agg(int4send(octet_length(trace)), ''), string_agg(trace, ''),
       string_agg(timestamptz_send(internal_date), '')
  FROM ({write_message_query(read, are_few=are_few)}) AS x
""")


_FIRST: Final = FetchWant.INTERNAL_DATE | FetchWant.SIZE | FetchWant.ENVELOPE | FetchWant.STRUCTURE
_HASH: Final = 32
"""Octets of a body's hash."""
_NO_MESSAGES: Final = {"mailbox": 0, "uids": "{}"}
WARM_UP_STATEMENTS: Final = (
    (_make_statement(_FIRST, are_few=True)[0], _NO_MESSAGES),
    (_make_locating_statement(are_few=True), _NO_MESSAGES),
)


class MessageColumnReader(SqlStore):
    """The methods of `storage.interfaces.mail_store.MessageStore` that read the same data of many messages."""

    @returns_deferred
    async def fetch_columns(
        self, mailbox: MailboxId, uids: Sequence[int], want: FetchWant, later_uids: Sequence[int] = ()
    ) -> ListedMessages:
        statement, attributes = _make_statement(want, are_few=len(uids) <= FEW_MESSAGES_MAX)
        ((octets, *columns),) = await self._database.fetch(
            statement, {"mailbox": mailbox, "uids": format_integers(uids)}
        )
        messages = ListedMessages(read_numbers(octets or b"", "I"))
        if messages.uids:
            for (name, kind), column in zip(attributes, columns, strict=False):
                values = kind.read(column)
                if len(values) != len(messages.uids):
                    # Without this check, one message could get the text of another.
                    raise Corrupt("the stored envelope or structure of a message is damaged: it holds a NUL")
                setattr(messages, name, values)
            if want & SUMMARISED:
                await self._add_summarised(mailbox, messages, want, later_uids, *columns[-2:])
        return messages

    async def _add_summarised(
        self,
        mailbox: MailboxId,
        messages: ListedMessages,
        want: FetchWant,
        later_uids: Sequence[int],
        summary_column: Any,
        trace_column: Any,
    ) -> None:
        """Fill in the columns of the messages whose bodies have a summary."""
        stored = {at: value for at, value in enumerate(_split_values(summary_column)) if value is not None}
        if not stored:
            return
        summaries = await self.decode_summaries(stored, want)
        for item, name in _IN_SUMMARY.items():
            if item & want:
                column = getattr(messages, COLUMNS[item][1])
                for at, summary in summaries.items():
                    column[at] = getattr(summary, name)
        if want & FetchWant.HEADER:
            traces, column = _split_values(trace_column), cast(list[bytes | None], messages.headers)
            headers = await self.read_summarised_headers(
                mailbox, {messages.uids[at]: summary for at, summary in summaries.items()}, want, later_uids
            )
            for at in summaries:
                if (header := headers.get(messages.uids[at])) is not None:
                    column[at] = (traces[at] or b"") + header

    async def decode_summaries(self, stored: Mapping[int, bytes], want: FetchWant) -> dict[int, BodySummary]:
        """Return stored summaries decoded, under the same keys."""
        decode, with_preview = self._policy.texts.summaries.decode, bool(want & FetchWant.PREVIEW)
        summaries, octets = {}, 0
        for key, encoded in stored.items():
            summaries[key] = summary = decode(encoded, with_preview=with_preview)
            octets += len(summary.envelope) + len(summary.structure) + len(summary.main_header)
            if octets > _DECODED_AT_ONCE:
                octets = 0
                await sleep(self._database.pool.reactor, 0)
        return summaries

    async def read_summarised_headers(
        self, mailbox: MailboxId, summaries: Mapping[int, BodySummary], want: FetchWant, later_uids: Sequence[int] = ()
    ) -> Mapping[int, bytes | None]:
        """Return by UID the headers of bodies with a summary. For a header that is missing, callers read the body."""
        if want & FetchWant.MAIN_FIELDS_ONLY:
            return {uid: summary.main_header or None for uid, summary in summaries.items()}
        source = self._policy.texts.source
        if source is None:
            return {}
        packed = await source.map_texts(
            mailbox, list(summaries), (TextSection.HEADERS,), TextTable.get_header, later_uids=later_uids
        )
        return packed.values[0]

    @returns_deferred
    async def locate_bodies(self, mailbox: MailboxId, uids: Sequence[int]) -> LocatedMessages:
        ((octets, *columns),) = await self._database.fetch(
            _make_locating_statement(are_few=len(uids) <= FEW_MESSAGES_MAX),
            {"mailbox": mailbox, "uids": format_integers(uids)},
        )
        if octets is None:
            return LocatedMessages(array("I"))
        bodies, sizes, stored, hashes, keys, lengths, traces, dates = map(bytes, columns)
        ends = list(accumulate(read_numbers(lengths, "I")))
        return LocatedMessages(
            read_numbers(octets, "I"),
            internal_dates=_read_seconds(dates),
            traces=[traces[start:end] for start, end in zip((0, *ends), ends, strict=False)],
            hashes=[hashes[at : at + _HASH] for at in range(0, len(hashes), _HASH)],
            body_ids=read_numbers(bodies, "q"),
            sizes=read_numbers(sizes, "q"),
            object_keys=keys.decode().split("\0"),
            staged=[not is_stored for is_stored in stored],
        )
