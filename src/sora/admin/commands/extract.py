"""`sora-admin extract`: has the text in the attachments of stored mail read, and shows the progress."""

import sys
import time
from typing import Final

import click

from sora.admin.client.operation_caller import OperationCaller
from sora.admin.command_audit import get_command_record
from sora.admin.invocation import REFUSED, Invocation, pass_invocation
from sora.admin.terminal import TerminalProgress, json_option, print_json, print_text
from sora.administration.operations.attachments import AttachmentBacklog, count_waiting_attachments, queue_attachments

_POLL_INTERVAL: Final = 2.0


@click.command()
@click.option("--all", "everything", is_flag=True, help="First queue all stored mail, also what was read before.")
@click.option(
    "--patience",
    type=click.IntRange(0),
    default=300,
    show_default=True,
    help="Seconds without progress after which the command ends.",
)
@json_option
@pass_invocation
def extract(invocation: Invocation, *, everything: bool, patience: int, as_json: bool) -> None:
    """Have the text in attachments read for searches, and show the progress.

    The server does the work, and continues if this command is interrupted. Use --all for mail that an earlier version
    has stored, or after raising a limit in [attachments]. Exit code 1 if some messages still wait.
    """

    async def work(api: OperationCaller) -> AttachmentBacklog:
        after = 0 if everything else None
        while after is not None:
            after = (await api(queue_attachments, after=after)).next_after
        backlog = await _wait_for_server(api, patience)
        get_command_record().has_problems = bool(backlog.waiting)
        return backlog

    backlog = invocation.run_with_api(work)
    if as_json:
        print_json(backlog)
    elif not backlog.waiting:
        print_text("no attachments wait to be read")
    elif backlog.waiting == backlog.delayed:
        print_text(f"{backlog.delayed} bodies have failed and are tried again later; see `sora-admin health`", err=True)
    else:
        print_text(
            f"{backlog.waiting} bodies still wait; a server with `attachments.enabled` and `uploader.enabled` must run",
            err=True,
        )
    if backlog.waiting:
        sys.exit(REFUSED)


async def _wait_for_server(api: OperationCaller, patience: int) -> AttachmentBacklog:
    backlog = await api(count_waiting_attachments)
    total, changed_at = backlog.waiting, time.monotonic()
    with TerminalProgress("bodies") as progress:
        while backlog.waiting > backlog.delayed and time.monotonic() - changed_at < patience:
            # This may run without a reactor, and the process has nothing else to do.
            time.sleep(_POLL_INTERVAL)
            former, backlog = backlog, await api(count_waiting_attachments)
            if backlog.waiting < former.waiting:
                changed_at = time.monotonic()
            total += max(backlog.waiting - former.waiting, 0)
            progress.show(total - backlog.waiting, total)
    return backlog
