"""Changes Emails in all mailboxes that have them. Each Email changes completely or not at all.

An *Email* is all messages of an account that have one email id. A *view* (`AccountView`) is a snapshot in memory of the
account's mailboxes, messages and flags.

1. `change_emails` plans the operations on each Email's messages from the view (`email_plan.py`), once for all
   Emails that get the same change and have the same mailboxes and flags.
2. `_write_plans` groups the Emails that need the same SQL statements, so that a hundred Emails cost no more statements
   than one, and has each group written in one transaction (`email_transaction.py`).

Other clients can outdate the view. The editor tries once, and names in `EditOutcome.to_retry` the Emails that its
caller must plan again with a newer view.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import Final

import attrs

from sora.core.errors import NoSuchMailbox, NotPermitted, SoraError
from sora.core.ids import MailboxId
from sora.core.toolkit.sliced_work import Pause
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_plan import EmailChange, MessageAction, MessageOperation, StatementKey, plan_operations
from sora.mail.emails.email_transaction import EmailTransaction, EmailWritingServices, OutdatedEmails
from sora.mail.emails.mailbox_view import EmailCopy, describe_situation
from sora.mail.mailbox.sharing import DENIED_TEXT

_RIGHTS_TO_ADD: Final = frozenset("i")
EMAILS_PER_TURN: Final = 100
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
class _SharedPlan:
    """One plan for all Emails that get the same change, and whose messages have the same mailboxes and flags."""

    pattern: Sequence[MessageOperation]
    """The operations for the first of these Emails."""
    first_messages: Sequence[EmailCopy]
    messages_by_email: dict[int, Sequence[EmailCopy]] = attrs.Factory(dict)

    def list_operations(self) -> list[MessageOperation]:
        """Return the operations for all Emails."""
        numbers = {(copy.mailbox.row.id, copy.uid): number for number, copy in enumerate(self.first_messages)}
        return [
            MessageOperation(action, email, mailbox, messages[numbers[mailbox, uid]].uid, target, edit)
            for action, _, mailbox, uid, target, edit in self.pattern
            for email, messages in self.messages_by_email.items()
        ]


@attrs.frozen
class EmailEditor:
    """Changes the messages of Emails as an account view shows them.

    An Email is only changed if the user has the right in all its mailboxes (RFC 8621 2, `myRights`).
    """

    _services: EmailWritingServices
    _pause: Pause

    async def change_emails(self, view: AccountView, changes: Iterable[EmailChange]) -> EditOutcome:
        """Change the flags and the mailboxes of Emails. Removed ones can be restored during the grace period."""
        outcome = EditOutcome()
        plans: dict[Hashable, _SharedPlan] = {}
        for count, change in enumerate(changes, 1):
            if not count % EMAILS_PER_TURN:
                await self._pause()
            if change.mailboxes is not None and not change.mailboxes <= view.mailboxes.keys():
                outcome.failed[change.email] = NoSuchMailbox("one of the given mailboxes does not exist")
                continue
            messages = view.find_email(change.email)
            key = change.edits, change.mailboxes, describe_situation(messages)
            if (plan := plans.get(key)) is None:
                operations = plan_operations(messages, change, only_differences=view.is_shared)
                plan = plans[key] = _SharedPlan(operations, messages)
            plan.messages_by_email[change.email] = messages
        await self._write_plans(plans.values(), outcome, source_view=view, target_view=view)
        return outcome

    async def copy_emails(
        self, source_view: AccountView, target_view: AccountView, targets: Mapping[int, frozenset[MailboxId]]
    ) -> EditOutcome:
        """Copy Emails to mailboxes of another account, for Email/copy."""
        outcome, plans = EditOutcome(), []
        for email, mailbox_ids in targets.items():
            originals = source_view.find_email(email)[:1]
            operations = [
                MessageOperation(MessageAction.COPY, email, original.mailbox.row.id, original.uid, target)
                for original in originals
                for target in mailbox_ids
            ]
            plans.append(_SharedPlan(operations, originals, {email: originals}))
        await self._write_plans(plans, outcome, source_view=source_view, target_view=target_view)
        return outcome

    async def _write_plans(
        self, plans: Iterable[_SharedPlan], outcome: EditOutcome, *, source_view: AccountView, target_view: AccountView
    ) -> None:
        """Carry out plans, and add to `outcome`. The views show the accounts that messages come from and go to."""
        # Step 1: check the rights, and group the plans that need the same statements.
        groups: defaultdict[frozenset[StatementKey], list[_SharedPlan]] = defaultdict(list)
        for count, plan in enumerate(plans, 1):
            if not count % EMAILS_PER_TURN:
                await self._pause()
            if all(_is_permitted(operation, source_view, target_view) for operation in plan.pattern):
                groups[frozenset(operation.statement_key for operation in plan.pattern)].append(plan)
            else:
                outcome.failed |= dict.fromkeys(plan.messages_by_email, NotPermitted(DENIED_TEXT))

        # Step 2: write each group in one transaction.
        for group in groups.values():
            emails = [email for plan in group for email in plan.messages_by_email]
            operations = [operation for plan in group for operation in plan.list_operations()]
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


def _is_permitted(operation: MessageOperation, source_view: AccountView, target_view: AccountView) -> bool:
    """Return whether the rights that the views show permit an operation."""
    return operation.is_permitted_in_source(source_view.mailboxes[operation.mailbox].row.rights) and (
        operation.target is None or target_view.mailboxes[operation.target].row.rights >= _RIGHTS_TO_ADD
    )
