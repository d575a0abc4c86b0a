"""The rules for mailboxes: their names, their special uses, and the mailboxes of a new account."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import attrs

from sora.core.errors import (
    LimitReached,
    MailboxExists,
    MailboxNameInvalid,
    NoSuchMailbox,
    SpecialUseTaken,
)
from sora.core.formats.control_characters import has_control_characters
from sora.core.ids import AccountId
from sora.core.language.text import normalize_text
from sora.core.limits import MAILBOX_DEPTH_MAX, MAILBOX_NAME_MAX
from sora.core.mailbox import names
from sora.core.mailbox.names import INBOX, SEPARATOR
from sora.storage.interfaces.model import MailboxRow, NewMailbox

if TYPE_CHECKING:
    from sora.storage.interfaces.mail_store import MailboxStore

DEFAULT_MAILBOXES: Final = (
    NewMailbox(INBOX, subscribed=True),
    NewMailbox("Archive", special_use="\\Archive", subscribed=True),
    NewMailbox("Drafts", special_use="\\Drafts", subscribed=True),
    NewMailbox("Junk", special_use="\\Junk", subscribed=True),
    NewMailbox("Sent", special_use="\\Sent", subscribed=True),
    NewMailbox("Trash", special_use="\\Trash", subscribed=True),
)
"""The mailboxes of a new account (RFC 6154)."""
SPECIAL_USES: Final = frozenset(("\\Archive", "\\Drafts", "\\Junk", "\\Sent", "\\Trash"))
"""The special uses that a mailbox can have (RFC 6154 2).

The others describe virtual mailboxes, which sora does not have.
"""
_DEFAULT_USES: Final = {mailbox.name: mailbox.special_use for mailbox in DEFAULT_MAILBOXES}


@lru_cache(1_024)
def normalize_mailbox_name(name: str) -> str:
    """Return a name in the form used for comparison: NFC, with INBOX in capitals as first level (RFC 3501 5.1)."""
    return names.capitalize_inbox(normalize_text("NFC", name))


def validate_mailbox_name(name: str) -> str:
    """Return the canonical name for a new mailbox, without a separator at its end (RFC 3501 6.3.3).

    All characters except controls are allowed, also wildcards (RFC 3501 5.1): real names are "50% off" and
    "*Important*". Raises `MailboxNameInvalid`, and `LimitReached` for too many octets or levels.
    """
    name = normalize_mailbox_name(name.removesuffix(SEPARATOR))
    try:
        octets = len(name.encode("utf-8"))
    except UnicodeEncodeError:
        raise MailboxNameInvalid("the mailbox name is not valid Unicode") from None
    if octets > MAILBOX_NAME_MAX:
        raise LimitReached(f"the mailbox name has more than {MAILBOX_NAME_MAX} bytes")
    levels = name.split(SEPARATOR)
    if len(levels) > MAILBOX_DEPTH_MAX:
        raise LimitReached(f"the mailbox name has more than {MAILBOX_DEPTH_MAX} levels")
    if "" in levels:
        raise MailboxNameInvalid("a level of the mailbox name is empty")
    if has_control_characters(name):
        raise MailboxNameInvalid("the mailbox name contains control characters")
    return name


@asynccontextmanager
async def restore_default_use(mailboxes: MailboxStore, account: AccountId, name: str) -> AsyncIterator[None]:
    """If the block creates a default mailbox, as `name` or as its parent, give it its special use if that is free.

    This is for what users create. Imports and restores bring their own special uses.
    """
    top = name.partition(SEPARATOR)[0]
    use = _DEFAULT_USES.get(top)
    if use is not None:
        with suppress(NoSuchMailbox):
            await mailboxes.find(account, top)
            use = None
    yield
    if use is not None:
        # An error of the store would end the caller's transaction, so ask first.
        rows = (await mailboxes.read_latest_listing(account)).mailboxes
        created = next((row for row in rows if row.name == top and row.special_use is None), None)
        if created is not None and all(row.special_use != use for row in rows):
            with suppress(NoSuchMailbox, SpecialUseTaken):
                await mailboxes.set_special_use(created.id, use)


@asynccontextmanager
async def restore_use_after_rename(
    mailboxes: MailboxStore, account: AccountId, old: str, new: str
) -> AsyncIterator[None]:
    """Do as `restore_default_use` for the new parents of a renamed mailbox, and for one that returns from Trash.

    Other mailboxes get no use by a new name: the mail of a new Trash or Junk may expire.
    """
    name = new.rpartition(SEPARATOR)[0]
    if new in _DEFAULT_USES:
        rows = (await mailboxes.read_latest_listing(account)).mailboxes
        if any(row.special_use == "\\Trash" and old.startswith(row.name + SEPARATOR) for row in rows):
            name = new
    async with restore_default_use(mailboxes, account, name):
        yield


async def find_or_create_mailbox(
    mailboxes: MailboxStore, account: AccountId, new: NewMailbox
) -> tuple[MailboxRow, bool]:
    """Return a mailbox, and whether it was created now: without its special use if another mailbox has that."""
    try:
        return await mailboxes.find(account, new.name), False
    except NoSuchMailbox:
        pass
    try:
        return await mailboxes.create(account, new), True
    except SpecialUseTaken:
        return await find_or_create_mailbox(mailboxes, account, attrs.evolve(new, special_use=None))
    except MailboxExists:
        return await mailboxes.find(account, new.name), False
