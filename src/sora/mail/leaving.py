"""Lets a person leave. The command, the HTTP API, the admin page and the user directory all call `let_account_leave`.

The principle: whatever would give the person mail or rights again ends at the leaving, and is not merely paused. The
account may be activated later for somebody else, such as a manager who looks for a letter.

The account stays a member of its lists, from which it gets no mail. So a successor can still take these places when the
user directory was quicker than the administrator.
"""

import re
from typing import Final

import attrs

from sora.core.accounts.account_states import AccountKind, AccountState
from sora.core.errors import Impossible
from sora.core.ids import AccountId
from sora.mail.filtering.running_scripts import set_script_aside
from sora.sieve.parse import ScriptInvalid, ScriptText, decode_script, parse_script
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.mail_store import AccountTransaction
from sora.storage.interfaces.scripts import ScriptRow, ScriptStore

_SENDING_COMMANDS: Final = re.compile("redirect|notify", re.IGNORECASE)
_RETIRED_SUFFIX: Final = " (before leaving)"


async def let_account_leave(store: AccountTransaction, row: AccountRow, *, refuses_mail: bool = False) -> None:
    """Mark an account as a leaver's, and end its private ways to mail. It can be repeated.

    Raises `Impossible` for a team, and the store's errors.
    """
    if row.kind is AccountKind.TEAM:
        raise Impossible(f"{row.address} is a team mailbox, and only a person can leave")
    await store.accounts.set_kind(row.id, AccountKind.LEAVER, refuses_mail=refuses_mail)
    await store.sending_rights.revoke_received_rights(row.id)
    await store.accounts.withdraw_rights(row.id)
    await _end_outside_forward(store, row)
    await _retire_sending_scripts(store.scripts, row.id)
    # The person's own reply would be sent from now on. That of a leaver is an administrator's.
    if row.state is not AccountState.LEFT and (reply := await store.vacations.find(row.id)) and reply.enabled:
        await store.vacations.set_vacation(row.id, attrs.evolve(reply, enabled=False))


async def _end_outside_forward(store: AccountTransaction, row: AccountRow) -> None:
    """Remove those targets of an account's forward that are neither accounts nor groups of its organisation."""
    # The successor of somebody who has left already is an administrator's choice.
    if row.state is AccountState.LEFT or (forward := await store.accounts.find_forward(row.id)) is None:
        return
    domains = await store.domains.list_organisation_domains(row.address.rpartition("@")[2])
    local = [target for target in forward.targets if target.is_account or target.is_group]
    kept = tuple(target for target in local if target.address.rpartition("@")[2] in domains)
    if kept != forward.targets:
        await store.accounts.set_forward(row.id, attrs.evolve(forward, targets=kept) if kept else None)


async def list_sending_scripts(scripts: ScriptStore, account: AccountId) -> list[ScriptRow]:
    """Return the scripts that can send mail on, except those that a leaving has retired."""
    return [
        row
        for row in await scripts.list_script_rows(account)
        if (row.active or not row.name.endswith(_RETIRED_SUFFIX))
        and _can_send_mail(await scripts.read_script(account, row.name))
    ]


async def _retire_sending_scripts(scripts: ScriptStore, account: AccountId) -> None:
    """Deactivate the scripts that can send mail on, and rename them: a mailbox or a script may name an inactive one."""
    for row in await list_sending_scripts(scripts, account):
        if row.active:
            await scripts.activate(account, None)
        await set_script_aside(scripts, account, row.name, _RETIRED_SUFFIX)


def _can_send_mail(script: bytes) -> bool:
    """Return whether a script has a command that redirects a message or notifies of it."""
    try:
        text = decode_script(script)[0]
        commands = parse_script(ScriptText(text)) if _SENDING_COMMANDS.search(text) else []
    except ScriptInvalid:
        # It never runs.
        return False
    while commands:
        command = commands.pop()
        if _SENDING_COMMANDS.fullmatch(command.name):
            return True
        commands += command.block or ()
    return False
