"""Operations on the user's filter scripts (RFC 5228)."""

from datetime import datetime

import attrs

from sora.core.errors import NoSuchScript
from sora.mail.filtering.compiled_scripts import validate_script_name
from sora.rest.forms import parse_parameters
from sora.rest.json_values import make_answer
from sora.rest.operation import NoParameters, OperationList, OperationRequest, body, path
from sora.rest.value_kinds import BOOLEAN, text
from sora.self_service.caller import SignedInCaller
from sora.self_service.scripts import MEDIA_TYPE, SCRIPT_BODY_MAX, SCRIPT_NAME, CheckedScript, store_script
from sora.storage.interfaces.scripts import ScriptRow

OPERATIONS = OperationList()

FILTER = SCRIPT_NAME

SCRIPT = text(0, SCRIPT_BODY_MAX, format="sieve")
_SCRIPT_ALONE = {MEDIA_TYPE: "Only the text of the script."}


@attrs.frozen
class Filter:
    """A filter script, with its text if one script is shown."""

    name: str
    active: bool
    size: int
    updated_at: datetime
    failed_at: datetime | None
    failure: str | None
    script: str | None


def _make_filter_answer(row: ScriptRow, script: bytes | None = None) -> Filter:
    text = None if script is None else script.decode("utf-8", "replace")
    return make_answer(Filter, row, updated_at=row.changed_at, script=text)


@attrs.frozen
class Filters:
    """All scripts. At most one is active."""

    filters: tuple[Filter, ...]


@OPERATIONS.add("GET", "/filters")
async def list_filters(user: SignedInCaller, command: NoParameters) -> Filters:
    """List scripts with their latest errors."""
    return Filters(tuple(map(_make_filter_answer, await user.services.scripts.list_scripts(user.account))))


@attrs.frozen
class OneFilter:
    name: str = path(FILTER, "The script's name.")


@OPERATIONS.add("GET", "/filters/{name}")
async def get_filter(user: SignedInCaller, command: OneFilter) -> Filter:
    """Show a filter script with its text."""
    script = await user.services.scripts.get_script(user.account, command.name)
    return _make_filter_answer(await _find_script(user, command.name), script)


async def _find_script(user: SignedInCaller, name: str) -> ScriptRow:
    name = validate_script_name(name)
    for row in await user.services.scripts.list_scripts(user.account):
        if row.name == name:
            return row
    raise NoSuchScript("there is no script of this name")


def _convert_script_body(request: OperationRequest) -> OperationRequest:
    """Convert a request whose whole body is the script."""
    if not request.body or parse_parameters(request.headers.get("content-type", ""))[""] != MEDIA_TYPE:
        return request
    return attrs.evolve(request, members={"script": request.body.decode("utf-8", "surrogateescape")})


@attrs.frozen
class PutFilter(OneFilter):
    script: str = body(SCRIPT, "The text of the script.")
    activate: bool = body(BOOLEAN, "Let the script filter the mail from now on.", False)


@OPERATIONS.add(
    "PUT",
    "/filters/{name}",
    body_max=SCRIPT_BODY_MAX,
    convert_request=_convert_script_body,
    other_media_types=_SCRIPT_ALONE,
)
async def put_filter(user: SignedInCaller, command: PutFilter) -> CheckedScript:
    """Check and store a script. Errors have line and column."""
    return await store_script(
        user.services.scripts,
        user.account,
        command.name,
        command.script.encode(),
        activate=command.activate,
        by=user.actor,
    )


@OPERATIONS.add("DELETE", "/filters/{name}")
async def delete_filter(user: SignedInCaller, command: OneFilter) -> None:
    """Delete a filter script that is not active."""
    await user.services.scripts.delete(user.account, command.name, by=user.actor)


@OPERATIONS.add("POST", "/filters/{name}/activate")
async def activate_filter(user: SignedInCaller, command: OneFilter) -> None:
    """Activate a script in place of the active one."""
    await user.services.scripts.activate(user.account, command.name, by=user.actor)


@OPERATIONS.add("POST", "/filters/{name}/deactivate")
async def deactivate_filter(user: SignedInCaller, command: OneFilter) -> None:
    """Deactivate a script."""
    if (await _find_script(user, command.name)).active:
        await user.services.scripts.activate(user.account, "", by=user.actor)


@attrs.frozen
class CheckFilter:
    script: str = body(SCRIPT, "The text of the script.")


@OPERATIONS.add(
    "POST",
    "/sieve/check",
    changes=False,
    body_max=SCRIPT_BODY_MAX,
    convert_request=_convert_script_body,
    other_media_types=_SCRIPT_ALONE,
)
async def check_filter(user: SignedInCaller, command: CheckFilter) -> CheckedScript:
    """Check a script without storing it."""
    return CheckedScript((await user.services.scripts.check(command.script.encode(), user.account)).warnings)


@attrs.frozen
class Abilities:
    """The supported extensions and limits of filter scripts."""

    extensions: tuple[str, ...]
    max_script_size: int
    max_scripts: int


@OPERATIONS.add("GET", "/filters/capabilities")
async def get_filter_abilities(user: SignedInCaller, command: NoParameters) -> Abilities:
    """List the supported Sieve extensions and limits."""
    scripts = user.services.scripts
    return Abilities(tuple(sorted(user.services.extensions)), scripts.max_script_size, scripts.max_scripts)
