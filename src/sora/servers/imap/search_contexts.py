"""Followed searches: RETURN (UPDATE) and CANCELUPDATE (RFC 5267 4.3).

A context remembers the results that the client knows. Each announcement checks new and changed messages again, and
removes expunged ones before EXPUNGE shifts the numbers.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import cast

import attrs

from sora.core.errors import SoraError
from sora.core.limits import IMAP_CONTEXT_MESSAGES_MAX, IMAP_CONTEXTS_MAX
from sora.core.mailbox.uidset import UidSet
from sora.core.mailbox.version import MailboxVersion
from sora.core.search.criteria import SearchCriteria
from sora.core.search.ordering import Order, SortKey
from sora.mail.searching.searcher import freeze_numbers
from sora.protocols.imap import responses
from sora.protocols.imap import search_parse as commands
from sora.protocols.imap.fetch_parse import FetchAttribute, FetchCommand, FetchItem
from sora.servers.imap.command_row import CommandDone, CommandRefused
from sora.servers.imap.fetch import handle_fetch
from sora.servers.imap.session import ImapSession


@attrs.define
class SearchContext:
    """A search with UPDATE, and its known results."""

    tag: bytes
    criteria: SearchCriteria
    by_uid: bool
    order: Order
    """The sort keys; empty for SEARCH, whose results are in mailbox order."""
    results: list[int]
    """UIDs in the order that the client knows."""
    items: tuple[FetchItem, ...] = ()
    """The items that are sent of new matching messages (RFC 5465 7)."""
    place: commands.OtherMailboxResult | None = None
    """The mailbox, which every answer to ESEARCH names (RFC 7377 2.1)."""


@attrs.define
class SearchContexts:
    """The followed searches of the selected mailbox, and the state that they have processed."""

    session: ImapSession
    version: MailboxVersion
    last_uid: int
    """The last processed UID."""
    searches: list[SearchContext] = attrs.field(factory=list)

    @property
    def result_count(self) -> int:
        """The number of results of all searches."""
        return sum(len(search.results) for search in self.searches)

    def remove_expunged(self, before: Sequence[int]) -> None:
        view = self.session.selected_mailbox.view
        for search in self.searches:
            expunged_uids = set(search.results).difference(view.select_announced(search.results))
            if expunged_uids:
                self._remove_results(search, expunged_uids, before)

    async def announce_changes(self) -> None:
        selected = self.session.selected_mailbox
        version, view = selected.mailbox.version, selected.view
        changed = {uid for step in version.find_steps_from(self.version) for uid in step.changed}
        view_uids = view.uids
        touched = sorted(
            {*view.select_announced(list(changed)), *view_uids[bisect_left(view_uids, self.last_uid + 1) :]}
        )
        last = self.last_uid
        self.version, self.last_uid = version, view.last_uid
        if not touched:
            return
        for search in list(self.searches):
            try:
                await self._update_results(search, touched, last)
            except SoraError as error:
                self.searches.remove(search)
                self.session.send(responses.untagged_no(str(error), code=commands.noupdate_code(search.tag)))

    async def _update_results(self, search: SearchContext, touched: Sequence[int], last: int) -> None:
        """Send added and removed results of a search; messages above `last` are new."""
        session, selected = self.session, self.session.selected_mailbox
        matching = await session.services.searcher.find_still_matching(
            selected.mailbox, selected.view, search.criteria, touched
        )
        members = set(search.results)
        removed_uids = members.intersection(touched) - matching
        added_uids = matching - members
        if removed_uids:
            self._remove_results(search, removed_uids, selected.view.uids)
        if not added_uids:
            return
        new, items = [uid for uid in sorted(added_uids) if uid > last], search.items
        if session.notify is not None:
            items = session.notify.combine_items(new, items)
        await send_new_messages(session, new, items)
        search.results = sorted([*search.results, *added_uids])
        if search.order:
            search.results = await session.services.orders.order_uids(
                selected.mailbox.row, search.order, search.results, view_uids=selected.view.uids
            )
        placed = _find_runs(search.results, added_uids) if search.order else [(0, sorted(added_uids))]
        additions = [
            (position, uids if search.by_uid else selected.view.find_numbers(uids)) for position, uids in placed
        ]
        session.send(
            commands.format_context_update(
                search.tag, b"ADDTO", additions, by_uid=search.by_uid, other_mailbox=search.place
            )
        )

    def _remove_results(self, search: SearchContext, gone: set[int], numbered: Sequence[int]) -> None:
        removed = list(_find_runs(search.results, gone)) if search.order else [(0, sorted(gone))]
        search.results = [uid for uid in search.results if uid not in gone]
        removals = []
        removed_count = 0
        for position, uids in removed:
            # Positions refer to the results after the removal of earlier runs.
            removals.append((position - removed_count if position else 0, uids))
            removed_count += len(uids)
        if not search.by_uid:
            removals = [(position, [bisect_left(numbered, uid) + 1 for uid in uids]) for position, uids in removals]
        self.session.send(
            commands.format_context_update(
                search.tag, b"REMOVEFROM", removals, by_uid=search.by_uid, other_mailbox=search.place
            )
        )


def _find_runs(results: Sequence[int], named: set[int]) -> Iterator[tuple[int, list[int]]]:
    """Yield runs of adjacent results that are in `named`, each with its position from 1."""
    run: list[int] = []
    for position, uid in enumerate(results, 1):
        if uid in named:
            run.append(uid)
        elif run:
            yield position - len(run), run
            run = []
    if run:
        yield len(results) + 1 - len(run), run


def _get_contexts(session: ImapSession) -> SearchContexts | None:
    return cast("SearchContexts | None", session.selected_mailbox.contexts)


def refuse_tag_reuse(session: ImapSession) -> None:
    """Refuse a tag that a followed search uses (RFC 5267 4.3)."""
    contexts = _get_contexts(session)
    if contexts is not None and any(search.tag == session.tag for search in contexts.searches):
        raise CommandRefused("this tag is still in use by a search with UPDATE: choose another tag", is_bad=True)


def follow_search(
    session: ImapSession,
    command: commands.SearchCommand | commands.SortCommand,
    uids: Sequence[int],
    other_mailbox: commands.OtherMailboxResult | None = None,
) -> None:
    """Follow a search with the results `uids`, or send NOUPDATE if there are too many."""
    selected = session.selected_mailbox
    contexts = _get_contexts(session)
    if contexts is None:
        contexts = selected.contexts = SearchContexts(session, selected.mailbox.version, selected.view.last_uid)
    order = command.keys if isinstance(command, commands.SortCommand) else ()
    is_over_limit = (
        len(contexts.searches) >= IMAP_CONTEXTS_MAX or contexts.result_count + len(uids) > IMAP_CONTEXT_MESSAGES_MAX
    )
    if is_over_limit or any(key is SortKey.RELEVANCY for key, _ in order):
        session.send(
            responses.untagged_no(
                "this search gets no updates: it exceeds the limits for UPDATE, or is sorted by RELEVANCY",
                code=commands.noupdate_code(session.tag),
            )
        )
        return
    criteria = freeze_numbers(command.criteria, selected.view)
    items = command.returns.items if command.returns is not None else ()
    contexts.searches.append(
        SearchContext(session.tag, criteria, command.by_uid, order, list(uids), items, other_mailbox)
    )


async def send_new_messages(session: ImapSession, uids: Sequence[int], items: tuple[FetchItem, ...]) -> None:
    """Send the requested items of new messages, without those that cannot be read now."""
    if not uids or not items:
        return
    if session.rev2:
        # Unsolicited FETCH responses include the UID (RFC 9051 E 21).
        items = tuple(dict.fromkeys((FetchAttribute.UID, *items)))
    try:
        numbers = UidSet(tuple((uid, uid) for uid in uids))
        await handle_fetch(session, FetchCommand(numbers, items, by_uid=True))
    except (SoraError, CommandRefused) as error:
        session.log.warn("new messages could not be sent: {error}", event="news-unshown", error=str(error))


async def handle_cancelupdate(session: ImapSession, command: commands.CancelUpdateCommand) -> CommandDone:
    """End followed searches; unknown tags are ignored."""
    contexts = _get_contexts(session)
    if contexts is not None:
        contexts.searches = [search for search in contexts.searches if search.tag not in command.tags]
    return CommandDone("no further updates")
