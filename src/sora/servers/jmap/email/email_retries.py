"""Writes changes of Emails, and repeats those that failed because another client changed the same Email meanwhile."""

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence

import attrs

from sora.core.errors import SoraError
from sora.core.ids import MailboxId
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_editor import EditOutcome, RetryReason
from sora.mail.emails.email_plan import EmailChange
from sora.protocols.jmap.errors import SetError
from sora.servers.jmap.calls.context import PLANS_MAX, JmapContext
from sora.servers.jmap.calls.error_mapping import make_set_error


@attrs.define
class ChangeResults:
    """The outcome for each id that a client has named. Each id is in `written` or in `errors`."""

    written: dict[str, EmailChange] = attrs.Factory(dict)
    errors: dict[str, SetError] = attrs.Factory(dict)
    attempted: set[int] = attrs.Factory(set)
    """The Emails that may have changed: a write can also fail with an unknown outcome."""


async def write_changes(
    context: JmapContext, ids: Sequence[str], read_change: Callable[[AccountView, str], Awaitable[EmailChange]]
) -> ChangeResults:
    """Change the Emails with these ids.

    `read_change` returns the wanted change of one Email, or raises `SetError`. It is called again for each retry.
    """
    results = ChangeResults()

    async def attempt(ids: Sequence[str]) -> dict[str, RetryReason]:
        # Step 1: read what the client wants of each Email, as the present view shows it.
        view = await context.get_view()
        changes: dict[str, EmailChange] = {}
        async for id in context.budget.iterate(ids):
            try:
                changes[id] = await read_change(view, id)
            except SetError as error:
                results.errors[id] = error
            except SoraError as error:
                results.errors[id] = make_set_error(error)

        # Step 2: write the changes.
        outcome = await context.email_editor.change_emails(view, changes.values())
        if outcome.done:
            context.progress.record_change()
            context.forget_view()
            await _mark_incomplete_removals(context, view, changes, outcome)

        # Step 3: record the result of each id.
        to_retry = {}
        for id, change in changes.items():
            results.attempted.add(change.email)
            if change.email in outcome.done:
                results.written[id] = change
            elif change.email in outcome.failed:
                results.errors[id] = make_set_error(outcome.failed[change.email])
            else:
                to_retry[id] = outcome.to_retry[change.email]
        return to_retry

    given_up = await retry_with_newer_views(attempt, ids, context)
    results.errors |= given_up
    context.forget_view()
    return results


async def retry_with_newer_views(
    attempt: Callable[[Sequence[str]], Awaitable[Mapping[str, RetryReason]]], ids: Sequence[str], *contexts: JmapContext
) -> dict[str, SetError]:
    """Call `attempt` with `ids`, and again with the ids that it returns, after reloading the views of `contexts`.

    An id is given up when its view was outdated `PLANS_MAX` times; return the errors of those. Being rolled back with
    another Email does not count. The loop still ends, because each rollback has at least one outdated Email.
    """
    times_outdated = Counter[str]()
    while ids:
        to_retry = await attempt(ids)
        times_outdated.update(id for id, reason in to_retry.items() if reason is RetryReason.VIEW_OUTDATED)
        ids = [id for id in ids if id in to_retry and times_outdated[id] < PLANS_MAX]
        if ids:
            for context in contexts:
                await context.reload_view()
    given_up = [id for id, times in times_outdated.items() if times == PLANS_MAX]
    return dict.fromkeys(given_up, SetError("rateLimit", "other clients keep changing the Email: try again"))


async def _mark_incomplete_removals(
    context: JmapContext, before: AccountView, changes: Mapping[str, EmailChange], outcome: EditOutcome
) -> None:
    """Move destroyed Emails from `done` to `to_retry` if another client has made a copy that `before` did not show."""
    destroyed = outcome.done & {change.email for change in changes.values() if change.destroys_email}
    if not destroyed:
        return
    after = await context.get_view()
    for email in destroyed:
        if after.find_email(email) and _list_locations(after, email) - _list_locations(before, email):
            outcome.done.remove(email)
            outcome.to_retry[email] = RetryReason.VIEW_OUTDATED


def _list_locations(view: AccountView, email: int) -> set[tuple[MailboxId, int]]:
    """Return the mailboxes and UIDs of an Email's messages."""
    return {(copy.mailbox.row.id, copy.uid) for copy in view.find_email(email)}
