"""Finds the shared mailbox that a name in a filter script means.

Other people rename shared mailboxes, and cannot edit the scripts that name them. So the store records which mailbox
each name means: when a script is stored, or else at the first delivery. While a script of the account has the name:

    the recorded mailbox            the name now leads to              the message goes to
    takes the user's mail           anything                           the recorded mailbox
    is gone, or refuses the user    a mailbox of the same owner        that mailbox, which is recorded instead
    is gone, or refuses the user    nothing, or another owner          INBOX

Storing a script records the mailboxes that its names lead to at that time. If a name has passed to another owner, the
script may mean either mailbox, so the recorded one counts as gone.

A name that no script of the account has written out comes from variables, or from a script of the server. Its first
delivery records only the owner, so the last two rows apply. That lasts until the user writes out such a name.
"""

from typing import Final

from sora.core.errors import NoSuchMailbox
from sora.core.ids import AccountId
from sora.core.mailbox.rights import Rights
from sora.mail.mailbox.sharing import MailboxSharing
from sora.storage.interfaces.scripts import FilterTarget, ScriptStore

_DELIVERY_RIGHTS: Final = frozenset("ip")
"""Either right lets a script file into a mailbox (RFC 4314 4)."""
_UNREACHABLE_TEXT: Final = "the mailbox does not exist, or you may not add messages to it"
_PASSED_ON_TEXT: Final = "the name has passed to another person; store your filters without it, then with it"


async def find_shared_target(
    scripts: ScriptStore, sharing: MailboxSharing, account: AccountId, written: str, name: str, *, records: bool
) -> FilterTarget:
    """Return the shared mailbox into which a script may file. Raises `NoSuchMailbox` with a reason for the user.

    `written` is the name in the script, and `name` is the same after decoding. `records`: whether a mailbox that is
    found by its name is recorded.
    """
    owner_name, mailbox_name = sharing.split_name(written)
    recorded = await scripts.find_filter_target(account, owner_name, mailbox_name)
    if recorded is not None and _permits_delivery(recorded.rights):
        return recorded
    try:
        access = await sharing.find_access(account, name)
    except NoSuchMailbox:
        raise NoSuchMailbox(_UNREACHABLE_TEXT) from None
    if not _permits_delivery(access.rights):
        raise NoSuchMailbox(_UNREACHABLE_TEXT)
    if recorded is not None and recorded.owner != access.owner:
        raise NoSuchMailbox(_PASSED_ON_TEXT)
    target = FilterTarget(access.owner, access.mailbox, access.rights)
    if records:
        await scripts.record_filter_target(account, owner_name, mailbox_name, target)
    return target


def describe_inbox_fallback(name: str, reason: object) -> str:
    """Return what tells a user why a message is in INBOX instead of a shared mailbox."""
    return f'a message for "{name}" was filed into INBOX: {reason}'


def _permits_delivery(rights: Rights) -> bool:
    return not _DELIVERY_RIGHTS.isdisjoint(rights)
