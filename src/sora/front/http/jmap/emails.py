"""Email/get (RFC 8621 4.2)."""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, Final

import attrs

from sora import aio
from sora.core.errors import BodyUnavailable
from sora.core.ids import MailboxId
from sora.core.limits import TURN_TIME_MAX
from sora.front.http.jmap.context import MAIL, JmapContext, JmapMethod
from sora.front.http.jmap.objects import answer_get, check_count, write_state
from sora.jmap.arguments import (
    argument,
    read_boolean,
    read_id,
    read_ids,
    read_strings,
    read_unsigned,
    write_moment,
)
from sora.jmap.body_parts import has_attachment
from sora.jmap.email_properties import EmailSelection, select_properties, show_body, show_header
from sora.jmap.errors import MethodError, invalid_arguments
from sora.jmap.keywords import merge_keywords, write_keywords
from sora.jmap.object_ids import ObjectKind, write_id, write_message_blob_id
from sora.jmap.object_ids import read_id as read_number
from sora.mail.account_view import EmailCopy
from sora.store.model import FetchWant

_SHOWN_MAX: Final = 8_192
"""Octets of a header whose properties are remembered."""
_show_again: Final = lru_cache(2_000)(show_header)
"""Cached, because webmails request the same page every few seconds, and parsing headers takes the longest."""
BODIES_SIZE_MAX: Final = 67_108_864
"""Octets of the messages whose parts one call shows."""


@attrs.frozen
class BodyArguments:
    """The arguments that choose properties of messages."""

    properties: tuple[str, ...] | None = argument(read_strings, None)
    body_properties: tuple[str, ...] | None = argument(read_strings, None)
    fetch_text_body_values: bool = argument(read_boolean, False)
    fetch_HTML_body_values: bool = argument(read_boolean, False)  # noqa: N815  the RFC's spelling
    fetch_all_body_values: bool = argument(read_boolean, False)
    max_body_value_bytes: int = argument(read_unsigned, 0)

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
    if command.ids is None:
        raise invalid_arguments("ids is missing: there are too many Emails to return all", ["ids"])
    ids = context.resolve_ids(command.ids)
    check_count(context, ids)
    view = await context.get_view_with(ObjectKind.EMAIL, ids)
    copies = {}
    for id in ids:
        number = read_number(ObjectKind.EMAIL, id)
        if number is not None and (found := view.find_email(number)):
            copies[id] = found
    return answer_get(context, write_state(view), ids, await show_emails(context, copies, selection))


async def show_emails(
    context: JmapContext, emails: dict[str, list[EmailCopy]], selection: EmailSelection
) -> dict[str, dict[str, Any]]:
    """Return Emails as objects by their ids, without those that were removed meanwhile."""
    by_mailbox: defaultdict[MailboxId, dict[int, dict[str, Any]]] = defaultdict(dict)
    for id, copies in emails.items():
        by_mailbox[copies[0].mailbox.row.id][copies[0].uid] = _show_metadata(id, copies, selection)
    shown: dict[str, dict[str, Any]] = {}
    for mailbox, by_uid in by_mailbox.items():
        details = _MailboxDetails(context, mailbox, selection, by_uid)
        shown |= {email["id"]: email for email in await details.read_emails()}
    return {id: shown[id] for id in emails if id in shown}


def _show_metadata(id: str, copies: Sequence[EmailCopy], selection: EmailSelection) -> dict[str, Any]:
    """Return the properties of an Email that are in the view."""
    property_names, first = selection.metadata, copies[0]
    columns = first.mailbox.columns
    shown: dict[str, Any] = {"id": id}
    if "threadId" in property_names:
        shown["threadId"] = write_id(ObjectKind.THREAD, columns.threads[first.place])
    if "mailboxIds" in property_names:
        shown["mailboxIds"] = {write_id(ObjectKind.MAILBOX, copy.mailbox.row.id): True for copy in copies}
    if "keywords" in property_names:
        shown["keywords"] = merge_keywords(write_keywords(copy.flags, copy.keywords) for copy in copies)
    if "size" in property_names:
        shown["size"] = columns.sizes[first.place]
    if "receivedAt" in property_names:
        shown["receivedAt"] = write_moment(datetime.fromtimestamp(columns.arrived[first.place], UTC))
    return shown


class _MailboxDetails:
    """Reads the requested properties of the messages in one mailbox."""

    def __init__(
        self, context: JmapContext, mailbox: MailboxId, selection: EmailSelection, shown: dict[int, dict[str, Any]]
    ) -> None:
        """`shown` are the Emails by their UIDs."""
        self._context = context
        self._services = context.services.user
        self._mailbox = mailbox
        self._selection = selection
        self._shown = shown
        self._began = self._services.clock.seconds()
        """When other connections could last continue."""

    async def read_emails(self) -> list[dict[str, Any]]:
        """Return the Emails that are still there."""
        await self._read_columns()
        if "blobId" in self._selection.metadata or self._selection.body:
            await self._read_bodies()
        return list(self._shown.values())

    def _keep_only(self, uids: Iterable[int]) -> None:
        self._shown = {uid: self._shown[uid] for uid in uids}

    async def _read_columns(self) -> None:
        """Read the properties that are stored separately from the messages' octets."""
        property_names, needs_header = self._selection.metadata, self._selection.needs_header
        want = FetchWant(0)
        for column, is_wanted in (
            (FetchWant.PREVIEW, "preview" in property_names),
            (FetchWant.STRUCTURE, "hasAttachment" in property_names),
            (FetchWant.HEADER, needs_header),
        ):
            want |= column if is_wanted else FetchWant(0)
        if not want:
            return
        present: list[int] = []
        without_header: list[int] = []
        async for page in self._services.reader.read_columns(self._mailbox, sorted(self._shown), want):
            present += page.uids
            for index, uid in enumerate(page.uids):
                email = self._shown[uid]
                if "preview" in property_names:
                    email["preview"] = page.previews[index].decode("utf-8", "replace")
                if "hasAttachment" in property_names:
                    email["hasAttachment"] = has_attachment(page.structures[index])
                block = page.headers[index] if needs_header else b""
                if block is None:
                    without_header.append(uid)
                elif needs_header:
                    email |= await self._show_header(block)
        self._keep_only(present)
        async for uid, raw in read_messages(self._context, self._mailbox, without_header):
            self._shown[uid] |= await self._services.run_parsing(show_header, _cut_header(raw), self._selection)

    async def _show_header(self, block: bytes) -> dict[str, Any]:
        """Return the requested header fields. Long headers are parsed in the background."""
        if len(block) > _SHOWN_MAX:
            return await self._services.run_parsing(show_header, block, self._selection)
        clock = self._services.clock
        if clock.seconds() - self._began > TURN_TIME_MAX:
            await aio.sleep(clock, 0)
            self._began = clock.seconds()
        return _show_again(block, self._selection)

    async def _read_bodies(self) -> None:
        """Read the places of the bodies, and the bodies if properties of their parts are requested."""
        located = await self._services.messages.locate_bodies(self._mailbox, sorted(self._shown))
        self._keep_only(located.uids)
        blobs = {}
        for uid, body in zip(located.uids, located.bodies, strict=True):
            blobs[uid] = write_message_blob_id(body, read_number(ObjectKind.EMAIL, self._shown[uid]["id"]) or 0)
            if "blobId" in self._selection.metadata:
                self._shown[uid]["blobId"] = blobs[uid]
        if not self._selection.body:
            return
        size = sum(located.sizes)
        if size > BODIES_SIZE_MAX and len(blobs) > 1:
            raise MethodError("requestTooLarge", f"the messages have more than {BODIES_SIZE_MAX} octets together")
        self._services.sending_memory.require(self._context.user.account, size)
        async for uid, raw in read_messages(self._context, self._mailbox, list(blobs)):
            self._shown[uid] |= await self._services.run_parsing(show_body, raw, self._selection, blobs[uid])


async def read_messages(
    context: JmapContext, mailbox: MailboxId, uids: Sequence[int]
) -> AsyncIterator[tuple[int, bytes]]:
    """Yield messages as IMAP shows them. Raises an error if a message exists but cannot be read now."""
    if not uids:
        return
    async for page in context.services.user.reader.read_pages(mailbox, uids, FetchWant.BODY_REF):
        async for message in context.budget.iterate(page):
            if isinstance(message.data, Exception):
                raise message.data
            if message.data is None:
                raise BodyUnavailable("the message cannot be read now")
            context.budget.reading.spend(len(message.data))
            yield message.row.uid, (message.row.trace or b"") + message.data


def _cut_header(raw: bytes) -> bytes:
    ends = [at for at in (raw.find(b"\r\n\r\n"), raw.find(b"\n\n")) if at >= 0]
    return raw[: min(ends) + 2] if ends else raw


METHODS: Final = (JmapMethod(name="Email/get", capability=MAIL, command=GetEmails, handler=get_emails),)
