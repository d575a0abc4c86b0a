"""`sora-admin accounts debug`: logs the commands of one account for a while, and shows them."""

import math
import time
from contextlib import suppress
from typing import Final

import click

from sora.admin.audit_rules import RECORDED_TEXT, UnrecordedOption
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.invocation import Invocation, exit_refused, pass_invocation
from sora.admin.parameters import add_account_argument, make_callback
from sora.admin.terminal import format_time, json_option, make_visible, print_lines, print_note
from sora.administration.operations.debugging import DebugState, end_debug, get_debug, start_debug
from sora.core.formats.units import parse_duration
from sora.core.limits import DEBUG_TIME_MAX
from sora.core.processes.client_activity import ClientCommand

_POLL_INTERVAL: Final = 0.5


def _parse_seconds(text: str) -> int:
    seconds = math.ceil(parse_duration(text))
    if not 0 < seconds <= DEBUG_TIME_MAX:
        raise ValueError("must be between 1s and 1d")
    return seconds


def _format_command(one: ClientCommand) -> str:
    words = filter(None, (f"{one.at:%H:%M:%S}", one.protocol, one.session, one.peer, one.command, one.subject))
    remark = "; further ones are left out for up to a minute" * one.is_last
    client = f", client {one.client!r}" if one.client else ""
    return make_visible(f"{' '.join(words)}: {one.status} in {one.seconds:.3f} s{client}{remark}")


def _print_state(state: DebugState) -> None:
    end = (
        f"are logged until {format_time(state.until, '')} UTC"
        if state.until
        else "are not logged; --for 1h starts that"
    )
    print_note(f"the commands of {state.email} {end}")


@click.command()
@add_account_argument()
@click.option(
    "--for",
    "seconds",
    metavar="TIME",
    type=RECORDED_TEXT,
    callback=make_callback(_parse_seconds),
    help="Log the commands for so long: 10m, 1h, at most 1d.",
)
@click.option("--off", is_flag=True, help="End the logging now.")
@click.option("--follow", is_flag=True, help="Print the commands as they come.", cls=UnrecordedOption)
@click.option("--refused", is_flag=True, help="Print only the refused commands.", cls=UnrecordedOption)
@json_option
@pass_invocation
def debug(
    invocation: Invocation, /, *, account: str, seconds: int | None, off: bool, follow: bool, **how: bool
) -> None:
    """Log what the clients of an account do, also on open connections.

    Passwords, mail, scripts and search words never appear. Without an option, it prints the latest commands. With
    --json one object a line. Ctrl-C ends --follow, but not the logging.
    """
    if off and (seconds or follow):
        raise click.UsageError("--off cannot be combined with --for or --follow")

    async def work(api: OperationCaller) -> None:
        if off or seconds:
            _print_state(
                await (api(end_debug, email=account) if off else api(start_debug, email=account, seconds=seconds))
            )
        if follow or not (off or seconds):
            with suppress(KeyboardInterrupt):
                await _print_commands(api, account, follow=follow, **how)

    invocation.run_with_api(work)


async def _print_commands(api: OperationCaller, account: str, *, follow: bool, refused: bool, as_json: bool) -> None:
    after, named = "", set[str]()
    while True:
        answer = await api(get_debug, email=account, after=after, refused=refused or None)
        print_lines(answer.commands, _format_command, as_json=as_json)
        if silent := sorted(set(answer.missing_nodes) - named):
            print_note(f"commands may be missing, because these do not answer: {', '.join(silent)}")
        after, named = answer.next_after, named.union(silent)
        if answer.is_in_other_cell:
            _print_state(answer)
            exit_refused("only the nodes of the account's cell have its commands: `sora-admin cells show` names it")
        if not follow or answer.until is None:
            _print_state(answer)
            return
        time.sleep(_POLL_INTERVAL)
