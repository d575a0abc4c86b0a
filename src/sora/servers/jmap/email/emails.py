"""Email/get (RFC 8621 4.2)."""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final

import attrs

from sora.core.errors import BodyUnavailable
from sora.core.ids import MailboxId
from sora.core.toolkit.bounded_cache import ENTRY_OCTETS, BoundedCache
from sora.core.toolkit.object_size import measure_objects
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.mailbox_view import EmailCopy
from sora.mail.reading.excerpt_reader import WantedBody, add_trace
from sora.mime.excerpt import read_message_header
from sora.mime.parse import cut_header
from sora.protocols.jmap.arguments import (
    argument,
    read_boolean,
    read_id,
    read_ids,
    read_names,
    read_unsigned,
    write_moment,
)
from sora.protocols.jmap.body_parts import find_stored_charset, has_attachment
from sora.protocols.jmap.email_properties import (
    EmailSelection,
    list_body_spans,
    select_properties,
    show_body,
    show_header,
)
from sora.protocols.jmap.errors import MethodError
from sora.protocols.jmap.json_text import measure_json
from sora.protocols.jmap.keywords import merge_keywords, write_keywords
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id, write_message_blob_id
from sora.servers.jmap.calls.context import MAIL, JmapContext, JmapMethod
from sora.servers.jmap.calls.objects import answer_get, check_count, list_all_ids, write_state
from sora.storage.interfaces.model import MAIN_FIELDS, BodyRef, FetchWant

_SHOWN_MAX: Final = 8_192
"""Octets of a header whose properties are remembered."""
_SHOWN_SIZE_MAX: Final = 16 * 1_048_576
"""Estimated octets of all remembered properties."""
_shown_headers: Final = BoundedCache[tuple[bytes, EmailSelection, bytes | None], tuple[dict[str, Any], int, int]](
    _SHOWN_SIZE_MAX, lambda kept: kept[2]
)
"""Properties with their size in an answer and in memory. Webmails request the same page every few seconds."""
BODIES_SIZE_MAX: Final = 67_108_864
"""Octets of the messages whose parts one call shows."""


@attrs.frozen
class BodyArguments:
    """The arguments that choose properties of messages."""

    properties: tuple[str, ...] | None = argument(read_names, None)
    body_properties: tuple[str, ...] | None = argument(read_names, None)
    fetch_text_body_values: bool = argument(read_boolean, False)
    fetch_HTML_body_values: bool = argument(read_boolean, False)  # noqa: N815  the RFC's spelling
    fetch_all_body_values: bool = argument(read_boolean, False)
    max_body_value_bytes: int = argument(read_unsigned, 0)

    @property
    def fetches_bodies(self) -> bool:
        """Whether the client gets texts of the messages, not only headers and previews."""
        return self.fetch_text_body_values or self.fetch_HTML_body_values or self.fetch_all_body_values

    def select(self, defaults: Sequence[str] | None = None) -> EmailSelection:
        """Return the requested properties; without `properties` the `defaults`. Raises `MethodError`."""
        return select_properties(
            defaults if self.properties is None else self.properties,
            self.body_properties,
            fetches_text=self.fetch_text_body_values,
            fetches_html=self.fetch_HTML_body_values,
            fetches_all=self.fetch_all_body_values,
            value_size_max=self.max_body_value_bytes,
        )


@attrs.frozen
class GetEmails(BodyArguments):
    """The arguments of Email/get."""

    account_id: str = argument(read_id)
    ids: tuple[str, ...] | None = argument(read_ids, None)


async def get_emails(context: JmapContext, command: GetEmails) -> dict[str, Any]:
    """Answer Email/get."""
    selection = command.select()
    ids = await list_all_ids(context, ObjectKind.EMAIL) if command.ids is None else context.resolve_ids(command.ids)
    check_count(context, ids)
    view = await context.get_view_containing(ObjectKind.EMAIL, ids)
    copies = await find_emails_by_ids(context, view, ids)
    emails = await show_emails(context, copies, selection)
    if command.fetches_bodies:
        context.user.tally.bodies += len(emails)
    return answer_get(context, write_state(view), ids, emails)


async def find_emails_by_ids(context: JmapContext, view: AccountView, ids: Iterable[str]) -> dict[str, list[EmailCopy]]:
    """Return the messages of those Emails that exist. Raises `BudgetUsedUp`."""
    copies_by_id = {id: await context.find_copies(view, ObjectKind.EMAIL, parse_id(ObjectKind.EMAIL, id)) for id in ids}
    return {id: copies for id, copies in copies_by_id.items() if copies}


async def show_emails(
    context: JmapContext, emails: dict[str, list[EmailCopy]], selection: EmailSelection
) -> dict[str, dict[str, Any]]:
    """Return Emails as objects by their ids, without those that were removed meanwhile."""
    by_mailbox: defaultdict[MailboxId, dict[int, dict[str, Any]]] = defaultdict(dict)
    async for id, copies in context.budget.iterate(emails.items()):
        by_mailbox[copies[0].mailbox.row.id][copies[0].uid] = _show_metadata(id, copies, selection)
    details = [_MailboxDetails(context, mailbox, selection, by_uid) for mailbox, by_uid in by_mailbox.items()]
    located = [email for mailbox_details in details for email in await mailbox_details.read_details()]
    if selection.body:
        await _add_bodies(context, located, selection)
    objects = {email["id"]: email for mailbox_details in details for email in mailbox_details.emails}
    return {id: objects[id] for id in emails if id in objects}


def _show_metadata(id: str, copies: Sequence[EmailCopy], selection: EmailSelection) -> dict[str, Any]:
    """Return the properties of an Email that are in the view."""
    property_names, first = selection.metadata, copies[0]
    columns = first.mailbox.columns
    metadata: dict[str, Any] = {"id": id}
    if "threadId" in property_names:
        metadata["threadId"] = write_id(ObjectKind.THREAD, columns.threads[first.position])
    if "mailboxIds" in property_names:
        metadata["mailboxIds"] = {write_id(ObjectKind.MAILBOX, copy.mailbox.row.id): True for copy in copies}
    if "keywords" in property_names:
        metadata["keywords"] = merge_keywords(write_keywords(copy.flags, copy.keywords) for copy in copies)
    if "size" in property_names:
        metadata["size"] = columns.sizes[first.position]
    if "receivedAt" in property_names:
        metadata["receivedAt"] = write_moment(datetime.fromtimestamp(columns.arrived[first.position], UTC))
    return metadata


@attrs.frozen
class _LocatedEmail:
    """An Email whose body is read next."""

    properties: dict[str, Any]
    blob_id: str
    trace: bytes
    ref: BodyRef
    mailbox: _MailboxDetails
    uid: int


class _MailboxDetails:
    """Reads the requested properties of the messages in one mailbox."""

    def __init__(
        self, context: JmapContext, mailbox: MailboxId, selection: EmailSelection, shown: dict[int, dict[str, Any]]
    ) -> None:
        """`shown` are the Emails by their UIDs."""
        self._context = context
        self._services = context.services
        self._mailbox = mailbox
        self._selection = selection
        self._shown = shown
        self._passes = selection.passes

    @property
    def emails(self) -> Iterable[dict[str, Any]]:
        """The Emails that are still there."""
        return self._shown.values()

    async def read_details(self) -> list[_LocatedEmail]:
        """Add the properties that need no body, and return where the bodies are if they are needed."""
        await self._read_columns()
        return await self._locate_bodies() if "blobId" in self._selection.metadata or self._selection.body else []

    def _keep_only(self, uids: Iterable[int]) -> None:
        self._shown = {uid: self._shown[uid] for uid in uids}

    async def _read_columns(self) -> None:
        """Read the properties that are stored separately from the messages' octets."""
        property_names = self._selection.metadata
        needs_header = self._selection.needs_header and not _takes_header_from_body(self._selection)
        want = FetchWant(0)
        for column, is_wanted in (
            (FetchWant.PREVIEW, "preview" in property_names),
            (FetchWant.STRUCTURE, "hasAttachment" in property_names),
            (FetchWant.HEADER, needs_header),
            (FetchWant.MAIN_FIELDS_ONLY, needs_header and self._selection.needs_only_fields(MAIN_FIELDS)),
        ):
            want |= column if is_wanted else FetchWant(0)
        if not want:
            return
        present: list[int] = []
        without_header: list[int] = []
        beyond_ascii: dict[int, bytes] = {}
        async for page in self._services.reader.read_columns(self._mailbox, sorted(self._shown), want):
            present += page.uids
            for index, uid in enumerate(page.uids):
                await self._context.budget.pause()
                email = self._shown[uid]
                if "preview" in property_names:
                    email["preview"] = page.previews[index].decode("utf-8", "replace")
                if "hasAttachment" in property_names:
                    email["hasAttachment"] = has_attachment(page.structures[index])
                block = page.headers[index] if needs_header else b""
                if block is None:
                    without_header.append(uid)
                elif not block.isascii():
                    beyond_ascii[uid] = block
                elif needs_header:
                    email |= await self._show_header(block, None)
        self._keep_only(present)
        async for uid, raw in read_messages(self._context, self._mailbox, without_header):
            await self._add_headers({uid: cut_header(raw)})
        if beyond_ascii:
            await self._add_headers(beyond_ascii)

    async def _add_headers(self, blocks: dict[int, bytes]) -> None:
        """Add the fields of headers, by UID, that may be written in the charset of their message's text."""
        async for page in self._services.reader.read_columns(self._mailbox, sorted(blocks), FetchWant.STRUCTURE):
            for uid, structure in zip(page.uids, page.structures, strict=True):
                await self._context.budget.pause()
                self._shown[uid] |= await self._show_header(blocks.pop(uid), find_stored_charset(structure))
        for uid in blocks:
            del self._shown[uid]

    async def _show_header(self, block: bytes, charset: bytes | None) -> dict[str, Any]:
        """Return the requested header fields. Long headers are parsed in the background."""
        budget, selection = self._context.budget, self._selection
        await budget.spend_reading(len(block))
        if len(block) * self._passes > _SHOWN_MAX:
            return dict(await self._context.show_content(show_header, block, selection, charset, passes=self._passes))
        cache_entry = _shown_headers.get((block, selection, charset))
        if cache_entry is None:
            header_values = show_header(block, selection, charset)
            size = measure_json(header_values, _SHOWN_SIZE_MAX)
            # The key keeps the block and the selection alive.
            key_size = len(block) + sum(300 + 2 * len(one.name) for one in (*selection.header, *selection.part_header))
            cache_entry = header_values, size, ENTRY_OCTETS + key_size + measure_objects(header_values)
            _shown_headers.put((block, selection, charset), cache_entry)
        budget.answer.spend(cache_entry[1])
        return cache_entry[0]

    async def _locate_bodies(self) -> list[_LocatedEmail]:
        """Read the places of the bodies, and return them if properties of their parts are requested."""
        located = await self._services.messages.locate_bodies(self._mailbox, sorted(self._shown))
        self._keep_only(located.uids)
        emails = []
        for at, uid in enumerate(located.uids):
            email = self._shown[uid]
            blob_id = write_message_blob_id(located.body_ids[at], parse_id(ObjectKind.EMAIL, email["id"]) or 0)
            if "blobId" in self._selection.metadata:
                email["blobId"] = blob_id
            if self._selection.body:
                emails.append(_LocatedEmail(email, blob_id, located.traces[at], located.get_body_ref(at), self, uid))
        if len(emails) > 1 and sum(located.sizes) > BODIES_SIZE_MAX:
            raise MethodError("requestTooLarge", f"the messages have more than {BODIES_SIZE_MAX} bytes together")
        return emails

    async def add_header(self, uid: int, block: bytes) -> None:
        """Add the fields of a header that was read with its body."""
        if block.isascii():
            self._shown[uid] |= await self._show_header(block, None)
        else:
            await self._add_headers({uid: block})


def _takes_header_from_body(selection: EmailSelection) -> bool:
    """Tell whether bodies are read anyway, while the headers would cost a round trip to their text packs."""
    return bool(selection.body) and not selection.needs_only_fields(MAIN_FIELDS)


async def _add_bodies(context: JmapContext, emails: Sequence[_LocatedEmail], selection: EmailSelection) -> None:
    """Add the properties that come from bodies. Those of all mailboxes are read together."""
    reader, passes, with_header = context.services.reader, selection.passes, _takes_header_from_body(selection)
    choose_spans = partial(list_body_spans, selection, with_header=with_header)
    readings = await reader.plan_readings([WantedBody(email.ref, choose_spans) for email in emails])
    size = sum(reading.size for reading in readings)
    await context.budget.spend_reading(size + sum(len(email.trace) for email in emails))
    async for portion, bodies in reader.read_portions(readings):
        async for email, body in context.budget.iterate(zip(emails[portion], bodies, strict=True)):
            data, layout = add_trace(email.trace, body)
            email.properties.update(
                await context.show_content(show_body, data, selection, email.blob_id, layout, passes=passes)
            )
            if with_header:
                await email.mailbox.add_header(email.uid, read_message_header(data, layout))


async def read_messages(
    context: JmapContext, mailbox: MailboxId, uids: Sequence[int]
) -> AsyncIterator[tuple[int, bytes]]:
    """Yield messages as IMAP shows them. Raises an error if a message exists but cannot be read now."""
    if not uids:
        return
    mailbox_view = (await context.get_view()).mailboxes.get(mailbox)
    if mailbox_view is not None:
        places = map(mailbox_view.version.index, uids)
        await context.budget.spend_reading(sum(mailbox_view.columns.sizes[index] for index in places if index >= 0))
    async for page in context.services.reader.read_pages(mailbox, uids, FetchWant.BODY_REF):
        async for message in context.budget.iterate(page):
            if isinstance(message.data, Exception):
                raise message.data
            if message.data is None:
                raise BodyUnavailable("the message cannot be read now")
            yield message.row.uid, (message.row.trace or b"") + message.data


METHODS: Final = (JmapMethod(name="Email/get", capability=MAIL, command=GetEmails, handler=get_emails),)
