"""Opens the saved state from which `restore --email` restores, while the server runs."""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from datetime import UTC, datetime
from functools import partial

from sora.core.errors import NoSuchAccount
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.storing.importing import count_skipped_numbers
from sora.recovery.backup.create import run_alone
from sora.recovery.errors import BackupFailed
from sora.recovery.import_report import RebuildSite
from sora.recovery.restore.account_restore import AccountRestore
from sora.recovery.restore.account_rows import AccountRows
from sora.recovery.restore.host import RestoreHost
from sora.recovery.restore.saved_states import JournalState, SavedState, format_moment
from sora.recovery.restore.state_choice import ChosenBackup, StateChoice, load_chosen_state
from sora.recovery.restore.temporary_database import open_scratch_store
from sora.storage.overlay import OverlayObjectStore


@asynccontextmanager
async def open_account_restore(
    host: RestoreHost, site: RebuildSite, chosen: ChosenBackup | None, at: datetime | None, addresses: Sequence[str]
) -> AsyncIterator[tuple[AccountRestore, list[str]]]:
    """Yield the means to restore some accounts, and why the state is earlier than wanted. Raises `BackupFailed`.

    Without a moment the state is the backup, because the latest one lacks what the accounts lack.
    """
    async with AsyncExitStack() as stack:
        # Two runs at once would each add all that is missing.
        await stack.enter_async_context(run_alone(site.store.leases, host.reactor, "restore"))
        state: SavedState
        if chosen is not None and at is None:
            state = chosen.source
        else:
            salt_key = await site.store.accounts.read_salt_key()
            state = await StateChoice(host, chosen, at, [salt_key]).choose_state(site.objects)
        rows = AccountRows(addresses)
        section = host.configuration.embedded
        open_store = partial(open_scratch_store, section=section, reactor=host.reactor, show=host.show, only=rows)
        state, (source, _) = await load_chosen_state(
            state, chosen, lambda one: stack.enter_async_context(open_store(one))
        )
        for address in addresses:
            with suppress(NoSuchAccount):
                account = await source.accounts.read_account(address)
                if account.id not in rows.accounts:
                    raise BackupFailed(
                        f"{address} is not the account's own address, and only leads to the account {account.address}: "
                        "name that with --email"
                    )
        choice = "" if at is not None else ", the last backup; --at chooses another moment"
        host.tell(f"using the state of {format_moment(state.moment.timestamp())} UTC{choice}")
        stored = host.open_stored_objects(is_rehearsal=bool(site.store.journal.is_rehearsal))
        # The object store may have repacked the bodies of that time, and the place may lack the newest ones.
        offered = stored if chosen is None else OverlayObjectStore(chosen.source.repository.objects, stored)
        bodies = CachedBodyReader(source.bodies, host.read_bodies_in(offered), None, clock=host.reactor, memory_max=0)
        stack.enter_context(closing(bodies))
        skipped = count_skipped_numbers((datetime.now(UTC) - state.moment).total_seconds())
        restore = AccountRestore(source, bodies, site.store, site.appender, site.describe, host.show, skipped=skipped)
        yield restore, state.list_losses() if isinstance(state, JournalState) else chosen.skipped if chosen else []
