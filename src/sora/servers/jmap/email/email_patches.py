"""Reads the patch of an Email as an `EmailChange`."""

from collections.abc import Hashable, Mapping, Sequence
from typing import Any, Final

from sora.core.mailbox.flags import FlagChangeMode
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_editor import EMAILS_PER_TURN
from sora.mail.emails.email_plan import EmailChange, FlagEdit
from sora.mail.emails.mailbox_view import EmailCopy, describe_situation
from sora.protocols.jmap.errors import MethodError, invalid_properties
from sora.protocols.jmap.keywords import read_keywords, split_keywords
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id
from sora.protocols.jmap.patches import apply_patch, split_path
from sora.servers.jmap.calls.context import JmapContext
from sora.servers.jmap.email.email_storing import (
    make_not_found,
    read_mailbox_ids,
    show_keywords,
)
from sora.servers.jmap.email.emails import BodyArguments, show_emails

_MUTABLE: Final = frozenset(("mailboxIds", "keywords"))


class EmailPatchReader:
    """Reads the patches of one call: each once for all Emails that have the same mailboxes and flags."""

    def __init__(self, context: JmapContext) -> None:
        self._context = context
        self._view: AccountView | None = None
        self._last_read: dict[Hashable, tuple[Mapping[str, Any], EmailChange]] = {}
        """The last patch for each situation of an Email in the view, and its change."""

    async def read_patch(self, view: AccountView, id: str, patch: Mapping[str, Any]) -> EmailChange:
        """Return the change that a patch asks for. Raises `SetError`."""
        number = parse_id(ObjectKind.EMAIL, id)
        copies = [] if number is None else view.find_email(number)
        if number is None or not copies:
            raise make_not_found()
        if view is not self._view:
            self._view, self._last_read = view, {}
        situation = describe_situation(copies)
        last_patch, change = self._last_read.get(situation, (None, None))
        # In Python, 1 equals true. The texts are compared last, since a valid patch is flat but another may be deep.
        if change is not None and patch == last_patch and repr(patch) == repr(last_patch):
            return EmailChange(number, change.edits, change.mailboxes, change.expected_keywords)
        remainder = await _omit_unchanged_properties(self._context, view, id, patch)
        change = _read_email_patch(self._context, view, number, copies, remainder)
        if all(path.partition("/")[0] in _MUTABLE for path in patch):
            self._last_read[situation] = patch, change
        return change


def _read_email_patch(
    context: JmapContext, view: AccountView, number: int, copies: Sequence[EmailCopy], patch: Mapping[str, Any]
) -> EmailChange:
    named = {path.partition("/")[0] for path in patch}
    for name in sorted(named - _MUTABLE):
        if name != "id" or patch.get("id") != write_id(ObjectKind.EMAIL, number):
            raise invalid_properties(f"{name[:100]} cannot be changed", name[:100])
    before = show_mutable_properties(copies)
    resolved = {_resolve_path(context, path): value for path, value in patch.items()}
    patched = apply_patch(before, {path: value for path, value in resolved.items() if path != "id"})
    mailboxes, new_keywords = None, None
    if "mailboxIds" in named:
        mailboxes = frozenset(read_mailbox_ids(context, view, patched["mailboxIds"]))
    edits: tuple[FlagEdit, ...] = ()
    if "keywords" in named:
        try:
            new_keywords = read_keywords(patched["keywords"] or {})
        except ValueError as error:
            raise invalid_properties(f"keywords {error}", "keywords") from None
        edits = _make_edits(new_keywords, resolved)
    return EmailChange(number, edits, mailboxes, new_keywords)


async def _omit_unchanged_properties(
    context: JmapContext, view: AccountView, id: str, patch: Mapping[str, Any]
) -> Mapping[str, Any]:
    """Return a patch without the immutable properties that it repeats: a whole object is a patch (RFC 8620 5.3)."""
    repeated = tuple(name for name in patch if name.partition("/")[0] not in _MUTABLE and name != "id")
    copies = view.find_email(parse_id(ObjectKind.EMAIL, id) or 0) if repeated else []
    if not copies:
        return patch
    try:
        selection = BodyArguments(properties=repeated, fetch_all_body_values=bool(patch.get("bodyValues"))).select()
    except MethodError:
        return patch
    present = (await show_emails(context, {id: copies}, selection)).get(id, {})
    return {
        name: value
        for name, value in patch.items()
        if name not in present or not _matches_present_value(value, present[name])
    }


async def find_unexpected_values(
    context: JmapContext, view: AccountView, changes: Mapping[str, EmailChange]
) -> dict[str, dict[str, Any] | None]:
    """Return each Email's entry in `updated`: the patched properties that another client has changed too, or None."""
    entries: dict[str, dict[str, Any] | None] = {}
    by_situation: dict[Hashable, dict[str, Any] | None] = {}
    async for batch in context.budget.iterate_batches(changes.items(), EMAILS_PER_TURN):
        for id, change in batch:
            copies = view.find_email(change.email)
            key = change.mailboxes, change.expected_keywords, describe_situation(copies)
            if key not in by_situation:
                by_situation[key] = _compare_with_expected(copies, change)
            entries[id] = by_situation[key]
    return entries


def _compare_with_expected(copies: Sequence[EmailCopy], change: EmailChange) -> dict[str, Any] | None:
    if not copies:
        return None
    expected = {}
    if change.mailboxes is not None:
        expected["mailboxIds"] = {write_id(ObjectKind.MAILBOX, mailbox): True for mailbox in change.mailboxes}
    if change.expected_keywords is not None:
        expected["keywords"] = dict.fromkeys(change.expected_keywords, True)
    present = show_mutable_properties(copies)
    return {name: present[name] for name, value in expected.items() if present[name] != value} or None


def show_mutable_properties(copies: Sequence[EmailCopy]) -> dict[str, Any]:
    """Return the properties of an Email that can be changed."""
    return {
        "mailboxIds": {write_id(ObjectKind.MAILBOX, copy.mailbox.row.id): True for copy in copies},
        "keywords": show_keywords(copies),
    }


def _resolve_path(context: JmapContext, path: str) -> str:
    """Return a path whose creation id, if it has one, is replaced, and whose keyword is in small letters."""
    name, slash, key = path.partition("/")
    if name == "keywords":
        return name + slash + key.lower()
    return name + slash + (context.created_ids.get(key[1:], key) if key.startswith("#") else key)


def _matches_present_value(patched: Any, present: Any) -> bool:
    """Tell whether a value is the present one; objects may lack members, as the client chose them in Email/get."""
    waiting = [(patched, present)]
    while waiting:
        patched, present = waiting.pop()
        if isinstance(patched, dict) and isinstance(present, dict) and patched.keys() <= present.keys():
            waiting += [(value, present[name]) for name, value in patched.items()]
        elif isinstance(patched, list) and isinstance(present, list) and len(patched) == len(present):
            waiting += zip(patched, present, strict=True)
        elif patched != present:
            return False
    return True


def _make_edits(new_keywords: frozenset[str], patch: Mapping[str, Any]) -> tuple[FlagEdit, ...]:
    """Return the changes of flags: those that a patch names, or all if it replaces the property."""
    if "keywords" in patch:
        return (FlagEdit(FlagChangeMode.REPLACE, *split_keywords(new_keywords)),)
    named = {split_path(path)[1] for path in patch if path.startswith("keywords/")}
    edits = []
    for change, keywords in ((FlagChangeMode.ADD, named & new_keywords), (FlagChangeMode.REMOVE, named - new_keywords)):
        if keywords:
            edits.append(FlagEdit(change, *split_keywords(keywords)))
    return tuple(edits)
