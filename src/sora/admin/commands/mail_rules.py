"""`sora-admin senders`, and the commands of `forwards` about the ban on outside forwards."""

import re
import shlex
from collections.abc import AsyncIterator, Mapping, Sequence
from itertools import batched
from typing import BinaryIO, Final

import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.command_audit import get_command_record
from sora.admin.invocation import Invocation, exit_refused, pass_invocation
from sora.admin.parameters import add_account_argument, domain_callback
from sora.admin.terminal import (
    format_count,
    format_time,
    json_option,
    make_visible,
    print_json,
    print_note,
    print_rows,
    print_text,
)
from sora.administration.operations.mail_rules import (
    CHANGED_SENDERS_MAX,
    BlockedSenders,
    ForwardBan,
    change_blocked_senders,
    end_outside_forward,
    get_forward_ban,
    list_blocked_senders,
    set_forward_ban,
)
from sora.administration.parameters import PAGE_SIZE_MAX
from sora.core.addressing.senders import is_top_level, parse_sender_entry, refuse_own_domains
from sora.core.errors import AddressInvalid, Impossible, LimitReached
from sora.core.formats.encoding import decode_file_text
from sora.storage.interfaces.mail_rules import BLOCKED_SENDERS_MAX

_FILE_MAX: Final = 16_777_216
_COMMENT: Final = re.compile(r"(?:\A|\s)#.*")

domain_option = click.option("--domain", callback=domain_callback, required=True, help="The domain of the recipients.")
domain_argument = click.argument("domain", callback=domain_callback)


@click.group()
def senders() -> None:
    """Block senders for a domain.

    A SENDER is the address in From, or a domain with its subdomains. Its mail goes to Junk, is not forwarded, and gets
    no automatic reply.
    """


def _read_lines(file: BinaryIO) -> dict[int, str]:
    """Return the lines of a file that are not empty without their comments, by their numbers."""
    content = file.read(_FILE_MAX + 1)
    try:
        if len(content) > _FILE_MAX:
            raise ValueError(f"has more than {_FILE_MAX} bytes")
        lines = decode_file_text(content).split("\n")
    except ValueError as error:
        exit_refused(f"{file.name} {error}")
    texts = {number: text for number, line in enumerate(lines, 1) if (text := _COMMENT.sub("", line).strip())}
    if not texts:
        exit_refused(f"{file.name} has no entries")
    return texts


def _parse_entries(name: str, lines: Mapping[int, str], own_domains: Sequence[str]) -> dict[int, str]:
    """Return the entries of a file by their lines, and print the lines that cannot be blocked."""
    entries = {}
    for number, text in lines.items():
        try:
            if is_top_level(entry := parse_sender_entry(text)):
                raise AddressInvalid("it has no dot, and a file cannot block a top-level domain")
            refuse_own_domains([entry], own_domains)
        except (AddressInvalid, Impossible) as error:
            print_text(f"{name}:{number}: {make_visible(text[:100])}: {error}", err=True)
        else:
            entries[number] = entry
    return entries


async def _iterate_pages(api: OperationCaller, domain: str) -> AsyncIterator[BlockedSenders]:
    after: str | None = ""
    while after is not None:
        yield (page := await api(list_blocked_senders, domain=domain, after=after, limit=PAGE_SIZE_MAX))
        after = page.next_after


async def _block_many(api: OperationCaller, domain: str, name: str, lines: Mapping[int, str]) -> int:
    """Block the entries of a file in several calls, and return the number of skipped lines."""
    pages = [page async for page in _iterate_pages(api, domain)]
    by_line = _parse_entries(name, lines, pages[0].own_domains)
    entries = dict.fromkeys(by_line.values())
    present = {one.sender for page in pages for one in page.senders}
    new = [entry for entry in entries if entry not in present]
    if (total := len(present) + len(new)) > BLOCKED_SENDERS_MAX:
        raise LimitReached(f"{domain} would have {total} blocked senders, but the limit is {BLOCKED_SENDERS_MAX}")
    count = 0
    try:
        for some in batched(new, CHANGED_SENDERS_MAX):
            count += len((await api(change_blocked_senders, domain=domain, blocked=list(some))).changed)
    finally:
        print_text(f"blocked {format_count(count, 'sender')} for {domain}")
    if count < len(entries):
        print_text(f"blocked already: {len(entries) - count:,}")
    get_command_record().has_problems = len(by_line) < len(lines)
    return len(lines) - len(by_line)


@senders.command()
@click.argument("names", metavar="[SENDER...]", nargs=-1, type=RECORDED_TEXT)
@domain_option
@click.option("--file", type=click.File("rb"), help="Read one sender from each line of this file; # begins a comment.")
@click.option("--top-level", is_flag=True, help="Let a SENDER be a top-level domain, such as `top`.")
@pass_invocation
def block(invocation: Invocation, *, names: Sequence[str], domain: str, file: BinaryIO | None, top_level: bool) -> None:
    """Send all further mail of senders to Junk."""
    if bool(names) == (file is not None):
        raise click.UsageError("give either SENDER or --file")
    if file is not None:
        lines = _read_lines(file)
        if skipped := invocation.run_with_api(lambda api: _block_many(api, domain, file.name, lines)):
            exit_refused(f"{format_count(skipped, 'line')} skipped")
        return
    answer = invocation.call(change_blocked_senders, domain=domain, blocked=names, top_level=top_level)
    for sender in answer.changed:
        print_text(f"blocked {sender} for {domain}")
    for sender in answer.unchanged:
        print_text(f"{sender} was blocked already")


@senders.command()
@click.argument("names", metavar="SENDER...", nargs=-1, required=True, type=RECORDED_TEXT)
@domain_option
@pass_invocation
def unblock(invocation: Invocation, *, names: Sequence[str], domain: str) -> None:
    """Remove entries of blocked senders. Mail that is in Junk stays there."""
    answer = invocation.call(change_blocked_senders, domain=domain, unblocked=names)
    for sender in answer.changed:
        print_text(f"removed the entry {sender} for {domain}")
    if answer.unchanged:
        exit_refused(f"{domain} has no entry {', '.join(answer.unchanged)}: see `sora-admin senders list`")


@reads_only()
@senders.command(name="list")
@domain_option
@json_option
@pass_invocation
def list_senders(invocation: Invocation, *, domain: str, as_json: bool) -> None:
    """List the blocked senders of a domain.

    With --json one object a line.
    """

    async def work(api: OperationCaller) -> None:
        async for page in _iterate_pages(api, domain):
            print_rows(
                page.senders, ("", ""), lambda one: (one.sender, format_time(one.created_at, "")), as_json=as_json
            )

    invocation.run_with_api(work)


def _print_ban(domain: str, ban: ForwardBan, *, as_json: bool) -> None:
    if as_json:
        print_json(ban)
        return
    print_text(f"the users of {domain} may {'not ' * ban.forbidden}forward outside the organisation")
    print_rows(ban.forwards, ("", ""), lambda one: (one.email, ", ".join(one.targets)), as_json=False)
    if ban.forbidden and ban.forwards:
        example = shlex.quote(ban.forwards[0].email)
        print_note(f"these forwards go on until you end them: `sora-admin forwards end-outside {example}`")


@click.command(name="forbid-outside")
@domain_argument
@json_option
@pass_invocation
def forbid_outside(invocation: Invocation, *, domain: str, as_json: bool) -> None:
    """Forbid users to forward outside the organisation.

    That covers new forwards, and the redirects and notifications of their scripts. Stored forwards are listed.
    """
    _print_ban(domain, invocation.call(set_forward_ban, domain=domain, forbidden=True), as_json=as_json)


@click.command(name="allow-outside")
@domain_argument
@json_option
@pass_invocation
def allow_outside(invocation: Invocation, *, domain: str, as_json: bool) -> None:
    """Let users forward outside again. Their scripts do so at once."""
    _print_ban(domain, invocation.call(set_forward_ban, domain=domain, forbidden=False), as_json=as_json)


@reads_only()
@click.command(name="list-outside")
@domain_argument
@json_option
@pass_invocation
def list_outside(invocation: Invocation, *, domain: str, as_json: bool) -> None:
    """List people's and teams' forwards outside the organisation."""
    _print_ban(domain, invocation.call(get_forward_ban, domain=domain), as_json=as_json)


@click.command(name="end-outside")
@add_account_argument()
@pass_invocation
def end_outside(invocation: Invocation, *, account: str) -> None:
    """Remove the outside targets from the forward of an account."""
    ended = invocation.call(end_outside_forward, email=account)
    print_text(f"{ended.email} no longer forwards to {', '.join(ended.targets)}")
