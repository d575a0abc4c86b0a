"""Waits for PostgreSQL's change notifications, which reach a feed some time after the answer to their commit."""

import itertools
from collections.abc import Callable

from twisted.internet.defer import Deferred

from sora.core.ids import MailboxId
from sora.storage.interfaces.mail_store import ChangeFeed

MARK = MailboxId(2**40)
"""A mailbox that does not exist. Its notification arrives after all earlier ones."""
_marks = itertools.count(1)


async def wait_for_notices(feed: ChangeFeed, execute: Callable[[str], object]) -> None:
    """Wait until a feed has announced all committed changes. `execute` runs a statement in the feed's database.

    Listeners of all mailboxes also get an event about `MARK`.
    """
    mark = next(_marks)
    heard: Deferred[None] = Deferred()
    forget = feed.subscribe(MARK, lambda event: getattr(event, "modseq", None) == mark and heard.callback(None))
    execute(f"NOTIFY sora, '{MARK}:{mark}'")
    await heard
    forget()
