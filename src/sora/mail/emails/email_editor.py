"""Changes Emails in all mailboxes that have them. Each Email changes completely or not at all.

An *Email* is all messages of an account that have one email id. A *view* (`AccountView`) is a snapshot in memory of the
account's mailboxes, messages and flags.

1. `change_emails` plans the operations on each Email's messages from the view (`email_plan.py`).
2. `_write_plans` groups the Emails that need the same SQL statements, so that a hundred Emails cost no more statements
   than one, and has each group written in one transaction (`email_transaction.py`).

Other clients can outdate the view. The editor tries once, and names in `EditOutcome.to_retry` the Emails that its
caller must plan again with a newer view.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import Final

import attrs

from sora.core.errors import NoSuchMailbox, NotPermitted, SoraError
from sora.core.ids import MailboxId
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_plan import EmailChange, MessageAction, MessageOperation, StatementKey, plan_operations
from sora.mail.emails.email_transaction import EmailTransaction, EmailWritingServices, OutdatedEmails
from sora.mail.emails.sliced_work import Pause
from sora.mail.sharing import DENIED_TEXT

_RIGHTS_TO_ADD: Final = frozenset("i")
_EMAILS_PER_TURN: Final = 100
"""Emails that are planned between two chances for other clients."""


class RetryReason(Enum):
    """Why an Email was left unchanged, though its change may succeed with a newer view."""

    VIEW_OUTDATED = auto()
    """Another client has moved, copied or removed this Email since the view was read."""
    ROLLED_BACK = auto()
    """That happened to another Email of the same transaction."""


@attrs.define
class EditOutcome:
    """The outcome for each Email, by email id. Each is in one of `done`, `failed` and `to_retry`."""

    done: set[int] = attrs.Factory(set)
    failed: dict[int, SoraError] = attrs.Factory(dict)
    """These Emails are as they were before, unless the error is `CommitUnknown`."""
    to_retry: dict[int, RetryReason] = attrs.Factory(dict)
    new_copies: dict[int, tuple[MailboxId, int]] = attrs.Factory(dict)
    """The mailbox and UID of one new copy of each Email that was copied."""


@attrs.frozen
class EmailEditor:
    """Changes the messages of Emails as an account view shows them.

    An Email is only changed if the user has the right in all its mailboxes (RFC 8621 2, `myRights`).
    """

    _services: EmailWritingServices
    _pause: Pause

    async def change_emails(self, view: AccountView, changes: Iterable[EmailChange]) -> EditOutcome:
        """Change the flags and the mailboxes of Emails. Removed ones can be restored during the grace period."""
        plans: dict[int, list[MessageOperation]] = {}
        failed: dict[int, SoraError] = {}
        for count, change in enumerate(changes, 1):
            if not count % _EMAILS_PER_TURN:
                await self._pause()
            if change.mailboxes is not None and not change.mailboxes <= view.mailboxes.keys():
                failed[change.email] = NoSuchMailbox("a mailbox does not exist")
            else:
                messages = view.find_email(change.email)
                plans[change.email] = plan_operations(messages, change, only_differences=view.is_shared)
        outcome = await self._write_plans(plans, source_view=view, target_view=view)
        outcome.failed |= failed
        return outcome

    async def copy_emails(
        self, source_view: AccountView, target_view: AccountView, targets: Mapping[int, frozenset[MailboxId]]
    ) -> EditOutcome:
        """Copy Emails to mailboxes of another account, for Email/copy."""
        plans = {
            email: [
                MessageOperation(MessageAction.COPY, email, original.mailbox.row.id, original.uid, target)
                for target in mailbox_ids
            ]
            for email, mailbox_ids in targets.items()
            for original in source_view.find_email(email)[:1]
        }
        return await self._write_plans(plans, source_view=source_view, target_view=target_view)

    async def _write_plans(
        self, plans: Mapping[int, Sequence[MessageOperation]], *, source_view: AccountView, target_view: AccountView
    ) -> EditOutcome:
        """Carry out the plans, given by email id. The views show the accounts that messages come from and go to."""
        outcome = EditOutcome()

        # Step 1: check the rights, and group the Emails that need the same statements.
        groups: defaultdict[frozenset[StatementKey], list[int]] = defaultdict(list)
        for count, (email, plan) in enumerate(plans.items(), 1):
            if not count % _EMAILS_PER_TURN:
                await self._pause()
            if all(_is_permitted(operation, source_view, target_view) for operation in plan):
                groups[frozenset(operation.statement_key for operation in plan)].append(email)
            else:
                outcome.failed[email] = NotPermitted(DENIED_TEXT)

        # Step 2: write each group in one transaction.
        for emails in groups.values():
            operations = [operation for email in emails for operation in plans[email]]
            try:
                written = await EmailTransaction(self._services, operations, source_view, target_view).commit()
            except OutdatedEmails as outdated:
                outcome.to_retry |= dict.fromkeys(emails, RetryReason.ROLLED_BACK)
                outcome.to_retry |= dict.fromkeys(outdated.emails, RetryReason.VIEW_OUTDATED)
            except SoraError as error:
                outcome.failed |= dict.fromkeys(emails, error)
            else:
                outcome.done |= set(emails) - written.outdated
                outcome.to_retry |= dict.fromkeys(written.outdated, RetryReason.VIEW_OUTDATED)
                outcome.new_copies |= written.new_copies
        return outcome


def _is_permitted(operation: MessageOperation, source_view: AccountView, target_view: AccountView) -> bool:
    """Return whether the rights that the views show permit an operation."""
    return operation.is_permitted_in_source(source_view.mailboxes[operation.mailbox].row.rights) and (
        operation.target is None or target_view.mailboxes[operation.target].row.rights >= _RIGHTS_TO_ADD
    )
