"""Maps mailboxes of another server to mailboxes of the account here."""

from collections.abc import Mapping, Sequence

import attrs

from sora.core.errors import MailboxNameInvalid
from sora.core.formats.control_characters import replace_control_characters
from sora.core.mailbox.names import INBOX
from sora.mail.mailbox.mailbox_rules import SPECIAL_USES
from sora.migration.pull.remote_answers import RemoteMailbox
from sora.protocols.imap import mailbox_name

_VIEW_ATTRIBUTES = frozenset(("\\flagged", "\\important"))
"""Attributes of mailboxes that only show messages of other mailboxes (RFC 6154 2)."""
_GMAIL_LABELS = (("\\sent", "\\sent"), ("\\drafts", "\\draft"), ("\\drafts", "\\drafts"))
"""Special uses of Gmail's mailboxes, and the labels that its messages have for them."""
_GMAIL_PREFIXES = ("[Gmail]/", "[Google Mail]/")
_GROUPWARE_NAMES = frozenset(
    (
        *("calendar", "kalender", "calendrier", "calendario", "calendário", "agenda", "kalendarz", "kalendář"),
        *("contacts", "kontakte", "contactos", "contatos", "contatti", "contactpersonen", "kontakter", "kontakty"),
        *("tasks", "aufgaben", "tâches", "tareas", "tarefas", "attività", "taken", "uppgifter", "zadania", "úkoly"),
        *("notes", "notizen", "notas", "note", "notities", "journal", "diario", "logboek"),
        *("kalenteri", "yhteystiedot", "tehtävät", "muistiinpanot", "muistilaput", "päivyri", "anteckningar"),
        *("opgaver", "oppgaver", "noter", "notater", "kontaktpersoner", "logg", "notatki", "dziennik", "poznámky"),
        *("deník", "kalendár", "úlohy", "naptár", "névjegyalbum", "névjegyek", "feladatok", "feljegyzések", "napló"),
        *("takvim", "kişiler", "görevler", "notlar", "kalendar", "koledar", "kontakti", "stiki", "zadaci", "opravila"),
        *("kalendorius", "kalendārs", "kontaktai", "kontaktid", "calendari", "contactes", "tasques", "anotações"),
        *("календарь", "календар", "контакты", "контакти", "задачи", "завдання", "заметки", "нотатки"),
        *("ημερολόγιο", "επαφές", "εργασίες", "σημειώσεις", "לוח שנה", "אנשי קשר", "التقويم", "جهات الاتصال"),
        *("予定表", "連絡先", "タスク", "メモ", "日历", "联系人", "任务", "行事曆", "連絡人", "일정", "연락처", "작업"),
    )
)
"""The folders in which Exchange keeps other things than mail. IMAP does not mark them."""


@attrs.frozen
class MailboxToPull:
    """A mailbox to copy, and its name here."""

    remote: RemoteMailbox
    name: str
    """The name here. If `found_by_use` is set, the account's mailbox with the special use has priority."""
    special_use: str | None
    found_by_use: bool = False
    is_view: bool = False
    """Whether the mailbox shows mail of others. Then only messages that no other mailbox has are copied."""

    @property
    def has_all_mail(self) -> bool:
        """Whether the mailbox shows all mail of the account."""
        return "\\all" in self.remote.attributes

    @property
    def record_name(self) -> str:
        """The name under which the progress is stored."""
        return self.remote.wire_name.decode("latin-1")


def _split_name(remote: RemoteMailbox) -> list[str]:
    """Return the levels of a mailbox's name.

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
    return name.split(separator)


def decode_name(remote: RemoteMailbox) -> str:
    """Return the name of a mailbox with slashes between its levels, and without characters that names cannot have."""
    name = "/".join(level.replace("/", "_") for level in _split_name(remote) if level)
    return replace_control_characters(name, "_")


def find_changed_name(remote: RemoteMailbox) -> str | None:
    """Return the name of a mailbox as its user knows it, if `decode_name` has to change it."""
    levels = _split_name(remote)
    return None if decode_name(remote).split("/") == levels else remote.separator.join(levels)


def is_groupware_folder(name: str) -> bool:
    """Tell whether Exchange would keep appointments, contacts or the like under this name."""
    return name.partition("/")[0].lower() in _GROUPWARE_NAMES


def choose_mailbox(remote: RemoteMailbox, renamed: Mapping[str, str], *, strip: str = "") -> MailboxToPull:
    """Return the mailbox to copy to.

    `renamed` maps names on the other server to names here. `strip` is a prefix to remove from names, such as that of a
    namespace.
    """
    name = decode_name(remote)
    if not remote.is_personal:
        return MailboxToPull(remote, renamed.get(name, name), None)
    use = next((special_use for special_use in sorted(SPECIAL_USES) if special_use.lower() in remote.attributes), None)
    rest = "\\all" in remote.attributes
    if name in renamed:
        return MailboxToPull(remote, renamed[name], use, is_view=rest)
    if remote.attributes & _VIEW_ATTRIBUTES:
        return MailboxToPull(remote, name.removeprefix(strip) or name, None, is_view=True)
    if name.upper() == INBOX:
        return MailboxToPull(remote, INBOX, None)
    if rest:
        return MailboxToPull(remote, "Archive", "\\Archive", found_by_use=True, is_view=True)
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
