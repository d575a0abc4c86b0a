"""Large messages that are arriving: in memory while there is room, and otherwise in the spool."""

import io
from collections.abc import Sequence
from itertools import chain
from typing import Final

from twisted.internet.defer import DeferredLock

from sora import aio
from sora.core.errors import StorageFull
from sora.storage.transfers.budget import SMALL_MESSAGE_MAX, MessageMemory, reserve_memory
from sora.storage.transfers.outgoing import split_blocks
from sora.storage.transfers.spool import SPOOL_BLOCK_MAX, SpooledBlock

ARRIVING_PIECE_MIN: Final = SPOOL_BLOCK_MAX // 2
"""Octets that a protocol collects before it adds them."""


class IncomingMessage:
    """The octets that a client has sent so far. The owner must call `close`."""

    def __init__(self, memory: MessageMemory, sender: str = "") -> None:
        """The uploads of a `sender` take at most half of the spool's room."""
        self.size = 0
        self._memory = memory
        self._sender = sender
        self._spooled: list[SpooledBlock] = []
        self._pieces: list[bytes] = []
        """What follows the spooled blocks."""
        self._spare_octets = 0
        self._is_spooling = False
        self._lacks_spool = False
        self._is_dropped = False
        self._writing = DeferredLock()

    def add_piece(self, piece: bytes) -> bool:
        """Add octets, and tell whether the caller must await `spool_pieces` before it receives more."""
        self.size += len(piece)
        if self._is_dropped:
            return False
        self._pieces.append(piece)
        if self._lacks_spool:
            self._stay_in_memory()
            return False
        if self._is_spooling:
            return self.size >= (len(self._spooled) + 1) * SPOOL_BLOCK_MAX
        if self.size > SMALL_MESSAGE_MAX:
            if self._memory.take_spare(self.size - self._spare_octets):
                self._spare_octets = self.size
            else:
                self._is_spooling = True
        return self._is_spooling

    async def spool_pieces(self) -> None:
        """Move all complete blocks to the spool. Without any room the message is dropped, and `read_all` says so."""
        # The writing goes on if the caller is cancelled, so that `close` finds its blocks.
        self._writing.run(self._write_blocks)
        await self._writing.run(lambda: None)

    async def read_all(self) -> bytes:
        """Return the message, once, when the running claim has memory for it. Raises `StorageFull`."""
        if not self._is_dropped:
            await reserve_memory(self.size)
        try:
            async with self._writing:
                if self._is_dropped:
                    raise StorageFull("there is no room for a large message now, try again later")
                if not self._spooled:
                    return b"".join(self._pieces)
                return await self._memory.run_on_spool(self._join_blocks, self._spooled, self._pieces)
        except OSError as error:
            raise StorageFull(f"a large message could not be kept: {error}") from error
        finally:
            self.close()

    def close(self) -> None:
        """Drop the message."""
        self._is_dropped = True
        self._pieces = []
        self._release_spare()
        self._writing.run(self._drop_spooled)

    @aio.returns_deferred
    async def _write_blocks(self) -> None:
        if self._lacks_spool:
            return
        try:
            while blocks := self._take_blocks():
                stored = await self._memory.spool_blocks(blocks, self._memory.spooled_by_sender[self._sender])
                if stored is None:
                    self._pieces[:0] = blocks
                    self._stay_in_memory()
                    return
                self._spooled += stored
                self._count_spooled(len(stored))
        except MemoryError:
            self.close()
        self._release_spare()

    def _stay_in_memory(self) -> None:
        """Count the message although it exceeds the budget, so that a node with a full disk still takes mail."""
        self._lacks_spool = True
        if not self._is_dropped and self._memory.take_spare(self.size - self._spare_octets, lacks_spool=True):
            self._spare_octets = self.size
        else:
            self.close()

    def _take_blocks(self) -> list[bytes]:
        """Remove a few complete blocks from the beginning of the pieces."""
        count = octets = 0
        while count < len(self._pieces) and octets < 8 * SPOOL_BLOCK_MAX:
            octets += len(self._pieces[count])
            count += 1
        if octets < SPOOL_BLOCK_MAX:
            return []
        blocks = list(split_blocks([b"".join(self._pieces[:count])]))
        self._pieces[:count] = [blocks.pop()] if octets % SPOOL_BLOCK_MAX else []
        return blocks

    def _join_blocks(self, spooled: Sequence[SpooledBlock], pieces: Sequence[bytes]) -> bytes:
        # `join` would need the memory twice.
        whole = io.BytesIO(bytes(self.size))
        whole.writelines(chain(map(self._memory.spool.read_block, spooled), pieces))
        if whole.tell() != self.size:
            raise OSError("a part of its temporary file is missing")
        return whole.getvalue()

    def _drop_spooled(self) -> None:
        if self._spooled:
            self._count_spooled(-len(self._spooled))
            self._memory.run_on_spool(self._memory.spool.drop_blocks, self._spooled)
            self._spooled = []

    def _count_spooled(self, blocks: int) -> None:
        if self._sender:
            self._memory.spooled_by_sender[self._sender] += blocks * SPOOL_BLOCK_MAX
            if not self._memory.spooled_by_sender[self._sender]:
                del self._memory.spooled_by_sender[self._sender]

    def _release_spare(self) -> None:
        if octets := self._spare_octets:
            self._spare_octets = 0
            self._memory.release_spare(octets)
