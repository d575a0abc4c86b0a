"""Operations on the filter scripts of accounts (RFC 5228)."""

from datetime import datetime

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.parameters import OneAccount
from sora.core.addressing.address import format_names
from sora.core.ids import AccountId
from sora.rest.json_values import make_answer
from sora.rest.operation import OperationList, path, query, raw_body
from sora.rest.value_kinds import BOOLEAN
from sora.self_service.scripts import MEDIA_TYPE, SCRIPT_BODY_MAX, SCRIPT_NAME, CheckedScript, store_script

OPERATIONS = OperationList()

NAME = SCRIPT_NAME


@attrs.frozen
class Script:
    """A filter script."""

    name: str
    size: int
    active: bool
    changed_at: datetime
    failed_at: datetime | None
    failure: str | None


@attrs.frozen
class Scripts:
    """All scripts of an account."""

    scripts: tuple[Script, ...]


@OPERATIONS.add("GET", "/accounts/{email}/scripts")
async def list_scripts(caller: AdministrationCaller, command: OneAccount) -> Scripts:
    """List the scripts, with their latest errors."""
    row = await caller.find_account(command.email)
    scripts = await caller.services.scripts.list_scripts(row.id)
    return Scripts(tuple(make_answer(Script, script) for script in scripts))


@attrs.frozen
class OneScript(OneAccount):
    name: str = path(NAME, "The script's name.")


@OPERATIONS.add("GET", "/accounts/{email}/scripts/{name}", media_type=MEDIA_TYPE)
async def get_script(caller: AdministrationCaller, command: OneScript) -> bytes:
    """Return the text of a script."""
    row = await caller.find_account(command.email)
    return await caller.services.scripts.get_script(row.id, command.name)


@attrs.frozen
class PutScript(OneScript):
    activate: bool = query(BOOLEAN, "Let the script filter the account's mail from now on.", False)
    script: bytes = raw_body(MEDIA_TYPE, "The text of the script.")


@OPERATIONS.add("PUT", "/accounts/{email}/scripts/{name}", body_max=SCRIPT_BODY_MAX, also_recorded_as=("sieve put",))
async def put_script(caller: AdministrationCaller, command: PutScript) -> CheckedScript:
    """Check and store a script. Errors have line and column."""
    row = await caller.find_account(command.email, personal=True)
    scripts = caller.services.scripts
    running = await _list_running_scripts(caller, row.id) if command.activate else set()
    checked = await store_script(scripts, row.id, command.name, command.script, activate=command.activate)
    await _name_stopped_scripts(caller, row.id, running)
    return checked


async def _list_running_scripts(caller: AdministrationCaller, account: AccountId) -> set[str]:
    uses = await caller.services.scripts.inspector.inspect_scripts(caller.services.store, account)
    return {use.row.name for use in uses if use.effects is not None}


async def _name_stopped_scripts(caller: AdministrationCaller, account: AccountId, running: set[str]) -> None:
    """Give a notice of those of the `running` scripts that another active one has just replaced."""
    if stopped := running and running - await _list_running_scripts(caller, account):
        caller.notices.add(
            f"the user's rules in {format_names(stopped)} no longer run: to keep them, `include` them in the new script"
        )


@OPERATIONS.add("DELETE", "/accounts/{email}/scripts/{name}", also_recorded_as=("sieve delete",))
async def delete_script(caller: AdministrationCaller, command: OneScript) -> None:
    """Delete a script that is not active."""
    row = await caller.find_account(command.email)
    await caller.services.scripts.delete(row.id, command.name)


@OPERATIONS.add("POST", "/accounts/{email}/scripts/{name}/activate", also_recorded_as=("sieve activate",))
async def activate_script(caller: AdministrationCaller, command: OneScript) -> None:
    """Activate a script in place of the active one."""
    row = await caller.find_account(command.email, personal=True)
    running = await _list_running_scripts(caller, row.id)
    await caller.services.scripts.activate(row.id, command.name)
    await _name_stopped_scripts(caller, row.id, running)


@OPERATIONS.add("DELETE", "/accounts/{email}/active-script", also_recorded_as=("sieve deactivate",))
async def deactivate_scripts(caller: AdministrationCaller, command: OneAccount) -> None:
    """Deactivate the active script."""
    row = await caller.find_account(command.email)
    await caller.services.scripts.activate(row.id, "")


@attrs.frozen
class CheckScript:
    script: bytes = raw_body(MEDIA_TYPE, "The text of the script.")


@OPERATIONS.add("POST", "/sieve/check", changes=False, body_max=SCRIPT_BODY_MAX)
async def check_script(caller: AdministrationCaller, command: CheckScript) -> CheckedScript:
    """Check a script without storing it."""
    return CheckedScript((await caller.services.scripts.check(command.script)).warnings)
