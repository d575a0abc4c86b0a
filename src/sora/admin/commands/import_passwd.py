"""`sora-admin accounts import-passwd`: imports users and their passwords from a passwd-file of Dovecot."""

from collections import Counter
from collections.abc import Iterable
from typing import Any, BinaryIO

import click

from sora.admin.audit_rules import RECORDED_TEXT
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.migration.account_import import (
    CREATED,
    REPLACED,
    RESTRICTED,
    AccountFileImport,
    ExistingAccount,
    PlannedAccounts,
    read_imported_domains,
    skip_existing_account,
)
from sora.admin.parameters import domain_callback
from sora.admin.terminal import dry_run_option, json_option
from sora.administration.account_files.passwd_file import PasswdUser, SkippedPasswdLine, read_passwd_file
from sora.app.command_storage import CommandStorage
from sora.core.accounts.organisation_states import describe_owner_choice
from sora.core.errors import AccountExists, LimitReached, NoSuchAccount
from sora.protocols.sasl.passwords import find_scram_keys
from sora.storage.interfaces.accounts import AccountStatus, describe_taken_address


async def _find_owner_doubts(storage: CommandStorage, users: Iterable[PasswdUser]) -> dict[str, str]:
    """Return a refusal for each domain whose former owner could open the new accounts."""
    doubts = {}
    for domain in {user.address.rpartition("@")[2] for user in users}:
        organisation = await storage.store.domains.find_organisation(domain)
        if organisation is not None and organisation.is_abandoned:
            doubts[domain] = f"{domain} has no accounts, but may have a former owner. {describe_owner_choice(domain)}"
    return doubts


async def _plan_user(
    storage: CommandStorage, planned: PlannedAccounts, replace: bool, user: PasswdUser
) -> str | SkippedPasswdLine:
    """Return the expected result of `_import_user` without changing anything."""
    from sora.mail.address_directory import read_holder

    try:
        account = await read_holder(storage.store.accounts, user.address)
    except NoSuchAccount:
        organisation = await storage.store.domains.find_organisation(user.address)
        if organisation is None or organisation.max_accounts is None:
            return CREATED
        existing = await storage.store.domains.count_accounts(organisation.domains[0])
        return planned.add_account(user.line, user.address, organisation, existing)
    if account.address != user.address or account.status is AccountStatus.DELETED:
        return SkippedPasswdLine(
            user.line, user.address, describe_taken_address(user.address, account.address, account.status)
        )
    return REPLACED if replace and user.hash else skip_existing_account(user.line, user.address)


async def _lock_existing_account(
    storage: CommandStorage, importing: AccountFileImport[PasswdUser], user: PasswdUser, *, replace: bool, dry_run: bool
) -> bool | SkippedPasswdLine:
    """Suspend the account of a locked user, and return as `AccountFileImport.plan_restriction`."""
    from sora.mail.address_directory import read_holder
    from sora.mail.delivery.forwards import list_outside_targets

    try:
        row = await read_holder(storage.store.accounts, user.address)
    except NoSuchAccount:
        return False
    if row.address != user.address or row.status is AccountStatus.DELETED:
        return False
    facts = (await storage.store.access.read_facts([row.id]))[row.id]
    account = ExistingAccount(
        state=row.state,
        protocols_off=row.protocols_off,
        has_moved=bool(facts.last_sign_in or row.moved_at),
        forwards_outside=bool(facts.forward and list_outside_targets(facts.forward, facts.own_domains)),
    )
    result = importing.plan_restriction(user.line, user.address, account, suspends=True, replace=replace)
    if result is True and not dry_run:
        await storage.store.accounts.set_status(row.id, AccountStatus.SUSPENDED)
    return result


async def _import_user(storage: CommandStorage, replace: bool, user: PasswdUser) -> str | SkippedPasswdLine:
    """Create an account with its mailboxes in one step, or replace the password of an existing one if requested."""
    from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES

    accounts = storage.store.accounts
    password: dict[str, Any] = {"scram": user.hash and find_scram_keys(user.hash), "networks": user.networks}
    try:
        if user.is_locked:
            # The password comes last, so that an interruption leaves no open account.
            account = await accounts.create(user.address, None, DEFAULT_MAILBOXES)
            await accounts.set_status(account, AccountStatus.SUSPENDED)
            await accounts.set_password(account, user.hash, **password)
        else:
            await accounts.create(user.address, user.hash, DEFAULT_MAILBOXES, **password)
    except LimitReached as error:
        return SkippedPasswdLine(user.line, user.address, str(error))
    except AccountExists as error:
        login = await accounts.find_login_account(user.address)
        if login is None or login.address != user.address or login.status is AccountStatus.DELETED:
            return SkippedPasswdLine(user.line, user.address, str(error))
        if not (replace and user.hash):
            return skip_existing_account(user.line, user.address)
        main = login.main_credential
        # A new password ends the account's sign-ins.
        if main is None or (main.hash, main.networks) != (user.hash, tuple(user.networks)):
            await accounts.set_password(login.account, user.hash, **password)
        return REPLACED
    return CREATED


@click.command(name="import-passwd")
@click.argument("file", type=click.File("rb"))
@click.option("--domain", callback=domain_callback, help="The domain of users that the file names without one.")
@click.option(
    "--scheme",
    default="CRYPT",
    show_default=True,
    help="The hash scheme of passwords that name none.",
    type=RECORDED_TEXT,
)
@click.option("--replace-passwords", "replace", is_flag=True, help="Give existing accounts the passwords and locks.")
@dry_run_option
@json_option
@pass_invocation
def import_passwd(
    invocation: Invocation,
    *,
    file: BinaryIO,
    domain: str | None,
    scheme: str,
    replace: bool,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Create accounts with their passwords from FILE, a passwd-file of Dovecot (- is standard input).

    A locked user becomes a suspended account. Accounts that exist stay unchanged. Skipped lines are printed with the
    reason; the exit code is 1 if a line was skipped for another reason, or needs your attention.
    """
    importing = AccountFileImport(file, read_passwd_file(file, scheme=scheme, domain=domain), dry_run=dry_run)

    async def work(storage: CommandStorage, _: object) -> None:
        doubts = await _find_owner_doubts(storage, importing.rows)
        planned = PlannedAccounts()
        addresses = [user.address for user in importing.rows]
        domains = await read_imported_domains(storage.store.domains.find_organisation, addresses, domain)

        async def take_user(user: PasswdUser) -> str | SkippedPasswdLine:
            if doubt := doubts.get(user.address.rpartition("@")[2]):
                return SkippedPasswdLine(user.line, user.address, doubt)
            obstacle = domains.find_obstacle(user.address)
            if obstacle and await storage.store.accounts.locate_address(user.address) is None:
                return SkippedPasswdLine(user.line, user.address, obstacle)
            locked = user.is_locked and await _lock_existing_account(
                storage, importing, user, replace=replace, dry_run=dry_run
            )
            if isinstance(locked, SkippedPasswdLine):
                return locked
            if locked and user.hash is None:
                return RESTRICTED
            return await (
                _plan_user(storage, planned, replace, user) if dry_run else _import_user(storage, replace, user)
            )

        await importing.take_rows(take_user)

    importing.run(lambda: invocation.run_with_storage(work))
    ignored = Counter(name for user in importing.rows for name in user.ignored)
    names = [f"{name} ({count})" for name, count in sorted(ignored.items())]
    importing.finish(as_json=as_json, ignored=names, ignored_fields=ignored)
