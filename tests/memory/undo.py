"""Undoes an operation in memory that fails half-way."""

from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy, deepcopy
from typing import Any

import attrs

from sora.core.errors import SoraError
from sora.storage.interfaces.audit_trail import AuditEvent
from tests.memory.state import MemoryState, StoredAccount, StoredMailbox


@contextmanager
def undo_on_error(state: MemoryState, *mailboxes: StoredMailbox) -> Iterator[None]:
    """Restore mailboxes, bodies and tombstones if a `SoraError` is raised inside the context."""
    before = [_copy_mailbox(mailbox) for mailbox in mailboxes]
    bodies, hashes = dict(state.bodies), dict(state.bodies_by_hash)
    tombstones = list(state.tombstones)
    try:
        yield
    except SoraError:
        for mailbox, former in zip(mailboxes, before, strict=True):
            for field in attrs.fields(StoredMailbox):
                setattr(mailbox, field.name, getattr(former, field.name))
        state.bodies, state.bodies_by_hash, state.tombstones = bodies, hashes, tombstones
        raise


def _copy_mailbox(mailbox: StoredMailbox) -> StoredMailbox:
    return attrs.evolve(
        mailbox,
        keywords=dict(mailbox.keywords),
        messages=dict(mailbox.messages),
        vanished=list(mailbox.vanished),
        private_seen={reader: dict(known) for reader, known in mailbox.private_seen.items()},
    )


@contextmanager
def make_transaction(state: MemoryState) -> Iterator[None]:
    """Hold back notifications and audit events until the context ends; if it raises, restore all mailboxes."""
    mailboxes = dict(state.mailboxes)
    copies = [
        attrs.evolve(_copy_mailbox(mailbox), messages={uid: copy(message) for uid, message in mailbox.messages.items()})
        for mailbox in mailboxes.values()
    ]
    accounts = [(one, dict(one.mailboxes), set(one.subscriptions)) for one in state.accounts.values()]
    bodies, hashes, tombstones = dict(state.bodies), dict(state.bodies_by_hash), list(state.tombstones)
    deleted, changes = dict(state.deleted_mailboxes), deepcopy(state.object_changes)
    listeners, record_audit_event = state.listeners, state.record_audit_event
    notifications, audit_events = list[Any](), list[AuditEvent]()
    state.listeners, state.record_audit_event = {None: [notifications.append]}, audit_events.append
    try:
        yield
    except Exception:
        for mailbox, before in zip(mailboxes.values(), copies, strict=True):
            for field in attrs.fields(StoredMailbox):
                setattr(mailbox, field.name, getattr(before, field.name))
        for account, own_mailboxes, subscriptions in accounts:
            account.mailboxes, account.subscriptions = own_mailboxes, subscriptions
        state.mailboxes, state.deleted_mailboxes, state.object_changes = mailboxes, deleted, changes
        state.bodies, state.bodies_by_hash, state.tombstones = bodies, hashes, tombstones
        raise
    finally:
        state.listeners, state.record_audit_event = listeners, record_audit_event
    for event in audit_events:
        record_audit_event(event)
    for notification in notifications:
        state.announce((notification.mailbox, notification.modseq), reader=notification.reader)


@contextmanager
def undo_account_changes(state: MemoryState) -> Iterator[None]:
    """Hold back the ends of sign-ins until the context ends; if it raises, restore all accounts and groups."""
    fields = [field.name for field in attrs.fields(StoredAccount)]
    copies = [(one, {name: copy(getattr(one, name)) for name in fields}) for one in state.accounts.values()]
    tables: list[dict[Any, Any]] = [state.accounts, state.addresses, state.groups, state.permanent_group_ids]
    before = [dict(state.accounts), dict(state.addresses), deepcopy(state.groups), dict(state.permanent_group_ids)]
    enders, ends = state.sign_in_enders, list[Any]()
    state.sign_in_enders = [lambda *arguments: ends.append(arguments)]
    try:
        yield
    except Exception:
        for account, values in copies:
            for name, value in values.items():
                setattr(account, name, value)
        for table, content in zip(tables, before, strict=True):
            table.clear()
            table.update(content)
        raise
    finally:
        state.sign_in_enders = enders
    for arguments in ends:
        for end in enders:
            end(*arguments)
