"""The links between the messages of conversations, in memory."""

from collections import Counter
from collections.abc import Collection

import attrs

from sora.core.ids import AccountId, MailboxId
from sora.storage.interfaces.thread_links import RETHREADING_STEP, LinkPlan, UnlinkedMessage, UnlinkedPage
from tests.memory.state import MemoryState, StoredMessage, returns_fired_deferred


def _list_ids(message: StoredMessage) -> list[str]:
    described = message.body.described
    return [id for id in (*described.references, described.in_reply_to, described.message_id) if id is not None]


class MemoryThreadLinks:
    """`ThreadLinkStore` in memory."""

    def __init__(self, state: MemoryState) -> None:
        self._state = state
        self._links: dict[AccountId, dict[int, int]] = {}
        self._versions: Counter[AccountId] = Counter()

    @returns_fired_deferred
    def list_unlinked(self, account: AccountId, *, limit: int) -> UnlinkedPage:
        found = [
            UnlinkedMessage(box.id, uid, message.thread, _list_ids(message), message.body.described.header)
            for box in sorted(self._state.accounts[account].mailboxes.values(), key=lambda box: box.id)
            for uid, message in box.messages.items()
            if uid > box.linked_uids.get(box.uid_validity, 0)
        ]
        return UnlinkedPage(self._versions[account], found[:limit])

    @returns_fired_deferred
    def find_threads(self, account: AccountId, keys: Collection[int]) -> dict[int, int]:
        links = self._links.get(account, {})
        return {key: links[key] for key in keys if key in links}

    @returns_fired_deferred
    def save_links(self, account: AccountId, page: UnlinkedPage, plan: LinkPlan) -> bool | None:
        if page.version != self._versions[account]:
            return None
        self._versions[account] += 1
        links = {**self._links.get(account, {}), **plan.new_links}
        self._links[account] = {key: plan.merges.get(thread, thread) for key, thread in links.items()}
        planned = {message[:2]: thread for message, thread in zip(page.messages, plan.threads, strict=True)}
        changes = []
        for box in self._state.accounts[account].mailboxes.values():
            modseq = box.highest_modseq + RETHREADING_STEP
            for uid, message in box.messages.items():
                thread = planned.get((box.id, uid), plan.merges.get(message.thread, message.thread))
                if (box.id, uid) in planned:
                    box.linked_uids[box.uid_validity] = uid
                if thread != message.thread:
                    box.messages[uid] = attrs.evolve(message, linked_thread=thread, modseq=modseq)
                    box.thread_moves.append((modseq, uid, message.thread))
                    box.highest_modseq = modseq
            if box.highest_modseq == modseq:
                changes.append((box.id, modseq))
        self._state.announce(*changes)
        return bool(changes)

    @returns_fired_deferred
    def list_rethreaded(self, mailbox: MailboxId, since: int) -> dict[int, int]:
        box = self._state.mailboxes[mailbox]
        moved = [uid for modseq, uid, _ in box.thread_moves if modseq > since]
        return {uid: box.messages[uid].thread for uid in moved if uid in box.messages}
