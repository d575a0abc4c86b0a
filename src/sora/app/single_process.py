"""A server with one process, which does everything."""

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from twisted.logger import Logger

from sora.app import control_requests
from sora.app.configuration_changes import ConfigurationChanges
from sora.app.demo.account import create_demo_account, print_demo_commands
from sora.app.monitoring import health
from sora.app.monitoring.process_metrics import read_process_metrics
from sora.app.processes import memory_tuning
from sora.app.server_service import ServerService
from sora.app.shared_state.saved_sign_ins import SavedSignIns
from sora.app.wiring.proxy_listeners import ProxyListeners, ProxyOnlyServer
from sora.app.wiring.startup_retry import retry_while_starting
from sora.auth.shared_login_cache import compute_size
from sora.config.model import Configuration
from sora.observe.meters import Snapshot
from sora.storage.postgres.connection.change_page import ChangePage

if TYPE_CHECKING:
    from sora.app.processes.parsing_pool import ParsingPool
    from sora.app.wiring.api import HttpApiServers
    from sora.app.wiring.background import BackgroundJobs
    from sora.app.wiring.storage import OpenStorage

THIS_PROCESS: Final = ""
"""The name of the only process."""


class SingleProcessServer(ServerService):
    """A server with one process. It starts storage, jobs and listeners in this order, and stops them in reverse."""

    log = Logger()
    storage: "OpenStorage | None" = None
    servers: ProxyListeners | None = None
    background_jobs: "BackgroundJobs | None" = None
    apis: "HttpApiServers | None" = None
    _parsing: "ParsingPool | None" = None
    _saved_sign_ins: SavedSignIns | None = None

    async def open(self) -> None:
        """Open the storage, start the jobs and listen; a server with only proxies needs neither storage nor jobs."""
        configuration = self.configuration
        if configuration.uses_database(self.only):
            await self._open_storage(configuration)
        else:
            self.servers = ProxyOnlyServer(
                configuration,
                self._reactor,
                only=self.only,
                on_sign_in=self.nodes.publish_sign_in,
                sign_in_key=self.nodes.sign_in_key,
            )
            await self.servers.start()
        if configuration.cluster.enabled and self.servers is not None:
            self.servers.report_facts(partial(self.nodes.publish_process_fact, THIS_PROCESS))
        self.serve_metrics()
        memory_tuning.freeze_objects()

    async def _open_storage(self, configuration: Configuration) -> None:
        # Proxies do not import the mail store: that saves memory.
        from sora.app.processes.parsing_pool import ParsingPool
        from sora.app.wiring.api import HttpApiServers
        from sora.app.wiring.background import BackgroundJobs
        from sora.app.wiring.servers import MailListeners
        from sora.app.wiring.storage import open_storage

        embedded = configuration.database is None
        page = ChangePage(shared_size=compute_size(configuration.auth.cache_size))
        self._saved_sign_ins = SavedSignIns(configuration.auth, page)
        self.storage = storage = await retry_while_starting(
            lambda: open_storage(
                configuration,
                self._reactor,
                on_embedded=lambda embedded: setattr(self, "embedded", embedded),
                change_page=page,
            ),
            self._reactor,
            is_embedded=embedded,
        )
        parsing = self._parsing = ParsingPool(self._reactor, configuration.parsing)
        background_jobs = self.background_jobs = BackgroundJobs(
            configuration, self.storage, self._reactor, parsing=parsing
        )
        self.servers = MailListeners(
            configuration,
            self.storage,
            self._reactor,
            only=self.only,
            parsing_pool=parsing,
            wake_uploader=background_jobs.wake_uploader,
            on_sign_in=self.nodes.publish_sign_in,
            sign_in_key=self.nodes.sign_in_key,
        )
        self.apis = HttpApiServers(configuration, self.storage, self._reactor, only=self.only, parsing=parsing)
        if self.with_demo_account:
            await retry_while_starting(
                lambda: create_demo_account(configuration, storage.store), self._reactor, is_embedded=embedded
            )
        await self.servers.start()
        self.apis.start()
        background_jobs.start(mail=configuration.uses_mail_storage(self.only))

    def print_demo_commands(self) -> None:
        """Print the commands to try, unless this server has only proxies."""
        if self.storage is not None and self.servers is not None:
            print_demo_commands(self.configuration, self.servers)

    async def close(self) -> None:
        """Close the listeners, let the running work finish, stop the jobs, and close the storage."""
        memory_tuning.unfreeze_objects()
        if self.apis is not None:
            await self.apis.stop()
        if self.servers is not None:
            await self.servers.stop()
        if self._saved_sign_ins is not None:
            self._saved_sign_ins.save()
        if self.background_jobs is not None:
            await self.background_jobs.stop()
        if self._parsing is not None:
            self._parsing.stop()
        if self.storage is not None:
            await self.storage.close()
            self.storage = None

    def apply_changes(self, changes: ConfigurationChanges) -> None:
        """Apply the settings that take effect at once."""
        for served in (self.servers, self.apis, self.background_jobs):
            if served is not None:
                served.apply_configuration(changes.configuration)

    async def run_in_processes(self, request: dict[str, Any]) -> list[Any]:
        """Run a request of `sora-admin` in this process."""
        return [] if self.servers is None else [control_requests.run_request(self.servers, request)]

    async def run_operation(self, request: dict[str, Any]) -> Any:
        """Run an operation for `sora-admin`. Raises `ValueError` and `SoraError`."""
        if self.apis is None:
            raise ValueError("this server runs no operations")
        return await self.apis.run_operation(request)

    def forward_fact(self, kind: bytes, fact: Any, source: str | None = None) -> None:
        """Apply a fact of another node."""
        if self.servers is not None and source != THIS_PROCESS:
            self.servers.apply_fact(kind, fact)

    async def check_health(self) -> str:
        """Return why this process cannot serve, or an empty text."""
        return await health.check_process(self.storage, self.servers, self._reactor)

    async def read_metrics(self) -> Snapshot:
        """Return the metrics of this process."""
        return await read_process_metrics(self._reactor, self._figures, self.storage, self.servers)
