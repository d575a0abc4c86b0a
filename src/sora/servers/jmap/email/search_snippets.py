"""SearchSnippet/get (RFC 8621 5.1): shows matches in subjects and texts."""

# ruff: noqa: RUF009  the calls declare attrs fields

from collections import defaultdict
from contextlib import suppress
from typing import Any, Final

import attrs

from sora.core.errors import TooCostly
from sora.core.ids import MailboxId
from sora.core.language.word_patterns import SearchTerm
from sora.mail.emails.mailbox_view import EmailCopy
from sora.protocols.jmap.arguments import argument, read_id, read_ids
from sora.protocols.jmap.email_filters import parse_email_filter
from sora.protocols.jmap.email_properties import select_properties
from sora.protocols.jmap.file_snippets import show_file_matches
from sora.protocols.jmap.snippets import find_search_terms, show_preview, show_subject
from sora.servers.jmap.calls.context import MAIL, JmapContext, JmapMethod
from sora.servers.jmap.calls.objects import check_count, read_as_given
from sora.servers.jmap.email.emails import BODIES_SIZE_MAX, find_emails_by_ids, read_messages, show_emails
from sora.storage.attachment_texts import find_matching_parts

_SUBJECT: Final = select_properties(("id", "subject"), None)
_SHORT_SUBJECT_MAX: Final = 300
"""Octets of a subject that is marked at once."""
_FILE_TEXTS_MAX: Final = BODIES_SIZE_MAX
"""Octets of search texts in which one call looks for matching files. A tiny document can have megabytes of text."""


@attrs.frozen
class GetSearchSnippets:
    """The arguments of SearchSnippet/get."""

    account_id: str = argument(read_id)
    filter: Any = argument(read_as_given, None)
    email_ids: tuple[str, ...] = argument(read_ids)


async def get_search_snippets(context: JmapContext, command: GetSearchSnippets) -> dict[str, Any]:
    """Answer SearchSnippet/get."""
    ids = context.resolve_ids(command.email_ids)
    check_count(context, ids)
    search_texts = find_search_terms(parse_email_filter(command.filter, context.services.limits.max_terms_in_filter))
    view = await context.get_view()
    copies = {id: email_copies[0] for id, email_copies in (await find_emails_by_ids(context, view, ids)).items()}
    subjects, previews = dict[str, Any](), dict[str, str | None]()
    if search_texts.subject:
        subjects = await show_emails(context, {id: [copy] for id, copy in copies.items()}, _SUBJECT)
    if search_texts.body:
        previews = await _read_previews(context, copies, search_texts.body)
    snippets = [
        {
            "emailId": id,
            "subject": await _mark_subject(context, subjects.get(id, {}).get("subject"), search_texts.subject),
            "preview": previews.get(id),
        }
        for id in copies
    ]
    return {
        "accountId": context.account_id,
        "list": snippets,
        "notFound": [id for id in ids if id not in copies] or None,
    }


async def _mark_subject(context: JmapContext, subject: str | None, terms: frozenset[SearchTerm]) -> str | None:
    if not subject:
        return None
    data = subject.encode("utf-8", "replace")
    if len(data) > _SHORT_SUBJECT_MAX:
        marked: str | None = await context.show_content(show_subject, data, terms, passes=1 + len(terms))
        return marked
    await context.budget.pause()
    return show_subject(data, terms)


async def _read_previews(
    context: JmapContext, copies: dict[str, EmailCopy], terms: frozenset[SearchTerm]
) -> dict[str, str | None]:
    """Return the relevant parts of messages; the largest messages have none if all together are too large to read."""
    services = context.services
    by_mailbox: defaultdict[MailboxId, dict[int, str]] = defaultdict(dict)
    octets_left = BODIES_SIZE_MAX
    for id, copy in sorted(copies.items(), key=lambda pair: _measure(pair[1])):
        octets_left -= _measure(copy)
        if octets_left >= 0:
            by_mailbox[copy.mailbox.row.id][copy.uid] = id
    previews: dict[str, str | None] = {}
    texts_left = _FILE_TEXTS_MAX
    for mailbox, ids in by_mailbox.items():
        async for uid, raw in read_messages(context, mailbox, sorted(ids)):
            # A message that takes too long to parse has no preview.
            with suppress(TooCostly):
                preview = await services.run_parsing(show_preview, raw, terms)
                if not preview and texts_left > 0 and services.texts is not None:
                    text = await services.texts.read_search_text(mailbox, uid) or b""
                    texts_left -= len(text)
                    preview = await _name_matching_files(context, text, raw, terms)
                previews[ids[uid]] = preview
    return previews


async def _name_matching_files(
    context: JmapContext, text: bytes, raw: bytes, terms: frozenset[SearchTerm]
) -> str | None:
    """Return a preview with the attachments whose text contains terms; None if there are none."""
    services = context.services
    matches: dict[int, str] = await services.run_parsing(find_matching_parts, text, terms) if text else {}
    preview: str | None = await services.run_parsing(show_file_matches, raw, matches, terms) if matches else None
    return preview


def _measure(copy: EmailCopy) -> int:
    return copy.mailbox.columns.sizes[copy.position]


METHODS: Final = (
    JmapMethod(name="SearchSnippet/get", capability=MAIL, command=GetSearchSnippets, handler=get_search_snippets),
)
