"""Evaluates the text conditions of Email/query, mailbox by mailbox."""

from itertools import compress

from sora.core.mailbox.flags import DELETED
from sora.core.search.criteria import SearchCriteria
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.mailbox_view import MailboxView
from sora.self_service.client_presence import run_while_present
from sora.servers.jmap.calls.context import JmapContext


async def select_uids(context: JmapContext, box: MailboxView, among: set[int] | None) -> list[int]:
    """Return the UIDs of the visible messages of some Emails; None: of all."""
    uids = box.select_visible(box.version.uids)
    if among is None:
        return list(uids)
    selected: list[int] = []
    is_wanted = map(among.__contains__, box.select_visible(box.columns.emails))
    async for batch in context.budget.iterate_batches(compress(uids, is_wanted)):
        selected += batch
    return selected


async def find_text(
    context: JmapContext, view: AccountView, box: MailboxView, criteria: SearchCriteria, among: set[int] | None
) -> set[int]:
    """Return the Emails of a mailbox that match. Others than those `among` the given ones may be left out."""
    services = context.services
    candidates = None if among is None else await select_uids(context, box, among)
    if candidates == []:
        return set()
    if candidates is not None and 2 * len(candidates) > len(box.version.uids):
        # Searching all costs hardly more, and its answer is cached.
        candidates = None
    path = view.find_path(box.row.id)
    uids = await run_while_present(
        context.client,
        services.searcher.search_by_name(
            services.mailbox_states, view.user, box.row.id, path, criteria, among=candidates
        ),
    )
    email_ids: set[int] = set()
    async for batch in context.budget.iterate_batches(uids):
        rows = [row for uid in batch if (row := box.version.index(uid)) >= 0]
        email_ids.update(box.columns.emails[row] for row in rows if not box.version.flags[row] & DELETED)
    return email_ids
