"""What a restore needs from the host on which its command runs. The command line implements it."""

from contextlib import AbstractAsyncContextManager
from typing import Protocol

from sora.aio import Reactor
from sora.config.model import Configuration
from sora.core.ids import PermanentId
from sora.recovery.backup.repository import BackupRepository
from sora.recovery.import_report import RebuildSite
from sora.storage.interfaces.objects import ObjectStore, PackStore
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.store import PostgresStore


class RestoreHost(Protocol):
    """Opens what a configuration names. Methods raise `ConfigurationInvalid`, and the errors of the stores."""

    configuration: Configuration
    reactor: Reactor

    def show(self, step: str, done: int) -> None:
        """Show how much of a long step is done."""

    def tell(self, text: str) -> None:
        """Tell the operator why the command waits."""

    def check_mail_directory(self, *, had_objects: bool) -> list[str]:
        """Return a warning if a restore would fill an empty directory of bodies. Raises if it is not mounted."""

    async def start_database(self) -> DatabaseSettings:
        """Return how to reach the database. Raises if a server uses the embedded one."""

    def open_stored_objects(self, *, is_rehearsal: bool = False) -> ObjectStore:
        """Open the object store without decoding. That of a rehearsal keeps all changes in the state directory."""

    def open_followed_place(self) -> BackupRepository | None:
        """Return the place to which the server copies its journal, not yet opened; None if there is none."""

    def read_bodies_in(self, stored: ObjectStore) -> PackStore:
        """Return a view of stored objects that unpacks and decrypts them."""

    def open_store(self, database: DatabaseSettings) -> AbstractAsyncContextManager[PostgresStore]:
        """Update the schema of a database, and open it without other cells."""

    def make_site(self, store: PostgresStore, objects: PackStore) -> RebuildSite:
        """Return the means to store mail in a database and an object store."""

    async def find_other_cell(self, store: PostgresStore, account: PermanentId) -> RebuildSite | None:
        """Return the cell that serves an account which `store` lacks; None if no other cell does."""
