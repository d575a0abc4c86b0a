"""Runs a rebuild: surveys the object store, then rebuilds accounts, `jobs` at a time."""

from collections.abc import Callable, Container, Sequence
from typing import Final

import attrs

from sora import aio
from sora.admin import terminal
from sora.admin.migration.bulk_run import BulkRun
from sora.admin.rebuild.account import AccountRebuild
from sora.admin.rebuild.mailboxes import MailboxRebuilder
from sora.admin.rebuild.other_cells import OtherCellFinder
from sora.admin.rebuild.stray_bodies import StrayBodyRestorer
from sora.admin.rebuild.tools import RebuildTools
from sora.core.errors import OverQuota, SoraError
from sora.core.ids import PermanentId
from sora.mail import catalogue
from sora.mail.account_report import AccountReport
from sora.mail.account_settings import list_missing_members
from sora.mail.catalogue_mark import CatalogueMark
from sora.mail.catalogue_supplements import SUPPLEMENTS_PART
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.rebuild.address_review import RECORD_ADVICE, AddressReview, finish_review
from sora.mail.rebuild.given_up_addresses import GivenUpAddressMarker
from sora.mail.rebuild.heirs import read_heir
from sora.mail.rebuild.lost_keys import LostKeyObjectStore
from sora.mail.rebuild.plan import PlannedAccount, RebuildPlan
from sora.mail.rebuild.survey import ObjectSurvey
from sora.mail.rebuild.survey_findings import SurveyFindings
from sora.storage.disk.file_threads import FileThreads
from sora.storage.interfaces.account_parts import CELL_DATA, list_lost_parts
from sora.storage.interfaces.accounts import AccountRow, AccountStatus
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.seal import SealingKeyMissing

LATER_CHANGES: Final = (
    "later flags, moves, deletions and names of mailboxes",
    "later changes of settings, passwords, rights, scripts and contacts",
    "later mail that was deleted again, or that waited to be sent",
    "passwords and rights of later accounts",
)
"""What a database that was set back does not get back."""
UNRECORDED_ADDRESSES: Final = "later changes of addresses: repeat them before you let mail in"
"""Without the catalogue of the lost time, nothing tells that an address had passed to another person."""
UNCATALOGUED: Final = "mail that was not uploaded yet, and copies and changes of addresses of the last minute"
"""Neither labels nor supplements prove this. It is lost unless the catalogue was written after the last change."""
_MISSING_ADVICE: Final = (
    "no mail was brought in. If the bucket is being copied, wait for the copy, and run `sora-admin import-s3`."
    " If these objects are lost for good, or were never written, add `--accept-missing-parts`"
)
_UNREADABLE_ADVICE: Final = f"no mail was brought in, and all new mail waits. {RECORD_ADVICE}"
_LOST_MARK_WARNING: Final = (
    "the mark of the catalogue is lost, so the database counts as set back. If the whole catalogue is lost,"
    " deleted mail and purged accounts may have returned: look at `sora-admin accounts list`"
)


@attrs.frozen(kw_only=True)
class RebuildOptions:
    """The options of the command."""

    only: frozenset[str] = frozenset()
    """The main addresses of the accounts to rebuild. Empty: all accounts."""
    folder: str
    """The mailbox for messages whose former mailbox is unknown."""
    owner: str | None = None
    """The account that gets messages without a known owner."""
    dry_run: bool = False
    accepts_missing_parts: bool = False
    """Whether to do without the parts of the catalogue that the object store lacks."""
    earlier_objects: Container[str] = frozenset()
    """The objects of the backup that was restored."""
    on_problem: Callable[[str], None] = lambda _: None
    """Called with each problem that is in no account's report."""


@attrs.define
class RebuildTotals:
    """The totals of a run."""

    objects: int = 0
    accounts: int = 0
    messages: int = 0
    lost: int = 0
    """Messages whose bodies are not in the object store."""
    deleted: int = 0
    """Bodies that had been deleted from all accounts."""
    recovered: int = 0
    """Messages whose former mailbox is unknown."""
    unclaimed: int = 0
    """Bodies for which no account was found."""
    complete: bool = True
    """Whether repeating the command would achieve nothing more."""
    problems: list[str] = attrs.Factory(list)
    notices: list[str] = attrs.Factory(list)
    """What needs the operator's attention, although the object store has nothing more to give."""
    not_restored: list[str] = attrs.Factory(lambda: [*list_lost_parts(by_rebuild=True), *CELL_DATA])


async def run_rebuild(run: BulkRun, options: RebuildOptions) -> RebuildTotals:
    """Rebuild everything that the database lacks."""
    store, objects = run.storage.store, run.storage.objects
    cataloguer, mark = CatalogueWriter(store, objects, needs_mark=True), CatalogueMark(store, objects, needs_mark=True)
    uses_mark, warnings = run.configuration.catalogue.enabled and not options.dry_run, []
    try:
        if uses_mark and options.accepts_missing_parts and await mark.give_up_unreadable_mark():
            warnings.append(_LOST_MARK_WARNING)
        # Servers defer all mail while the database is new, which its first mark would end.
        is_new = uses_mark and await mark.has_replaced_lost_database(await cataloguer.read_origin())
        if uses_mark and not is_new:
            await cataloguer.confirm_origin()
        if not (options.dry_run or options.only):
            await _expect_later_mail(store)
        if options.accepts_missing_parts and not options.dry_run:
            # This comes first, so that new mail flows again even if no later mail can be read.
            warnings += await AddressReview(store, objects, run.clock).review_addresses(accepts_missing_parts=True)
        total = await _survey_and_rebuild(run, options, cataloguer, is_new=is_new)
    except SoraError as error:
        # A repetition would not find these again.
        for warning in warnings:
            options.on_problem(warning)
        if isinstance(error, SealingKeyMissing):
            raise SealingKeyMissing(f"{error}: {await _advise_on_missing_key(store)}") from None
        raise
    total.notices = list(dict.fromkeys([*warnings, *total.notices]))
    return total


async def _expect_later_mail(store: MailStore) -> None:
    """Take back the choice of `--without-later-mail`, so that the mail is kept until this import is complete."""
    lost = (await store.catalogue.identify_database()).lost_time
    if lost is not None and lost.declined_since is not None:
        await store.catalogue.set_later_mail_declined(is_declined=False)


async def _advise_on_missing_key(store: MailStore) -> str:
    origin = await store.catalogue.identify_database()
    if origin.needs_review or (origin.mark and await store.catalogue.may_be_copy()):
        return f"all new mail waits. {RECORD_ADVICE}"
    return "put that key into `storage.sealing.keys`. To go on without it, `import-s3` needs `--accept-missing-parts`"


async def _survey_and_rebuild(
    run: BulkRun, options: RebuildOptions, cataloguer: CatalogueWriter, *, is_new: bool
) -> RebuildTotals:
    """`is_new`: the database is empty, and has replaced a lost one."""
    origin = await cataloguer.read_origin()
    storage, plan, alone = run.storage, RebuildPlan(), FileThreads(run.clock, 1, "plan")
    objects = LostKeyObjectStore(storage.objects) if options.accepts_missing_parts else storage.objects
    try:
        with terminal.TerminalProgress("looking at objects") as looking:
            survey = ObjectSurvey(
                plan,
                objects,
                storage.store,
                alone.run,
                origin=origin,
                earlier_objects=options.earlier_objects,
                accepts_missing_parts=options.accepts_missing_parts,
                interval=run.configuration.catalogue.interval,
                show_progress=looking.show,
            )
            survey_result = await survey.survey_objects()
        if refusals := _list_refusals(survey_result, options, is_mail_held=is_new or origin.needs_review):
            return _refuse_rebuild(refusals, options)
        if is_new:
            planned = await alone.run(plan.list_accounts)
            awaited = [address for account in planned for address in account.last_addresses]
            await storage.store.catalogue.set_awaited_addresses(awaited)
            await cataloguer.confirm_origin()
        if not (options.dry_run or survey.late_objects.has_list):
            # A repetition skips the mailboxes that this run finishes, also if the run is killed or incomplete.
            await survey.late_objects.write_list(objects)
        tools = RebuildTools(
            store=storage.store,
            objects=objects,
            appender=run.make_appender(),
            plan=plan,
            # The progress of an earlier rebuild may have come back with the database.
            source=survey_result.source + ("" if origin.lost_time is None else f" to {origin.name}"),
            has_several_sources=" " in survey_result.source,
            is_own_source=survey_result.source == origin.name,
            run_in_plan_thread=alone.run,
            run_examination=run.workers.run if survey_result.objects > run.workers.count * 100 else run.threads.run,
            progress=run.progress,
            began=origin.since,
            catalogued_since=min(origin.since, survey_result.since),
            now=run.clock.seconds(),
            lost_time=origin.lost_time,
            is_plan_whole=not survey_result.unreadable,
            has_unreadable_account=survey_result.has_unreadable_account,
        )
        total, unclaimed = await _rebuild_all(run, tools, survey_result, options)
        is_whole_run = not options.only and not options.dry_run
        if is_whole_run and origin.lost_time is not None:
            await finish_review(storage.store, await alone.run(plan.list_accounts))
        if total.complete and is_whole_run:
            await _keep_unclaimed(tools, survey_result, unclaimed)
            if survey.late_objects.has_list:
                await survey.late_objects.write_list(objects)
            writes = origin.lost_time is None or run.configuration.catalogue.enabled
            await _renew_catalogue(tools, cataloguer, survey_result, writes=writes)
            if origin.lost_time is not None:
                await storage.store.catalogue.forget_lost_time()
            else:
                await storage.store.catalogue.set_awaited_addresses(())
        total.unclaimed, total.complete = len(unclaimed), total.complete and not unclaimed
        if origin.lost_time is not None:
            total.not_restored = list(LATER_CHANGES)
            if survey_result.source in ("", origin.name):
                total.not_restored.append(UNRECORDED_ADDRESSES)
        if not survey_result.listing.is_final:
            total.not_restored.append(UNCATALOGUED)
        return total
    finally:
        alone.stop()
        plan.close()


def _list_refusals(findings: SurveyFindings, options: RebuildOptions, *, is_mail_held: bool) -> list[str]:
    """Return the objects of the catalogue because of which a run must write nothing, and then what to do."""
    if findings.refusals:
        return [*findings.refusals, _MISSING_ADVICE]
    if is_mail_held and findings.has_unreadable_account and not options.accepts_missing_parts:
        # The addresses of that account are unknown, so its mail waits only as long as all mail does.
        return [*findings.unreadable, _UNREADABLE_ADVICE]
    return []


def _refuse_rebuild(refusals: list[str], options: RebuildOptions) -> RebuildTotals:
    """Return the result of a run that has written nothing."""
    total = RebuildTotals(complete=False, problems=refusals)
    for problem in total.problems:
        options.on_problem(problem)
    return total


async def _rebuild_all(
    run: BulkRun, tools: RebuildTools, findings: SurveyFindings, options: RebuildOptions
) -> tuple[RebuildTotals, list[str]]:
    """Return the totals without the bodies that have no known owner, and the keys of these."""
    # An object may be unreadable only for lack of its sealing key, so the earlier catalogues must stay.
    is_settled = not (findings.disputes or findings.unreadable)
    total = RebuildTotals(objects=findings.objects, deleted=findings.deleted_count, complete=is_settled)

    def add_problems(*problems: str) -> None:
        for problem in problems:
            total.problems.append(problem)
            options.on_problem(problem)

    add_problems(*findings.unreadable, *findings.disputes)
    total.notices += findings.notices
    planned: list[PlannedAccount] = [
        account
        for account in await tools.run_in_plan_thread(tools.plan.list_accounts)
        if not options.only or account.address in options.only
    ]
    for address in options.only - {account.address for account in planned}:
        add_problems(f"{address}: the object store knows no such account")
    strays = 0 if options.only else await tools.run_in_plan_thread(tools.plan.count_strays)
    tools.progress.add_expected(strays)
    for account in planned:
        counts = await tools.run_in_plan_thread(tools.plan.count_messages, account.owner)
        tools.progress.add_expected(sum(counts[::2]))

    cells = OtherCellFinder(run, tools)
    marker = GivenUpAddressMarker(
        tools.store.accounts,
        tools.plan,
        tools.run_in_plan_thread,
        tools.lost_time,
        cells.find_accounts,
        findings.listing.are_records_listed,
    )
    total.notices += [] if options.dry_run or tools.is_database_intact else await marker.review_accounts(planned)
    add_problems(*marker.unchecked.values())
    total.complete = total.complete and not marker.unchecked

    def add_report(report: AccountReport) -> None:
        tools.progress.clear_line()
        total.accounts += 1
        total.messages += report.messages
        run.on_report(report)
        prefix = f"{report.account}: "
        total.problems += [prefix + problem.removeprefix(prefix) for problem in report.problems]

    async def make(account: PlannedAccount) -> None:
        report = AccountReport(account.address, "the object store")
        count, octets, lost_count = await tools.run_in_plan_thread(tools.plan.count_messages, account.owner)
        total.lost += lost_count
        if options.dry_run:
            report.messages, report.octets = count, octets
            report.mailboxes = len(await tools.run_in_plan_thread(tools.plan.list_mailboxes, account.owner))
        elif not await _rebuild_account(cells, account, report, options.folder):
            total.complete = False
        add_report(report)

    # An account that has lost its address may have an heir, which must exist by then.
    for has_address in (True, False):
        await aio.run_for_each([one for one in planned if one.has_address == has_address], make, concurrency=run.jobs)
    for late in await _retry_absent_accounts(cells, tools, options):
        total.complete = total.complete and not late.problems
        add_report(late)
    total.notices += await _complete_lists(tools)
    if options.dry_run or not strays:
        total.recovered, total.complete = strays, total.complete and not tools.unreadable_bodies
        return total, []
    report = AccountReport(options.folder, "the object store")
    owner = None if options.owner is None else await tools.store.accounts.read_account(options.owner)
    work = StrayBodyRestorer(tools, report, options.folder, owner)
    await work.restore_all()
    tools.progress.clear_line()
    total.recovered = report.messages
    total.complete = total.complete and not tools.unreadable_bodies and not work.is_quota_full
    add_problems(*report.problems)
    return total, work.unclaimed


async def _complete_lists(tools: RebuildTools) -> list[str]:
    """Adapt the lists once all accounts are here, and return a notice for each missing member."""
    notices = []
    for row in filter(None, tools.accounts.values()):
        if row.permanent_id not in tools.tools_of_other_cells:
            await _pass_memberships_to_heirs(tools, row)
            notices += [f"{row.address}: {problem}" for problem in await list_missing_members(tools.store, row.id)]
    return notices


async def _pass_memberships_to_heirs(tools: RebuildTools, row: AccountRow) -> None:
    """Let an account's forward lead to the accounts that were created in advance for its members."""
    accounts = tools.store.accounts
    if (forward := await accounts.find_forward(row.id)) is None:
        return
    targets = []
    for target in forward.targets:
        if target.permanent_id and not target.is_group and target.account is None:
            heir = await read_heir(tools.objects, target.permanent_id)
            if heir is not None and await accounts.find_account(heir) is not None:
                target = attrs.evolve(target, permanent_id=heir)
        targets.append(target)
    if tuple(targets) != forward.targets:
        await accounts.set_forward(row.id, attrs.evolve(forward, targets=tuple(targets)))


async def _rebuild_account(cells: OtherCellFinder, account: PlannedAccount, report: AccountReport, folder: str) -> bool:
    """Rebuild an account; returns whether it was completed."""
    try:
        tools = await cells.find_tools(account.owner)
        for notice in await cells.pass_awaited_addresses(account, tools):
            report.add_problem(report.account, notice)
        await AccountRebuild(tools, account, report).rebuild_account()
        if (row := tools.accounts[account.owner]) is not None:
            await MailboxRebuilder(tools, account, row, report).retry_missing_messages(folder)
    except SoraError as error:
        if error.temporary and not isinstance(error, OverQuota):
            raise
        report.add_problem(report.account, str(error))
        return False
    return account.owner not in tools.unfinished


async def _retry_absent_accounts(
    cells: OtherCellFinder, tools: RebuildTools, options: RebuildOptions
) -> list[AccountReport]:
    """Give late bodies to the accounts that this cell's catalogue no longer has, and return their reports."""
    if options.only or options.dry_run:
        return []
    reports = []
    for prefix in await tools.run_in_plan_thread(tools.plan.list_missing_prefixes):
        owner = PermanentId(prefix.removeprefix(catalogue.MISSING_PREFIX))
        if owner not in tools.accounts and (report := await _retry_in_other_cell(cells, owner, options.folder)):
            reports.append(report)
    return reports


async def _retry_in_other_cell(cells: OtherCellFinder, owner: PermanentId, folder: str) -> AccountReport | None:
    """Give late bodies to an account; returns None if no other cell serves it."""
    report = AccountReport(owner, "the object store")
    try:
        tools = await cells.find_tools(owner)
        if not tools.other_cell or (row := await tools.store.accounts.find_account(owner)) is None:
            return None
        report = AccountReport(row.address, "the object store")
        planned = PlannedAccount(owner, row.address, (), has_address=True, at=0.0)
        await MailboxRebuilder(tools, planned, row, report).retry_missing_messages(folder)
    except SoraError as error:
        if error.temporary and not isinstance(error, OverQuota):
            raise
        report.add_problem(report.account, str(error))
    return report


async def _keep_unclaimed(tools: RebuildTools, findings: SurveyFindings, keys: Sequence[str]) -> None:
    """Keep bodies without a known owner for `--recovery-account`. By the new catalogue they would count as deleted."""
    if keys:
        await tools.objects.put(catalogue.UNCLAIMED_KEY, "\n".join(keys).encode())
    elif findings.unclaimed:
        await tools.objects.delete([catalogue.UNCLAIMED_KEY])


async def _renew_catalogue(
    tools: RebuildTools, cataloguer: CatalogueWriter, findings: SurveyFindings, *, writes: bool
) -> None:
    """Write the catalogue of this database, and delete those of lost databases. What was deleted there stays so."""
    lost = findings.listing.list_replaced()
    if not lost and not (tools.lost_time and findings.listing.list_catalogued()):
        return
    if writes:
        cataloguer.assume_no_lost_time()
        await cataloguer.write_all_accounts()
    replaced = [owner for owner, row in tools.accounts.items() if row is None or row.permanent_id != owner]
    for owner in (*replaced, *await tools.run_in_plan_thread(tools.plan.list_deleted)):
        row = await tools.store.accounts.find_account(owner)
        if row is None:
            await cataloguer.mark_purged(owner)
        elif row.status is AccountStatus.DELETED:
            await cataloguer.mark_gone(owner)
    for owner in tools.tools_of_other_cells if lost else ():
        # Its mail is in its cell now. No record here will tell which of its labels are those of deleted messages.
        await cataloguer.outdate_labels(owner)
    await tools.objects.put(catalogue.SINCE_KEY, str(findings.since).encode())
    for name in lost:
        # Its mark stays, for the day on which a dump of it is loaded again.
        await tools.objects.put(catalogue.make_retirement_key(name), b"")
        for part in ("whole", "accounts/", "messages/", SUPPLEMENTS_PART):
            await cataloguer.delete_objects(f"{catalogue.PREFIX}{name}/{part}")
        await tools.objects.delete([catalogue.make_retirement_key(name)])
