"""The actions that a script can request for a message. The caller carries them out."""

from collections.abc import Mapping
from typing import Final

import attrs

from sora.core.errors import SoraError


@attrs.frozen
class FilingPlace:
    """The target mailbox, identified by the first of id, special use and name that is set."""

    name: str
    special_use: str | None = None
    id: str | None = None
    create: bool = False
    """Whether to create the mailbox, with its special use, if it does not exist."""


INBOX: Final = FilingPlace("INBOX")


@attrs.frozen(kw_only=True)
class Action:
    """One action; `line` is the script's line that caused it, or 0."""

    line: int = 0
    script: str = ""
    """The script's name."""
    is_by_server: bool = attrs.field(default=False, eq=False)
    """Set for a redirect or a notification that no script of the user has a part in."""


@attrs.frozen(kw_only=True)
class FileAction(Action):
    """File the message into a mailbox."""

    mailbox: FilingPlace
    flags: tuple[str, ...] = ()
    changed_message: bytes | None = None
    """The message as the script has changed it; None: unchanged."""
    is_explicit: bool = True
    """Whether a command requested this, instead of the implicit keep."""
    is_keep: bool = attrs.field(default=False, eq=False)
    """Whether this is a keep without a mailbox. A message that is already in a mailbox then stays there."""


@attrs.frozen(kw_only=True)
class DiscardAction(Action):
    """Discard the message."""


@attrs.frozen(kw_only=True)
class RedirectAction(Action):
    """Redirect the message to an address."""

    address: str
    changed_message: bytes | None = None
    notify: str | None = None
    """For which delivery status a report is requested (RFC 3461 4.1)."""
    ret: str | None = None
    by_time: int | None = None
    """Seconds within which to deliver the message (RFC 2852)."""
    by_mode: str = "R"
    by_trace: bool = False


@attrs.frozen(kw_only=True)
class RejectAction(Action):
    """Refuse the message; `in_protocol` (ereject): by the protocol's answer whenever possible."""

    reason: str
    in_protocol: bool


@attrs.frozen(kw_only=True)
class VacationAction(Action):
    """Answer the sender, at most once in `seconds` (RFC 5230)."""

    reason: str
    seconds: int
    subject: str | None = None
    sender: str | None = None
    """The From of the answer."""
    addresses: tuple[str, ...] = ()
    """Further addresses of the user."""
    mime: bool = False
    """Whether the reason is a MIME entity."""
    handle: str = ""
    """Distinguishes answers to the same sender."""
    copy: FilingPlace | None = None
    """The mailbox for a copy of the answer (RFC 8580)."""
    copy_flags: tuple[str, ...] = ()


@attrs.frozen(kw_only=True)
class NotifyAction(Action):
    """Send a notification about the message (RFC 5435)."""

    method: str
    """A URI."""
    sender: str | None = None
    importance: int = 2
    options: tuple[str, ...] = ()
    message: str | None = None
    copy: FilingPlace | None = None
    copy_flags: tuple[str, ...] = ()


@attrs.frozen
class RememberedId:
    """An id that a `duplicate` test remembers for some time."""

    handle: str
    id: str
    seconds: int
    last: bool
    """Whether the time starts again each time the id is seen."""


Answer = bool | str | tuple[str, ...] | None


@attrs.frozen
class MailboxExistsFact:
    """Whether the user may file into a mailbox with this name (RFC 5490 3.1). The answer is a bool."""

    name: str


@attrs.frozen
class MailboxIdExistsFact:
    """Whether the user may file into the mailbox with this id (RFC 9042 5). The answer is a bool."""

    id: str


@attrs.frozen
class SpecialUseExistsFact:
    """Whether a mailbox (None: any of the user's) has a special use (RFC 8579 3). The answer is a bool."""

    mailbox: str | None
    use: str


@attrs.frozen
class AnnotationFact:
    """The value of an annotation of a mailbox (None: of the server) (RFC 5490). The answer is a text or None."""

    mailbox: str | None
    entry: str


@attrs.frozen
class SeenBeforeFact:
    """Whether a `duplicate` test has seen this id within its time (RFC 7352). The answer is a bool."""

    handle: str
    id: str


@attrs.frozen
class ListMemberFact:
    """The member of an external list that equals a value (RFC 6134 2.2). The answer is a text or None."""

    list: str
    value: str


@attrs.frozen
class ListMembersFact:
    """All addresses of an external list (RFC 6134 2.3). The answer is a tuple, or None if there is no such list."""

    list: str


@attrs.frozen
class ListExistsFact:
    """Whether an external list exists (RFC 6134 2.7). The answer is a bool."""

    list: str


Question = (
    MailboxExistsFact
    | MailboxIdExistsFact
    | SpecialUseExistsFact
    | AnnotationFact
    | SeenBeforeFact
    | ListMemberFact
    | ListMembersFact
    | ListExistsFact
)
Facts = Mapping[Question, Answer]


class FactsUnanswered(SoraError):
    """A script needs facts that are not known yet."""

    def __init__(self, *questions: Question) -> None:
        super().__init__("a fact is missing")
        self.questions = questions


REASON_MAX = 60
"""Characters of a quoted text."""


def describe_action(action: Action) -> str:
    """Return for instance `file into Work (main:3)`; without the script and line if no line caused the action.

    The trace stores this text, and `admin_page/trace.js` recognises it, so its words must not change.
    """
    match action:
        case FileAction():
            flags = f" with {' '.join(action.flags)}" if action.flags else ""
            words = f"file into {action.mailbox.special_use or action.mailbox.name}{flags}"
        case RedirectAction():
            words = f"redirect to {action.address}"
        case DiscardAction():
            words = "drop"
        case RejectAction():
            words = f"refuse: {action.reason}"
        case VacationAction():
            words = f"answer: {action.subject or action.reason[:REASON_MAX]}"
        case NotifyAction():
            words = f"notify {action.method}"
        case _:
            words = type(action).__name__.removesuffix("Action")
    return f"{words} ({action.script}:{action.line})" if action.line else words
