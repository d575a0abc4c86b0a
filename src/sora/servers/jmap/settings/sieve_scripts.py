"""Filter scripts (RFC 9661), the same that ManageSieve and the user API show. Their texts are blobs."""

from collections.abc import Callable, Sequence
from itertools import count
from typing import Any

import attrs

from sora.core.errors import SoraError
from sora.core.language.text import fold_letters
from sora.mail.filtering.compiled_scripts import NAME_MAX, validate_script_name
from sora.protocols.jmap.arguments import argument, read_boolean, read_id, read_reference, read_string
from sora.protocols.jmap.errors import SetError, invalid_properties
from sora.protocols.jmap.object_ids import ObjectKind, write_id, write_script_blob_id
from sora.self_service.caller import SignedInCaller
from sora.servers.jmap.calls.blobs import read_blob
from sora.servers.jmap.calls.context import SIEVE, JmapContext, JmapMethod
from sora.servers.jmap.calls.error_mapping import make_set_error
from sora.servers.jmap.calls.objects import SetObjects
from sora.servers.jmap.object_queries import QueriedObjectType
from sora.servers.jmap.object_types import JsonObject, ObjectSetter
from sora.sieve.parse import ScriptInvalid
from sora.storage.interfaces.scripts import ScriptRow


def describe_sieve(user: SignedInCaller) -> dict[str, Any]:
    """Return the values of the capability for filter scripts (RFC 9661 1.2)."""
    scripts = user.services.scripts
    return {
        "maxSizeScriptName": NAME_MAX,
        "maxSizeScript": scripts.max_script_size,
        "maxNumberScripts": scripts.max_scripts,
        "maxNumberRedirects": scripts.max_redirects,
        "sieveExtensions": sorted(user.services.extensions),
        "notificationMethods": ["mailto"] if "enotify" in user.services.extensions else None,
        "externalLists": None,
    }


@attrs.frozen
class SetScripts(SetObjects):
    """The arguments of SieveScript/set."""

    on_success_activate_script: str | None = argument(read_reference, "", null=None)
    """The script that is activated afterwards; None: no script is to be active, as some webmails request."""
    on_success_deactivate_script: bool = argument(read_boolean, False)


class SieveScripts(QueriedObjectType):
    """The type SieveScript."""

    name = "SieveScript"
    capability = SIEVE
    properties = ("id", "name", "blobId", "isActive")
    settable = changeable = frozenset(("name", "blobId"))
    set_arguments = SetScripts
    has_changes = False
    sort_keys = {"name": lambda shown: shown["name"], "isActive": lambda shown: shown["isActive"]}

    def make_methods(self) -> tuple[JmapMethod, ...]:
        """Return the type's methods."""
        return (
            *super().make_methods(),
            JmapMethod(name="SieveScript/validate", capability=SIEVE, command=ValidateScript, handler=validate_script),
        )

    async def read_objects(self, context: JmapContext, ids: Sequence[str] | None) -> dict[str, JsonObject]:
        """Return scripts by their names."""
        objects = map(_show_script, await context.services.scripts.list_scripts(context.account))
        return {script["id"]: script for script in objects if ids is None or script["id"] in ids}

    def read_condition(self, name: str, value: Any) -> Callable[[JsonObject], bool]:
        """Return a function that tells whether a script has a filter's property. Raises `KeyError`, `ValueError`."""
        if name == "name":
            needle = fold_letters(read_string(value))
            return lambda script: needle in fold_letters(script["name"])
        if name == "isActive":
            is_active = read_boolean(value)
            return lambda script: script["isActive"] is is_active
        raise KeyError(name)

    async def create_object(self, context: JmapContext, value: JsonObject) -> JsonObject:
        """Store a new script; without a name it gets one. Raises `SetError`, `SoraError`."""
        name = await self._choose_name(context, value.get("name"), "")
        await _store_text(context, name, value.get("blobId"))
        return await self._find_script(context, name)

    async def update_object(self, context: JmapContext, before: JsonObject, target: JsonObject) -> JsonObject:
        """Change the name or the text of a script. Raises `SetError`, `SoraError`."""
        name = await self._choose_name(context, target["name"], before["name"])
        if target["blobId"] != before["blobId"]:
            await _store_text(context, before["name"], target["blobId"])
        if name != before["name"]:
            await context.services.scripts.rename(context.account, before["name"], name, by=context.user.actor)
        return await self._find_script(context, name)

    async def destroy_object(self, context: JmapContext, before: JsonObject) -> None:
        """Delete a script that is not active. Raises `ScriptActive`."""
        await context.services.scripts.delete(context.account, before["name"], by=context.user.actor)

    async def _choose_name(self, context: JmapContext, new_name: Any, present: str) -> str:
        """Return the name that a script gets instead of its `present` one. Raises `SetError`, `ScriptNameInvalid`."""
        if not isinstance(new_name, str | None):
            raise invalid_properties("name is not a string", "name")
        others = {script["name"]: id for id, script in (await self.read_objects(context, None)).items()}
        if new_name is None:
            return present or next(name for name in map("script {}".format, count(1)) if name not in others)
        name = validate_script_name(new_name)
        if name != present and name in others:
            raise SetError("alreadyExists", "there is a script with this name", existingId=others[name])
        return name

    async def _find_script(self, context: JmapContext, name: str) -> JsonObject:
        for script in (await self.read_objects(context, None)).values():
            if script["name"] == name:
                return script
        raise SetError("notFound", "somebody else has just deleted the script")

    async def set_objects(self, context: JmapContext, command: Any) -> Any:
        """Answer SieveScript/set."""
        return await _ScriptSetter(self, context, command).run()


class _ScriptSetter(ObjectSetter):
    """Runs one SieveScript/set, and activates a script if all other changes succeeded."""

    command: SetScripts

    async def finish(self) -> None:
        """Activate or deactivate a script, unless something has failed."""
        command, result, account = self.command, self.result, self.context.account
        if result.not_created or result.not_updated or result.not_destroyed:
            return
        script_id = command.on_success_activate_script
        is_alone = not (command.create or command.update or command.destroy)
        before = await self.objects.read_objects(self.context, None)
        # An id that does not exist is ignored (RFC 9661 2.4).
        script = before.get(self.context.resolve_ids([script_id])[0]) if script_id else None
        if script is not None:
            try:
                await self.context.services.scripts.activate(account, script["name"], by=self.context.user.actor)
            except ScriptInvalid as error:
                result.not_updated[script["id"]] = make_set_error(error)
        elif command.on_success_deactivate_script or (script_id is None and is_alone):
            await self.context.services.scripts.activate(account, "", by=self.context.user.actor)
        else:
            return
        creation_ids = {self.context.created_ids[creation_id]: creation_id for creation_id in result.created}
        for id, after in (await self.objects.read_objects(self.context, None)).items():
            changed = {"isActive": after["isActive"]}
            if id in creation_ids:
                result.created[creation_ids[id]] |= changed
            elif id in before and before[id]["isActive"] != after["isActive"]:
                result.updated[id] = (result.updated.get(id) or {}) | changed


def _show_script(row: ScriptRow) -> JsonObject:
    return {
        "id": write_id(ObjectKind.SCRIPT, row.id),
        "name": row.name,
        "blobId": write_script_blob_id(row.hash),
        "isActive": row.active,
    }


async def _read_text(context: JmapContext, blob_id: Any) -> bytes:
    """Return the text of a script. Raises `SetError`."""
    data = await read_blob(context, context.resolve_id(blob_id)) if isinstance(blob_id, str) else None
    if data is None:
        raise SetError("blobNotFound", "there is no such blob", notFound=[str(blob_id)[:300]])
    return data


async def _store_text(context: JmapContext, name: str, blob_id: Any) -> None:
    """Set the text of a script. Raises `SetError`, `SoraError`."""
    await context.services.scripts.put_script(
        context.account, name, await _read_text(context, blob_id), by=context.user.actor
    )


@attrs.frozen
class ValidateScript:
    """The arguments of SieveScript/validate."""

    account_id: str = argument(read_id)
    blob_id: str = argument(read_reference)


async def validate_script(context: JmapContext, command: ValidateScript) -> JsonObject:
    """Answer SieveScript/validate."""
    error = None
    try:
        await context.services.scripts.check(await _read_text(context, command.blob_id), context.account)
    except SetError as refusal:
        error = refusal.to_json()
    except SoraError as refusal:
        error = make_set_error(refusal).to_json()
    return {"accountId": context.account_id, "error": error}
