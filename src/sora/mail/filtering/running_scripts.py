"""Finds out which scripts of an account run, and what they can do."""

from collections.abc import Collection, Mapping
from itertools import islice
from typing import Final

import attrs

from sora.core.errors import TooCostly
from sora.core.ids import AccountId
from sora.mail.reading.part_reader import BackgroundRunner, run_at_once
from sora.sieve.script_effects import ScriptEffects, find_script_effects
from sora.storage.interfaces.access import FolderScript
from sora.storage.interfaces.mail_store import AccountTransaction
from sora.storage.interfaces.scripts import ScriptRow, ScriptStore

_INLINE_PARSE_MAX: Final = 8_192
"""Octets of a script that is parsed in the reactor's thread."""
_READ_AT_ONCE: Final = 8
"""Scripts that are parsed before other clients have a turn."""
_Script = tuple[AccountId, str]
_KEPT_NAME_MAX: Final = 100
"""Characters of a script's name that its new name keeps."""


@attrs.frozen
class StoredScriptUse:
    """A script of an account, with all reasons for which it runs."""

    row: ScriptRow
    folders: tuple[FolderScript, ...]
    is_named_by_server: bool
    """Whether the configuration runs the script of this name, for all mailboxes or from a script of the server."""
    effects: ScriptEffects | None
    """None: the script does not run, and no running one includes it."""


@attrs.frozen
class ScriptInspector:
    """Inspects scripts with the settings of the server."""

    server_names: frozenset[str] = frozenset()
    """The names of users' scripts that run because of the configuration."""
    shared_prefixes: tuple[str, ...] = ()
    background: BackgroundRunner = run_at_once

    async def find_effects(self, script: bytes) -> ScriptEffects:
        """Return what a script can do."""
        if len(script) <= _INLINE_PARSE_MAX:
            return find_script_effects(script, self.shared_prefixes)
        try:
            return await self.background(find_script_effects, script, self.shared_prefixes)
        except TooCostly:
            # It cannot be compiled either.
            return ScriptEffects()

    async def inspect_scripts(self, store: AccountTransaction, account: AccountId) -> list[StoredScriptUse]:
        """Return all scripts of an account, ascending by name."""
        rows = {row.name: row for row in await store.scripts.list_script_rows(account)}
        folders = await store.access.list_folder_scripts(account) if rows else []
        roots = {*self.server_names, *(one.script for one in folders), *(name for name in rows if rows[name].active)}
        effects = await self._follow_includes(store.scripts, {(account, name): name in roots for name in rows})
        return [
            StoredScriptUse(
                row,
                tuple(one for one in folders if one.script == name),
                name in self.server_names,
                effects.get((account, name)),
            )
            for name, row in rows.items()
        ]

    async def list_recipients(
        self, store: AccountTransaction, accounts: Collection[AccountId]
    ) -> dict[AccountId, list[str]]:
        """Return the addresses, as they are written, to which the running scripts of accounts can pass mail."""
        names = await store.access.list_script_names(accounts)
        starts = {script: runs or script[1] in self.server_names for script, runs in names.items()}
        recipients: dict[AccountId, list[str]] = {}
        for (account, _), effects in (await self._follow_includes(store.scripts, starts)).items():
            recipients.setdefault(account, []).extend(effects.recipients)
        return recipients

    async def _follow_includes(
        self, store: ScriptStore, scripts: Mapping[_Script, bool]
    ) -> dict[_Script, ScriptEffects]:
        """Return the effects of the scripts that are marked as running, and of those others that they include."""
        waiting, effects = {script for script in scripts if scripts[script]}, dict[_Script, ScriptEffects]()
        while batch := list(islice(waiting, _READ_AT_ONCE)):
            texts = await store.read_scripts(batch)
            for script in batch:
                # The script may have been deleted meanwhile.
                effects[script] = await self.find_effects(texts.get(script, b""))
                included = ((script[0], name) for name in effects[script].includes)
                waiting.update(one for one in included if one in scripts and one not in effects)
            waiting.difference_update(batch)
        return effects


async def set_script_aside(scripts: ScriptStore, account: AccountId, name: str, suffix: str) -> None:
    """Give a script a free name with a suffix, so that whatever runs it by its name no longer finds it."""
    names = {row.name for row in await scripts.list_script_rows(account)}
    stem = name.removesuffix(suffix)[:_KEPT_NAME_MAX]
    while stem + suffix in names:
        stem += "+"
    await scripts.rename(account, name, stem + suffix)
