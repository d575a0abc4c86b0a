"""Operations on the user's mailboxes, including those that others share."""

from http import HTTPStatus
from typing import TYPE_CHECKING

import attrs

from sora.core.mailbox.rights import format_rights
from sora.rest.json_values import make_answer
from sora.rest.operation import OperationList, body, path, query
from sora.rest.value_kinds import BOOLEAN
from sora.self_service.mailboxes import (
    MAILBOX_HELP,
    NewMailboxFields,
    create_and_subscribe,
    rename_and_find,
)
from sora.self_service.opened_mailboxes import NAME
from sora.storage.interfaces.model import MailboxRow

if TYPE_CHECKING:
    from sora.self_service.caller import SignedInCaller

OPERATIONS = OperationList()


@attrs.frozen
class OwnMailbox:
    """A mailbox with its counters."""

    id: int
    name: str
    path: str
    special_use: str | None
    subscribed: bool
    total: int
    unseen: int
    size: int
    uid_validity: int
    uid_next: int
    modseq: int
    rights: str


def _make_mailbox_answer(row: MailboxRow) -> OwnMailbox:
    return make_answer(
        OwnMailbox,
        row,
        path=row.name,
        total=row.messages,
        modseq=row.highest_modseq,
        rights=format_rights(row.rights),
    )


@attrs.frozen
class OwnMailboxes:
    """All mailboxes, ascending by name."""

    mailboxes: tuple[OwnMailbox, ...]
    count: int


@attrs.frozen
class ListOwnMailboxes:
    subscribed: bool = query(BOOLEAN, "Only subscribed mailboxes, which mail clients show.", False)


@OPERATIONS.add("GET", "/mailboxes")
async def list_mailboxes(user: SignedInCaller, command: ListOwnMailboxes) -> OwnMailboxes:
    """List mailboxes with their counters, including visible mailboxes of others."""
    listing = await user.services.mailboxes.list_mailboxes(user.account)
    mailboxes = tuple(
        _make_mailbox_answer(row) for row in listing.mailboxes if row.subscribed or not command.subscribed
    )
    return OwnMailboxes(mailboxes, len(mailboxes))


@OPERATIONS.add("POST", "/mailboxes", status=HTTPStatus.CREATED)
async def create_mailbox(user: SignedInCaller, command: NewMailboxFields) -> OwnMailbox:
    """Create a mailbox."""
    return _make_mailbox_answer(await create_and_subscribe(user.services.mailboxes, user.account, command))


@attrs.frozen
class OneOwnMailbox:
    mailbox: str = path(NAME, MAILBOX_HELP)


@OPERATIONS.add("GET", "/mailboxes/{mailbox}")
async def get_mailbox(user: SignedInCaller, command: OneOwnMailbox) -> OwnMailbox:
    """Show a mailbox with its counters."""
    return _make_mailbox_answer(await user.services.mailboxes.find(user.account, command.mailbox))


@OPERATIONS.add("DELETE", "/mailboxes/{mailbox}")
async def delete_mailbox(user: SignedInCaller, command: OneOwnMailbox) -> None:
    """Delete a mailbox with its messages."""
    await user.services.mailboxes.delete(user.account, command.mailbox, user.actor)


@attrs.frozen
class RenameOwnMailbox(OneOwnMailbox):
    name: str = body(NAME, "The new name.")


@OPERATIONS.add("POST", "/mailboxes/{mailbox}/rename")
async def rename_mailbox(user: SignedInCaller, command: RenameOwnMailbox) -> OwnMailbox:
    """Rename a mailbox with all mailboxes below it. INBOX stays, and its messages move."""
    row = await rename_and_find(user.services.mailboxes, user.account, command.mailbox, command.name, user.actor)
    return _make_mailbox_answer(row)


@OPERATIONS.add("POST", "/mailboxes/{mailbox}/subscribe")
async def subscribe_mailbox(user: SignedInCaller, command: OneOwnMailbox) -> None:
    """Subscribe to a mailbox: mail clients show it."""
    row = await user.services.mailboxes.find(user.account, command.mailbox)
    await user.services.mailboxes.subscribe(user.account, row.name)


@OPERATIONS.add("POST", "/mailboxes/{mailbox}/unsubscribe")
async def unsubscribe_mailbox(user: SignedInCaller, command: OneOwnMailbox) -> None:
    """Unsubscribe from a mailbox: mail clients hide it."""
    await user.services.mailboxes.unsubscribe(user.account, command.mailbox)
