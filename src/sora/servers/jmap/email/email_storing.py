"""Stores new messages for Email/set and Email/import, and finds the ids of the new Emails."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Any, Final

import attrs

from sora.core.errors import NotPermitted
from sora.core.ids import MailboxId, ModSeq
from sora.core.mailbox.flags import spell_as_registered
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.mailbox_view import EmailCopy
from sora.mail.mailbox.shared_store import NamespacedStore
from sora.mail.mailbox.sharing import DENIED_TEXT
from sora.mail.storing.append import NewMail
from sora.protocols.jmap.arguments import read_moment
from sora.protocols.jmap.errors import SetError, invalid_properties
from sora.protocols.jmap.keywords import merge_keywords, read_keywords, split_keywords, write_keywords
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id, write_message_blob_id
from sora.servers.jmap.calls.context import JmapContext
from sora.storage.interfaces.model import FetchRow, FetchWant, InsertedMessage, NewMessage, SeenTransfer, TransferResult

_CREATED: Final = FetchWant.EMAIL | FetchWant.THREAD | FetchWant.SIZE | FetchWant.BODY_REF


@attrs.frozen
class StoringTarget:
    """The mailboxes, keywords and date of a new message."""

    mailboxes: tuple[MailboxId, ...]
    keywords: frozenset[str]
    received_at: datetime | None

    def limit_keywords(self, view: AccountView) -> frozenset[str]:
        """Return those of the keywords that the caller's rights permit in all the mailboxes."""
        rights = frozenset.intersection(*(view.mailboxes[id].row.rights for id in self.mailboxes))
        return frozenset(name for name in self.keywords if ("s" if name == "$seen" else "w") in rights)

    def describe(self, raw: bytes) -> NewMail:
        """Return the message in the form for the store."""
        bits, keywords = split_keywords(self.keywords)
        return NewMail(raw, flags=bits, keywords=spell_as_registered(keywords), internal_date=self.received_at)


def read_mailbox_ids(context: JmapContext, view: AccountView, value: Any) -> tuple[MailboxId, ...]:
    """Return the mailboxes of the property `mailboxIds`. Raises `SetError`."""
    if not isinstance(value, dict) or not all(isinstance(member, bool | None) for member in value.values()):
        raise invalid_properties(
            "mailboxIds must be an object with mailbox ids as keys and true as each value", "mailboxIds"
        )
    mailbox_ids = []
    for id, is_wanted in value.items():
        number = parse_id(ObjectKind.MAILBOX, context.resolve_ids([str(id)])[0])
        if is_wanted and (number is None or number not in view.mailboxes):
            raise invalid_properties(f"there is no mailbox {id[:100]}", "mailboxIds")
        if is_wanted and number is not None:
            mailbox_ids.append(MailboxId(number))
    if not mailbox_ids:
        raise invalid_properties("mailboxIds is empty: an Email must be in at least one mailbox", "mailboxIds")
    return tuple(dict.fromkeys(mailbox_ids))


def read_destination(context: JmapContext, view: AccountView, value: Mapping[str, Any]) -> StoringTarget:
    """Return the mailboxes, keywords and date for a new message. Raises `SetError`."""
    mailboxes = read_mailbox_ids(context, view, value.get("mailboxIds"))
    try:
        name = "keywords"
        keywords = read_keywords(value.get(name) or {})
        name = "receivedAt"
        received_at = None if value.get(name) is None else read_moment(value[name])
    except ValueError as error:
        raise invalid_properties(f"{name} {error}", name) from None
    return StoringTarget(mailboxes, keywords, received_at)


class EmailStorer:
    """Stores messages, and remembers them until a view shows their ids."""

    def __init__(self, context: JmapContext, view: AccountView) -> None:
        self._context = context
        self._view = view
        self._stored: defaultdict[MailboxId, dict[int, str]] = defaultdict(dict)
        """The creation ids of stored messages by mailbox and UID."""
        self._changed_keywords: dict[str, dict[str, bool]] = {}
        """The keywords of messages that could not get all requested ones."""

    async def store(
        self, creation_id: str, raw: bytes, destination: StoringTarget, *, replaces: EmailCopy | None = None
    ) -> None:
        """Store a message in all its mailboxes or in none. Raises `SoraError`.

        A message with only one mailbox can replace another one, which is removed in the same transaction.
        """
        user, services, view = self._context.user, self._context.services, self._view
        # The copies in the other mailboxes are made from the first one, which has to be read for that.
        first, *others = sorted(destination.mailboxes, key=lambda id: not view.mailboxes[id].is_readable)
        target = view.find_target(first)
        mail = destination.describe(raw)
        self._context.budget.storing.spend(len(raw))
        if others:
            inserted = await self._append_and_copy(mail, first, others)
        elif replaces is None:
            [inserted] = await services.appender.append_all(target, [mail], account=user.account, address=user.address)
        else:
            source = replaces.mailbox.row.id
            inserted = await services.appender.replace(
                source, replaces.uid, target, mail, user.actor, account=user.account, address=user.address
            )
        self._context.progress.record_change()
        await services.changer.record_append([inserted], user.address)
        services.wake_uploader()
        services.quota_watch.record_arrival(user.account, inserted.quota_fill)
        self.remember(creation_id, inserted.mailbox, inserted.uid)
        permitted = destination.limit_keywords(view)
        if permitted != destination.keywords:
            self._changed_keywords[creation_id] = dict.fromkeys(sorted(permitted), True)

    async def _append_and_copy(self, mail: NewMail, first: MailboxId, others: Sequence[MailboxId]) -> InsertedMessage:
        """Store a message in one mailbox and copy it to others, in one transaction. Raises `SoraError`."""
        user, services, view = self._context.user, self._context.services, self._view
        if not view.mailboxes[first].is_readable:
            raise NotPermitted(DENIED_TEXT)
        reader = services.store.sharing.find_seen_reader(user.account) if view.is_shared else None
        seen = None if reader is None else SeenTransfer(reader, in_source=True)
        copies: list[TransferResult] = []

        async def insert_and_copy(message: NewMessage, store: NamespacedStore) -> InsertedMessage:
            [inserted] = await store.messages.insert_all_or_none([message])
            copies[:] = [
                await store.messages.copy(inserted.mailbox, [inserted.uid], view.find_target(other), seen_transfer=seen)
                for other in others
            ]
            return inserted

        inserted = await services.appender.append_with(
            lambda message: services.store.transact(partial(insert_and_copy, message), locking=(first, *others)),
            view.find_target(first),
            mail,
            account=user.account,
            address=user.address,
        )
        await services.changer.record_transfers(copies, user.address)
        return inserted

    def remember(self, creation_id: str, mailbox: MailboxId, uid: int) -> None:
        """Remember a stored message under its creation id."""
        self._stored[mailbox][uid] = creation_id

    async def show_created(self) -> dict[str, dict[str, Any]]:
        """Return the server's properties of all new Emails by creation id, and remember their ids.

        They are shown even if the caller may not read the mailbox.
        """
        context, created = self._context, dict[str, dict[str, Any]]()
        context.forget_view()
        for mailbox, by_uid in self._stored.items():
            rows = await context.services.messages.fetch(mailbox, sorted(by_uid), _CREATED)
            created |= {by_uid[row.uid]: shown for row in rows if (shown := _show_new(row))}
            if len(rows) < len(by_uid):
                departed = await self._show_departed(mailbox, by_uid.keys() - {row.uid for row in rows})
                created |= {by_uid[uid]: shown for uid, shown in departed.items()}
        context.created_ids.update((creation_id, shown["id"]) for creation_id, shown in created.items())
        for creation_id, keywords in self._changed_keywords.items():
            if creation_id in created:
                created[creation_id]["keywords"] = keywords
        return created

    async def _show_departed(self, mailbox: MailboxId, uids: set[int]) -> dict[int, dict[str, Any]]:
        """Return, by UID, the new Emails that another client has moved already, and the ids of deleted ones."""
        context, box = self._context, self._view.mailboxes.get(mailbox)
        since = {mailbox: ModSeq(0 if box is None else box.position.modseq)}
        departed = (await context.services.departures.list_departed(context.account, since)).get(mailbox)
        view = await context.reload_view_once()
        found: dict[int, dict[str, Any]] = {}
        for uid, email in zip(departed.uids, departed.emails, strict=True) if departed else ():
            if uid in uids:
                found[uid] = {"id": write_id(ObjectKind.EMAIL, email)}
                for copy in view.find_email(email)[:1]:
                    for row in await context.services.messages.fetch(copy.mailbox.row.id, [copy.uid], _CREATED):
                        found[uid] |= _show_new(row)
        return found


def _show_new(row: FetchRow) -> dict[str, Any]:
    """Return the properties that the server gives a new Email."""
    if row.ref is None or row.email is None or row.thread is None:
        return {}
    return {
        "id": write_id(ObjectKind.EMAIL, row.email),
        "blobId": write_message_blob_id(row.ref.id, row.email),
        "threadId": write_id(ObjectKind.THREAD, row.thread),
        "size": row.size,
    }


def show_keywords(copies: Sequence[EmailCopy]) -> dict[str, bool]:
    """Return the property `keywords` of the Email that has these messages."""
    return merge_keywords(write_keywords(copy.flags, copy.keywords) for copy in copies)


def make_not_found() -> SetError:
    """Return the error for an Email that does not exist."""
    return SetError("notFound", "there is no such Email")
