"""Checks what a plan assumes about messages that it does not change itself.

A statement notices if one of its own messages is gone. It does not notice these two changes by another client:

* The plan removes an Email from Inbox, because it is also in Archive. The other client has removed it from Archive, so
  the Email would be lost.
* The plan copies an Email to Archive. The other client has done the same, so Archive would have it twice.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Sequence

from sora.core.ids import MailboxId, ModSeq
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_plan import MessageAction, MessageOperation
from sora.mail.mailbox.shared_store import NamespacedStore
from sora.storage.interfaces.model import FetchWant


class PlanAssumptions:
    """The messages that must still exist, and the copies that must not exist yet, when operations are written."""

    def __init__(self, operations: Sequence[MessageOperation], view: AccountView) -> None:
        """`view` shows the account that has the Emails afterwards."""
        self._view = view
        self._must_exist: dict[MailboxId, dict[int, int]] = {}
        """For each mailbox, the other messages of Emails that lose a message: email ids by UID."""
        self._must_not_exist: dict[MailboxId, set[int]] = {}
        """For each mailbox, the Emails that are copied into it."""
        removed: defaultdict[int, set[tuple[MailboxId, int]]] = defaultdict(set)
        for action, email, mailbox, uid, target, _ in operations:
            if action is MessageAction.REMOVE:
                removed[email].add((mailbox, uid))
            elif action is MessageAction.COPY and target is not None and view.mailboxes[target].is_readable:
                self._must_not_exist.setdefault(target, set()).add(email)
        for email, removed_messages in removed.items():
            for copy in view.find_email(email):
                if (copy.mailbox.row.id, copy.uid) not in removed_messages:
                    self._must_exist.setdefault(copy.mailbox.row.id, {})[copy.uid] = email

    @property
    def mailboxes(self) -> set[MailboxId]:
        """The mailboxes that must be locked from the check until the commit."""
        return {*self._must_exist, *self._must_not_exist}

    async def find_outdated_emails(self, store: NamespacedStore) -> set[int]:
        """Return the Emails for which an assumption no longer holds."""
        outdated: set[int] = set()
        for mailbox, emails_by_uid in self._must_exist.items():
            rows = await store.messages.fetch(mailbox, sorted(emails_by_uid), FetchWant.EMAIL)
            gone_uids = emails_by_uid.keys() - {row.uid for row in rows}
            outdated.update(emails_by_uid[uid] for uid in gone_uids)
        for mailbox, emails in self._must_not_exist.items():
            known = self._view.mailboxes[mailbox].position
            changed_uids = (await store.mailboxes.read_changes(mailbox, ModSeq(known.modseq))).columns.uids
            new_uids = changed_uids[bisect_right(changed_uids, known.last_uid) :]
            if new_uids:
                rows = await store.messages.fetch(mailbox, new_uids, FetchWant.EMAIL)
                outdated |= emails.intersection(row.email for row in rows)
        return outdated
