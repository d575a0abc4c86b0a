"""Octets by their blob ids: messages, and their parts without the transfer encoding (RFC 8620 6, RFC 8621 4.1)."""

from functools import partial
from typing import Final, NamedTuple

from sora.core.ids import BodyId, EmailId
from sora.mail.emails.mailbox_view import EmailCopy
from sora.mail.reading.excerpt_reader import BodyReading, WantedBody, add_trace
from sora.mime.excerpt import ExcerptLayout, MessageContent, find_numbered_part, list_part_spans
from sora.mime.tnef import COMPRESSED_RTF_MAX
from sora.mime.wrapped import is_wrapped_message, unwrap_message
from sora.protocols.jmap.object_ids import BlobSource, ObjectKind, read_blob_id
from sora.servers.jmap.calls.context import JmapContext
from sora.storage.interfaces.model import BodyRef, FetchWant
from sora.storage.transfers.budget import reserve_memory

DEFAULT_MEDIA_TYPE: Final = "application/octet-stream"
_TYPE_MAX: Final = 200
"""Characters of a media type with its parameters."""
_UNWRAPPING_STEPS: Final = 8
"""Steps of work for each octet of a wrapped message, up to the size of the longest compressed text."""


class _StoredMessage(NamedTuple):
    trace: bytes
    ref: BodyRef


def choose_media_type(text: str) -> str:
    """Return the media type that a client gives, or the type for unknown octets."""
    text = text.strip()
    is_type = text.isascii() and text.isprintable() and "/" in text and len(text) <= _TYPE_MAX
    return text if is_type else DEFAULT_MEDIA_TYPE


async def read_blob(context: JmapContext, blob_id: str) -> bytes | None:
    """Return the octets of a blob; None if the account has no such blob. Raises `BudgetUsedUp`.

    The owner can read blobs of a removed message while it can be restored, because clients destroy a draft and then
    name its attachments in the next one.
    """
    await context.budget.pause()
    source = read_blob_id(blob_id)
    if source is None:
        return None
    parts, layout = source.parts, None
    if source.upload:
        data = await _read_upload(context, source.upload)
    elif source.script:
        data = None if context.user.is_master else await _read_script(context, source.script)
    elif (message := await _find_message(context, source)) is None:
        return None
    elif not parts:
        return message.trace + await read_body(context, message.ref)
    else:
        data, layout = await _read_around_part(context, message, parts[0])
    for depth, number in enumerate(parts):
        if data is not None and layout is None:
            data = await open_wrapped_message(context, data)
        if data is not None:
            await context.budget.spend_reading(len(data) if depth else 0)
            data = await context.services.run_parsing(cut_part, data, number, layout)
        layout = None
    return data


async def open_wrapped_message(context: JmapContext, data: bytes) -> bytes | None:
    """Return the message in signed data or TNEF, None if that is damaged, and otherwise the octets themselves."""
    if not is_wrapped_message(data):
        # The byte-order mark that editors add would hide the first header field.
        return data.removeprefix(b"\xef\xbb\xbf")
    await context.budget.spend_work(min(len(data), COMPRESSED_RTF_MAX) * _UNWRAPPING_STEPS)
    # Never in the worker: a small file can hold a long compressed text.
    return await context.services.background(unwrap_message, data, context.services.limits.max_size_upload)


async def _read_upload(context: JmapContext, id: str) -> bytes | None:
    blob = await context.services.blobs.find_blob(context.user.account, id)
    if blob is None:
        return None
    await context.budget.spend_reading(blob.size)
    await reserve_memory(blob.size)
    return await context.services.blobs.read_blob(blob)


async def _read_script(context: JmapContext, hash: bytes) -> bytes | None:
    scripts = context.services.scripts
    names = {row.hash: row.name for row in await scripts.list_scripts(context.user.account)}
    if hash not in names:
        return None
    data = await scripts.get_script(context.user.account, names[hash])
    await context.budget.spend_reading(len(data))
    return data


async def _find_message(context: JmapContext, source: BlobSource) -> _StoredMessage | None:
    view = await context.get_view()
    for copy in (await context.find_copies(view, ObjectKind.EMAIL, source.email))[:1]:
        message = await _locate_copy(context, copy)
        if message is not None and message.ref.id == source.body:
            return message
    if view.is_shared:
        # The message may have left its mailbox before that was shared.
        return None
    removed = await context.services.departures.find_body(context.account, BodyId(source.body), EmailId(source.email))
    return None if removed is None else _StoredMessage(removed.trace, removed.ref)


async def _locate_copy(context: JmapContext, copy: EmailCopy) -> _StoredMessage | None:
    for row in await context.services.messages.fetch(copy.mailbox.row.id, [copy.uid], FetchWant.BODY_REF):
        if row.ref is not None:
            return _StoredMessage(row.trace or b"", row.ref)
    return None


async def _read_around_part(
    context: JmapContext, message: _StoredMessage, number: str
) -> tuple[bytes, ExcerptLayout | None]:
    """Return a message, or an excerpt with one of its parts. Raises an error if it cannot be read now."""
    reader = context.services.reader
    (reading,) = await reader.plan_readings([WantedBody(message.ref, partial(list_part_spans, number))])
    await context.budget.spend_reading(reading.size)
    await reserve_memory(reading.size)
    return add_trace(message.trace, (await reader.read_planned([reading]))[0])


async def read_copy(context: JmapContext, copy: EmailCopy) -> bytes | None:
    """Return a message; None if it was removed."""
    message = await _locate_copy(context, copy)
    return None if message is None else message.trace + await read_body(context, message.ref)


async def read_body(context: JmapContext, ref: BodyRef) -> bytes:
    """Return the octets of a stored message without its trace header. Raises an error if they cannot be read now."""
    await context.budget.spend_reading(ref.size)
    await reserve_memory(ref.size)
    # This keeps a large body at hand for a client that downloads it in ranges.
    (body,) = await context.services.reader.read_planned([BodyReading(ref)])
    return add_trace(b"", body)[0]


def cut_part(raw: bytes, number: str, layout: ExcerptLayout | None = None) -> bytes | None:
    """Return the octets of a part by its number; None if the message does not have it."""
    content = MessageContent(raw, layout)
    part = find_numbered_part(content.parsed, number)
    return None if part is None else content.decode_part(part)
