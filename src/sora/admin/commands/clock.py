"""`sora-admin confirm-clock`, which ends the doubt after a jump of the clock."""

from datetime import UTC, datetime
from typing import Any

import click

from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.terminal import print_text


@click.command("confirm-clock")
@pass_invocation
def confirm_clock(invocation: Invocation) -> None:
    """Declare the clock of the database right, so that deleted mail and backups expire again.

    After a jump of the clock or days without a server, nothing expires for 24 running hours, unless a time server
    confirms the clock. Look at `sora-admin doctor clock` first: a clock that is ahead deletes mail too early.
    """
    invocation.require_mail_store()

    async def confirm(storage: Any, _: object) -> datetime:
        now: datetime = (await storage.store.database_clock.observe()).now
        await storage.store.database_clock.end_doubt()
        return now

    print_text(f"the clock is trusted: it is {invocation.run_with_storage(confirm).astimezone(UTC):%Y-%m-%d %H:%M} UTC")
