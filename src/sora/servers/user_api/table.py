"""All operations of the user API, and the document that describes them."""

import json
from functools import cache
from typing import Final

from sora.rest.openapi import make_document
from sora.rest.operation import NoParameters, OperationList
from sora.self_service.caller import AnonymousCaller
from sora.servers.user_api import (
    events,
    filters,
    forward,
    mailboxes,
    message_changes,
    messages,
    passwords,
    recovery,
    search,
    sign_in,
    vacation,
)
from sora.servers.user_api.calls import BASE

OPERATIONS: Final = OperationList(
    (
        *sign_in.OPERATIONS,
        *mailboxes.OPERATIONS,
        *search.OPERATIONS,
        *messages.OPERATIONS,
        *message_changes.OPERATIONS,
        *filters.OPERATIONS,
        *vacation.OPERATIONS,
        *forward.OPERATIONS,
        *passwords.OPERATIONS,
        *recovery.OPERATIONS,
        *events.OPERATIONS,
    )
)


@OPERATIONS.add("GET", "/openapi.json", needs_sign_in=False)
async def get_description(visitor: AnonymousCaller, command: NoParameters) -> bytes:
    """Return this description of the API, as OpenAPI 3.1."""
    return _make_description()


@cache
def _make_description() -> bytes:
    document = make_document(OPERATIONS, BASE, description="People's own mail in a sora mail store.")
    return json.dumps(document, ensure_ascii=False).encode()
