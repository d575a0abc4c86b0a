"""Collects the large literals of an APPEND within the memory budget, and puts them into their command."""

from collections import Counter

from sora.protocols.imap.framer import ImapCommandLine, LiteralPiece
from sora.storage.transfers.incoming import IncomingMessage


class LargeLiterals:
    """The literals of one command that the framer has passed on in pieces."""

    def __init__(self, content: IncomingMessage) -> None:
        self.content = content
        """All literals, one after the other."""
        self._sizes: Counter[int] = Counter()

    async def add_piece(self, piece: LiteralPiece) -> None:
        """Keep the next octets."""
        self._sizes[piece.position] += len(piece.data)
        if self.content.add_piece(piece.data):
            await self.content.spool_pieces()

    async def complete_command(self, line: ImapCommandLine) -> ImapCommandLine:
        """Return a command with its literals, when there is memory for them. Raises `StorageFull`."""
        data = await self.content.read_all()
        parts = list(line.parts)
        start = 0
        for position, size in self._sizes.items():
            parts[position] = data[start : start + size]
            start += size
        return ImapCommandLine(line.tag, line.name, tuple(parts))
