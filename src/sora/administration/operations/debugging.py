"""Operations that log the commands of one account for a while, and read the latest of them."""

import re
from datetime import datetime
from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.operations.connections import ask_all_workers, is_about_other_cell
from sora.administration.parameters import OneAccount
from sora.core.errors import Temporary
from sora.core.limits import DEBUG_TIME_MAX
from sora.core.processes.client_activity import ClientCommand
from sora.core.processes.process_requests import COMMAND_LINES, CommandLineFilter
from sora.mail.address_directory import reload_account
from sora.rest.operation import OperationList, body, query
from sora.rest.value_kinds import BOOLEAN, integer, text

OPERATIONS = OperationList()

_POSITION: Final = re.compile(r"([0-9a-f]{8})-([0-9]{1,18})")
"""A process, and the number of its last known line."""


@attrs.frozen
class DebugState:
    """Whether the commands of an account are logged."""

    email: str
    until: datetime | None
    """Null: they are not."""


@attrs.frozen
class StartDebug(OneAccount):
    seconds: int = body(integer(1, DEBUG_TIME_MAX), "For how long, from now.")


@OPERATIONS.add("PUT", "/accounts/{email}/debug", also_recorded_as=("accounts debug: seconds",))
async def start_debug(caller: AdministrationCaller, command: StartDebug) -> DebugState:
    """Log the commands of an account's clients, also on open connections, without passwords, mail or search words."""
    row, accounts = await caller.find_account(command.email, personal=True), caller.services.store.accounts
    await accounts.set_debug(row.id, command.seconds)
    return DebugState(row.address, (await reload_account(accounts, row)).debug_until)


@OPERATIONS.add("DELETE", "/accounts/{email}/debug", also_recorded_as=("accounts debug: off",))
async def end_debug(caller: AdministrationCaller, command: OneAccount) -> DebugState:
    """End the logging of an account's commands before its time."""
    row = await caller.find_account(command.email, personal=True)
    await caller.services.store.accounts.set_debug(row.id, 0)
    return DebugState(row.address, None)


@attrs.frozen
class ClientCommands(DebugState):
    """The latest logged commands of an account, the oldest first."""

    commands: tuple[ClientCommand, ...]
    next_after: str
    missing_nodes: tuple[str, ...]
    """The nodes that have not answered completely."""
    is_in_other_cell: bool
    """Whether the account's commands are missing, because only the nodes of its own cell have them."""


@attrs.frozen
class ListCommands(OneAccount):
    after: str = query(text(0, 20_000), "The next_after of an earlier answer, for only the commands since.", "")
    refused: bool = query(BOOLEAN, "Only the commands that were refused.", False)


@OPERATIONS.add("GET", "/accounts/{email}/debug")
async def get_debug(caller: AdministrationCaller, command: ListCommands) -> ClientCommands:
    """Show until when an account's commands are logged, and those that the workers still remember."""
    row = await caller.find_account(command.email, personal=True)
    after = {process: int(number) for process, number in _POSITION.findall(command.after)}
    try:
        sought = CommandLineFilter(account=row.permanent_id, after=dict(after), refused=command.refused)
        answers, missing = await ask_all_workers(caller, COMMAND_LINES, sought)
    except Temporary:
        answers, missing = [], [caller.services.hostname]
    lines = sorted((line for _, answer in answers for line in answer["lines"]), key=lambda line: line["at"])
    after |= {answer["process"]: answer["lines"][-1]["number"] for _, answer in answers if answer["lines"]}
    next_after = ".".join(f"{process}-{number}" for process, number in after.items())
    return ClientCommands(
        row.address,
        row.debug_until,
        tuple(map(ClientCommand.from_line, lines)),
        next_after,
        tuple(missing),
        is_in_other_cell=await is_about_other_cell(caller),
    )
