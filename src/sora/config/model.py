"""The whole configuration: every section, and what follows from several of them."""

# ruff: noqa: RUF009  the calls declare attrs fields

import os
from pathlib import Path

import attrs

from sora.config.admin_cli import AdminCliSection
from sora.config.appearance import AppearanceSection
from sora.config.auth import AuthSection
from sora.config.autoconfig import AutoconfigSection
from sora.config.cells import CellsSection
from sora.config.cluster import ClusterSection
from sora.config.directory import DirectorySection
from sora.config.doctor import DoctorSection
from sora.config.filters import SieveSection, SpamTrainingSection
from sora.config.guards import ClientFilterSection
from sora.config.kinds import NETWORK, Network, list_of
from sora.config.letsencrypt import DNS, HTTP, LetsEncryptSection
from sora.config.locate import TomlKey
from sora.config.location import locate_state_directory
from sora.config.log import LoggingSection
from sora.config.oauth import OAuthSection, SingleSignOnSection
from sora.config.outgoing import RelayQueueSection, RelaySection, SubmissionSection, WebhooksSection, WebPushSection
from sora.config.pools import BackendPoolSection
from sora.config.process import LimitsSection, ParsingSection, ProcessSection
from sora.config.servers import AUTOCONFIG, CHALLENGES, METRICS, PROXIES, USER_API, ServerSection
from sora.config.setting import setting, table, tables
from sora.config.sharing import AddressSuggestionsSection, MetadataSection, QuotaSection, SharedMailboxesSection
from sora.config.storage import (
    AttachmentsSection,
    BackupSection,
    CatalogueSection,
    CleanupSection,
    DatabaseSection,
    DescriptionsSection,
    EmbeddedSection,
    LocalCacheSection,
    OutlinesSection,
    S3Section,
    StorageSection,
    UploaderSection,
    is_local_host,
)
from sora.config.tls import TlsSection
from sora.core.errors import ConfigurationInvalid
from sora.core.mailbox.quota import QuotaLimits
from sora.core.network.listening import TcpAddress


def make_default_servers() -> dict[str, ServerSection]:
    """Return the servers that are started if the configuration has none."""
    return {
        "imap": ServerSection(name="imap", type="imap", addr="127.0.0.1:1143"),
        "imaps": ServerSection(name="imaps", type="imap", addr="127.0.0.1:1993", tls=True),
        "lmtp": ServerSection(name="lmtp", type="lmtp", addr="127.0.0.1:2003"),
        "managesieve": ServerSection(
            name="managesieve", type="managesieve", addr="127.0.0.1:4190", tls_use_starttls=True
        ),
        "http": ServerSection(name="http", type=USER_API, addr="127.0.0.1:1080", webmail=True),
    }


@attrs.frozen(kw_only=True)
class ServerDefaultsSection:
    """Settings for all servers."""

    trusted_networks: tuple[Network, ...] = setting(
        list_of(NETWORK), (), "Default of trusted_networks for all servers.", example=["10.0.0.0/8"]
    )
    client_filters: tuple[ClientFilterSection, ...] = tables(ClientFilterSection)


@attrs.frozen(kw_only=True)
class Configuration:
    """The complete configuration. Sections that are not in the file have their defaults."""

    process: ProcessSection = table(ProcessSection, shared=False)
    logging: LoggingSection = table(LoggingSection, shared=False)
    database: DatabaseSection | None = table(DatabaseSection, optional=True, shared=False)
    embedded: EmbeddedSection = table(EmbeddedSection, shared=False)
    s3: S3Section | None = table(S3Section, optional=True, shared=False)
    storage: StorageSection = table(StorageSection, shared=True)
    local_cache: LocalCacheSection = table(LocalCacheSection, shared=False)
    uploader: UploaderSection = table(UploaderSection, shared=False)
    cleanup: CleanupSection = table(CleanupSection, shared=True)
    catalogue: CatalogueSection = table(CatalogueSection, shared=False)
    backup: BackupSection = table(BackupSection, shared=False)
    descriptions: DescriptionsSection = table(DescriptionsSection, shared=False)
    outlines: OutlinesSection = table(OutlinesSection, shared=False)
    attachments: AttachmentsSection = table(AttachmentsSection, shared=False)
    limits: LimitsSection = table(LimitsSection, shared=False)
    parsing: ParsingSection = table(ParsingSection, shared=False)
    auth: AuthSection = table(AuthSection, shared=False)
    directory: DirectorySection | None = table(DirectorySection, optional=True, shared=True)
    oauth: OAuthSection = table(OAuthSection, shared=True)
    single_sign_on: SingleSignOnSection = table(SingleSignOnSection, shared=True)
    autoconfig: AutoconfigSection = table(AutoconfigSection, shared=False)
    tls: TlsSection = table(TlsSection, shared=False)
    server: ServerDefaultsSection = table(ServerDefaultsSection, shared=False)
    servers: dict[str, ServerSection] = attrs.field(factory=make_default_servers)
    pool: tuple[BackendPoolSection, ...] = tables(BackendPoolSection, shared=False)
    cells: CellsSection | None = table(CellsSection, optional=True, shared=False)
    quota: QuotaSection = table(QuotaSection, shared=True)
    shared_mailboxes: SharedMailboxesSection = table(SharedMailboxesSection, shared=True)
    address_suggestions: AddressSuggestionsSection = table(AddressSuggestionsSection, shared=True)
    metadata: MetadataSection = table(MetadataSection, shared=True)
    sieve: SieveSection = table(SieveSection, shared=True)
    spam_training: SpamTrainingSection = table(SpamTrainingSection, shared=False)
    relay: RelaySection = table(RelaySection, shared=False)
    relay_queue: RelayQueueSection = table(RelayQueueSection, shared=False)
    submission: SubmissionSection = table(SubmissionSection, shared=True)
    web_push: WebPushSection = table(WebPushSection, shared=True)
    webhooks: WebhooksSection = table(WebhooksSection, shared=True)
    doctor: DoctorSection = table(DoctorSection, shared=False)
    appearance: AppearanceSection = table(AppearanceSection, shared=False)
    cluster: ClusterSection = table(ClusterSection, shared=False)
    admin_cli: AdminCliSection = table(AdminCliSection, shared=False)
    missing_references: tuple[tuple[TomlKey, str], ...] = attrs.field(default=(), repr=False)
    """Settings that refer to a missing environment variable or file, each with an error message."""
    digest: str = attrs.field(default="", repr=False, eq=False)
    """The digest of the file with these settings; empty if some of its settings are not in force."""
    selected_cell: str = ""
    """The cell whose storage `select_cell` has put in place of the configured one."""

    def select_cell(self, name: str) -> Configuration:
        """Return a copy with the database and the object store of a pool. Raises `ConfigurationInvalid`."""
        pools = {pool.name: (number, pool) for number, pool in enumerate(self.pool) if pool.database is not None}
        if name not in pools:
            known = f"; pools with a database: {', '.join(pools)}" if pools else ""
            raise ConfigurationInvalid([f"no [[pool]] with the name {name} has a [pool.database]{known}"])
        number, pool = pools[name]
        # The secrets of the pool are needed when those of the sections that it replaces would be.
        missing = tuple(
            (key[2:] if key[:2] == ("pool", number) else key, complaint)
            for key, complaint in self.missing_references
            if key[0] not in ("database", "s3")
        )
        return attrs.evolve(
            self,
            database=pool.database,
            s3=pool.s3,
            storage=attrs.evolve(self.storage, objects=pool.objects),
            # Backups of different cells must not share a place.
            backup=attrs.evolve(self.backup, place=None),
            missing_references=missing,
            selected_cell=name,
        )

    def require_references(self, *sections: str) -> None:
        """Raise `ConfigurationInvalid` if a section refers to a missing environment variable or file."""
        complaints = [complaint for key, complaint in self.missing_references if key[0] in sections]
        if complaints:
            raise ConfigurationInvalid(complaints)

    def with_state_directory(self, state: Path | None, file: Path | None = None) -> Configuration:
        """Return a copy with an absolute state directory; see `locate_state_directory`."""
        located = locate_state_directory(self.embedded.state, state, file)
        return attrs.evolve(self, embedded=attrs.evolve(self.embedded, state=located))

    def list_started_servers(self, type: str | None = None) -> list[ServerSection]:
        """Return the servers that are started, or only those of one type."""
        return [server for server in self.servers.values() if server.start and type in (None, server.type)]

    def uses_mail_storage(self, type: str | None = None) -> bool:
        """Tell whether any started server needs the database and the messages. Proxies do not."""
        return any(server.type not in (*PROXIES, METRICS, CHALLENGES) for server in self.list_started_servers(type))

    def uses_database(self, type: str | None = None) -> bool:
        """Tell whether any started server uses the database.

        Proxies use it if one is configured or they sign in as a master. Certificates from an authority need it too.
        """
        return (
            self.uses_mail_storage(type)
            or self.active_letsencrypt is not None
            or any(
                server.type in PROXIES and (self.database is not None or server.master_sasl_username is not None)
                for server in self.list_started_servers(type)
            )
        )

    def list_backend_names(self) -> frozenset[str]:
        """Return the backends and pools that accounts can be assigned to (field `backend`)."""
        proxies = [server for server in self.servers.values() if server.type in PROXIES]
        proxies += [pool.apply_to_proxy(server) for pool in self.pool for server in proxies]
        named = {address.lower() for server in proxies for address in server.remote_addrs}
        hosts = {host for server in proxies for host, _ in server.backend_addresses}
        others = {host.lower() for server in proxies for host in server.remote_lookup.allowed_servers}
        pools = {pool.name.lower() for pool in self.pool if proxies}
        return frozenset(named | hosts | others | pools)

    @property
    def followed_place(self) -> str | None:
        """The place to which the server copies its journal, in its one spelling; None if there is none."""
        place = self.backup.place or ""
        if not (self.backup.follow and self.catalogue.enabled and place.startswith(("/", "s3://"))):
            return None
        return os.path.normpath(place) if place.startswith("/") else place.rstrip("/")

    @property
    def active_letsencrypt(self) -> LetsEncryptSection | None:
        """The settings for ordering certificates; None if none are ordered."""
        return self.tls.letsencrypt if self.tls.enabled and self.tls.provider == "letsencrypt" else None

    def with_challenge_server(self) -> Configuration:
        """Return a copy with a server that answers the challenges of the authority, unless there is one."""
        section = self.active_letsencrypt
        if section is None or section.challenge == DNS:
            return self
        for server in self.servers.values():
            plain = server.type == AUTOCONFIG and server.start and not server.tls and section.challenge == HTTP
            if server.type == CHALLENGES or (plain and server.addr.endswith(":80")):
                return self
        own = ServerSection(name=CHALLENGES, type=CHALLENGES, addr=":80" if section.challenge == HTTP else ":443")
        return attrs.evolve(self, servers={**self.servers, CHALLENGES: own})

    def list_reachable_servers(self, type: str) -> list[ServerSection]:
        """Return the servers of a type that other hosts can reach with TLS. Servers with STARTTLS come last."""
        servers = [
            server
            for server in self.list_started_servers(type)
            if (server.tls or server.tls_use_starttls)
            and isinstance(server.listen_address, TcpAddress)
            and not is_local_host(server.listen_address.host)
        ]
        return sorted(servers, key=lambda server: not server.tls)

    def trusted_networks(self, server: ServerSection) -> tuple[Network, ...]:
        """Return the networks of the proxies that may name the client they connect for."""
        return server.trusted_networks or self.server.trusted_networks

    def insecure_auth(self, server: ServerSection) -> bool:
        """Tell whether a server accepts passwords without TLS from everywhere."""
        return self.auth.insecure_auth if server.insecure_auth is None else server.insecure_auth

    def append_limit(self, server: ServerSection) -> int:
        """Return the maximum size of a message by APPEND, in bytes."""
        return min(server.append_limit or self.limits.append_limit or self.limits.message_max, self.limits.message_max)

    def max_message_size(self, server: ServerSection) -> int:
        """Return the maximum size of a message by LMTP, in bytes."""
        return min(server.max_message_size or self.limits.message_max, self.limits.message_max)

    def max_connections(self, server: ServerSection) -> int:
        """Return the maximum number of connections of a server."""
        return server.max_connections or self.limits.max_connections

    def quota_defaults(self) -> QuotaLimits:
        """Return the limits of accounts without a quota of their own."""
        section = self.quota
        return QuotaLimits(storage=section.storage, messages=section.messages, mailboxes=section.mailboxes)
