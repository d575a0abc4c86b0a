"""The `create` of Email/set: builds each new message, and has `email_storing.py` store it."""

import json
import secrets
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from sora.core.errors import SoraError
from sora.core.limits import PARSED_INLINE_MAX
from sora.mail.emails.account_view import AccountView
from sora.protocols.jmap.email_creation import METADATA, read_new_email, write_email
from sora.protocols.jmap.errors import SetError
from sora.servers.jmap.calls.blobs import read_blob
from sora.servers.jmap.calls.context import JmapContext
from sora.servers.jmap.calls.error_mapping import make_set_error
from sora.servers.jmap.calls.objects import SetObjects, SetResult
from sora.servers.jmap.email.draft_replacement import find_replaced_message
from sora.servers.jmap.email.email_storing import EmailStorer, read_destination


async def create_emails(context: JmapContext, command: SetObjects, view: AccountView, result: SetResult) -> None:
    """Create the Emails of `command.create`, and record in `result` what became of each."""
    storer = EmailStorer(context, view)
    async for creation_id, value in context.budget.iterate(command.create.items()):
        try:
            destination = read_destination(context, view, value)
            replaced = find_replaced_message(command, view) if len(destination.mailboxes) == 1 else None
            await storer.store(creation_id, await _build_message(context, value), destination, replaces=replaced)
        except SetError as error:
            result.not_created[creation_id] = error
        except SoraError as error:
            result.not_created[creation_id] = make_set_error(error)
        else:
            if replaced is not None:
                result.destroyed.append(command.destroy[0])
    result.created = await storer.show_created()


async def _build_message(context: JmapContext, value: Mapping[str, Any]) -> bytes:
    """Return the message that an Email object describes."""
    services = context.services
    described = {name: member for name, member in value.items() if name not in METADATA}
    description = json.dumps(described).encode()
    email = await services.run_parsing(read_new_email, description)
    blobs: dict[str, bytes] = {}
    size = 0
    for blob_id, uses in sorted(email.blob_uses.items()):
        data = await read_blob(context, context.resolve_ids([blob_id])[0])
        if data is not None:
            blobs[blob_id] = data
            size += uses * len(data)
        if size + email.text_size > context.services.limits.max_size_upload:
            break
    if size + email.text_size > context.services.limits.max_size_upload:
        raise SetError(
            "tooLarge",
            f"the texts and attachments are larger than {context.services.limits.max_size_upload} bytes together",
        )
    missing = sorted(email.blob_uses.keys() - blobs.keys())
    if missing:
        raise SetError("blobNotFound", "some blobs of the Email do not exist", notFound=missing)
    now = datetime.fromtimestamp(services.now(), UTC)
    message_id = f"{secrets.token_hex(16)}@{email.author_domain or context.user.address.rpartition('@')[2]}"
    # Large messages are written in the background.
    write = context.services.background if size + email.text_size > PARSED_INLINE_MAX else services.run_parsing
    return await write(write_email, description, blobs, now, message_id)
