"""Declares what an account consists of, and what each way back does with each part.

Every table with rows of accounts names its part in `storage/postgres/schema/moved_tables.py`, and a move copies all of
them. The manual's table and the last lines of the commands are made from this file.

A point of the journal has all parts. A rebuild is what `import-s3` does with the catalogue of an earlier release.
"""

from enum import Enum
from typing import Final

import attrs

from sora.core.accounts.access_kinds import AccessKind


class PartFate(Enum):
    """What a restore of one account, or a rebuild, does with a part of an account that is gone."""

    RETURNS = "returns"
    LOST = "does not return"
    MADE_AGAIN = "is made again"
    """The server derives it, or clients set it up again by themselves."""


@attrs.frozen
class PartRule:
    """The name of a part for people, and its fates."""

    title: str
    restore: PartFate
    """By `sora-admin restore --email`, and by the merge of a later account."""
    rebuild: PartFate
    """By `sora-admin import-s3` from a bucket of an earlier release."""
    remark: str = ""
    access: tuple[AccessKind, ...] = attrs.field(kw_only=True)
    """The part's entries in the list of access. Empty: it lets nobody in, and no mail out."""


_RETURNS: Final = PartFate.RETURNS
_LOST: Final = PartFate.LOST
_MADE_AGAIN: Final = PartFate.MADE_AGAIN


class AccountPart(Enum):
    """The parts of an account. `mail/account_settings.py` has the code for those that return by both ways."""

    ADDRESSES = PartRule(
        "permanent id, addresses, state, protocols and backend", _RETURNS, _RETURNS, access=(AccessKind.PROTOCOL,)
    )
    MAIL = PartRule(
        "mailboxes, messages and subscriptions", _RETURNS, _RETURNS, "With UIDs, flags and POP3 ids.", access=()
    )
    SCRIPTS = PartRule("filter scripts", _RETURNS, _RETURNS, access=(AccessKind.SCRIPT,))
    FORWARD = PartRule(
        "forward or list",
        _RETURNS,
        _RETURNS,
        "The command names members that are not here.",
        access=(AccessKind.FORWARD, AccessKind.LIST),
    )
    VACATION = PartRule("automatic reply", _RETURNS, _RETURNS, access=(AccessKind.AUTOMATIC_REPLY,))
    CONTACTS = PartRule("contacts", _RETURNS, _RETURNS, access=())
    IDENTITIES = PartRule(
        "names and signatures", _RETURNS, _RETURNS, access=(AccessKind.IDENTITY, AccessKind.SIGNATURE)
    )
    QUOTA = PartRule("quota", _RETURNS, _RETURNS, access=())
    HOLD = PartRule("legal hold", _RETURNS, _RETURNS, access=())
    PROVIDER_LINKS = PartRule("links to OpenID providers", _RETURNS, _RETURNS, access=(AccessKind.PROVIDER_LINK,))
    DIRECTORY_LINK = PartRule(
        "link to the user directory",
        _RETURNS,
        _RETURNS,
        "From a catalogue, an account that had a second factor stays unlinked, or the password alone would open it.",
        access=(AccessKind.DIRECTORY_LINK,),
    )
    DOMAIN_RULES = PartRule(
        "the domain's rules for signing in",
        _RETURNS,
        _RETURNS,
        "With `--email`, only if the domain has no other account.",
        access=(),
    )
    MAIL_RULES = PartRule("the domain's blocked senders, and its ban on outside forwards", _LOST, _LOST, access=())
    PASSWORDS = PartRule(
        "passwords",
        _RETURNS,
        _LOST,
        "A catalogue has no secrets.",
        access=(AccessKind.PASSWORD, AccessKind.APP_PASSWORD),
    )
    SECOND_FACTORS = PartRule("second factors", _RETURNS, _LOST, access=(AccessKind.SECOND_FACTOR,))
    RIGHTS = PartRule(
        "rights in shared mailboxes, teams and rights to send",
        _LOST,
        _LOST,
        "They may have been withdrawn since.",
        access=(AccessKind.SHARE, AccessKind.SENDER, AccessKind.TEAM, AccessKind.SEND_AS, AccessKind.FOLDERS),
    )
    GROUPS = PartRule(
        "groups", _LOST, _LOST, "The sync restores those of a user directory.", access=(AccessKind.GROUP,)
    )
    ADMINISTRATION = PartRule("rights of administrators", _LOST, _LOST, access=(AccessKind.ADMINISTRATION,))
    DELETED_MAIL = PartRule("deleted mail", _LOST, _LOST, "It returns with the later mail.", access=())
    OUTGOING_MAIL = PartRule(
        "waiting and scheduled mail", _LOST, _LOST, "It may have been sent since.", access=(AccessKind.WAITING_MAIL,)
    )
    ANNOTATIONS = PartRule(
        "annotations and private read marks",
        _LOST,
        _LOST,
        "With `--email`, messages return with the marks of their other readers.",
        access=(AccessKind.SCRIPT,),
    )
    SIGN_INS = PartRule(
        "sign-ins, push subscriptions and uploads",
        _MADE_AGAIN,
        _MADE_AGAIN,
        access=(AccessKind.SESSION, AccessKind.CONNECTION, AccessKind.PUSH),
    )
    BOOKKEEPING = PartRule(
        "threads, JMAP ids and states, remembered replies",
        _MADE_AGAIN,
        _MADE_AGAIN,
        "JMAP clients load everything again.",
        access=(),
    )


STAYING_DATA: Final = ("the delivery trace", "the audit log", "masters", "API keys", "webhooks", "certificates")
"""The data that stays behind in a move."""
CELL_DATA: Final = (*STAYING_DATA, "organisations with their terms and domains")
"""The data that belongs to a database and to no account. Only a whole restore has it."""
SECRETS: Final = ("passwords", "second factors", "masters", "API keys", "webhooks", "certificates")
"""What the journal restores only with the key of its secrets."""


def list_lost_parts(*, by_rebuild: bool) -> list[str]:
    """Return the titles of the parts that do not return by a rebuild, or by a restore of one account."""
    rules = [part.value for part in AccountPart]
    return [rule.title for rule in rules if (rule.rebuild if by_rebuild else rule.restore) is PartFate.LOST]
