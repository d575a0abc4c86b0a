"""Octets by their blob ids: messages, and their parts without the transfer encoding (RFC 8620 6, RFC 8621 4.1)."""

from typing import Final

from sora.core.errors import BodyUnavailable
from sora.core.ids import BodyId, EmailId
from sora.mail.emails.mailbox_view import EmailCopy
from sora.mime.parse import parse_message
from sora.mime.tnef import COMPRESSED_RTF_MAX
from sora.mime.wrapped import is_wrapped_message, unwrap_message
from sora.protocols.jmap.body_parts import decode_part
from sora.protocols.jmap.object_ids import BlobSource, ObjectKind, read_blob_id
from sora.servers.jmap.calls.context import JmapContext
from sora.storage.interfaces.model import BodyRef, FetchWant

DEFAULT_MEDIA_TYPE: Final = "application/octet-stream"
_TYPE_MAX: Final = 200
"""Characters of a media type with its parameters."""
_UNWRAPPING_STEPS: Final = 8
"""Steps of work for each octet of a wrapped message, up to the size of the longest compressed text."""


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
    if source.upload:
        data = await _read_upload(context, source.upload)
    elif source.script:
        data = await _read_script(context, source.script)
    else:
        data = await _read_message(context, source)
    for depth, number in enumerate(source.parts):
        if data is not None:
            data = await open_wrapped_message(context, data)
        if data is not None:
            await context.budget.spend_reading(len(data) if depth else 0)
            data = await context.services.run_parsing(cut_part, data, number)
    return data


async def open_wrapped_message(context: JmapContext, data: bytes) -> bytes | None:
    """Return the message in signed data or TNEF, None if that is damaged, and other octets as they are."""
    if not is_wrapped_message(data):
        return data
    await context.budget.spend_work(min(len(data), COMPRESSED_RTF_MAX) * _UNWRAPPING_STEPS)
    # Never in the worker: a small file can hold a long compressed text.
    return await context.services.background(unwrap_message, data, context.services.limits.max_size_upload)


async def _read_upload(context: JmapContext, id: str) -> bytes | None:
    blob = await context.services.blobs.find_blob(context.user.account, id)
    if blob is None:
        return None
    await context.budget.spend_reading(blob.size)
    context.services.sending_memory.require(context.user.account, blob.size)
    return await context.services.blobs.read_blob(blob)


async def _read_script(context: JmapContext, hash: bytes) -> bytes | None:
    scripts = context.services.scripts
    names = {row.hash: row.name for row in await scripts.list_scripts(context.user.account)}
    if hash not in names:
        return None
    data = await scripts.get_script(context.user.account, names[hash])
    await context.budget.spend_reading(len(data))
    return data


async def _read_message(context: JmapContext, source: BlobSource) -> bytes | None:
    view = await context.get_view()
    for copy in (await context.find_copies(view, ObjectKind.EMAIL, source.email))[:1]:
        data = await read_copy(context, copy, BodyId(source.body))
        if data is not None:
            return data
    if view.is_shared:
        # The message may have left its mailbox before that was shared.
        return None
    removed = await context.services.departures.find_body(context.account, BodyId(source.body), EmailId(source.email))
    return None if removed is None else removed.trace + await read_body(context, removed.ref)


async def read_copy(context: JmapContext, copy: EmailCopy, body: BodyId | None = None) -> bytes | None:
    """Return a message; None if it was removed, or has another body than requested."""
    messages = context.services.messages
    for row in await messages.fetch(copy.mailbox.row.id, [copy.uid], FetchWant.BODY_REF):
        if row.ref is not None and body in (None, row.ref.id):
            return (row.trace or b"") + await read_body(context, row.ref)
    return None


async def read_body(context: JmapContext, ref: BodyRef) -> bytes:
    """Return the octets of a stored message without its trace header. Raises an error if they cannot be read now."""
    await context.budget.spend_reading(ref.size)
    context.services.sending_memory.require(context.user.account, ref.size)
    outcome = (await context.services.bodies.read_bodies([ref])).get(ref.id)
    if isinstance(outcome, Exception):
        raise outcome
    if outcome is None:
        raise BodyUnavailable("the message cannot be read now")
    return outcome


def cut_part(raw: bytes, number: str) -> bytes | None:
    """Return the octets of a part by its number; None if the message does not have it."""
    parsed = parse_message(raw)
    index = parsed.numbers.get(tuple(map(int, number.split("."))))
    if index is None or parsed.parts[index].is_multipart:
        return None
    return decode_part(raw, parsed.parts[index])
