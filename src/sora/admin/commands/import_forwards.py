"""`sora-admin forwards import`: creates the aliases, lists and forwards in a host's map of addresses."""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from itertools import batched, zip_longest
from typing import BinaryIO, Final

import attrs
import click

from sora import aio
from sora.admin.audit_rules import RECORDED_TEXT
from sora.admin.client.operation_caller import OperationCaller, OperationDeclined
from sora.admin.command_audit import get_command_record
from sora.admin.commands.accounts import warn_of_refused_domains
from sora.admin.commands.forwards import read_all_forwards
from sora.admin.invocation import REFUSED, Invocation, exit_refused, pass_invocation
from sora.admin.migration.account_import import ImportedDomains, PlannedAccounts
from sora.admin.parameters import domain_callback
from sora.admin.terminal import (
    TerminalProgress,
    TerminalTable,
    dry_run_option,
    json_option,
    print_json,
    print_note,
    print_text,
)
from sora.administration.account_files.passwd_file import SkippedPasswdLine
from sora.administration.operations.accounts import ALIASES_MAX, add_alias, list_account_summaries
from sora.administration.operations.domain_links import add_alias_domain, list_domain_links
from sora.administration.operations.forwards import set_forward
from sora.administration.operations.mail_rules import get_forward_ban
from sora.administration.operations.organisations import CountedOrganisation, get_organisation
from sora.administration.operations.profile_changes import update_profile
from sora.administration.parameters import PAGE_SIZE_MAX
from sora.app.wiring.forwards import make_forward_rules
from sora.core.accounts.account_states import AccountState
from sora.core.addressing.address import CATCH_ALL
from sora.core.addressing.senders import is_inside
from sora.core.errors import Impossible, NoSuchAccount, NotPermitted, SoraError
from sora.mail.delivery.forwards import ForwardRules
from sora.migration.addresses.map_file import AddressMap, MapEntry, read_address_map
from sora.migration.addresses.plan import (
    AddressHolder,
    AddressPlan,
    EntryKind,
    EntryResult,
    PresentAddresses,
    get_domain,
)

_CALLS_AT_ONCE: Final = 2
"""The entries of a domain wait for one lock, so further calls would only give it up and be repeated."""
_BATCH_MIN: Final = 20
"""Fewer aliases of one account are added faster one by one."""
_CREATED_KINDS: Final = {
    EntryKind.ALIAS: "aliases",
    EntryKind.LIST: "lists",
    EntryKind.FORWARD: "forwards",
    EntryKind.ALIAS_DOMAIN: "alias domains",
}


async def _read_holders(api: OperationCaller) -> dict[str, AddressHolder]:
    """Return the accounts and lists by each of their addresses."""
    holders: dict[str, AddressHolder] = {}
    after: str | None = ""
    while after is not None:
        page = await api(list_account_summaries, after=after, limit=PAGE_SIZE_MAX)
        after = page.next_after
        for one in (one for one in page.accounts if one.state is not AccountState.DELETED):
            holders |= dict.fromkeys((one.email, *one.aliases), AddressHolder(one.email, one.state, one.is_list))
    for forward in await read_all_forwards(api):
        if (holder := holders.get(forward.email)) is not None:
            holder.targets, holder.keep_copy, holder.depth = forward.targets, forward.keep_copy, 1
    return holders


def _batch_aliases(
    entries: Sequence[MapEntry], plan_entry: Callable[[MapEntry], EntryResult]
) -> list[list[Sequence[MapEntry]]]:
    """Return turns of batches. Each call reads all aliases of its account, so many of them are added together."""
    groups = defaultdict[str, list[MapEntry]](list)
    for entry in entries:
        account = ""
        with suppress(Impossible):
            account = result.targets[0] if (result := plan_entry(entry)).kind is EntryKind.ALIAS else ""
        groups[account].append(entry)
    many = {account for account, group in groups.items() if account and len(group) >= _BATCH_MIN}
    single: list[Sequence[MapEntry]] = [[one] for account in groups if account not in many for one in groups[account]]
    # The batches of one account would disturb each other.
    turns = zip_longest(*(batched(groups[account], ALIASES_MAX) for account in many))
    return [single, *(list(filter(None, turn)) for turn in turns)]


class _MapImport:
    """The import of one file, or its dry run."""

    def __init__(self, api: OperationCaller, address_map: AddressMap, *, dry_run: bool) -> None:
        self._api = api
        self._map = address_map
        self._is_dry_run = dry_run
        self._owners: dict[str, CountedOrganisation | None] = {}
        self._planned = PlannedAccounts()

    async def run(
        self, named: str | None, new_domains: Collection[str], rules: ForwardRules | None
    ) -> list[EntryResult]:
        """Return the results by their lines. `named` is the domain of `--domain`."""
        server = await self._read_server(named, new_domains, rules)
        own = {get_domain(entry.name) for entry in self._map.entries}.union([named or ""])
        walls = ImportedDomains({domain: row for domain, row in self._owners.items() if domain in own}, named)
        plan = AddressPlan(self._map, server)

        def plan_entry(entry: MapEntry) -> EntryResult:
            result = plan.plan_entry(entry)
            # An alias domain joins the organisation of its main domain.
            is_walled = result.kind in _CREATED_KINDS and result.kind is not EntryKind.ALIAS_DOMAIN
            if is_walled and (obstacle := walls.find_obstacle(entry.name)):
                raise Impossible(obstacle)
            return result

        async def import_entries(entries: Sequence[MapEntry]) -> None:
            try:
                await self._create(results := [plan_entry(entry) for entry in entries])
            except SoraError as error:
                if error.temporary:
                    raise
                if len(entries) == 1:
                    plan.leave_out(entries[0], str(error))
                else:
                    await aio.run_for_each(([entry] for entry in entries), import_entries, concurrency=1)
            else:
                for result in results:
                    plan.record(result)
            progress.show(len(plan.results))

        with TerminalProgress("entries", len(self._map.entries)) as progress:
            for entries in plan.iterate_rounds():
                for batches in _batch_aliases(entries, plan_entry):
                    await aio.run_for_each(batches, import_entries, concurrency=_CALLS_AT_ONCE)
        record = get_command_record()
        record.refusal, record.has_problems = None, any(one.kind.is_problem for one in plan.results)
        return sorted(await self._name_banned_targets(plan.results), key=lambda result: result.line)

    async def _read_server(
        self, named: str | None, new_domains: Collection[str], rules: ForwardRules | None
    ) -> PresentAddresses:
        holders, main_domains = await _read_holders(self._api), {}
        # Only the server's administrator may see the links.
        with suppress(NotPermitted, OperationDeclined):
            main_domains = {one.domain: one.main_domain for one in (await self._api(list_domain_links)).aliases}
        used = {*map(get_domain, holders), *main_domains}
        names = {get_domain(name) for one in self._map.entries for name in (one.name, one.bare_name, one.main_domain)}
        for domain in sorted(used.union(new_domains, (name for name in (*names, named or "") if "." in name))):
            self._owners[domain] = None
            with suppress(NoSuchAccount, NotPermitted, OperationDeclined):
                self._owners[domain] = await self._api(get_organisation, domain=domain)
        domains = {
            domain: row
            for domain, row in self._owners.items()
            if domain in used or domain in new_domains or (row and row.is_customer and not row.is_abandoned)
        }
        return PresentAddresses(holders=holders, domains=domains, main_domains=main_domains, rules=rules)

    async def _create(self, results: Sequence[EntryResult]) -> None:
        """Create one entry, or several aliases of one account."""
        result, address, targets = results[0], results[0].address, results[0].targets
        if self._is_dry_run:
            if result.kind is EntryKind.LIST and (owner := self._owners[get_domain(address)]) is not None:
                outcome = self._planned.add_account(result.line, address, owner, owner.accounts)
                if isinstance(outcome, SkippedPasswdLine):
                    raise Impossible(outcome.reason)
        elif len(results) > 1:
            await self._api(update_profile, email=targets[0], aliases=[one.address for one in results], new_domain=True)
        elif result.kind is EntryKind.ALIAS:
            await self._api(add_alias, email=targets[0], alias=address)
        elif result.kind is EntryKind.ALIAS_DOMAIN:
            await self._api(add_alias_domain, domain=get_domain(address), main_domain=targets[0])
        elif result.kind in _CREATED_KINDS:
            await self._api(set_forward, email=address, targets=targets, keep_copy=result.keep_copy, new_domain=True)

    async def _name_banned_targets(self, results: Sequence[EntryResult]) -> list[EntryResult]:
        """Return the results with a note on each new forward that leaves a domain despite its ban."""
        bans: dict[str, bool] = {}
        named = []
        for result in results:
            owner = self._owners.get(domain := get_domain(result.address))
            is_forward = result.kind in (EntryKind.LIST, EntryKind.FORWARD)
            leaves = is_forward and owner and not all(is_inside(one, owner.all_domains) for one in result.targets)
            if leaves and domain not in bans:
                bans[domain] = False
                with suppress(Impossible, NoSuchAccount):
                    bans[domain] = (await self._api(get_forward_ban, domain=domain)).forbidden
            note = f"it leads outside despite the ban of {domain}, because an administrator has set it"
            named.append(attrs.evolve(result, reason=note) if leaves and bans[domain] else result)
        return named


def _print_results(file_name: str, results: Sequence[EntryResult], *, dry_run: bool) -> None:
    counts = Counter(result.kind for result in results)
    if dry_run:
        TerminalTable("address", "kind", "targets").add_rows(
            (one.address, one.kind.value + ", keeps a copy" * one.keep_copy, ", ".join(one.targets))
            for one in results
            if one.kind in _CREATED_KINDS
        )
    for one in (one for one in results if one.reason):
        verdict = "left out: " * (one.kind in (EntryKind.LEFT_OUT, EntryKind.INACTIVE))
        print_text(f"{file_name}:{one.line}: {one.address}: {verdict}{one.reason}", err=True)
    created = ", ".join(f"{counts[kind]} {name}" for kind, name in _CREATED_KINDS.items())
    print_text(
        f"{created} {'could be ' * dry_run}created; {counts[EntryKind.UNCHANGED]} entries unchanged, "
        f"{counts[EntryKind.DIFFERENT]} different, {counts[EntryKind.LEFT_OUT] + counts[EntryKind.INACTIVE]} left out"
    )


def _list_notes(created: Sequence[EntryResult]) -> list[str]:
    """Return in what the new addresses differ from Postfix's."""
    notes = []
    if any(one.kind in (EntryKind.ALIAS, EntryKind.ALIAS_DOMAIN) for one in created):
        notes.append("an alias lets its holder send from it, and sign in with it")
    for one in (one for one in created if one.address.startswith(f"{CATCH_ALL}@")):
        if one.kind is not EntryKind.ALIAS_DOMAIN:
            sending = f"; {one.targets[0]} can send from all other addresses" * (one.kind is EntryKind.ALIAS)
            notes.append(f"beside the catch-all {one.address}, accounts keep their mail, unlike in Postfix{sending}")
    return notes


@click.command(name="import")
@click.argument("file", type=click.File("rb"))
@click.option("--domain", callback=domain_callback, help="The domain of names without one, as in /etc/aliases.")
@click.option(
    "--new-domain",
    "new_domains",
    multiple=True,
    callback=domain_callback,
    metavar="DOMAIN",
    help="Also import this domain, which the server does not have yet (repeatable).",
)
@click.option("--encoding", help="The encoding, if not UTF-8 or UTF-16: cp1252, latin-1.", type=RECORDED_TEXT)
@dry_run_option
@json_option
@pass_invocation
def import_forwards(
    invocation: Invocation,
    /,
    *,
    file: BinaryIO,
    domain: str | None,
    new_domains: tuple[str, ...],
    encoding: str | None,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Create aliases, lists and forwards from FILE, a map of addresses (- is standard input).

    FILE is Postfix's virtual, /etc/aliases, or a CSV table with the columns address, goto and perhaps active. The
    accounts must exist. Nothing is replaced, so the command can be repeated. An entry is imported whole or not at all;
    the exit code is 1 if an active one is left out, or differs from what exists.
    """
    file_name = getattr(file, "name", "<stdin>")
    try:
        address_map = read_address_map(file.read(), domain=domain, encoding=encoding)
    except ValueError as error:
        exit_refused(f"{file_name} {error}")
    configuration = invocation.load_configuration()
    rules = None if configuration.admin_cli.addr else make_forward_rules(configuration)
    results = invocation.run_with_api(
        lambda api: _MapImport(api, address_map, dry_run=dry_run).run(domain, new_domains, rules), is_heavy=True
    )
    created = [result for result in results if result.kind in _CREATED_KINDS]
    notes = _list_notes(created) + [f"not imported: {', '.join(address_map.ignored)}"] * bool(address_map.ignored)
    if as_json:
        print_json({"dry_run": dry_run, "entries": results, "notes": notes})
    else:
        _print_results(file_name, results, dry_run=dry_run)
        for note in notes:
            print_note(note)
    warn_of_refused_domains(sorted({get_domain(one.address): one.address for one in created}.values()))
    if any(result.kind.is_problem for result in results):
        raise SystemExit(REFUSED)
