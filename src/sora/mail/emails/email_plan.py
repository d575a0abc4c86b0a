"""Turns what a client wants of an Email (`EmailChange`) into operations on its messages (`MessageOperation`)."""

from collections.abc import Iterable, Sequence
from enum import IntEnum
from typing import Final, NamedTuple

import attrs

from sora.core.ids import MailboxId
from sora.core.mailbox.flags import ANSWERED, DRAFT, FLAGGED, SEEN, FlagChangeMode, spell_as_registered
from sora.core.mailbox.rights import Rights, get_settable_flags
from sora.mail.emails.mailbox_view import EmailCopy
from sora.storage.interfaces.model import FlagChange

_RIGHTS_TO_REMOVE: Final = frozenset("te")
_OF_ANY_COPY: Final = ANSWERED | DRAFT | FLAGGED
"""System flags that an Email has if one of its messages has them. It has \\Seen only if all of them have it."""


@attrs.frozen
class FlagEdit:
    """Flags that are added to the messages of an Email, removed from them, or replace theirs."""

    change: FlagChangeMode
    flags: int
    keywords: tuple[str, ...]
    """In lower case."""

    def make_change(self, uids: tuple[int, ...]) -> FlagChange:
        """Return the change that applies this edit to some messages."""
        return FlagChange(uids, self.change, self.flags, spell_as_registered(self.keywords))

    def find_needed_edits(self, flags: int, keywords: Iterable[str]) -> list[FlagEdit]:
        """Return the flags that a message with these flags gets and loses; empty if it needs no change."""
        old_keywords, named_keywords = {word.lower() for word in keywords}, set(self.keywords)
        add = _make_edit(FlagChangeMode.ADD, self.flags & ~flags, named_keywords - old_keywords)
        if self.change is FlagChangeMode.ADD:
            return add
        if self.change is FlagChangeMode.REMOVE:
            return _make_edit(FlagChangeMode.REMOVE, flags & self.flags, old_keywords & named_keywords)
        return add + _make_edit(FlagChangeMode.REMOVE, flags & ~self.flags, old_keywords - named_keywords)

    def is_permitted(self, rights: Rights) -> bool:
        """Return whether these rights permit to add or remove the flags."""
        return not self.flags & ~get_settable_flags(rights) and ("w" in rights or not self.keywords)


def _make_edit(change: FlagChangeMode, flags: int, keywords: set[str]) -> list[FlagEdit]:
    """Return a list with one edit, or an empty list if there are no flags and keywords."""
    return [FlagEdit(change, flags, tuple(sorted(keywords)))] if flags or keywords else []


@attrs.frozen
class EmailChange:
    """What a client wants of one Email."""

    email: int
    edits: tuple[FlagEdit, ...] = ()
    mailboxes: frozenset[MailboxId] | None = None
    """The mailboxes that have the Email afterwards. None: the same as now. Empty: the Email is removed."""
    expected_keywords: frozenset[str] | None = None
    """The keywords that the client expects after the `edits`; the response tells it if they are others."""

    @property
    def destroys_email(self) -> bool:
        """Whether the Email is in no mailbox afterwards."""
        return self.mailboxes == frozenset()


class MessageAction(IntEnum):
    """An action on a message. Actions run in this order, so that each still finds the message in its mailbox."""

    EDIT_FLAGS = 1
    COPY = 2
    MOVE = 3
    REMOVE = 4


class StatementKey(NamedTuple):
    """One SQL statement carries out all operations that agree in these values."""

    action: MessageAction
    mailbox: MailboxId
    target: MailboxId | None


class MessageOperation(NamedTuple):
    """One action on one message of an Email. A plan is a list of these."""

    action: MessageAction
    email: int
    mailbox: MailboxId
    uid: int
    target: MailboxId | None = None
    """The mailbox that gets the message, for COPY and MOVE."""
    edit: FlagEdit | None = None
    """The flags, for EDIT_FLAGS."""

    @property
    def statement_key(self) -> StatementKey:
        """The statement that carries out this operation."""
        return StatementKey(self.action, self.mailbox, self.target)

    def is_permitted_in_source(self, rights: Rights) -> bool:
        """Return whether the rights in the mailbox that has the message permit the operation."""
        if self.edit is not None:
            return self.edit.is_permitted(rights)
        return self.action is MessageAction.COPY or rights >= _RIGHTS_TO_REMOVE


def plan_operations(
    messages: Sequence[EmailCopy], change: EmailChange, *, only_differences: bool = False
) -> list[MessageOperation]:
    """Return the operations that make a change of the Email that has these messages.

    They run in the order of `MessageAction`, so flags are edited before a message moves.
    With `only_differences`, the operations name no flag that stays as it is, so that the user needs no right for it.
    """
    # Step 1: plan the copies, moves and removals.
    transfers = [] if change.mailboxes is None else _plan_mailboxes(change.email, messages, change.mailboxes)

    # Step 2: an Email is flagged if any of its messages is. If that message is removed, the others take its flag.
    removed = {(each.mailbox, each.uid) for each in transfers if each.action is MessageAction.REMOVE}
    staying = [copy for copy in messages if (copy.mailbox.row.id, copy.uid) not in removed]
    inherited_edits = _plan_inherited_flags(messages, staying, change.edits) if removed and staying else []

    # Step 3: plan the edits of flags for each message that needs it.
    operations = []
    for copy in messages:
        edits = [edit for edit in change.edits if edit.find_needed_edits(copy.flags, copy.keywords)]
        if copy in staying:
            edits += inherited_edits
        if only_differences:
            edits = [step for edit in edits for step in edit.find_needed_edits(copy.flags, copy.keywords)]
        operations += [
            MessageOperation(MessageAction.EDIT_FLAGS, change.email, copy.mailbox.row.id, copy.uid, edit=edit)
            for edit in edits
        ]
    return operations + transfers


def _plan_mailboxes(email: int, messages: Sequence[EmailCopy], wanted: frozenset[MailboxId]) -> list[MessageOperation]:
    """Return the copies, moves and removals after which an Email is in exactly the `wanted` mailboxes."""
    present = {copy.mailbox.row.id: copy.uid for copy in messages}
    added, removed = sorted(wanted - present.keys()), sorted(present.keys() - wanted)
    moves = []
    while added and removed:
        source = removed.pop()
        moves.append(MessageOperation(MessageAction.MOVE, email, source, present[source], added.pop()))
    source = min(present, default=MailboxId(0))
    copies = [MessageOperation(MessageAction.COPY, email, source, present[source], target) for target in added]
    moved = {(move.mailbox, move.uid) for move in moves}
    removals = [
        MessageOperation(MessageAction.REMOVE, email, copy.mailbox.row.id, copy.uid)
        for copy in messages
        if copy.mailbox.row.id not in wanted and (copy.mailbox.row.id, copy.uid) not in moved
    ]
    return copies + moves + removals


def _plan_inherited_flags(
    messages: Sequence[EmailCopy], staying: Sequence[EmailCopy], edits: Sequence[FlagEdit]
) -> list[FlagEdit]:
    """Return the edits for the messages that stay, so that the Email keeps the flags that only removed ones have."""
    flags, keywords = _merge_flags(messages, edits)
    staying_flags, staying_keywords = _merge_flags(staying, edits)
    return FlagEdit(FlagChangeMode.REPLACE, flags, tuple(keywords)).find_needed_edits(staying_flags, staying_keywords)


def _merge_flags(messages: Sequence[EmailCopy], edits: Sequence[FlagEdit]) -> tuple[int, set[str]]:
    """Return the system flags and the keywords that an Email with these messages has after some edits."""
    of_any, of_all, all_keywords = 0, SEEN, set[str]()
    for copy in messages:
        flags, keywords = copy.flags, {word.lower() for word in copy.keywords}
        for edit in edits:
            for step in edit.find_needed_edits(flags, keywords):
                flags, keywords = flags ^ step.flags, keywords ^ set(step.keywords)
        of_any, of_all = of_any | flags, of_all & flags
        all_keywords |= keywords
    return of_any & _OF_ANY_COPY | of_all, all_keywords
