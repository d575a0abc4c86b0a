"""What all parts of a rebuild work with."""

import attrs

from sora.admin.migration.bulk_run import RunProgress
from sora.core.ids import PermanentId
from sora.mail.append import Appender
from sora.mail.rebuild.plan import RebuildPlan
from sora.storage.disk.file_threads import BlockingRunner
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.catalogue import LostTime
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import ObjectStore


@attrs.frozen
class RebuildTools:
    """The stores, the plan and the processes that a rebuild uses."""

    store: MailStore
    objects: ObjectStore
    appender: Appender
    plan: RebuildPlan
    source: str
    """The names of the databases whose catalogue the plan is based on."""
    has_several_sources: bool
    is_own_source: bool
    """Whether the present database has written this catalogue."""
    run_in_plan_thread: BlockingRunner
    """Runs functions that read the plan, in a single thread."""
    run_examination: BlockingRunner
    progress: RunProgress
    began: float
    """When the present database was created, in seconds since 1970."""
    now: float
    """When the rebuild began."""
    catalogued_since: float
    """When the first of the databases began whose mail the present one has, or gets from a catalogue."""
    lost_time: LostTime | None
    """Set if the present database was set back. Its accounts then get only the mail that they lack."""
    accounts: dict[PermanentId, AccountRow | None] = attrs.Factory(dict)
    """The accounts that get the mail of the plan's owners; None: the owner was deleted since."""
    is_plan_whole: bool = True
    """False if objects that name messages could not be read."""
    has_unreadable_account: bool = False
    """Whether the record of an account could not be read."""
    unreadable_bodies: set[str] = attrs.Factory(set)
    """The keys of the bodies that the object store has, but that are damaged or cannot be unsealed."""
    unfinished: set[PermanentId] = attrs.Factory(set)
    """The owners of whom a mailbox or message was refused, or whose contacts could not be read."""
    other_cell: str = ""
    """The cell of `store` and `appender`, if `objects` is not its object store."""
    tools_of_other_cells: "dict[PermanentId, RebuildTools]" = attrs.Factory(dict)
    """The tools for those of `accounts` that another cell serves."""

    @property
    def is_database_intact(self) -> bool:
        """Whether the database lacks no mail of the catalogue. Then accounts that have moved away lack none either."""
        return self.is_own_source and self.lost_time is None
