"""UIDBATCHES (RFC 10022): divides the selected mailbox into ranges of UIDs with equally many messages."""

from collections.abc import Sequence
from typing import Final, Self

import attrs

from sora.protocols.imap.tokens import ArgumentCursor
from sora.servers.imap.command_row import CommandDone, CommandRefused
from sora.servers.imap.session import ImapSession

BATCH_SIZE_MIN: Final = 500
"""The smallest batch that RFC 10022 3.1.3 lets a client ask for."""


@attrs.frozen
class UidBatchesCommand:
    """UIDBATCHES with the number of messages in a batch, and the wanted batches. The newest batch is number 1."""

    size: int
    first: int = 1
    last: int | None = None

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        size = cursor.read_number(minimum=1)
        if cursor.at_end:
            return cls(size)
        cursor.skip_space()
        first = cursor.read_number(minimum=1)
        cursor.expect(b":")
        return cls(size, first, cursor.read_number(minimum=1))


def list_batches(uids: Sequence[int], command: UidBatchesCommand) -> list[tuple[int, int]]:
    """Return the highest and the lowest UID of each wanted batch. The oldest batch ends with 1, to show that it is."""
    size = command.size
    ends = range(len(uids), 0, -size)[command.first - 1 : command.last]
    return [(uids[end - 1], uids[end - size] if end > size else 1) for end in ends]


async def handle_uidbatches(session: ImapSession, command: UidBatchesCommand) -> CommandDone:
    """Send the ranges, newest first."""
    if command.last is not None and command.last < command.first:
        raise CommandRefused("the range of batches must begin with its lower number", b"CLIENTBUG", is_bad=True)
    if command.size < BATCH_SIZE_MIN:
        raise CommandRefused(f"the batch size is {command.size}, but the minimum is {BATCH_SIZE_MIN}", b"TOOFEW")
    ranges = b",".join(b"%d:%d" % batch for batch in list_batches(session.selected_mailbox.view.uids, command))
    session.send((b'* UIDBATCHES (TAG "%b") %b' % (session.tag, ranges)).rstrip() + b"\r\n")
    return CommandDone("UIDBATCHES completed")
