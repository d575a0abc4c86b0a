"""Operations that list and search messages."""

from sora.rest.operation import OperationList
from sora.self_service import search
from sora.self_service.caller import SignedInCaller
from sora.self_service.client_presence import run_while_present
from sora.self_service.search import FindMessages, Messages, SearchFields

OPERATIONS = OperationList()


@OPERATIONS.add("GET", "/mailboxes/{mailbox}/messages")
async def list_messages(user: SignedInCaller, command: FindMessages) -> Messages:
    """List the messages, or search them."""
    return await run_while_present(user.presence, search.list_messages(user, command))


@OPERATIONS.add("GET", "/mailboxes/{mailbox}/search")
async def search_messages(user: SignedInCaller, command: FindMessages) -> Messages:
    """The same as `GET /mailboxes/{mailbox}/messages`."""
    return await run_while_present(user.presence, search.list_messages(user, command))


@OPERATIONS.add("GET", "/search")
async def search_everywhere(user: SignedInCaller, command: SearchFields) -> Messages:
    """Search all readable mailboxes, latest first."""
    return await run_while_present(user.presence, search.search_everywhere(user, command))
