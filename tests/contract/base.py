"""The base class of all contract suites: a new store with one account, and methods that act on it.

The test cases of `store_cases.py` make the store. A suite that runs on several stores inherits only from this class,
uses only the interfaces, and waits for each answer.
"""

from collections.abc import Sequence
from typing import Any

from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.flags import FlagChangeMode
from sora.core.mailbox.quota import NO_LIMITS, QuotaLimits
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import (
    Actor,
    FetchRow,
    FetchWant,
    FlagChange,
    InsertedMessage,
    MailboxRow,
    NewMailbox,
    NewMessage,
    OpenedMailbox,
    StoredFlags,
)
from tests.contract.mail import new_message

ADDRESS = "alice@example.org"
HASH = "{BLF-CRYPT}$2b$04$abcdefghijklmnopqrstuv"
FIRST = (NewMailbox("INBOX", subscribed=True), NewMailbox("Sent", "\\Sent", subscribed=True), NewMailbox("Work"))


class StoreContract:
    """A new store in `self.store`, with the account `self.account` and its mailboxes INBOX, Sent and Work."""

    store: MailStore
    account: AccountId
    inbox: MailboxId
    work: MailboxId
    defaults: QuotaLimits = NO_LIMITS
    """The quota of accounts without their own."""

    async def make_store(self) -> MailStore:
        """Return an empty store. The concrete test also cleans it up."""
        raise AssertionError("the concrete test has to implement make_store")

    async def set_uid_next(self, mailbox: MailboxId, number: int) -> None:
        """Set the next UID of a mailbox."""
        raise AssertionError("the concrete test has to implement set_uid_next")

    async def wait_for_notices(self) -> None:
        """Wait until the change feed has announced all committed changes, including those of `setUp`."""
        raise AssertionError("the concrete test has to implement wait_for_notices")

    async def setUp(self) -> None:
        self.store = await self.make_store()
        self.account = await self.store.accounts.create(ADDRESS, HASH, FIRST)
        self.actor = Actor(self.account, ADDRESS, "imap", "session-1")
        self.inbox = (await self.read_row("INBOX")).id
        self.work = (await self.read_row("Work")).id

    # ------------------------------------------------------------ reading and changing

    async def read_row(self, name: str = "INBOX") -> MailboxRow:
        """Return the row of a mailbox."""
        return await self.store.mailboxes.find(self.account, name)

    async def open_mailbox(self, name: str = "INBOX", *, claim_recent: bool = False) -> OpenedMailbox:
        """Open a mailbox."""
        return await self.store.mailboxes.open(self.account, name, claim_recent=claim_recent)

    async def insert(self, *messages: NewMessage) -> list[InsertedMessage]:
        """Insert messages, and raise the first error if there is one."""
        results = await self.store.messages.insert(messages)
        for result in results:
            if isinstance(result, Exception):
                raise result
        return [result for result in results if isinstance(result, InsertedMessage)]

    async def fill(self, count: int, mailbox: MailboxId | None = None, **around: Any) -> list[int]:
        """Insert `count` different messages, by default into INBOX, and return their UIDs."""
        where = self.inbox if mailbox is None else mailbox
        return [done.uid for done in await self.insert(*[new_message(where, **around) for _ in range(count)])]

    async def change(
        self,
        uids: Sequence[int],
        change: FlagChangeMode,
        flags: int = 0,
        keywords: Sequence[str] = (),
        *,
        unchanged_since: int | None = None,
        mailbox: MailboxId | None = None,
    ) -> StoredFlags:
        """Change flags of messages, by default in INBOX."""
        where = self.inbox if mailbox is None else mailbox
        request = FlagChange(tuple(uids), change, flags, tuple(keywords), unchanged_since)
        (stored,) = await self.store.messages.store_flags(where, [request])
        return stored

    async def fetch_row(self, uid: int, want: FetchWant, *, mailbox: MailboxId | None = None) -> FetchRow:
        """Return the requested columns of one message, by default in INBOX."""
        (row,) = await self.store.messages.fetch(self.inbox if mailbox is None else mailbox, [uid], want)
        return row

    async def read_uids(self, name: str = "INBOX") -> list[int]:
        """Return the UIDs of a mailbox."""
        return list((await self.open_mailbox(name)).columns.uids)

    async def read_flags(self, uid: int, name: str = "INBOX") -> tuple[int, set[str]]:
        """Return the flags and keywords of one message."""
        columns = (await self.open_mailbox(name)).columns
        return columns.flags[list(columns.uids).index(uid)], set(columns.keywords.get(uid, ()))
