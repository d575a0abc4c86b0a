"""The commands `vacation` (RFC 5230, 6131) and `notify` (RFC 5435, 5436), with copies of their messages (RFC 8580)."""

import re
from collections.abc import Callable, Iterable
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

import attrs

from sora.core.formats.control_characters import has_control_characters
from sora.sieve.actions import FilingPlace, NotifyAction, VacationAction
from sora.sieve.builder import ProgramBuilder
from sora.sieve.filing import make_flags_reader, read_mailbox_target
from sora.sieve.grammar import (
    COMPARATOR,
    FCC,
    MATCH,
    ArgumentKind,
    CommandCall,
    CommandSignature,
    TaggedOption,
    TestSignature,
)
from sora.sieve.match import make_matcher
from sora.sieve.message import parse_mail_addresses
from sora.sieve.parse import ExpandableText, ScriptFailed, StringList
from sora.sieve.run import ScriptRun, Step, Test

DAY_SECONDS: Final = 86_400
VACATION_DAYS: Final = 7
"""Days in which a sender gets no second answer, by default."""
VACATION_DAYS_MAX: Final = 365
_FIELD_NAME: Final = re.compile(r"[!-9;-~]+")
_NOTIFY_OPTION: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*=[^\r\n]*")
"""An item of :options (RFC 5435 3.5)."""


def make_option_reader(builder: ProgramBuilder, call: CommandCall, key: str) -> Callable[[ScriptRun], str | None]:
    """Return a function that returns an option's string, or None."""
    strings = call.get_option_strings(key)
    if strings is None:
        return lambda run: None
    text = builder.build_single_text(strings)
    return lambda run: run.expand_text(text)


def _make_copy_reader(
    builder: ProgramBuilder, call: CommandCall
) -> Callable[[ScriptRun], tuple[FilingPlace | None, tuple[str, ...]]]:
    """Return a function that returns the mailbox for a copy of the sent message, and the copy's flags."""
    strings = call.get_option_strings("fcc")
    if strings is None:
        for key in ("create", "specialuse", "mailboxid", "flags"):
            if call.has_option(key):
                builder.fail(call.node.at, f":{key} needs :fcc")
        return lambda run: (None, ())
    target, flags = read_mailbox_target(builder, call, strings), make_flags_reader(builder, call)
    has_flags = call.has_option("flags")
    return lambda run: (target.find_place(run), flags(run) if has_flags else ())


def make_sender_reader(builder: ProgramBuilder, call: CommandCall) -> Callable[[ScriptRun], str | None]:
    """Return a function that returns the text of :from, a list of usually one address (RFC 5322 3.4, mailbox-list)."""
    strings, read_option = call.get_option_strings("from"), make_option_reader(builder, call, "from")
    if strings is not None and isinstance(text := builder.build_single_text(strings), str):
        addresses = parse_mail_addresses(text)
        if not addresses:
            builder.fail(strings.at, f"{text!r} is not a valid address")
        if call.node.name != "replace":
            builder.senders.update(
                {(builder.source.find_line(strings.at), sender_address): None for sender_address in addresses}
            )

    def sender(run: ScriptRun) -> str | None:
        text = read_option(run)
        if text is not None and not parse_mail_addresses(text):
            raise ScriptFailed(run.line, f"{text[:200]!r} is not a valid address")
        return text

    return sender


def join_lines(text: str | None) -> str | None:
    """Return a text on one line, so that it cannot add header fields."""
    return None if text is None else " ".join(text.split())


# ---------------------------------------------------------------- vacation


def _read_unexpanded(builder: ProgramBuilder, strings: StringList | None) -> str:
    """Return a string without expanding its variables."""
    if strings is None:
        return ""
    text = builder.build_single_text(strings)
    return text if isinstance(text, str) else strings.values[0]


def _vacation(builder: ProgramBuilder, call: CommandCall) -> Step:
    reason = builder.build_single_text(call.get_strings(0))
    subject, handle, sender = (
        make_option_reader(builder, call, "subject"),
        make_option_reader(builder, call, "handle"),
        make_sender_reader(builder, call),
    )
    others = call.get_option_strings("addresses")
    addresses: tuple[ExpandableText, ...] = builder.build_texts(others)
    copy, mime = _make_copy_reader(builder, call), call.has_option("mime")
    unit, _ = call.options.get("pause", ("days", None))
    pause = call.get_option_number("pause")
    if pause is None:
        pause = VACATION_DAYS
    seconds = pause if unit == "seconds" else min(max(pause, 1), VACATION_DAYS_MAX) * DAY_SECONDS
    # A different answer is sent even if the sender got another one before. Variables make no difference (RFC 5230 4.2).
    same = "\0".join(
        (
            _read_unexpanded(builder, call.get_strings(0)),
            join_lines(_read_unexpanded(builder, call.get_option_strings("subject"))) or "",
            _read_unexpanded(builder, call.get_option_strings("from")),
            "mime" if mime else "",
        )
    )

    def step(run: ScriptRun) -> None:
        text, title, written = run.expand_text(reason), join_lines(subject(run)), sender(run)
        mailbox, flags = copy(run)
        run.add_action(
            VacationAction(
                line=run.line,
                script=run.program_name,
                reason=text,
                seconds=min(seconds, VACATION_DAYS_MAX * DAY_SECONDS),
                subject=title,
                sender=written,
                addresses=tuple(run.expand_texts(addresses)),
                mime=mime,
                handle=handle(run) or same,
                copy=mailbox,
                copy_flags=flags,
            )
        )

    return step


# ---------------------------------------------------------------- notify


@attrs.frozen
class Mailto:
    """The content of a `mailto` URI (RFC 6068)."""

    to: tuple[str, ...]
    cc: tuple[str, ...]
    headers: tuple[tuple[str, str], ...]
    """Other fields including `body`, with lower-case names."""

    @property
    def recipients(self) -> tuple[str, ...]:
        """All recipients of the notification, each once (RFC 5436 2.7)."""
        return tuple(dict.fromkeys((*self.to, *self.cc)))

    @property
    def has_valid_fields(self) -> bool:
        """Whether each parameter can be the name of a header field (RFC 5322 3.6.8). Others are left out."""
        return all(_FIELD_NAME.fullmatch(name) for name, _ in self.headers)


def parse_mailto(uri: str) -> Mailto | None:
    """Parse a URI; None if it is not a `mailto` with valid addresses."""
    if has_control_characters(uri):
        return None
    try:
        parts = urlsplit(uri)
    except ValueError:
        return None
    if parts.scheme.lower() != "mailto":
        return None
    headers = [
        (name.lower(), text) for name, text in parse_qsl(parts.query.replace("+", "%2B"), keep_blank_values=True)
    ]
    # Commas between addresses may be encoded (RFC 2368 2), like those within an address.
    to = _parse_address_lists([unquote(parts.path), *[text for name, text in headers if name == "to"]])
    cc = _parse_address_lists([text for name, text in headers if name == "cc"])
    if to is None or cc is None or not (to or cc):
        return None
    # An address that is named twice gets one message, and stands in the header once.
    direct = {address.lower(): address for address in to}
    to, cc = tuple(direct.values()), tuple({one.lower(): one for one in cc if one.lower() not in direct}.values())
    return Mailto(to, cc, tuple((name, text) for name, text in headers if name not in ("to", "cc")))


def _parse_address_lists(lists: Iterable[str]) -> tuple[str, ...] | None:
    """Return the addresses of several lists, or None if a list is invalid."""
    all_addresses: list[str] = []
    for text in lists:
        if text.strip(" ,"):
            addresses = parse_mail_addresses(text)
            if not addresses:
                return None
            all_addresses += addresses
    return tuple(all_addresses)


def _notify(builder: ProgramBuilder, call: CommandCall) -> Step:
    strings = call.get_strings(0)
    method = builder.build_single_text(strings)
    if isinstance(method, str) and parse_mailto(method) is None:
        builder.fail(
            strings.at, f'notifications are sent by mail, but {method[:100]!r} is not a "mailto:" with an address'
        )
    if isinstance(method, str) and not _is_valid_method(method):
        builder.warn(strings.at, f"a parameter of {method[:100]!r} is not the name of a header field")
    importance = call.get_option_strings("importance")
    level = builder.read_constants(importance, ":importance")[0] if importance else "2"
    if level not in ("1", "2", "3"):
        builder.fail(call.node.at, ':importance must be "1", "2" or "3"')
    option_strings = call.get_option_strings("options")
    options = builder.build_texts(option_strings)
    for option in options:
        if isinstance(option, str) and not _NOTIFY_OPTION.fullmatch(option):
            builder.warn(call.node.at, f"the option {option[:100]!r} is not written as name=value")
    sender, message, copy = (
        make_sender_reader(builder, call),
        make_option_reader(builder, call, "message"),
        _make_copy_reader(builder, call),
    )

    def step(run: ScriptRun) -> None:
        uri = run.expand_text(method)
        if parse_mailto(uri) is None:
            raise ScriptFailed(run.line, f"{uri[:200]!r} is not a valid notification address")
        mailbox, flags = copy(run)
        run.add_action(
            NotifyAction(
                line=run.line,
                script=run.program_name,
                method=uri,
                sender=sender(run),
                importance=int(level),
                options=tuple(run.expand_texts(options)),
                message=message(run),
                copy=mailbox,
                copy_flags=flags,
            )
        )

    return step


def _is_valid_method(uri: str) -> bool:
    target = parse_mailto(uri)
    return target is not None and target.has_valid_fields


def _valid_notify_method(builder: ProgramBuilder, call: CommandCall) -> Test:
    texts = builder.build_texts(call.get_strings(0))
    return lambda run: all(_is_valid_method(run.expand_text(text)) for text in texts)


def _notify_method_capability(builder: ProgramBuilder, call: CommandCall) -> Test:
    """Test a capability. Whether a recipient is online is unknown (RFC 5436 2.2); copies work (RFC 8580 6.1)."""
    match = make_matcher(builder, call, call.get_strings(2))
    uri, capability = builder.build_single_text(call.get_strings(0)), builder.build_single_text(call.get_strings(1))

    def holds(run: ScriptRun) -> bool:
        capability_name, written = run.expand_text(capability).lower(), run.expand_text(uri)
        # An unknown capability makes the test false for every comparison (RFC 5435 5).
        if capability_name == "fcc":
            return written.lower().startswith("mailto:") and match(run, ["yes"])
        return capability_name == "online" and parse_mailto(written) is not None and match(run, ["maybe"])

    return holds


COMMANDS: Final = (
    CommandSignature(
        "vacation",
        _vacation,
        (ArgumentKind.STRING,),
        (
            TaggedOption("days", ArgumentKind.NUMBER, group="pause"),
            TaggedOption("seconds", ArgumentKind.NUMBER, "vacation-seconds", "pause"),
            TaggedOption("subject", ArgumentKind.STRING),
            TaggedOption("from", ArgumentKind.STRING),
            TaggedOption("addresses", ArgumentKind.STRINGS),
            TaggedOption("mime"),
            TaggedOption("handle", ArgumentKind.STRING),
            *FCC,
        ),
        ("vacation",),
    ),
    CommandSignature(
        "notify",
        _notify,
        (ArgumentKind.STRING,),
        (
            TaggedOption("from", ArgumentKind.STRING),
            TaggedOption("importance", ArgumentKind.STRING),
            TaggedOption("options", ArgumentKind.STRINGS),
            TaggedOption("message", ArgumentKind.STRING),
            *FCC,
        ),
        ("enotify",),
    ),
)
TESTS: Final = (
    TestSignature("valid_notify_method", _valid_notify_method, (ArgumentKind.STRINGS,), extensions=("enotify",)),
    TestSignature(
        "notify_method_capability",
        _notify_method_capability,
        (ArgumentKind.STRING, ArgumentKind.STRING, ArgumentKind.STRINGS),
        (COMPARATOR, *MATCH),
        ("enotify",),
    ),
)
