"""Builds the services behind the operations of the HTTP API, for the API itself and for `sora-admin`.

Most commands need few services, so the modules of the others are imported only when they are used.
"""

from collections.abc import Callable, Iterable
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sora.administration.caller import (
    AdministrationCaller,
    ApiServices,
    BlockingRun,
    ConfiguredServer,
    EnabledFeatures,
    OperationStorage,
)
from sora.app.wiring.forwards import make_forward_rules
from sora.auth.new_password import make_hasher
from sora.config.model import Configuration
from sora.mail.access.connections import ProcessQuery
from sora.rest.operation import OperationList
from sora.storage.interfaces.api_keys import ApiKey, ApiKeyAccess

if TYPE_CHECKING:
    from sora.aio import Reactor
    from sora.app.wiring.services import ProcessServices
    from sora.app.wiring.storage import OpenStorage
    from sora.mail.reading.part_reader import BackgroundRunner
    from sora.net.dns_client import DnsQuery
    from sora.recovery.backup.loss_estimate import BackupSetup
    from sora.storage.interfaces.model import Actor
    from sora.storage.interfaces.schema import SchemaStatus

ACTOR_NAME: Final = "sora-admin"


def find_enabled_features(configuration: Configuration) -> EnabledFeatures:
    """Return the servers and features that a configuration enables."""
    auth, relay = configuration.auth, configuration.relay
    features = {
        "auth_cache": auth.cache_ttl != 0,
        "client_certificates": any(
            server.tls_verify != "off" and server.type != "lmtp" for server in configuration.list_started_servers()
        ),
        "cluster": configuration.cluster.enabled,
        "embedded_database": configuration.database is None,
        "local_cache": configuration.local_cache.is_used,
        "oauth": configuration.oauth.issuer is not None,
        "relay": bool(relay.type),
        "s3": configuration.s3 is not None,
        "seen_per_user": configuration.shared_mailboxes.seen_per_user,
        "shared_mailboxes": configuration.shared_mailboxes.enabled,
        "spam_training": configuration.spam_training.enabled,
    }
    servers = (
        ConfiguredServer(server.name, server.type, server.addr, server.tls or server.tls_use_starttls)
        for server in configuration.list_started_servers()
    )
    return EnabledFeatures(tuple(servers), features)


class LocalAdministrator(AdministrationCaller):
    """The caller of operations on behalf of `sora-admin`, with access to all domains."""

    @property
    def actor(self) -> Actor:
        """The actor that the audit trail and the mailboxes record."""
        from sora.storage.interfaces.model import Actor

        return Actor(None, self.key.name, "admin", "")


def make_local_administrator(services: ApiServices) -> LocalAdministrator:
    """Return the caller of operations on behalf of `sora-admin`."""
    return LocalAdministrator(ApiKey(name=ACTOR_NAME, access=ApiKeyAccess.WRITE), "", services)


def make_api_services(
    configuration: Configuration,
    storage: OperationStorage,
    reactor: Reactor,
    *,
    load_services: Callable[[], ProcessServices],
    run_in_thread: BlockingRun,
    run_parsing: BackgroundRunner,
    ask_processes: ProcessQuery,
    hostname: str,
) -> ApiServices:
    """Return the services that operations use in one database.

    `load_services` is called when an operation needs more than the storage. `run_in_thread` hashes passwords, and
    `run_parsing` reads messages. `ask_processes` reaches the processes that serve mail.
    """
    directories = configuration.embedded.state, configuration.storage.objects
    return ApiServices(
        storage=storage,
        load_use_cases=load_services,
        directories=[directory for directory in directories if directory is not None],
        list_certificate_files=partial(_list_certificate_files, configuration),
        load_backup_setup=partial(_make_backup_setup, configuration, reactor),
        list_operations=_list_operations,
        sealed=bool(configuration.storage.sealing.keys),
        forward_rules=make_forward_rules(configuration),
        hashing=make_hasher(configuration.auth),
        run_in_thread=run_in_thread,
        run_parsing=run_parsing,
        ask_processes=ask_processes,
        clock=reactor,
        credentials_max=configuration.auth.credentials_max,
        cleanup=configuration.cleanup,
        hostname=hostname,
        configured=find_enabled_features(configuration),
        read_schema=partial(_read_schema, configuration, reactor),
        backend_names=configuration.list_backend_names(),
        autoconfig=configuration.autoconfig,
        load_resolver=cache(partial(_make_resolver, reactor)),
        make_host_records=partial(_make_host_records, configuration),
    )


def _list_operations() -> OperationList:
    from sora.administration.operations.table import OPERATIONS

    return OPERATIONS


def _list_certificate_files(configuration: Configuration) -> list[Path]:
    tls = configuration.tls
    files = [pair.cert_file for pair in tls.certificates] if tls.enabled else []
    if tls.enabled and configuration.active_letsencrypt is None:
        files.append(tls.cert_file)
    for server in configuration.list_started_servers():
        files += [pair.cert_file for pair in server.tls_certificates]
        files.append(server.tls_cert_file)
    return list(dict.fromkeys(filter(None, files)))


def _make_backup_setup(configuration: Configuration, reactor: Reactor) -> BackupSetup:
    from sora.recovery.backup.loss_estimate import make_backup_setup

    return make_backup_setup(configuration, reactor)


def add_cells(
    own_services: ApiServices,
    configuration: Configuration,
    storage: OpenStorage,
    reactor: Reactor,
    load_services: Callable[[], ProcessServices],
) -> ApiServices:
    """Return services whose operations run in the cell of their account, unless the configuration selects one."""
    if (
        configuration.cells is None
        or configuration.selected_cell
        or storage.cells is None
        or storage.store.cell is None
    ):
        return own_services
    from sora.app.wiring.cell_services import ServicesOfCells

    stores = storage.cells
    # Pools may have been added since.
    stores.configuration = configuration

    def make_cell_services(cell: str, cell_storage: OpenStorage) -> ApiServices:
        return make_api_services(
            stores.configuration.select_cell(cell),
            cell_storage,
            reactor,
            load_services=cache(lambda: load_services().switch_storage(cell_storage)),
            run_in_thread=own_services.run_in_thread,
            run_parsing=own_services.run_parsing,
            ask_processes=own_services.ask_processes,
            hostname=own_services.hostname,
        )

    return ServicesOfCells(stores, storage.store.cell.name, own_services, make_cell_services).own_services


async def _read_schema(configuration: Configuration, reactor: Reactor) -> SchemaStatus:
    from sora.app.wiring.database import inspect_schema

    return await inspect_schema(configuration, reactor, apply=False)


def _make_resolver(reactor: Reactor) -> DnsQuery:
    from sora.net.dns_client import DnsClient

    return DnsClient(reactor)


def _make_host_records(configuration: Configuration, domain: str) -> Iterable[str]:
    from sora.app.wiring.autoconfig import find_autoconfig_host, make_offer, read_dkim_records
    from sora.protocols.autoconfig.records import make_records

    yield from read_dkim_records(domain)
    yield from make_records(make_offer(configuration), domain, find_autoconfig_host(configuration))
