"""Operations that list and search messages."""

from sora.servers.http.exchange import run_while_present
from sora.servers.http.operation import OperationList
from sora.servers.use_cases import search
from sora.servers.use_cases.caller import SignedInCaller
from sora.servers.use_cases.search import FindMessages, Messages, SearchFields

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
