"""Translates the names of mailboxes in filter scripts between another server and sora.

Dovecot's `INBOX.Customers.Acme` may be `Customers/Acme` here, and `amazon.de` may have one level or two. So of all
spellings that the other server's settings allow, the first that names an existing mailbox is taken.
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

import attrs

from sora.core.errors import MailboxNameInvalid
from sora.core.mailbox.names import INBOX, SEPARATOR
from sora.mail.mailbox.mailbox_rules import normalize_mailbox_name
from sora.protocols.imap import mailbox_name
from sora.sieve.mailbox_names import ScriptMailbox, replace_mailbox_names
from sora.sieve.parse import split_references


@attrs.frozen
class ForeignNaming:
    """How the other server writes the names of a user's own mailboxes."""

    separator: str | None = None
    """None: it is not known."""
    prefixes: tuple[str, ...] = ("", "INBOX.", "INBOX/")
    """The prefixes of the namespaces that may show these mailboxes, the main one first."""

    def find_local_name(self, name: str, mailboxes: Mapping[str, str], added_prefix: str) -> str:
        """Return the name here for a name there. `mailboxes` are the present names by those of the import."""
        if normalize_mailbox_name(name) == INBOX:
            return name
        for spelling in (name, _decode_name(name)):
            for candidate in self._list_candidates(spelling, added_prefix):
                # Dovecot replaces dots when it copies other formats to a Maildir.
                if found := mailboxes.get(candidate) or mailboxes.get(candidate.replace(".", "_")):
                    return name if found == normalize_mailbox_name(spelling) else found
        candidates = self._list_candidates(name, added_prefix)
        with_parent = (one for one in candidates if one.rpartition(SEPARATOR)[0] in mailboxes)
        return candidates[0] if self.separator else next(with_parent, candidates[0])

    def _list_candidates(self, name: str, added_prefix: str) -> list[str]:
        if name.upper().startswith(tuple(INBOX + separator for separator in self.separator or "/.")):
            name = INBOX + name[len(INBOX) :]
        inner_names = [name.removeprefix(prefix) for prefix in self.prefixes if name.startswith(prefix)] or [name]
        if added_prefix:
            inner_names.sort(key=len)
        return [
            normalize_mailbox_name(added_prefix + _replace_outside_variables(inner, separator, SEPARATOR))
            for inner in inner_names
            for separator in self.separator or "/."
        ]

    def find_foreign_name(self, name: str, mailboxes: Collection[str]) -> str:
        """Return the name there for a name here. `mailboxes` are the names there."""
        if normalize_mailbox_name(name) == INBOX:
            return name
        plain, escaped = (
            self.prefixes[0] + _replace_outside_variables(spelling, SEPARATOR, self.separator or SEPARATOR)
            for spelling in (name, name.replace(".", "\\2e"))
        )
        return escaped if escaped in mailboxes else plain

    def translate_script(
        self, text: bytes, translate: Callable[[str], str], mailboxes: Collection[str]
    ) -> tuple[bytes, list[str]]:
        """Return a script with translated names, and remarks on the rules that lead to none of the `mailboxes`."""
        remarks = []

        def translate_and_check(mailbox: ScriptMailbox) -> str:
            is_one_variable = mailbox.has_variables and len(split_references(mailbox.name)) == 1
            name = mailbox.name if is_one_variable or not mailbox.name else translate(mailbox.name)
            rule = f"line {mailbox.line}: {mailbox.name!r}"
            exists = any(one == INBOX or one in mailboxes for one in (normalize_mailbox_name(name), _decode_name(name)))
            if mailbox.has_variables:
                if self.separator != SEPARATOR or self.prefixes[0]:
                    remarks.append(f"{rule} has variables: check that their values fit the new names of the mailboxes")
            elif mailbox.must_exist and not exists:
                remarks.append(f"{rule} leads to none of the user's mailboxes; mail for a missing one goes to INBOX")
            elif not exists and self.separator is None and "." in name and SEPARATOR not in name:
                remarks.append(f"{rule} does not exist yet; if its dots separate levels, add --sieve-separator .")
            return name

        return replace_mailbox_names(text, translate_and_check), remarks


def _replace_outside_variables(name: str, old: str, new: str) -> str:
    return "".join(piece.replace(old, new) if isinstance(piece, str) else piece[0] for piece in split_references(name))


def _decode_name(name: str) -> str:
    """Decode modified UTF-7, in which Roundcube and SOGo may write names."""
    with suppress(MailboxNameInvalid):
        return mailbox_name.decode(name.encode())
    return name
