"""Maps mailboxes of another server to mailboxes of the account here."""

import unicodedata
from collections.abc import Mapping, Sequence

import attrs

from sora.core.errors import MailboxNameInvalid
from sora.core.mailbox.names import INBOX
from sora.mail.mailbox.mailbox_rules import SPECIAL_USES
from sora.migration.pull.remote_answers import RemoteMailbox
from sora.protocols.imap import mailbox_name

_VIEW_ATTRIBUTES = frozenset(("\\flagged", "\\important"))
"""Attributes of mailboxes that only show messages of other mailboxes (RFC 6154 2)."""
_GMAIL_LABELS = (("\\sent", "\\sent"), ("\\drafts", "\\draft"), ("\\drafts", "\\drafts"))
"""Special uses of Gmail's mailboxes, and the labels that its messages have for them."""
_GMAIL_PREFIXES = ("[Gmail]/", "[Google Mail]/")


@attrs.frozen
class MailboxToPull:
    """A mailbox to copy, and its name here."""

    remote: RemoteMailbox
    name: str
    """The name here. If `found_by_use` is set, the account's mailbox with the special use has priority."""
    special_use: str | None
    found_by_use: bool = False
    has_all_mail: bool = False
    """Whether the mailbox shows all mail. Then only messages that no other mailbox has are copied."""


def decode_name(remote: RemoteMailbox) -> str:
    """Return the name of a mailbox with slashes between its levels.

    Old servers write names in UTF-8 or Latin-1 (Windows-1252) instead of modified UTF-7.
    """
    separator = remote.separator or "\0"
    try:
        name = mailbox_name.decode(remote.wire_name)
    except MailboxNameInvalid:
        try:
            name = remote.wire_name.decode("utf-8")
        except UnicodeDecodeError:
            name = remote.wire_name.decode("cp1252", "replace")
    name = "".join("_" if unicodedata.category(character) in ("Cc", "Zl", "Zp") else character for character in name)
    levels = name.split(separator)
    return "/".join(level.replace("/", "_") for level in levels if level)


def choose_mailbox(remote: RemoteMailbox, renamed: Mapping[str, str], *, strip: str = "") -> MailboxToPull | None:
    """Return the mailbox to copy to, or None for a mailbox that only shows messages of others.

    `renamed` maps names on the other server to names here. `strip` is a prefix to remove from names, such as that of a
    namespace.
    """
    name = decode_name(remote)
    use = next((special_use for special_use in sorted(SPECIAL_USES) if special_use.lower() in remote.attributes), None)
    rest = "\\all" in remote.attributes
    if name in renamed:
        return MailboxToPull(remote, renamed[name], use, has_all_mail=rest)
    if remote.attributes & _VIEW_ATTRIBUTES:
        return None
    if name.upper() == INBOX:
        return MailboxToPull(remote, INBOX, None)
    if rest:
        return MailboxToPull(remote, "Archive", "\\Archive", found_by_use=True, has_all_mail=True)
    if name.startswith(_GMAIL_PREFIXES) and use is not None:
        return MailboxToPull(remote, use.removeprefix("\\"), use, found_by_use=True)
    return MailboxToPull(remote, name.removeprefix(strip) or name, use)


def find_label_mailboxes(mailboxes: Sequence[RemoteMailbox]) -> frozenset[str]:
    """Return the Gmail labels that are visible as mailboxes, in lower case. Users can hide labels from IMAP."""
    labels = {"\\inbox"}
    for mailbox in mailboxes:
        if not mailbox.attributes & (_VIEW_ATTRIBUTES | {"\\all"}):
            labels.add(mailbox.wire_name.decode("latin-1").lower())
            labels |= {label for use, label in _GMAIL_LABELS if use in mailbox.attributes}
    return frozenset(labels)
