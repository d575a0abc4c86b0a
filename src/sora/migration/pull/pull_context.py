"""The state that all mailboxes of a pulled account share: the options, the connection and the copies so far."""

from collections.abc import Iterable, Mapping
from contextlib import closing, suppress

import attrs

from sora import aio
from sora.core.errors import NoSuchMailbox, NoSuchMessage
from sora.core.ids import MailboxId
from sora.mail.account_report import AccountReport
from sora.mail.storing.importing import MailboxExporter, MailboxImporter
from sora.migration.bulk_run import BulkRun
from sora.migration.pull.pull_progress import PullProgressStore
from sora.migration.pull.pulled_messages import PulledMessage
from sora.migration.pull.remote import RemoteReader
from sora.storage.interfaces.model import MailboxRow


@attrs.frozen(kw_only=True)
class PullOptions:
    """The options of a pull."""

    preserve_uids: bool = False
    renamed: Mapping[str, str] = attrs.Factory(dict)
    """Names of mailboxes here, by their names on the other server."""
    patterns: tuple[str, ...] = ()
    excluded: tuple[str, ...] = ()
    strip: str | None = None
    """The prefix to remove from names; None: that of the user's namespace."""
    shared: bool = False
    """Whether to copy mailboxes outside the personal namespace too."""
    again: bool = False
    """Whether to compare all messages with the account's, regardless of the recorded progress."""
    rate: int | None = None
    """The greatest number of octets a second; None: no limit."""
    size_max: int
    delete: bool = False
    """Whether to delete copied messages and mailboxes that the other server no longer has."""
    dry_run: bool = False


@attrs.define(kw_only=True)
class PullContext:
    """One run for one account."""

    run: BulkRun
    importer: MailboxImporter
    remote: RemoteReader
    records: PullProgressStore
    options: PullOptions
    report: AccountReport
    began: float
    fetched_octets: int = 0
    rows: dict[MailboxId, MailboxRow] = attrs.Factory(dict)
    """The account's mailboxes."""
    subscribed: frozenset[bytes] = frozenset()
    """The subscriptions there. If there are none, all created mailboxes are subscribed to."""
    label_mailboxes: frozenset[str] = frozenset()
    """Gmail labels that are visible as mailboxes."""
    copies: dict[int, list[PulledMessage]] | None = None
    """The copies here by `PulledMessage.identity`; None if the source shows each message only once."""
    has_changes: bool = False
    """Whether any mailbox had changes in this run."""

    async def read_mailboxes(self) -> None:
        """Bring `rows` up to date."""
        listing = await self.run.storage.store.mailboxes.read_listing(self.importer.account)
        self.rows = {row.id: row for row in listing.mailboxes}

    def add_copy(self, message: PulledMessage) -> None:
        """Remember a copy, so that the message is recognised in other mailboxes of the source."""
        if self.copies is not None and message.identity and message.mailbox:
            self.copies.setdefault(message.identity, []).append(message)

    def list_copies(self, identity: int) -> list[PulledMessage]:
        """Return the copies that were made of a message."""
        return (self.copies or {}).get(identity, [])

    def has_lasting_copy(self, identity: int) -> bool:
        """Tell whether a message has a copy that this run will not delete."""
        return any(copy.flags is not None or not self.options.delete for copy in self.list_copies(identity))

    async def read_copies(self, identities: Iterable[int]) -> dict[int, bytes]:
        """Return the octets of messages that need no download; empty for one whose copies were all removed here."""
        wanted: dict[MailboxId, dict[int, int]] = {}
        found: dict[int, bytes] = {}
        for identity in identities:
            for copy in self.list_copies(identity):
                wanted.setdefault(copy.mailbox, {})[copy.local_uid] = identity
                found[identity] = b""
        for mailbox, by_uid in wanted.items():
            uids = sorted(uid for uid, identity in by_uid.items() if not found.get(identity))
            with closing(self.run.storage.make_bulk_reader()) as bodies, suppress(NoSuchMailbox):
                async for part in MailboxExporter(self.run.storage.store.messages, bodies).read_messages(mailbox, uids):
                    for message in part:
                        if isinstance(message.raw, bytes):
                            found[by_uid[message.uid]] = message.raw
                        elif not isinstance(message.raw, NoSuchMessage):
                            found.pop(by_uid[message.uid], None)
        return found

    async def limit_rate(self) -> None:
        """Wait until the octets that were fetched are within the rate of the options."""
        if self.options.rate:
            ahead = self.fetched_octets / self.options.rate - (self.run.clock.seconds() - self.began)
            if ahead > 0:
                await aio.sleep(self.run.clock, ahead)
