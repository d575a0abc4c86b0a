"""Bodies in memory: staging, upload and garbage collection."""

from collections.abc import Sequence
from typing import Final

from sora.core.ids import BodyId
from sora.storage.interfaces.mail_store import CLAIM_OCTETS_MAX
from sora.storage.interfaces.model import BodyRef, ClaimedUpload
from sora.storage.packs import PackMove, make_repack_key
from tests.memory.state import MemoryState, StoredAccount, StoredBody, returns_fired_deferred

LATE: Final = 3_600.0
"""Seconds until a new object is visible."""


class MemoryBodies:
    """`BodyStore` in memory."""

    def __init__(self, state: MemoryState) -> None:
        self._state = state

    @returns_fired_deferred
    def read_staged(self, bodies: Sequence[BodyId]) -> dict[BodyId, bytes]:
        staged = {}
        for body_id in bodies:
            body = self._state.bodies.get(body_id)
            if body is not None and body.staged is not None:
                staged[body_id] = body.staged
        return staged

    @returns_fired_deferred
    def claim_uploads(
        self, limit: int, lease: float, *, octets_max: int = CLAIM_OCTETS_MAX, uploaded: Sequence[BodyId] = ()
    ) -> list[ClaimedUpload]:
        self._record_uploads(uploaded)
        now = self._state.seconds()
        due = [
            body
            for body in self._state.bodies.values()
            if body.staged is not None and body.due_at <= now and body.leased_until <= now
        ]
        due.sort(key=lambda body: body.id)
        claimed: list[ClaimedUpload] = []
        for body in due[:limit]:
            if octets_max <= 0:
                break
            octets_max -= body.size
            # An expired lease counts as an attempt.
            body.attempts += body.leased_until > 0.0
            body.leased_until = now + lease
            claimed.append(ClaimedUpload(body.ref, body.staged or b"", body.attempts))
        return claimed

    @returns_fired_deferred
    def record_uploads(self, bodies: Sequence[BodyId]) -> None:
        self._record_uploads(bodies)

    def _record_uploads(self, bodies: Sequence[BodyId]) -> None:
        for body in bodies:
            stored = self._state.bodies.get(body)
            if stored is not None:
                stored.staged = None
                stored.leased_until = 0.0

    @returns_fired_deferred
    def record_upload_failure(self, bodies: Sequence[BodyId], reason: str, retry_after: float) -> None:
        for stored in [self._state.bodies[body] for body in bodies if body in self._state.bodies]:
            stored.attempts += 1
            stored.last_error = reason
            stored.leased_until = 0.0
            stored.due_at = self._state.seconds() + retry_after

    @returns_fired_deferred
    def read_object_keys(self, bodies: Sequence[BodyId]) -> dict[BodyId, str]:
        return {id: self._state.bodies[id].object_key for id in bodies if id in self._state.bodies}

    @returns_fired_deferred
    def announce_pack(self, pack: str, patience: float) -> None:
        self._state.discarded_objects[pack] = self._state.seconds() + patience

    @returns_fired_deferred
    def record_pack(
        self, pack: str, moves: Sequence[PackMove], *, previous_pack: str | None = None, patience: float = 0.0
    ) -> int:
        state = self._state
        if (state.discarded_objects.get(pack) or 0.0) <= state.seconds():
            if not any(body.object_key.startswith(f"{pack}/") for body in state.bodies.values()):
                state.discarded_objects.setdefault(pack, None)
            return 0
        moved = 0
        for move in moves:
            body = state.bodies.get(move.body)
            if (
                body is not None
                and body.object_key == move.old_key
                and (body.staged is None) == (previous_pack is not None)
            ):
                if body.staged is not None and body.attempts > 0:
                    state.discarded_objects[move.old_key] = state.seconds() + LATE
                body.object_key = move.new_key
                self._record_uploads([body.id])
                moved += 1
        if moved:
            del state.discarded_objects[pack]
            if previous_pack is not None:
                state.discarded_objects.setdefault(previous_pack, state.seconds() + patience)
        return moved

    @returns_fired_deferred
    def list_bodies_in_pack(self, pack: str) -> list[BodyRef]:
        return [body.ref for body in self._state.bodies.values() if body.object_key.startswith(f"{pack}/")]

    @returns_fired_deferred
    def forget_discarded_in_pack(self, pack: str, keys: Sequence[str], patience: float) -> None:
        for key in keys:
            self._state.discarded_objects.pop(key, None)
        if self._state.has_object(pack):
            self._state.discarded_objects.setdefault(make_repack_key(pack), self._state.seconds() + patience)
        else:
            self._state.discarded_objects.setdefault(pack, None)

    @returns_fired_deferred
    def read_upload_backlog(self) -> tuple[int, int, float]:
        waiting = [body for body in self._state.bodies.values() if body.staged is not None]
        if not waiting:
            return 0, 0, 0.0
        oldest = min(body.staged_at for body in waiting)
        return len(waiting), sum(body.size for body in waiting), self._state.seconds() - oldest

    @returns_fired_deferred
    def collect_garbage(self, *, grace: float, generation: float, limit: int) -> list[str]:
        state, now = self._state, self._state.seconds()
        for account in list(state.accounts.values()):
            over = account.deleted_at is not None and now - account.deleted_at >= grace
            if over and account.id not in state.holds:
                self._remove_account(account)
        self._delete_tombstones(now - grace)
        referenced = self._find_referenced_bodies()
        for body in list(state.bodies.values()):
            if body.id in referenced or body.leased_until > now:
                body.condemned_at = None
            elif body.condemned_at is None:
                body.condemned_at = now
            elif now - body.condemned_at >= generation:
                self._remove_body(body)
        return [key for key, since in state.discarded_objects.items() if since is None or since <= now][:limit]

    @returns_fired_deferred
    def record_deleted_objects(self, keys: Sequence[str]) -> None:
        for key in keys:
            self._state.discarded_objects.pop(key, None)

    def _delete_tombstones(self, until: float) -> None:
        state = self._state
        gone = [stone for stone in state.tombstones if stone.gone_at <= until and stone.account not in state.holds]
        for stone in gone:
            mailbox = state.mailboxes.get(stone.mailbox)
            if mailbox is not None:
                mailbox.forget_history(stone.modseq)
        state.tombstones = [stone for stone in state.tombstones if stone not in gone]
        for stone in state.tombstones:
            stone.withdrawn = stone.withdrawn or stone.gone_at <= until
        state.deleted_mailboxes = {
            id: former
            for id, former in state.deleted_mailboxes.items()
            if former.gone_at > until or former.mailbox.account in state.holds
        }
        state.update_deleted_views()

    def _find_referenced_bodies(self) -> set[BodyId]:
        state = self._state
        kept = {stone.message.body.id for stone in state.tombstones}
        for mailbox in state.mailboxes.values():
            kept.update(message.body.id for message in mailbox.messages.values())
        return kept | state.list_queued_bodies()

    def _remove_body(self, body: StoredBody) -> None:
        state = self._state
        del state.bodies[body.id]
        del state.bodies_by_hash[body.scope, body.hash]
        state.remembered_deliveries = {
            key: arrival for key, arrival in state.remembered_deliveries.items() if key[1] != body.id
        }
        state.discarded_objects[body.object_key] = None

    def _remove_account(self, account: StoredAccount) -> None:
        state = self._state
        for mailbox in account.mailboxes.values():
            del state.mailboxes[mailbox.id]
            state.announce((mailbox.id, 0))
        for address in (account.address, *account.aliases):
            del state.addresses[address]
        del state.accounts[account.id]
