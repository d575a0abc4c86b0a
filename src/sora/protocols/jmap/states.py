"""State strings: how far a client knows each mailbox, so that nothing has to be counted or stored for them.

A state of Emails, and of Threads, is a list of ranges of ids, each with how far it is known. There is one range for all
ids, except while a client reads a long list of changes piece by piece.

Such a state is signed for users of another account's mailboxes. A made-up state from before a mailbox was shared would
list the messages that have left it since.
"""

import hmac
import re
import secrets
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Final

import attrs

from sora.core.formats.compact_numbers import decode_numbers, encode_numbers
from sora.core.limits import JMAP_STATE_MAX, JMAP_STATE_RANGES_MAX, MAILBOXES_MAX
from sora.core.mailbox.version import HIDDEN_UIDS_MAX, ID_MAX, KnownRange, MailboxPosition, Positions

_SIGNATURE_LENGTH: Final = 24
_FINGERPRINT: Final = re.compile("[0-9a-f]{1,64}")


@attrs.frozen
class KnownMailbox:
    """The data about one mailbox in a state of the type Mailbox."""

    position: MailboxPosition
    properties: int
    """A hash of all that is not a count."""


def write_email_state(ranges: Sequence[KnownRange], key: bytes = b"") -> str:
    """Return the state string of ranges that end with `ID_MAX`, signed if there is a key."""
    numbers: list[int] = []
    before = 0
    for part in ranges:
        numbers += (part.last_id - before, len(part.positions))
        numbers += _write_positions(part.positions)
        before = part.last_id
    hidden = _write_hidden(ranges)
    text = _encode(numbers) + (f".{encode_numbers(hidden)}" if hidden else "")
    return text + _sign(text, key) if key else text


def _write_hidden(ranges: Sequence[KnownRange]) -> list[int]:
    """Return the number of the range, the mailbox and the UID of each message that the client was not shown."""
    hidden = (
        (index, id, uid)
        for index, part in enumerate(ranges)
        for id in sorted(part.positions)
        for uid in sorted(part.positions[id].hidden)
    )
    return list(chain.from_iterable(islice(hidden, HIDDEN_UIDS_MAX)))


def _read_hidden(text: str) -> dict[tuple[int, int], set[int]] | None:
    """Return the UIDs of hidden messages by range and mailbox; None for a text that sora did not write."""
    numbers = decode_numbers(text) if len(text) <= JMAP_STATE_MAX else None
    if numbers is None or len(numbers) % 3 or len(numbers) > 3 * HIDDEN_UIDS_MAX:
        return None
    hidden: dict[tuple[int, int], set[int]] = {}
    for at in range(0, len(numbers), 3):
        hidden.setdefault((numbers[at], numbers[at + 1]), set()).add(numbers[at + 2])
    return hidden


def _sign(text: str, key: bytes) -> str:
    return hmac.digest(key, text.encode(), "sha256").hex()[:_SIGNATURE_LENGTH]


def read_email_state(text: str, key: bytes = b"") -> list[KnownRange] | None:
    """Return the ranges in a state string; None for a string that sora did not write with this key."""
    if key:
        text, signature = text[:-_SIGNATURE_LENGTH], text[-_SIGNATURE_LENGTH:]
        if not (text.isascii() and signature.isascii() and hmac.compare_digest(signature, _sign(text, key))):
            return None
    text, _, rest = text.partition(".")
    numbers, hidden = _decode(text), _read_hidden(rest) if rest else {}
    if numbers is None or hidden is None:
        return None
    ranges: list[KnownRange] = []
    last_id = at = 0
    while at + 1 < len(numbers):
        last_id, count = last_id + numbers[at], numbers[at + 1]
        end = at + 2 + 3 * count
        if end > len(numbers) or len(ranges) == JMAP_STATE_RANGES_MAX:
            return None
        positions = dict(_read_positions(numbers[at + 2 : end]))
        for (index, id), uids in hidden.items():
            if index == len(ranges) and id in positions:
                positions[id] = attrs.evolve(positions[id], hidden=frozenset(uids))
        ranges.append(KnownRange(last_id, positions))
        at = end
    return ranges if at == len(numbers) and last_id == ID_MAX else None


def write_query_state(email_state: str, fingerprint: int | None) -> str:
    """Return the state of a query for Emails. It has a fingerprint of results that can change while no Email does."""
    return email_state if fingerprint is None else f"{email_state}:{fingerprint:x}"


def make_unusable_query_state() -> str:
    """Return a state that equals no other, and from which no changes can be calculated."""
    return f"unordered-{secrets.token_hex(8)}"


def read_query_state(text: str) -> tuple[str, int | None]:
    """Return the state of Emails in the state of a query, and the fingerprint if there is one."""
    email_state, _, fingerprint = text.partition(":")
    return (email_state, int(fingerprint, 16)) if _FINGERPRINT.fullmatch(fingerprint) else (text, None)


def write_mailbox_state(known: Mapping[int, KnownMailbox]) -> str:
    """Return the state string of the type Mailbox."""
    positions = _write_positions({id: mailbox.position for id, mailbox in known.items()})
    return _encode([*positions, *(known[id].properties for id in sorted(known))])


def read_mailbox_state(text: str) -> dict[int, KnownMailbox] | None:
    """Return what a state string of the type Mailbox says; None for a string that sora did not write."""
    numbers = _decode(text)
    # While a client reads changes piece by piece, its state has deleted mailboxes beside the present ones.
    if numbers is None or len(numbers) % 4 or len(numbers) // 4 > 2 * MAILBOXES_MAX:
        return None
    count = len(numbers) // 4
    positions = _read_positions(numbers[: 3 * count])
    return {
        id: KnownMailbox(position, hash) for (id, position), hash in zip(positions, numbers[3 * count :], strict=True)
    }


def write_quota_state(numbers: Sequence[int]) -> str:
    """Return the state string of the type Quota."""
    return "q" + encode_numbers(numbers)


def read_quota_state(text: str) -> list[int] | None:
    """Return the numbers in a state string of the type Quota; None for a string that sora did not write."""
    return decode_numbers(text[1:]) if text.startswith("q") and len(text) <= JMAP_STATE_MAX else None


def _write_positions(positions: Positions) -> list[int]:
    numbers: list[int] = []
    before = 0
    for id in sorted(positions):
        numbers += (id - before, positions[id].modseq, positions[id].last_uid)
        before = id
    return numbers


def _read_positions(numbers: Sequence[int]) -> Iterator[tuple[int, MailboxPosition]]:
    id = 0
    for at in range(0, len(numbers), 3):
        id += numbers[at]
        yield id, MailboxPosition(numbers[at + 1], numbers[at + 2])


def _encode(numbers: Iterable[int]) -> str:
    # The letter keeps the state of an account without mailboxes from being empty.
    return "s" + encode_numbers(numbers)


def _decode(text: str) -> list[int] | None:
    return decode_numbers(text[1:]) if text.startswith("s") and len(text) <= JMAP_STATE_MAX else None
