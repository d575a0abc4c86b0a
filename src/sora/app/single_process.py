"""A server with one process, which has all roles."""

import contextlib
from functools import cached_property, partial
from typing import Any, Final

from twisted.logger import Logger

from sora.app.configuration_changes import ConfigurationChanges
from sora.app.demo.account import create_demo_accounts, print_demo_commands
from sora.app.processes import memory_tuning, process_limits
from sora.app.roles import ProcessPlan, ProcessRoles, RoleName
from sora.app.server_service import ServerService
from sora.app.shared_state.saved_sign_ins import SavedSignIns
from sora.app.wiring.startup_retry import retry_while_starting
from sora.auth.shared_login_cache import compute_size
from sora.config.model import Configuration
from sora.core.processes.process_requests import RequestMessage
from sora.observe.meters import Snapshot
from sora.storage.postgres.connection.change_page import ChangePage

THIS_PROCESS: Final = ""
"""The name of the only process."""


class SingleProcessServer(ServerService):
    """A server whose only process opens the storage and runs all roles."""

    log = Logger()
    _saved_sign_ins: SavedSignIns | None = None

    @cached_property
    def roles(self) -> ProcessRoles:
        """The storage, the listeners, the HTTP APIs and the jobs."""
        return ProcessRoles(self._reactor)

    async def open(self) -> None:
        """Open the storage and start the roles; a server with only proxies needs no storage."""
        configuration = self.configuration
        if configuration.uses_database(self.only):
            await self._open_storage(configuration)
        report_fact = partial(self.nodes.publish_process_fact, THIS_PROCESS)
        plan = ProcessPlan(
            roles=tuple(RoleName),
            only=self.only,
            on_sign_in=self.nodes.publish_sign_in,
            sign_in_key=self.nodes.sign_in_key,
            report_fact=report_fact if configuration.cluster.enabled else None,
            before_listening=self.release_extra_port,
        )
        await self.roles.start(configuration, plan)
        self.serve_metrics()

    async def _open_storage(self, configuration: Configuration) -> None:
        # Proxies do not import the mail store: that saves memory.
        from sora.app.wiring.storage import open_storage

        if configuration.local_cache.is_used and not self.only:
            # Nothing would let the mail expire that the workers of an earlier start have cached.
            with contextlib.suppress(OSError):
                process_limits.remove_unused_caches(process_limits.find_cache_directory(configuration), 0)
        embedded = configuration.database is None
        page = ChangePage(shared_size=compute_size(configuration.auth.cache_size))
        self._saved_sign_ins = SavedSignIns(configuration.auth, page)
        self.roles.storage = storage = await retry_while_starting(
            lambda: open_storage(
                configuration,
                self._reactor,
                on_embedded=lambda embedded: setattr(self, "embedded", embedded),
                change_page=page,
            ),
            self._reactor,
            is_embedded=embedded,
        )
        if self.with_demo_account:
            await retry_while_starting(
                lambda: create_demo_accounts(configuration, storage.store), self._reactor, is_embedded=embedded
            )

    def print_demo_commands(self) -> None:
        """Print the commands to try, unless this server has only proxies."""
        if self.roles.storage is not None and self.roles.servers is not None:
            print_demo_commands(self.configuration, self.roles.servers)

    async def close(self) -> None:
        """Stop the roles, and close the storage."""
        memory_tuning.unfreeze_objects()
        await self.roles.stop()
        if self._saved_sign_ins is not None:
            self._saved_sign_ins.save()
        await self.roles.close_storage()

    def apply_changes(self, changes: ConfigurationChanges) -> None:
        """Apply the settings that take effect at once."""
        self.roles.apply_configuration(changes.configuration)

    async def run_in_processes(self, request: RequestMessage) -> list[Any]:
        """Run a request of `sora-admin` in this process."""
        return [self.roles.run_request(request)]

    async def run_operation(self, request: RequestMessage) -> Any:
        """Run an operation for `sora-admin`. Raises `ValueError` and `SoraError`."""
        return await self.roles.run_operation(request)

    def forward_fact(self, kind: bytes, fact: Any, source: str | None = None) -> None:
        """Apply a fact of another node."""
        if source != THIS_PROCESS:
            self.roles.apply_fact(kind, fact)

    async def check_health(self) -> str:
        """Return why this process cannot serve, or an empty text."""
        return await self.roles.check_health()

    async def find_impairment(self) -> str:
        """Return why this process can do only a part of its work, or an empty text."""
        return await self.roles.find_impairment()

    async def read_metrics(self) -> Snapshot:
        """Return the metrics of this process."""
        return await self.roles.read_metrics(self._figures)
