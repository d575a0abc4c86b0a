"""Email/set (RFC 8621 4.6): creates, then updates, then destroys Emails.

An *Email* is all messages of an account that have one email id: one IMAP message (`EmailCopy`) in each of its
mailboxes. A *view* (`AccountView`) is a snapshot in memory of the account's mailboxes, messages and flags.

An update and a destroy take the same way. This file says what the client wants of each Email, as an `EmailChange`, and
`write_changes` (`email_retries.py`) has it written.
"""

from collections.abc import Sequence
from typing import Any, Final

from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_plan import EmailChange
from sora.protocols.jmap.errors import SetError
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_ids
from sora.servers.jmap.calls.context import MAIL, JmapContext, JmapMethod
from sora.servers.jmap.calls.objects import (
    SetObjects,
    SetResult,
    check_set,
    check_state,
    find_old_state,
    write_state,
)
from sora.servers.jmap.email.draft_replacement import may_lack_its_replacement
from sora.servers.jmap.email.email_patches import EmailPatchReader, find_unexpected_values
from sora.servers.jmap.email.email_retries import ChangeResults, write_changes
from sora.servers.jmap.email.email_set_create import create_emails
from sora.servers.jmap.email.email_storing import make_not_found


async def set_emails(context: JmapContext, command: SetObjects) -> dict[str, Any]:
    """Answer Email/set."""
    context.check_writable()
    check_set(context, command)
    named_ids = context.resolve_ids([*command.update, *command.destroy])
    before = await context.get_view_containing(ObjectKind.EMAIL, named_ids)
    return await run_email_set(context, command, before)


async def run_email_set(
    context: JmapContext, command: SetObjects, before: AccountView, *, destroyed: Sequence[str] = ()
) -> dict[str, Any]:
    """Carry out an Email/set, and return its response. `before` is the account's view before any change.

    Only EmailSubmission/set passes `destroyed`: the Emails of `command.destroy` that it has removed while sending them.
    """
    check_state(before, command.if_in_state)
    result = SetResult(context.progress, destroyed=list(destroyed))

    # Step 1: create. If that replaces a draft, the old draft is in `result.destroyed` afterwards.
    await create_emails(context, command, before, result)

    # Step 2: update.
    updates = await _update_emails(context, command)
    result.not_updated |= updates.errors

    # Step 3: destroy.
    removals = await _destroy_emails(context, command, result)
    result.destroyed += removals.written
    result.not_destroyed |= removals.errors

    # Step 4: compare the account with what the client expects, because other clients may have changed it meanwhile.
    after = await context.get_view()
    result.updated |= await find_unexpected_values(context, after, updates.written)
    own_changes = {email["id"] for email in result.created.values()} | set(result.destroyed)
    own_changes |= set(write_ids(ObjectKind.EMAIL, updates.attempted | removals.attempted))
    old_state = await find_old_state(context, before, after, own_changes)
    return result.to_json(context, old_state, write_state(after))


async def _update_emails(context: JmapContext, command: SetObjects) -> ChangeResults:
    """Apply the patches of `command.update`."""
    first_id_of_email: dict[int, str] = {}
    patches, destroyed = EmailPatchReader(context), set(command.destroy)

    async def read_update(view: AccountView, requested_id: str) -> EmailChange:
        id = context.resolve_id(requested_id)
        if id in destroyed:
            raise SetError("willDestroy", "the Email is destroyed by the same call")
        change = await patches.read_patch(view, id, command.update[requested_id])
        # A client can name one Email both by its id and by its creation id.
        if first_id_of_email.setdefault(change.email, requested_id) != requested_id:
            raise SetError("invalidPatch", "the call has another patch for this Email")
        return change

    return await write_changes(context, list(command.update), read_update)


async def _destroy_emails(context: JmapContext, command: SetObjects, result: SetResult) -> ChangeResults:
    """Remove the Emails of `command.destroy` from all their mailboxes, unless `result` has them as destroyed."""

    async def read_destroy(view: AccountView, requested_id: str) -> EmailChange:
        email = parse_id(ObjectKind.EMAIL, context.resolve_ids([requested_id])[0])
        if email is None or not (copies := view.find_email(email)):
            raise make_not_found()
        if may_lack_its_replacement(copies, command, result.not_created):
            raise SetError("forbidden", "the Email that replaces this one was refused")
        return EmailChange(email, mailboxes=frozenset())

    destroyed = set(result.destroyed)
    return await write_changes(context, [id for id in command.destroy if id not in destroyed], read_destroy)


METHODS: Final = (JmapMethod(name="Email/set", capability=MAIL, command=SetObjects, handler=set_emails),)
