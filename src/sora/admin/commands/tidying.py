"""`sora-admin messages move`, `delete` and `undo`: act on what `messages search` finds in one mailbox."""

import sys
from collections.abc import Awaitable, Callable
from typing import Any

import attrs
import click

from sora.admin.audit_rules import RECORDED_TEXT
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.commands.accounts import iterate_accounts
from sora.admin.commands.search import add_message_conditions
from sora.admin.invocation import REFUSED, Invocation, exit_refused, pass_invocation
from sora.admin.parameters import add_account_argument, domain_callback
from sora.admin.terminal import (
    TerminalTable,
    confirm,
    dry_run_option,
    format_count,
    format_octets,
    format_time,
    json_option,
    make_visible,
    print_json,
    print_note,
    print_text,
    yes_option,
)
from sora.administration.operations.tidying import (
    FinishedRun,
    RunPreview,
    delete_chosen_messages,
    make_run_id,
    move_chosen_messages,
    preview_run,
    undo_run,
)
from sora.core.errors import NoSuchMailbox, SoraError

_domain_option = click.option("--domain", callback=domain_callback, help="Each account of this domain, instead of one.")
_mailbox_option = click.option(
    "--mailbox", required=True, type=RECORDED_TEXT, help="The mailbox, by its name or its special use: \\Trash."
)


@attrs.frozen
class TidiedAccount(FinishedRun):
    """What a run, or its undoing, has done in one account."""

    email: str


@attrs.frozen
class PreviewedAccount(RunPreview):
    """What a run would take in one account."""

    email: str


class _AccountRound:
    """Makes calls for one account, or for each one of a domain. There, an account that fails stops no other."""

    def __init__(self, account: str | None, domain: str | None) -> None:
        self._account, self._domain = account, domain
        self.has_failed = False

    @property
    def option(self) -> str:
        """The words by which a further command names the same accounts."""
        return f"--email {self._account}" if self._domain is None else f"--domain {self._domain}"

    async def list_addresses(self, api: OperationCaller) -> list[str]:
        if self._account is not None:
            return [self._account]
        listed = [one async for page in iterate_accounts(api, self._domain) for one in page]
        # The address of the owner of public folders is in brackets.
        if not (addresses := [one.email for one in listed if one.status.value != "deleted" and one.email[0] != "("]):
            exit_refused(f"{self._domain} has no accounts")
        return addresses

    async def call_each[T](self, addresses: list[str], call: Callable[[str], Awaitable[T]]) -> dict[str, T]:
        """Return the answers by address. In a domain, accounts without the mailbox are left out."""
        answers, lacking = {}, 0
        for address in addresses:
            try:
                answers[address] = await call(address)
            except SoraError as error:
                if self._domain is None:
                    raise
                if isinstance(error, NoSuchMailbox):
                    lacking += 1
                else:
                    self.has_failed = True
                    print_note(f"{address}: {error}")
        if lacking:
            self.has_failed |= not answers
            print_note(f"left out, because they lack the mailbox: {format_count(lacking, 'account')}")
        return answers

    def print_results(self, done: dict[str, FinishedRun], verb: str, *, as_json: bool) -> int:
        """Print what has happened, and return the number of messages."""
        changed = [TidiedAccount(one.run, one.messages, email) for email, one in done.items() if one.messages]
        for one in changed:
            print_json(one) if as_json else print_text(f"{verb} {format_count(one.messages, 'message')} of {one.email}")
        return sum(one.messages for one in changed)


def _print_preview(email: str, preview: RunPreview) -> None:
    period = f"{format_time(preview.first_arrived_at, '')} to {format_time(preview.last_arrived_at, '')}"
    amount = f"{format_count(preview.messages, 'message')}, {format_octets(preview.size)}"
    print_text(make_visible(f"{email}, {preview.mailbox}: {amount}, arrived {period}"), bold=True)
    TerminalTable("", "", right=(0,)).add_rows(
        (f"    {one.messages}", one.email or "no sender") for one in preview.senders
    )
    for verb, readers in (("gain", preview.gaining_readers), ("lose", preview.losing_readers)):
        if readers:
            print_text(make_visible(f"  readers who {verb} them: {', '.join(readers)}"))


async def _preview_and_run(
    api: OperationCaller, accounts: _AccountRound, chosen: dict[str, Any], *, dry_run: bool, yes: bool, as_json: bool
) -> None:
    addresses, run, into = await accounts.list_addresses(api), make_run_id(), chosen.get("into")
    previews = await accounts.call_each(addresses, lambda email: api(preview_run, email=email, **chosen))
    previews = {email: preview for email, preview in previews.items() if preview.messages}
    for email, preview in previews.items():
        if not as_json:
            _print_preview(email, preview)
        elif dry_run:
            print_json(PreviewedAccount(**attrs.asdict(preview, recurse=False), email=email))
    if not previews:
        print_note("no message was found")
    elif not dry_run:
        what = format_count(sum(preview.messages for preview in previews.values()), "message")
        confirm(f"Delete {what}?" if into is None else f"Move {what} into {into}?", yes=yes)
        # The id must be known even if the command is interrupted.
        print_note(f"to undo this: sora-admin messages undo {run} {accounts.option}")
        operation: Any = delete_chosen_messages if into is None else move_chosen_messages
        done = await accounts.call_each(
            list(previews), lambda email: api(operation, email=email, preview=previews[email].id, run=run, **chosen)
        )
        if not accounts.print_results(done, "deleted" if into is None else "moved", as_json=as_json):
            print_note("nothing was changed")
    if accounts.has_failed:
        sys.exit(REFUSED)


def _add_run_options[F: Callable[..., Any]](command: F) -> F:
    options = (_domain_option, _mailbox_option, dry_run_option, yes_option, json_option, pass_invocation)
    for option in reversed((add_account_argument(before="words", unless="domain"), add_message_conditions, *options)):
        command = option(command)
    return command


def _run_command(
    invocation: Invocation, chosen: dict[str, Any], account: str | None, domain: str | None, **how: bool
) -> None:
    invocation.run_with_api(lambda api: _preview_and_run(api, _AccountRound(account, domain), chosen, **how))


@click.command()
@click.option("--into", required=True, type=RECORDED_TEXT, help="The target. It is created if it is missing.")
@_add_run_options
def move(invocation: Invocation, /, *, conditions: dict[str, Any], mailbox: str, into: str, **others: Any) -> None:
    """Move the messages of one mailbox of ACCOUNT that `messages search` finds. It shows them, and asks first."""
    _run_command(invocation, {**conditions, "mailbox": mailbox, "into": into}, **others)


@click.command()
@click.option(
    "--duplicates", is_flag=True, help="Only further copies with the same bytes. The oldest gets their flags."
)
@_add_run_options
def delete(
    invocation: Invocation, /, *, conditions: dict[str, Any], mailbox: str, duplicates: bool, **others: Any
) -> None:
    """Delete the messages of one mailbox of ACCOUNT that `messages search` finds. It shows them, and asks first.

    They can be restored during the grace period, also by their user.
    """
    _run_command(invocation, {**conditions, "mailbox": mailbox, "duplicates": duplicates or None}, **others)


@click.command()
@click.argument("run", type=RECORDED_TEXT)
@add_account_argument(unless="domain")
@_domain_option
@json_option
@pass_invocation
def undo(invocation: Invocation, *, run: str, account: str | None, domain: str | None, as_json: bool) -> None:
    """Undo a RUN of `messages move` or `messages delete`, whatever the quota. What has changed since then stays."""
    accounts = _AccountRound(account, domain)

    async def work(api: OperationCaller) -> dict[str, FinishedRun]:
        return await accounts.call_each(
            await accounts.list_addresses(api), lambda email: api(undo_run, email=email, run=run)
        )

    if not accounts.print_results(invocation.run_with_api(work), "brought back", as_json=as_json):
        exit_refused(
            "nothing has come back: the run is unknown there, was undone, or is older than the grace period; "
            "or its messages have been moved or deleted since, perhaps by a later run"
        )
    if accounts.has_failed:
        sys.exit(REFUSED)
