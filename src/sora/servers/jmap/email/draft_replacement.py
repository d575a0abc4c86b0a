"""Saving a draft. JMAP cannot change an Email, so a client creates the new version and destroys the old one.

Two rules keep the user from losing the draft: if possible, both happen in one step, which also works with a full quota;
and if the new version is refused, the old one is kept.
"""

from collections.abc import Collection, Sequence

from sora.core.mailbox.flags import DRAFT
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.mailbox_view import EmailCopy
from sora.protocols.jmap.object_ids import ObjectKind, parse_id
from sora.servers.jmap.calls.objects import SetObjects
from sora.servers.jmap.email.email_patches import show_mutable_properties


def find_replaced_message(command: SetObjects, view: AccountView) -> EmailCopy | None:
    """Return the message that is replaced in one step, if an Email/set only creates one Email and destroys one."""
    is_one_for_one = len(command.create) == len(command.destroy) == 1 and not command.update
    if not is_one_for_one or view.is_shared:
        return None
    number = parse_id(ObjectKind.EMAIL, command.destroy[0])
    copies = [] if number is None else view.find_email(number)
    return copies[0] if len(copies) == 1 else None


def may_lack_its_replacement(copies: Sequence[EmailCopy], command: SetObjects, not_created: Collection[str]) -> bool:
    """Tell whether an Email must not be destroyed, because a refused create may have been meant to replace it.

    That holds for every draft, and for every Email in a mailbox of the call's only new Email.
    """
    refused = [command.create[creation_id] for creation_id in not_created]
    if not refused:
        return False
    if any(copy.flags & DRAFT or copy.mailbox.row.special_use == "\\Drafts" for copy in copies):
        return True
    named = refused[0].get("mailboxIds") if len(command.create) == 1 else None
    return isinstance(named, dict) and not named.keys().isdisjoint(show_mutable_properties(copies)["mailboxIds"])
