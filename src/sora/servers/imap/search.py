"""SEARCH, SORT and THREAD (RFC 3501 6.4.4, RFC 5256, RFC 5957), their result options, and saved filters.

Result options: RFC 4731, 5182, 5267, 6203, 7162 3.1.5, 9394. Filters (RFC 5466 3.1) are stored as annotations of the
server; each is replaced by its search keys in parentheses, and may name other filters, a few levels deep.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import attrs

from sora.core.errors import LimitReached, NoSuchMailbox, SoraError
from sora.core.limits import IMAP_SEARCH_KEYS_MAX
from sora.core.mailbox.names import INBOX, SEPARATOR
from sora.core.mailbox.uidset import NUMBERS_PER_TURN
from sora.core.mailbox.view import ExpungePolicy, SessionView
from sora.core.search.criteria import (
    AllMessages,
    NumberCriterion,
    SavedFilterCriterion,
    SearchCriteria,
    Step,
    make_step_fuzzy,
)
from sora.core.search.ordering import SortKey
from sora.mail.selected.mailbox_state_cache import OpenMailbox
from sora.protocols.imap import search_keys
from sora.protocols.imap import search_parse as commands
from sora.protocols.imap.fetch_parse import MessageNumberRange
from sora.protocols.imap.responses import badcharset_code
from sora.protocols.imap.search_parse import (
    RETURN_ALL,
    OtherMailboxResult,
    SearchResults,
    SearchReturn,
    SearchReturnOptions,
    SearchSource,
)
from sora.protocols.imap.tokens import ArgumentCursor
from sora.servers.imap import search_contexts
from sora.servers.imap.command_row import CommandDone, CommandRefused
from sora.servers.imap.session import ImapSession
from sora.storage.interfaces.annotations import AnnotationDepth
from sora.storage.interfaces.model import MailboxListing, MailboxRow

LEVELS_MAX: Final = 5
"""Levels of filters within filters; RFC 5466 3.1 requires three. Deeper filters and loops are refused."""
_ALL_STEPS: Final = (AllMessages(),)
_ENTRY_PREFIXES: Final = ("/private/filters/values/", "/shared/filters/values/")


async def handle_search(session: ImapSession, command: commands.SearchCommand) -> CommandDone:
    """Send the matching messages."""
    selected = session.selected_mailbox
    with clear_saved_on_error(session, command.returns):
        command = await prepare_search(session, command)
        uids = await session.services.searcher.search(selected.mailbox, selected.view, command.criteria)
        if command.returns is None and not session.rev2:
            words = await _format_numbers(session, uids, by_uid=command.by_uid)
            session.send(
                commands.format_search(
                    b"SEARCH", words, modseq=find_highest_modseq(selected.view, command.modseq, uids)
                )
            )
        else:
            await send_esearch(session, command, command.returns or RETURN_ALL, uids)
    return CommandDone("SEARCH completed", expunges=choose_expunge_policy(command))


def choose_expunge_policy(
    command: commands.SearchCommand | commands.SortCommand | commands.ThreadCommand,
) -> ExpungePolicy:
    """Return whether EXPUNGE may precede the answer: not if command or answer have numbers (RFC 7162 3.2.10.2)."""
    numbered = any(isinstance(step, NumberCriterion) for step in command.criteria.steps)
    return ExpungePolicy.ALLOWED if command.by_uid and not numbered else ExpungePolicy.FORBIDDEN


async def _format_numbers(session: ImapSession, uids: Sequence[int], *, by_uid: bool) -> bytes:
    """Return UIDs or sequence numbers as text; very many are formatted in pieces, so that other sessions can run."""
    view, pieces = session.selected_mailbox.view, []
    for start in range(0, len(uids), NUMBERS_PER_TURN):
        piece = uids[start : start + NUMBERS_PER_TURN]
        pieces.append(commands.join_numbers(piece if by_uid else view.find_numbers(piece)))
        if len(uids) > NUMBERS_PER_TURN:
            await session.wait_until_drained()
    return b" ".join(pieces)


async def prepare_search[S: (commands.SearchCommand, commands.SortCommand, commands.MultiSearchCommand)](
    session: ImapSession, command: S
) -> S:
    """Check a searching command, expand its filters, and return it."""
    if command.refusal is not None:
        raise command.refusal
    command = await expand_filters(session, command)
    if command.modseq:
        session.enable_condstore()
    if command.returns is not None and SearchReturn.UPDATE in command.returns:
        search_contexts.refuse_tag_reuse(session)
    return command


@contextmanager
def clear_saved_on_error(session: ImapSession, returns: SearchReturnOptions | None) -> Iterator[None]:
    """Empty `$` if a search with SAVE is answered NO (RFC 5182 2.1)."""
    try:
        yield
    except (SoraError, CommandRefused) as error:
        bad = isinstance(error, CommandRefused) and error.is_bad
        if returns is not None and returns.saves and session.selected is not None and not bad:
            session.selected.view.saved = ()
        raise


def find_highest_modseq(view: SessionView, wanted: bool, uids: Sequence[int]) -> int | None:
    """Return the highest MODSEQ of the messages; None if it is not wanted or there are no messages."""
    return max(map(view.modseq, uids)) if wanted and uids else None


async def send_esearch(
    session: ImapSession,
    command: commands.SearchCommand | commands.SortCommand,
    returns: SearchReturnOptions,
    uids: Sequence[int],
    *,
    other_mailbox: OtherMailboxResult | None = None,
) -> None:
    """Send ESEARCH for results in their order, and apply SAVE and UPDATE.

    With `other_mailbox`, the answer names the mailbox, and is omitted without results (RFC 7377 2.1).
    """
    selected = session.selected_mailbox
    saved, modseq = [*uids], None
    named_results = select_named_results(returns, uids)
    if command.modseq:
        named = uids if {SearchReturn.ALL, SearchReturn.COUNT} & returns.options else named_results
        modseq = find_highest_modseq(selected.view, True, named)
    if returns.saves:
        is_narrowed = returns.partial is not None or {SearchReturn.MIN, SearchReturn.MAX} & returns.options
        if is_narrowed and not {SearchReturn.ALL, SearchReturn.COUNT} & returns.options:
            saved = named_results
        selected.view.saved = sorted(saved)
    scores = None
    if SearchReturn.RELEVANCY in returns:
        reported_uids = select_range(returns.partial, uids) if returns.partial is not None else uids
        by_uid = await session.services.searcher.compute_scores(
            selected.mailbox, selected.view, command.criteria, reported_uids
        )
        scores = [by_uid[uid] for uid in reported_uids]
    if SearchReturn.UPDATE in returns:
        search_contexts.follow_search(session, command, uids, other_mailbox)
    if other_mailbox is not None and not uids:
        return
    if returns.wants_answer:
        numbers = uids if command.by_uid else selected.view.find_numbers(uids)
        results = make_results(returns, numbers, modseq=modseq, scores=scores)
        session.send(commands.esearch(session.tag, results, by_uid=command.by_uid, other_mailbox=other_mailbox))


def make_results(
    returns: SearchReturnOptions,
    found: Sequence[int],
    *,
    modseq: int | None = None,
    scores: Sequence[int] | None = None,
) -> SearchResults:
    """Return the contents of an ESEARCH answer for results in their order."""
    return SearchResults(
        minimum=found[0] if found and SearchReturn.MIN in returns else None,
        maximum=found[-1] if found and SearchReturn.MAX in returns else None,
        count=len(found) if SearchReturn.COUNT in returns else None,
        everything=found if SearchReturn.ALL in returns else None,
        partial=(returns.partial, select_range(returns.partial, found)) if returns.partial is not None else None,
        modseq=modseq,
        scores=scores,
    )


def select_range(window: MessageNumberRange, found: Sequence[int]) -> Sequence[int]:
    """Return the results within a range (RFC 9394 3.1)."""
    if window.from_end:
        return found[max(len(found) - window.last, 0) : max(len(found) - window.first + 1, 0)]
    return found[window.first - 1 : window.last]


def select_named_results(returns: SearchReturnOptions, uids: Sequence[int]) -> list[int]:
    """Return the results of MIN, MAX and PARTIAL, which SAVE stores without ALL and COUNT (RFC 9394 3.2)."""
    named_results: list[int] = []
    if returns.partial is not None:
        named_results += select_range(returns.partial, uids)
    if uids and SearchReturn.MIN in returns:
        named_results.append(uids[0])
    if uids and SearchReturn.MAX in returns:
        named_results.append(uids[-1])
    return sorted(set(named_results))


async def expand_filters[
    C: (commands.SearchCommand, commands.SortCommand, commands.ThreadCommand, commands.MultiSearchCommand)
](session: ImapSession, command: C) -> C:
    """Return the command with its filters expanded. Raises `CommandRefused` for missing and invalid filters."""
    criteria = command.criteria
    modseq = False
    for level in range(LEVELS_MAX + 1):
        names = [step.name for step in criteria.steps if isinstance(step, SavedFilterCriterion)]
        if not names:
            break
        if level == LEVELS_MAX:
            raise _make_undefined_refusal(names[0])
        criteria, more = await _expand_level(session, criteria)
        modseq = modseq or more
    if criteria is command.criteria:
        return command
    if session.uid_only and any(isinstance(step, NumberCriterion) for step in criteria.steps):
        raise CommandRefused("UIDONLY is enabled, so messages must be named by UID", b"UIDREQUIRED", is_bad=True)
    if isinstance(command, commands.ThreadCommand) or not modseq:
        return attrs.evolve(command, criteria=criteria)
    return attrs.evolve(command, criteria=criteria, modseq=True)


async def _expand_level(session: ImapSession, found: SearchCriteria) -> tuple[SearchCriteria, bool]:
    filters = {step.name: step for step in found.steps if isinstance(step, SavedFilterCriterion)}
    if not all(step.utf8 for step in filters.values()):
        raise CommandRefused(
            "a search with FILTER must use the charset UTF-8 or US-ASCII",
            badcharset_code(search_keys.KNOWN_CHARSETS),
            is_bad=True,
        )
    entries = [prefix + name for name in filters for prefix in _ENTRY_PREFIXES]
    values = await session.services.metadata.read(session.signed_in_user.account, "", entries, AnnotationDepth.NOTHING)
    programs: dict[str, tuple[Step, ...]] = {}
    modseq = False
    for name in filters:
        value = next((values[prefix + name] for prefix in _ENTRY_PREFIXES if prefix + name in values), None)
        if value is None:
            raise _make_undefined_refusal(name)
        try:
            cursor = ArgumentCursor((value,))
            program, more = search_keys.parse(cursor)
            cursor.finish()
        except SoraError:
            raise _make_undefined_refusal(name) from None
        programs[name] = program.steps
        modseq = modseq or more
    steps: list[Step] = []
    for step in found.steps:
        if not isinstance(step, SavedFilterCriterion):
            steps.append(step)
        elif step.fuzzy:
            steps.extend(make_step_fuzzy(step_in_filter) for step_in_filter in programs[step.name])
        else:
            steps.extend(programs[step.name])
        if len(steps) > IMAP_SEARCH_KEYS_MAX:
            raise LimitReached(f"with its filters, the search has more than {IMAP_SEARCH_KEYS_MAX} search keys")
    return SearchCriteria(tuple(steps)), modseq


def _make_undefined_refusal(name: str) -> CommandRefused:
    return CommandRefused(
        "there is no such filter, or it is not a valid search", b"UNDEFINED-FILTER " + name.encode("ascii")
    )


async def handle_sort(session: ImapSession, command: commands.SortCommand) -> CommandDone:
    """Send the matching messages in order."""
    selected = session.selected_mailbox
    with clear_saved_on_error(session, command.returns):
        command = await prepare_search(session, command)
        matching_uids = await _find_messages(session, command.criteria)
        if command.returns is None and not command.modseq and not _sorts_by_relevancy(command):
            await _send_long_line(
                session, commands.format_search(b"SORT", await _format_sorted(session, command, matching_uids))
            )
            return CommandDone("SORT completed", expunges=choose_expunge_policy(command))
        uids = await sort_uids(session, command, matching_uids)
        if command.returns is None:
            numbers = uids if command.by_uid else selected.view.find_numbers(uids)
            session.send(
                commands.format_search(
                    b"SORT",
                    commands.join_numbers(numbers),
                    modseq=find_highest_modseq(selected.view, command.modseq, uids),
                )
            )
        else:
            await send_esearch(session, command, command.returns, uids)
    return CommandDone("SORT completed", expunges=choose_expunge_policy(command))


async def _send_long_line(session: ImapSession, line: bytes) -> None:
    """Send a result in pieces. The command is not cancelled any more, because its NO would land inside the line."""
    session.progress.remove_deadline()
    await session.send_paced(line)


async def _find_messages(session: ImapSession, criteria: SearchCriteria) -> Sequence[int]:
    """Return the UIDs of matching messages. For ALL this is the view's column: copying a million UIDs takes 50 ms."""
    selected = session.selected_mailbox
    if criteria.steps == _ALL_STEPS:
        return selected.view.uids
    return await session.services.searcher.search(selected.mailbox, selected.view, criteria)


def _sorts_by_relevancy(command: commands.SortCommand) -> bool:
    return any(key is SortKey.RELEVANCY for key, _ in command.keys)


async def _format_sorted(session: ImapSession, command: commands.SortCommand, found: Sequence[int]) -> bytes:
    """Return the messages in order, as UIDs or sequence numbers."""
    selected = session.selected_mailbox
    return await session.services.orders.write_ordered(
        selected.mailbox.row,
        command.keys,
        found,
        view_uids=selected.view.uids,
        by_uid=command.by_uid,
        write=commands.join_numbers,
    )


async def sort_uids(session: ImapSession, command: commands.SortCommand, uids: Sequence[int]) -> list[int]:
    """Return UIDs in the requested order; with RELEVANCY, sort by one key after the other, the last one first."""
    selected = session.selected_mailbox
    keys = command.keys
    order = session.services.orders.order_uids
    if not _sorts_by_relevancy(command):
        return await order(selected.mailbox.row, keys, uids, view_uids=selected.view.uids)
    scores = await session.services.searcher.compute_scores(selected.mailbox, selected.view, command.criteria, uids)
    sorted_uids = list(uids)
    for key, backwards in reversed(keys):
        if key is SortKey.RELEVANCY:
            # The best match comes first (RFC 6203 6); equal scores keep their order.
            sorted_uids.sort(key=scores.__getitem__, reverse=not backwards)
            continue
        ascending, descending = [
            await order(selected.mailbox.row, ((key, is_descending),), uids, view_uids=selected.view.uids)
            for is_descending in (backwards, not backwards)
        ]
        ranks = _rank_uids(ascending, descending)
        sorted_uids = [uid for uid in sorted_uids if uid in ranks]
        sorted_uids.sort(key=ranks.__getitem__)
    return sorted_uids


def _rank_uids(ascending: Sequence[int], descending: Sequence[int]) -> dict[int, int]:
    """Return the rank of each UID. Messages with equal keys have the same order in both lists, and get one rank."""
    positions = {uid: position for position, uid in enumerate(descending)}
    ranks: dict[int, int] = {}
    rank = before = 0
    for uid in ascending:
        if before and positions[before] > positions[uid]:
            rank += 1
        ranks[uid] = rank
        before = uid
    return ranks


async def handle_thread(session: ImapSession, command: commands.ThreadCommand) -> CommandDone:
    """Send the matching messages in threads."""
    selected = session.selected_mailbox
    command = await expand_filters(session, command)
    uids = await _find_messages(session, command.criteria)
    text = await session.services.orders.thread_uids(
        selected.mailbox.row,
        command.algorithm,
        uids,
        view_uids=selected.view.uids,
        by_uid=command.by_uid,
        write=commands.format_threads,
    )
    await _send_long_line(session, b"* THREAD %b\r\n" % text if text else b"* THREAD\r\n")
    return CommandDone("THREAD completed", expunges=choose_expunge_policy(command))


async def handle_esearch(session: ImapSession, command: commands.MultiSearchCommand) -> CommandDone:
    """Send an answer for each mailbox with matching messages."""
    wants_selected = any(source is SearchSource.SELECTED for source, _ in command.sources)
    selected = session.selected
    if selected is None and (wants_selected or SearchReturn.UPDATE in command.returns):
        raise CommandRefused("no mailbox is selected", is_bad=True)
    with clear_saved_on_error(session, command.returns):
        command = await prepare_search(session, command)
        selected_id = selected.mailbox.row.id if selected is not None else None
        rows: list[MailboxRow] = []
        if any(source is not SearchSource.SELECTED for source, _ in command.sources):
            listing = await session.services.mailboxes.list_with_deleted(session.signed_in_user.account)
            rows = [row for row in find_source_mailboxes(listing, command.sources) if "r" in row.rights]
        if selected is not None and (wants_selected or any(row.id == selected_id for row in rows)):
            await _search_selected(session, command)
        for row in rows:
            if row.id != selected_id:
                with suppress(NoSuchMailbox):
                    await _search_opened(session, command, row)
                await session.wait_until_drained()
    return CommandDone("ESEARCH completed")


async def _search_selected(session: ImapSession, command: commands.MultiSearchCommand) -> None:
    selected = session.selected_mailbox
    single = commands.SearchCommand(command.criteria, by_uid=True, modseq=command.modseq, returns=command.returns)
    uids = await session.services.searcher.search(selected.mailbox, selected.view, command.criteria)
    searched_mailbox = commands.OtherMailboxResult(selected.name, selected.mailbox.row.uid_validity, session.utf8)
    await send_esearch(session, single, command.returns, uids, other_mailbox=searched_mailbox)


async def _search_opened(session: ImapSession, command: commands.MultiSearchCommand, row: MailboxRow) -> None:
    """Search a mailbox as if it were selected."""
    mailbox: OpenMailbox = await session.services.mailbox_states.open(
        session.signed_in_user.account, row.name, claim_recent=False
    )
    try:
        view = SessionView(mailbox.version, recent_from=mailbox.recent_from)
        searcher = session.services.searcher
        uids = await searcher.search(mailbox, view, command.criteria)
        modseq = find_highest_modseq(view, command.modseq, uids)
        scores = None
        if SearchReturn.RELEVANCY in command.returns:
            by_uid = await searcher.compute_scores(mailbox, view, command.criteria, uids)
            scores = [by_uid[uid] for uid in uids]
        _send_results(session, command, row, uids, modseq=modseq, scores=scores)
    finally:
        mailbox.close()


def _send_results(
    session: ImapSession,
    command: commands.MultiSearchCommand,
    row: MailboxRow,
    uids: list[int],
    *,
    modseq: int | None = None,
    scores: list[int] | None = None,
) -> None:
    if not uids:
        return
    if scores is not None and command.returns.partial is not None:
        scores = list(select_range(command.returns.partial, scores))
    results = make_results(command.returns, uids, modseq=modseq, scores=scores)
    searched_mailbox = commands.OtherMailboxResult(row.name, row.uid_validity, session.utf8)
    session.send(commands.esearch(session.tag, results, by_uid=True, other_mailbox=searched_mailbox))


def find_source_mailboxes(
    listing: MailboxListing, sources: Sequence[tuple[SearchSource, tuple[str, ...]]]
) -> list[MailboxRow]:
    """Return the mailboxes of the sources, each once, in the order of their names."""
    names: dict[SearchSource, set[str]] = {source: set() for source in SearchSource}
    for source, more in sources:
        names[source].update(more)
    source_kinds = {source for source, _ in sources}
    exact_names, trees, levels = (
        names[SearchSource.MAILBOXES],
        names[SearchSource.SUBTREE],
        names[SearchSource.SUBTREE_ONE],
    )
    if SearchSource.INBOXES in source_kinds:
        exact_names.add(INBOX)
    if SearchSource.SUBSCRIBED in source_kinds:
        exact_names.update(listing.subscriptions)

    def is_in_scope(name: str) -> bool:
        parent = name.rpartition(SEPARATOR)[0]
        if (
            SearchSource.PERSONAL in source_kinds
            or any(name in name_set for name_set in (exact_names, trees, levels))
            or parent in levels
        ):
            return True
        while parent and parent not in trees:
            parent = parent.rpartition(SEPARATOR)[0]
        return bool(parent)

    return [row for row in listing.mailboxes if is_in_scope(row.name)]
