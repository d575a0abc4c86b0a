"""Imports filter scripts into an account, and accounts for each of them."""

from collections.abc import Sequence
from typing import Final

from sora.core.errors import SoraError
from sora.core.ids import AccountId
from sora.mail.account_report import AccountReport
from sora.mail.account_settings import read_scripts
from sora.mail.import_balance import BalanceLine
from sora.migration.bulk_run import BulkRun
from sora.migration.maildir.scripts import FoundScript

_AFTER_MOVE_TEXT: Final = "the user has moved, and manages the filters here"


async def import_scripts(
    run: BulkRun,
    report: AccountReport,
    account: AccountId,
    scripts: Sequence[FoundScript],
    *,
    is_after_move: bool = False,
) -> None:
    """Import filter scripts, and activate the active one. Scripts that cannot run here are reported.

    A dry run and a run after the move only compare the scripts with those here.
    """
    from sora.app.wiring.filters import compile_server_scripts
    from sora.mail.filtering.compiled_scripts import ScriptUseCases

    section, store, balance = run.configuration.sieve, run.storage.store, report.open_balance()
    balance.scripts = line = BalanceLine(source=len(scripts))
    use_cases = ScriptUseCases(
        store.scripts,
        compile_server_scripts(section, store),
        max_script_size=section.max_script_size,
        max_scripts=section.max_scripts,
    )
    present = {script.name: script.text.encode() for script in await read_scripts(store, account)}
    for script in scripts:
        is_here = not isinstance(script, tuple) and present.get(script.name) == script.text
        if is_after_move:
            line.here += is_here
            balance.leave_out(
                script[0] if isinstance(script, tuple) else script.name, _AFTER_MOVE_TEXT, scripts=int(not is_here)
            )
            continue
        if isinstance(script, tuple):
            report.add_problem(*script)
            continue
        try:
            await use_cases.check(script.text)
            if not balance.is_dry_run:
                await use_cases.put_script(account, script.name, script.text)
                if script.is_active:
                    await use_cases.activate(account, script.name)
        except SoraError as error:
            if error.temporary:
                raise
            report.add_problem(script.file, str(error))
        else:
            report.scripts += 1
            line.here += is_here or not balance.is_dry_run
