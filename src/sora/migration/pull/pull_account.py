"""Copies new messages and changes from accounts on another server, once or repeatedly.

The progress is stored as an annotation of each mailbox (`pull_progress`). So an interrupted run can be continued on any
node.
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from fnmatch import fnmatchcase
from functools import partial
from itertools import zip_longest
from typing import Final

import attrs
from twisted.internet.defer import Deferred

from sora import aio
from sora.core import flags
from sora.core.errors import SoraError, StoreStaysAway
from sora.core.ids import MailboxId
from sora.core.mailbox.names import INBOX
from sora.mail.account_report import AccountReport
from sora.mail.address_directory import provide_account
from sora.mail.storing.batches import is_fatal, raise_over_quota, split_batches
from sora.mail.storing.importing import (
    IMPORT_ACTOR,
    ForeignMessage,
    MailboxImporter,
    MailboxNumbering,
    MessageFingerprint,
    StorableMessage,
)
from sora.migration.bulk_run import BulkRun
from sora.migration.mail_files.reading import examine_all
from sora.migration.pull.names import MailboxToPull, choose_mailbox, decode_name, find_label_mailboxes
from sora.migration.pull.pull_progress import PullProgress, PullProgressStore, format_uids
from sora.migration.pull.pulled_messages import PulledMessage, format_settable_flags
from sora.migration.pull.remote import (
    NOT_ASKED_TEXT,
    FetchedMessages,
    FetchedSummaries,
    RemoteAccount,
    RemoteConnection,
    RemoteMailboxStatus,
    RemoteRefused,
)
from sora.migration.pull.remote_answers import RemoteMessageSummary
from sora.migration.pull.remote_changes import RemoteChangeFollower, RemoteChanges
from sora.storage.interfaces.model import InsertedMessage, MailboxRow

_FETCH_OCTETS: Final = 4_194_304
_BATCHES_PER_CHECKPOINT: Final = 16
"""The number of batches after which the progress is stored. After an interruption at most as many are fetched again."""
LATE_UID_GAP: Final = 1_000_000
"""The number of UIDs to skip before a message that could not be read earlier, if UIDs are kept.

The other server continues to assign UIDs, and clients that know these must not find other messages under them.
"""


@attrs.frozen(kw_only=True)
class PullOptions:
    """What to copy, and how."""

    preserve_uids: bool = False
    renamed: Mapping[str, str] = attrs.Factory(dict)
    """Names of mailboxes here, by their names on the other server."""
    patterns: tuple[str, ...] = ()
    strip: str = ""
    rate: int | None = None
    """The greatest number of octets a second; None: no limit."""
    size_max: int
    delete: bool = False
    """Whether to delete copied messages and mailboxes that the other server no longer has."""
    dry_run: bool = False


class AccountPull:
    """Copies one account from another server."""

    def __init__(
        self,
        run: BulkRun,
        importer: MailboxImporter,
        remote: RemoteConnection,
        options: PullOptions,
        report: AccountReport,
    ) -> None:
        self._run = run
        self._store = run.storage.store
        self._importer = importer
        self._remote = remote
        self._options = options
        self._report = report
        self._began = run.clock.seconds()
        self._fetched_octets = 0
        self._label_mailboxes: frozenset[str] = frozenset()
        """Gmail labels that are visible as mailboxes."""
        self._pulled_mailboxes: set[MailboxId] = set()
        self._has_no_subscriptions = False
        """Whether the other server has no subscriptions. Then all created mailboxes are subscribed to."""
        self._has_changes = False
        """Whether any mailbox had changes in this run."""

    async def pull_account(self) -> None:
        """Copy all new messages and changes. Raises `RemoteRefused`, `RemoteAway`, `OverQuota`."""
        run_in_thread, report = self._run.threads.run, self._report
        remote_mailboxes, unread = await run_in_thread(self._remote.list_mailboxes)
        for line in unread:
            report.add_problem("a mailbox", f"the server lists it in a way that is not understood: {line[:300]!a}")
        try:
            subscribed = await run_in_thread(self._remote.list_subscribed)
        except RemoteRefused as error:
            subscribed = frozenset()
            report.add_remark("subscriptions", f"they are not copied: {error}")
        self._has_no_subscriptions = not subscribed
        self._label_mailboxes = find_label_mailboxes(remote_mailboxes)
        mailboxes_to_pull = []
        for mailbox in remote_mailboxes:
            choice = choose_mailbox(mailbox, self._options.renamed, strip=self._options.strip)
            if choice is not None and self._is_wanted(choice.name):
                mailboxes_to_pull.append(choice)
        # The mailbox with all mail comes last, because only messages that no other mailbox has are copied from it.
        mailboxes_to_pull.sort(key=lambda to_pull: to_pull.has_all_mail)
        uses = await self._find_special_uses()
        for to_pull in mailboxes_to_pull:
            name = uses.get(to_pull.special_use or "", to_pull.name) if to_pull.found_by_use else to_pull.name
            try:
                await self._pull_mailbox(to_pull, name)
            except SoraError as error:
                if is_fatal(error):
                    raise
                report.add_problem(decode_name(to_pull.remote), str(error))
                continue
            report.mailboxes += 1
            if to_pull.remote.wire_name in subscribed and not self._options.dry_run:
                await self._store.mailboxes.subscribe(self._importer.account, name)
        if self._options.dry_run:
            return
        await self._importer.assign_special_uses(
            {
                to_pull.special_use: to_pull.name
                for to_pull in mailboxes_to_pull
                if to_pull.special_use is not None and not to_pull.found_by_use
            }
        )
        if self._options.delete and not self._options.patterns and not report.problems:
            await self._delete_mailboxes()

    def _is_wanted(self, name: str) -> bool:
        patterns = self._options.patterns
        return not patterns or any(fnmatchcase(name, pattern) for pattern in patterns)

    async def _find_special_uses(self) -> dict[str, str]:
        rows = (await self._store.mailboxes.read_listing(self._importer.account)).mailboxes
        return {row.special_use: row.name for row in rows if row.special_use is not None}

    # ------------------------------------------------------------ one mailbox

    async def _pull_mailbox(self, to_pull: MailboxToPull, name: str) -> None:
        run_in_thread, importer = self._run.threads.run, self._importer
        status = await run_in_thread(self._remote.open_mailbox, to_pull.remote)
        if self._options.dry_run:
            self._report.messages += status.messages
            return
        row = await importer.find_or_create_mailbox(name, subscribed=self._has_no_subscriptions)
        if row.id in self._pulled_mailboxes:
            self._report.add_remark(
                name, f"{decode_name(to_pull.remote)!a} there comes to it, too: --map gives it another name"
            )
        self._pulled_mailboxes.add(row.id)
        numbered_row = None
        if self._options.preserve_uids and status.uid_validity:
            numbered_row = await importer.number_mailbox(row, MailboxNumbering(status.uid_validity, 1))
            if numbered_row is None:
                self._report.add_remark(name, "it has messages with UIDs of its own: imported messages get new ones")
        row = numbered_row or row
        progress_store = PullProgressStore(self._store.annotations, importer.account, self._report.path)
        remote_name = to_pull.remote.wire_name.decode("latin-1")
        progress = await progress_store.read_progress(row.id, status.uid_validity, remote_name)
        has_deletions = self._options.delete and any(
            pulled_message.flags is None for pulled_message in progress.messages.values()
        )
        same = status.modseq and progress.status == status and not has_deletions and not progress.missed_uids
        # A message that has lost its last label must be copied from all mail, whose status may not show this change.
        if same and not (to_pull.has_all_mail and self._has_changes):
            return
        self._has_changes = True
        new_messages, remaining_uids = await self._find_new(to_pull, status, progress)
        earlier = {
            uid: pulled_message for uid, pulled_message in progress.messages.items() if pulled_message.flags is not None
        }
        mailbox = _MailboxCopy(to_pull, row, status, progress, progress_store, keeps_uids=numbered_row is not None)
        before = [uid for uid in progress.missed_uids if remaining_uids is None or uid in remaining_uids]
        progress.missed_uids = dict.fromkeys(before)
        await self._pull_messages(mailbox, new_messages)
        if numbered_row is not None:
            await importer.number_mailbox(row, MailboxNumbering(status.uid_validity, status.uid_next))
        if before:
            await self._pull_messages(
                mailbox, await run_in_thread(self._remote.fetch_summaries, to_pull.remote, before), retried_uids=before
            )
        if earlier or has_deletions:
            follower = RemoteChangeFollower(self._store.messages, self._report, delete=self._options.delete)
            changed = await self._read_changes(to_pull, status, progress, max(earlier, default=0))
            await follower.apply_changes(row.id, progress.messages, earlier, changed, remaining_uids)
        progress.uid_next = max(status.uid_next, progress.uid_next)
        progress.status = status
        await progress_store.write_progress(row.id, progress, status.uid_validity, remote_name)

    async def _find_new(
        self, to_pull: MailboxToPull, status: RemoteMailboxStatus, progress: PullProgress
    ) -> tuple[FetchedSummaries, set[int] | None]:
        """Return the messages to copy, and the UIDs of all present messages, or None if these were not requested."""
        run_in_thread, remote = self._run.threads.run, self._remote
        if to_pull.has_all_mail and remote.has_gmail_labels:
            # A message appears here when it loses its last label, whatever its UID is.
            labelled = await run_in_thread(remote.fetch_labels, to_pull.remote)
            rest = {uid for uid, labels in labelled.items() if not labels & self._label_mailboxes}
            new = sorted(rest - progress.messages.keys() - progress.missed_uids.keys())
            return await run_in_thread(remote.fetch_summaries, to_pull.remote, new), rest
        if status.messages == 0:
            return FetchedSummaries([]), set()
        if status.uid_next and status.uid_next <= progress.uid_next:
            return FetchedSummaries([]), None
        return await run_in_thread(remote.fetch_new_summaries, to_pull.remote, progress.uid_next), None

    async def _read_changes(
        self, to_pull: MailboxToPull, status: RemoteMailboxStatus, progress: PullProgress, upto: int
    ) -> RemoteChanges:
        """Return the changed flags of copied messages, and the UIDs of those that still exist."""
        run_in_thread, remote = self._run.threads.run, self._remote
        since = progress.status.modseq if progress.status is not None and status.modseq else 0
        if status.messages == 0 or upto == 0:
            return RemoteChanges({}, set())
        if since == status.modseq != 0:
            return RemoteChanges({}, await run_in_thread(remote.fetch_uids, to_pull.remote, upto))
        flags = await run_in_thread(remote.fetch_flags, to_pull.remote, upto, since)
        return RemoteChanges(
            flags, await run_in_thread(remote.fetch_uids, to_pull.remote, upto) if since else set(flags)
        )

    async def _pull_messages(
        self, mailbox: "_MailboxCopy", listing: FetchedSummaries, *, retried_uids: Sequence[int] = ()
    ) -> None:
        """Copy messages, and store the progress from time to time. Raises `OverQuota`.

        `retried_uids`: messages that could not be copied earlier, some of which may no longer exist.
        """
        importer, progress = self._importer, mailbox.progress
        summaries = [summary for summary in listing.summaries if summary.size <= self._options.size_max]
        failed = listing.errors | {
            summary.uid: f"it has {summary.size} octets, and {self._options.size_max} is the limit"
            for summary in listing.summaries
            if summary.size > self._options.size_max
        }
        for uid in set(retried_uids) - listing.errors.keys() - {summary.uid for summary in listing.summaries}:
            del progress.missed_uids[uid]
        self._record_missed(mailbox, failed)
        skipped_uids: list[int] = []
        present: dict[MessageFingerprint, list[int]] | None = None
        number = 0
        async for batch, fetched in self._fetch_batches(mailbox.to_pull, summaries):
            if present is None and fetched.bodies:
                present = await importer.find_present_messages(
                    mailbox.mailbox, uid_from=1 if retried_uids else progress.local_uid_next
                )
            refused = await self._store_messages(
                mailbox, batch, fetched.bodies, present or {}, is_retry=bool(retried_uids)
            )
            for uid in (*fetched.bodies, *fetched.deleted_uids):
                progress.missed_uids.pop(uid, None)
            for uid in fetched.deleted_uids:
                self._report.add_remark(mailbox.format_place(uid), "it was deleted there meanwhile")
            self._record_missed(mailbox, fetched.errors | refused)
            failed |= fetched.errors | refused
            progress.missed_uids.update(dict.fromkeys(fetched.skipped_uids))
            skipped_uids += fetched.skipped_uids
            number += 1
            if number % _BATCHES_PER_CHECKPOINT == 0:
                progress.uid_next = max(progress.uid_next, batch[-1].uid + 1)
                remote_name = mailbox.to_pull.remote.wire_name.decode("latin-1")
                await mailbox.progress_store.write_progress(
                    mailbox.mailbox.id, progress, mailbox.status.uid_validity, remote_name
                )
        if skipped_uids:
            self._report.add_problem(
                f"{decode_name(mailbox.to_pull.remote)}, UIDs {format_uids(skipped_uids)}", NOT_ASKED_TEXT
            )
        for uid in failed:
            # These messages move to the end of the list, so that the next run tries the others first.
            del progress.missed_uids[uid]
            progress.missed_uids[uid] = None
        if summaries and mailbox.mailbox.recent == 0:
            await importer.clear_recent(mailbox.mailbox.id)

    def _record_missed(self, mailbox: "_MailboxCopy", failed: Mapping[int, str]) -> None:
        """Report messages that could not be copied, and record them for a retry."""
        for uid, reason in failed.items():
            self._report.add_problem(mailbox.format_place(uid), reason)
            mailbox.progress.missed_uids[uid] = None

    async def _delete_mailboxes(self) -> None:
        """Delete copied messages whose mailbox the other server no longer has, and the mailbox if it is then empty."""
        store, account = self._store, self._importer.account
        rows = {row.name: row for row in (await store.mailboxes.read_listing(account)).mailboxes}
        progress_store = PullProgressStore(store.annotations, account, self._report.path)
        for name in sorted(rows, reverse=True):
            row = rows[name]
            if row.id in self._pulled_mailboxes or name == INBOX or not await progress_store.is_from_source(row.id):
                continue
            progress = await progress_store.read_progress(row.id, None)
            local_uids = [pulled_message.local_uid for pulled_message in progress.messages.values()]
            if local_uids:
                _, uids = await store.messages.remove(row.id, sorted(local_uids), IMPORT_ACTOR)
                self._report.deleted += len(uids)
            remaining_count = (await store.mailboxes.find(account, name)).messages
            if (
                remaining_count == 0
                and row.special_use is None
                and not any(other.startswith(f"{name}/") for other in rows)
            ):
                await store.mailboxes.delete(account, name, IMPORT_ACTOR)
                del rows[name]
                self._report.add_remark(name, "it no longer exists there, and was deleted")

    async def _fetch_batches(
        self, to_pull: MailboxToPull, summaries: Sequence[RemoteMessageSummary]
    ) -> AsyncIterator[tuple[list[RemoteMessageSummary], FetchedMessages]]:
        """Yield batches of messages while the next batch is fetched, within the rate limit."""
        self._run.progress.add_expected(len(summaries))
        batches = list(split_batches(summaries, lambda summary: summary.size, _FETCH_OCTETS))
        fetching: Deferred[FetchedMessages] | None = None
        try:
            for batch, next_batch in zip_longest(batches, batches[1:]):
                fetched = await (self._fetch_batch(to_pull, batch) if fetching is None else fetching)
                fetching = None
                if next_batch is not None:
                    await self._limit_rate(sum(map(len, fetched.bodies.values())))
                    fetching = self._fetch_batch(to_pull, next_batch)
                yield batch, fetched
        finally:
            if fetching is not None:
                fetching.addErrback(lambda _: None)

    def _fetch_batch(
        self, to_pull: MailboxToPull, batch: Sequence[RemoteMessageSummary]
    ) -> "Deferred[FetchedMessages]":
        return self._run.threads.run(self._remote.fetch_messages, to_pull.remote, [summary.uid for summary in batch])

    async def _limit_rate(self, octets: int) -> None:
        self._fetched_octets += octets
        if self._options.rate is not None:
            ahead = self._fetched_octets / self._options.rate - (self._run.clock.seconds() - self._began)
            if ahead > 0:
                await aio.sleep(self._run.clock, ahead)

    async def _store_messages(
        self,
        mailbox: "_MailboxCopy",
        batch: Sequence[RemoteMessageSummary],
        raws: Mapping[int, bytes],
        present: dict[MessageFingerprint, list[int]],
        *,
        is_retry: bool,
    ) -> dict[int, str]:
        """Store the messages that the mailbox lacks; returns the reason for each UID that failed.

        Raises `OverQuota`.
        """
        report, importer, progress = self._report, self._importer, mailbox.progress
        fetched = [message for message in batch if message.uid in raws]
        examined = await self._run.threads.run(examine_all, [raws[message.uid] for message in fetched])
        new, summaries = [], []
        for message, facts in zip(fetched, examined, strict=True):
            remote_flags = format_settable_flags(message.flags)
            bits, words = flags.split_flags(remote_flags.split())
            uid = None
            if mailbox.keeps_uids:
                uid = mailbox.status.uid_next + LATE_UID_GAP if is_retry else message.uid
            foreign_message = ForeignMessage(
                examined=facts, internal_date=message.internal_date, flags=bits, keywords=words, uid=uid
            )
            uids = present.get(foreign_message.fingerprint)
            if uids:
                progress.messages[message.uid] = PulledMessage(uids.pop(0), remote_flags)
                report.known += 1
            else:
                new.append(foreign_message)
                summaries.append((message.uid, remote_flags))
        bodies = await importer.place_bodies(new)
        placed = [StorableMessage(mailbox.mailbox.id, *pair) for pair in zip(new, bodies, strict=True)]
        outcomes = await importer.store_messages(placed)
        self._run.progress.add_done(len(batch))
        failed = {}
        for foreign_message, (uid_there, remote_flags), outcome in zip(new, summaries, outcomes, strict=True):
            if isinstance(outcome, InsertedMessage):
                progress.messages[uid_there] = PulledMessage(outcome.uid, remote_flags)
                progress.local_uid_next = outcome.uid + 1
                report.messages += 1
                report.octets += len(foreign_message.examined.raw)
            else:
                failed[uid_there] = str(outcome)
        raise_over_quota(outcomes)
        return failed


@attrs.frozen
class _MailboxCopy:
    """A mailbox that is being copied: its state on both servers, and the progress."""

    to_pull: MailboxToPull
    mailbox: MailboxRow
    status: RemoteMailboxStatus
    progress: PullProgress
    progress_store: PullProgressStore
    keeps_uids: bool = attrs.field(kw_only=True)

    def format_place(self, uid: int) -> str:
        """Return the mailbox and UID of a message as text for the report."""
        return f"{decode_name(self.to_pull.remote)}, UID {uid}"


async def pull_accounts(
    run: BulkRun,
    users: Sequence[tuple[str, str]],
    server: RemoteAccount,
    options: PullOptions,
    *,
    every: float | None = None,
) -> bool:
    """Copy accounts, once or again after `every` seconds; returns whether there were no problems.

    `users` are pairs of the address here and the user name on the other server, which replaces that in `server`.
    """
    names = {f"{name} at {server.host}": name for _, name in users}
    accounts = [(address, f"{name} at {server.host}") for address, name in users]

    async def pull(report: AccountReport) -> None:
        try:
            await _pull_account(run, attrs.evolve(server, user=names[report.path]), options, report)
        except StoreStaysAway:
            raise
        except SoraError as error:
            # A server that is unavailable or rejects one user must not stop the copying of other accounts.
            report.add_problem(report.path, str(error))

    run = attrs.evolve(run, on_report=partial(_report_news, run.on_report, {}))
    while True:
        good = await run.run_for_all(accounts, pull)
        if every is None:
            return good
        await aio.sleep(run.clock, every)
        run.progress.restart()


def _report_news(
    on_report: Callable[[AccountReport], None], reported: dict[str, list[str]], report: AccountReport
) -> None:
    """Call `on_report` for the first report of an account, and for later ones with changes or new problems.

    `reported` has the last problems of each account.
    """
    before = reported.get(report.account)
    reported[report.account] = report.problems
    if before is None or report.messages or report.flagged or report.deleted or report.problems not in ([], before):
        on_report(report)


async def _pull_account(
    run: BulkRun, remote_account: RemoteAccount, options: PullOptions, report: AccountReport
) -> None:
    importer = run.make_importer(await provide_account(run.storage.store.accounts, report.account), options.size_max)
    remote = RemoteConnection(remote_account, message_max=options.size_max)
    try:
        await AccountPull(run, importer, remote, options, report).pull_account()
    finally:
        await run.threads.run(remote.close_for_good)
