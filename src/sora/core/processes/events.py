"""Events that the change feed announces to the processes of all nodes, and the ids under which listeners subscribe.

`storage/postgres/feed/notices.py` makes the events from PostgreSQL's notifications.
"""

from enum import Enum
from typing import Final

from sora.core.ids import AccountId, MailboxId, ModSeq
from sora.core.toolkit.value import value


@value
class FeedEvent:
    """The base of everything that a listener of the change feed gets."""


@value
class FeedLost(FeedEvent):
    """The change feed was interrupted. Subscribers must read the current state from the store when the feed is back."""


@value
class MailboxFeedEvent(FeedEvent):
    """The base of the events that are announced under the id of a mailbox."""

    mailbox: MailboxId


@value
class MailboxChanged(MailboxFeedEvent):
    """All changes in the mailbox up to `modseq` can be read now."""

    modseq: ModSeq
    reader: AccountId | None = None
    """The only account that sees the change, such as a private \\Seen; None: all readers see it."""

    def concerns(self, reader: AccountId | None) -> bool:
        """Tell whether the change concerns an account that reads the mailbox as `reader` (None: as its owner)."""
        return self.reader is None or self.reader == reader


@value
class MailboxInvalidated(MailboxFeedEvent):
    """The mailbox was deleted, or has a new UIDVALIDITY."""


@value
class DescriptionsChanged(MailboxFeedEvent):
    """Cached data for lists, searches and sorting is outdated, although sessions have nothing to tell their clients."""


@value
class SearchTextChanged(MailboxFeedEvent):
    """The search text of one message has changed."""

    uid: int


@value
class EventScriptChanged(MailboxFeedEvent):
    """The event script of the mailbox was changed or removed."""


@value
class ScriptEventQueued(MailboxFeedEvent):
    """An event waits for the event script of the mailbox."""


@value
class AccountFeedEvent(FeedEvent):
    """The base of the events that are announced under `get_account_feed_id`. Each outdates cached sign-in data."""

    account: AccountId

    def ends_sign_in(self, generation: int, credential: int | None) -> bool:
        """Tell whether the event ends a sign-in of the account, given its generation and the id of its password."""
        return False


@value
class AccountChanged(AccountFeedEvent):
    """Mailbox names, subscriptions, scripts, access rights or sign-in data of the account have changed."""


@value
class BackendChanged(AccountFeedEvent):
    """The account was assigned to another backend, or paused for that."""


@value
class SwitchesChanged(AccountFeedEvent):
    """A protocol or the log of commands was switched on or off for the account. Its open connections must follow."""


@value
class SignInsEnded(AccountFeedEvent):
    """The connections of the account's earlier sign-ins must be closed."""

    generation: int
    """The account's new generation of sign-ins."""

    def ends_sign_in(self, generation: int, credential: int | None) -> bool:
        return generation < self.generation


@value
class AccountLeftCell(AccountFeedEvent):
    """The account has moved to another cell, so all its connections must be closed."""

    def ends_sign_in(self, generation: int, credential: int | None) -> bool:
        return True


@value
class PasswordRevoked(AccountFeedEvent):
    """The connections that were signed in with one password must be closed."""

    credential: int
    """The id of the password."""

    def ends_sign_in(self, generation: int, credential: int | None) -> bool:
        return credential == self.credential


@value
class ObjectsChanged(FeedEvent):
    """Objects of `storage.interfaces.object_changes` have changed. Announced under `get_objects_feed_id`."""

    account: AccountId


@value
class PushSubscribed(FeedEvent):
    """An account has a new or changed push subscription. Announced under `get_objects_feed_id`."""

    account: AccountId


@value
class ManyAccountsChanged(FeedEvent):
    """A change concerns accounts that are not named. Announced under `EVERYONE_FEED_ID`.

    Examples are the rights of everyone in a domain, the rights of a master, and the state of the database.
    """


@value
class OutgoingMailQueued(FeedEvent):
    """The outgoing queue has new work. Announced under `OUTGOING_QUEUE`."""


@value
class JobWorkQueued(FeedEvent):
    """A sleeping job has work that no change of a mailbox announces. Announced under `OUTGOING_QUEUE`."""


# Listeners subscribe by the id of a mailbox. Other subjects have ids that no mailbox has.
OUTGOING_QUEUE: Final = MailboxId(0)
EVERYONE_FEED_ID: Final = MailboxId(-(2**62))
OBJECTS_FEED_OFFSET: Final = 2**62


def get_account_feed_id(account: AccountId) -> MailboxId:
    """Return the id under which the feed announces changes of an account as a whole."""
    return MailboxId(-account)


def get_objects_feed_id(account: AccountId) -> MailboxId:
    """Return the id under which the feed announces changes of an account's logged objects and push subscriptions."""
    return MailboxId(OBJECTS_FEED_OFFSET + account)


def is_message_change(event: FeedEvent) -> bool:
    """Tell whether an event is of the frequent kind to which `FeedUrgency` applies: messages changed for everyone."""
    return isinstance(event, MailboxChanged) and event.reader is None


class FeedUrgency(Enum):
    """How soon a process that follows all mailboxes must learn of changed messages.

    Other changes are always announced at once: of names and accounts, deleted mailboxes, and changes for a single
    reader.
    """

    NEVER = 0
    SOON = 1
    """After a short delay, in which several changes of a mailbox may be combined into one event."""
    AT_ONCE = 2
