"""Builds the mail servers of one process from its services."""

import socket
from collections.abc import Mapping
from functools import partial
from hmac import digest
from typing import TYPE_CHECKING, Any, Final

import attrs
from twisted.python.threadpool import ThreadPool

from sora import __version__, aio
from sora.app.ended_sign_ins import EndedSignInsCheck
from sora.app.own_connections import OwnConnectionFinder
from sora.app.wiring.autoconfig import find_jmap_session
from sora.app.wiring.listener_group import verifies_for_others
from sora.app.wiring.proxy_listeners import ProxyListeners
from sora.app.wiring.server_services import ServerServices
from sora.app.wiring.startup_retry import retry_while_starting
from sora.app.wiring.tokens import make_token_verifier
from sora.auth.build import make_authenticator
from sora.auth.shared_login_cache import SharedLoginCache
from sora.auth.sign_in_gate import SignInGate
from sora.auth.throttle import FactListener
from sora.config.model import Configuration
from sora.config.servers import METRICS, USER_API, ServerSection
from sora.core import limits
from sora.core.ids import AccountId
from sora.core.network.listening import TcpAddress, parse_address
from sora.core.processes.events import (
    AccountFeedEvent,
    AccountLeftCell,
    BackendChanged,
    DescriptionsChanged,
    FeedEvent,
    FeedLost,
    FeedUrgency,
    ManyAccountsChanged,
    PasswordRevoked,
    SearchTextChanged,
    SignInsEnded,
    SwitchesChanged,
)
from sora.mail.address_directory import AddressDirectory
from sora.mail.delivery.recipient_admission import RecipientAdmission
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.mail.mailbox.mailboxes import MailboxUseCases
from sora.mail.selected.maildrop import Maildrops
from sora.observe.tenant_metrics import TENANTS, TenantMetricSettings
from sora.protocols.imap import acl_parse
from sora.protocols.imap.commands import JMAP_ACCESS
from sora.servers.imap.dispatch import ImapFactory
from sora.servers.imap.services import CapabilityFilter, ImapServices, find_hidden_capabilities, normalize_capabilities
from sora.servers.imap.table import COMMANDS
from sora.servers.lmtp import IDLE_TIMEOUT, PRIVATE_NETWORKS, LmtpFactory, LmtpServices
from sora.servers.managesieve import ManageSieveFactory, ManageSieveServices
from sora.servers.mta.dovecot_auth import DovecotAuthFactory, DovecotAuthServices
from sora.servers.mta.lookups import PolicyFactory, PolicyServices, SocketmapFactory, SocketmapServices
from sora.servers.mta.milter import MilterFactory, MilterServices
from sora.servers.pop3 import Pop3Factory, Pop3Services
from sora.servers.proxy.assigned_accounts import AssignedAccounts
from sora.storage.interfaces.accounts import SignInStore
from sora.storage.postgres.mail.locks import PostgresLocks
from sora.storage.transfers.sending_memory import SendingMemory

if TYPE_CHECKING:
    from sora.servers.user_api.factory import UserApi, UserApiFactory

MANAGESIEVE_PORT: Final = 4190
"""The port of ManageSieve if a URL names none (RFC 5804)."""


class MailListeners(ProxyListeners):
    """All mail servers and proxies of one process."""

    services: ServerServices

    def __init__(
        self,
        services: ServerServices,
        *,
        only: str | None = None,
        sockets: Mapping[str, socket.socket] | None = None,
        on_sign_in: FactListener | None = None,
        sign_in_key: bytes | None = None,
    ) -> None:
        """Build the servers; `start` opens their sockets. Raises `ConfigurationInvalid`.

        The arguments are described in `ProcessPlan`.
        """
        configuration, reactor, storage, store = (
            services.configuration,
            services.reactor,
            services.storage,
            services.store,
        )
        super().__init__(configuration, reactor, sockets=sockets)
        self.services = services
        self._threads = ThreadPool(0, 1, name="hashes")
        self._own_connections = OwnConnectionFinder(
            reactor, reactor, configuration.embedded.state, has_cluster=configuration.cluster.enabled
        )
        self._ended_sign_ins = EndedSignInsCheck(store.accounts, store.masters, self.find_factories, reactor)
        self._unsubscribe = store.feed.subscribe_to_all(self._handle_change, urgency=FeedUrgency.NEVER)
        self._mailbox_states = services.mailbox_states
        self.assigned_accounts = AssignedAccounts(services.login_account_cache.find_login_account, reactor)
        self.authenticator = make_authenticator(
            configuration.auth,
            self._choose_sign_in_store(only),
            reactor,
            masters=store.masters,
            rules_of_servers=self._list_throttle_rules(),
            tell=on_sign_in,
            key=sign_in_key,
            recall=services.login_account_cache.find_cached,
            forget=services.login_account_cache.forget,
            shared_cache=None if storage.change_page is None else SharedLoginCache(storage.change_page.shared_memory),
            tokens=make_token_verifier(configuration.oauth, reactor),
            directory=storage.user_directory,
        )
        self.cell_routes = None if storage.cells is None else storage.cells.router
        self._inbox_locks = PostgresLocks(store.pool.settings, reactor)
        self.imap: list[ImapFactory] = []
        self.lmtp: list[LmtpFactory] = []
        self.managesieve: list[ManageSieveFactory] = []
        self.pop3: list[Pop3Factory] = []
        self.socketmap: list[SocketmapFactory] = []
        self.policy: list[PolicyFactory] = []
        self.milter: list[MilterFactory] = []
        self.dovecot_auth: list[DovecotAuthFactory] = []
        self.user_apis: dict[str, UserApiFactory] = {}
        self._sending_memory = SendingMemory()
        self.server_kinds |= {
            "imap": (self._make_imap_services, ImapFactory, self.imap),
            "lmtp": (self._make_lmtp_services, LmtpFactory, self.lmtp),
            "managesieve": (self._make_managesieve_services, ManageSieveFactory, self.managesieve),
            "pop3": (self._make_pop3_services, Pop3Factory, self.pop3),
            "socketmap": (self._make_socketmap_services, SocketmapFactory, self.socketmap),
            "policy": (self._make_policy_services, PolicyFactory, self.policy),
            "milter": (self._make_milter_services, MilterFactory, self.milter),
            "dovecot_auth": (self._make_dovecot_auth_services, DovecotAuthFactory, self.dovecot_auth),
        }
        TENANTS.configure(make_tenant_settings(configuration))
        self.build_listeners(only)

    def _choose_sign_in_store(self, only: str | None) -> SignInStore:
        """Return the accounts that can sign in: those of all cells only if a server verifies passwords for others."""
        cells, own_accounts = self.services.cell_queries, self.services.login_account_cache
        # Other nodes need not know the databases of other cells.
        if cells is None or not any(map(verifies_for_others, self.configuration.list_started_servers(only))):
            return own_accounts
        from sora.app.cells.cell_lookups import AllCellsSignIns

        return AllCellsSignIns(cells, own_accounts)

    def make_factory(self, server: ServerSection) -> Any:
        """Return the connection factory of a server."""
        if server.type != USER_API:
            return super().make_factory(server)
        # Most servers have no user API, so they do not import it.
        from sora.servers.user_api.factory import UserApiFactory

        web = self.user_apis[server.name] = UserApiFactory(
            self._make_user_api(server), self._reactor, lambda: self.readiness_note
        )
        return web

    def apply_configuration(self, configuration: Configuration) -> None:
        """Apply the changed settings that take effect at once (`configuration_changes`); no connection is closed.

        Raises `ConfigurationInvalid` if a certificate cannot be used; then nothing has changed.
        """
        super().apply_configuration(configuration)
        if self.services.storage.cells is not None:
            self.services.storage.cells.configuration = configuration
        for name, web in self.user_apis.items():
            web.adopt_api(self._make_user_api(configuration.servers[name]))

    async def start(self) -> None:
        """Listen on all addresses. Raises `ConfigurationInvalid` if an address cannot be used."""
        self._threads.start()
        embedded = self.configuration.database is None
        salt_key = await retry_while_starting(
            self.services.login_account_cache.read_salt_key, self._reactor, is_embedded=embedded
        )
        self.authenticator.set_shared_key(digest(salt_key, b"verified logins", "sha256"))
        if self.user_apis:
            await self.services.token_key.get_key()
        if self.services.event_recorder is not None and self.imap:
            await self.services.event_recorder.start()
        await super().start()

    async def stop(self) -> None:
        """Stop listening, let the sessions finish within the time limit, and stop the threads."""
        await super().stop()
        self.request_tallies.stop()
        self._inbox_locks.stop()
        self._unsubscribe()
        self._ended_sign_ins.cancel()
        if self.services.event_recorder is not None:
            self.services.event_recorder.stop()
        await self._mailbox_states.stop()
        if self._threads.started:
            self._threads.stop()

    def _handle_change(self, event: FeedEvent) -> None:
        """Drop cached data of accounts that changed and of messages that were parsed again.

        After a lost connection to the feed all cached data is dropped, because changes may have been missed.
        """
        match event:
            case FeedLost():
                self._forget_sign_ins(None)
                if self.services.store.feed.is_connected:
                    self._recheck_assigned_accounts()
                    self._ended_sign_ins.check_all(has_cells=self.cell_routes is not None)
                self.services.forget_descriptions(None)
            case SignInsEnded(account) | AccountLeftCell(account) | PasswordRevoked(account):
                self._forget_sign_ins(account)
                for factory in self.find_factories():
                    factory.close_ended_connections(event)
            case BackendChanged(account) if self.assigned_accounts is not None:
                self._forget_sign_ins(account)
                self.assigned_accounts.end_routes(account)
            case SwitchesChanged(account):
                self._forget_sign_ins(account)
                self._ended_sign_ins.check_account(account)
            case AccountFeedEvent(account):
                self._forget_sign_ins(account)
            case ManyAccountsChanged():
                # The database may have begun to wait, and cached sign-ins would not pass its gate.
                self._forget_sign_ins(None)
                self._ended_sign_ins.check_masters()
            case SearchTextChanged(mailbox, uid):
                self.services.searcher.forget_text(mailbox, uid)
            case DescriptionsChanged(mailbox):
                self.services.forget_descriptions(mailbox)

    def _recheck_assigned_accounts(self) -> None:
        """Close the connections of accounts that have moved to another backend meanwhile."""
        if self.assigned_accounts is not None:
            looking = aio.start(self.assigned_accounts.check_moves())
            looking.addErrback(
                lambda failure: self.log.failure(
                    "accounts that moved to another backend cannot be found", failure, event="moves-unknown"
                )
            )

    def _forget_sign_ins(self, account: AccountId | None) -> None:
        """Drop the cached sign-in data of an account, or of all accounts."""
        self.services.login_account_cache.forget(account)
        self.authenticator.count_account_change()
        for web in self.user_apis.values():
            web.forget_sessions(account)

    # ------------------------------------------------------------ the services of each server

    def _make_user_api(self, server: ServerSection) -> UserApi:
        from sora.app.wiring.user_api import make_user_api

        return make_user_api(
            self.services,
            self.configuration,
            server,
            authenticator=self.authenticator,
            rules=self._make_throttle_rules(server),
            run_in_thread=partial(aio.run_in_thread, self._reactor, self._threads),
            sending_memory=self._sending_memory,
            event_listeners=self.event_listeners,
            tallies=self.request_tallies,
            own_connections=self._own_connections,
        )

    def _make_imap_services(self, server: ServerSection) -> ImapServices:
        configuration, services = self.configuration, self.services
        shared = services.namespaced_store
        name = server.hostname or self.hostname
        filters = (*configuration.server.client_filters, *server.client_filters)
        imap_services = ImapServices(
            connection_limits=self._make_connection_limits(
                server, idle_timeout=server.idle_timeout + 60.0, signs_in=True
            ),
            mailboxes=MailboxUseCases(shared.mailboxes, deleted_view=shared.sharing.deleted_view),
            mailbox_states=services.mailbox_states,
            reader=services.message_reader,
            changer=services.message_changer,
            searcher=services.searcher,
            orders=services.message_orders,
            appender=services.appender,
            sharing=shared.sharing,
            metadata=services.metadata,
            quotas=services.quotas,
            quota_watch=services.quota_watch,
            part_reader=services.part_reader,
            wake_uploader=services.wake_uploader,
            append_limit=configuration.append_limit(server),
            memory=services.message_memory,
            session_memory=configuration.limits.session_memory,
            command_timeout=server.command_timeout,
            jmap_session_url=find_jmap_session(self.configuration),
            sieve_server=b"" if services.event_recorder is None else find_sieve_url(configuration, name),
            hidden_capabilities=find_hidden_capabilities(server.disabled_caps, server.enabled_caps)
            | self._find_pointless_capabilities(),
            capability_filters=[CapabilityFilter.compile(client_filter) for client_filter in filters],
            reads_client_hello=any(client_filter.ja4_fingerprint is not None for client_filter in filters),
            greeting=f"{name} ready",
            identity=(("name", "sora"), ("version", __version__)),
        )
        self._warn_of_useless_filters(server, imap_services)
        return imap_services

    def _find_pointless_capabilities(self) -> frozenset[bytes]:
        """Return the capabilities that this configuration makes useless."""
        without_jmap = frozenset() if find_jmap_session(self.configuration) else frozenset((JMAP_ACCESS,))
        is_sharing = self.services.namespaced_store.sharing.settings is not None
        return without_jmap | (frozenset() if is_sharing else acl_parse.CAPABILITIES)

    def _warn_of_useless_filters(self, server: ServerSection, services: ImapServices) -> None:
        """Warn of names in capability settings that have no effect."""
        named = services.hidden_capabilities.union(
            normalize_capabilities(server.enabled_caps),
            *(capability_filter.hidden for capability_filter in services.capability_filters),
        )
        for name in sorted(named - COMMANDS.known_capabilities):
            self.log.warn(
                "servers.{name}: there is no capability {cap}",
                event="capability-unknown",
                name=server.name,
                cap=name.decode(),
            )

    def _make_lmtp_services(self, server: ServerSection) -> LmtpServices:
        configuration = self.configuration
        name = server.hostname or self.hostname
        return LmtpServices(
            deliverer=self.services.make_deliverer(name, duplicate_window=server.duplicate_window),
            hostname=name,
            tracer=self.services.admission_tracer,
            connection_limits=self._make_connection_limits(
                server,
                idle_timeout=IDLE_TIMEOUT,
                networks=configuration.trusted_networks(server) or PRIVATE_NETWORKS,
            ),
            memory=self.services.message_memory,
            max_message_size=configuration.max_message_size(server),
        )

    def _make_managesieve_services(self, server: ServerSection) -> ManageSieveServices:
        return ManageSieveServices(
            connection_limits=self._make_connection_limits(
                server, idle_timeout=server.idle_timeout + 60.0, signs_in=True
            ),
            scripts=self.services.make_scripts(server.max_script_size),
            extensions=self.services.sieve_extensions,
            max_redirects=self.configuration.sieve.max_redirects,
        )

    def _make_pop3_services(self, server: ServerSection) -> Pop3Services:
        return Pop3Services(
            connection_limits=self._make_connection_limits(
                server, idle_timeout=server.idle_timeout + 60.0, signs_in=True
            ),
            memory=self.services.message_memory,
            maildrops=Maildrops(
                self._mailbox_states,
                self.services.store.messages,
                self.services.storage.bodies,
                keep_deleted=server.keep_deleted,
                locks=self._inbox_locks if server.lock_inbox else None,
                excerpts=self.services.excerpt_reader,
            ),
            greeting=f"{server.hostname or self.hostname} ready",
        )

    def _make_dovecot_auth_services(self, server: ServerSection) -> DovecotAuthServices:
        rules = self._make_throttle_rules(server)
        gate = SignInGate(
            self.authenticator,
            "smtp",
            self._make_plaintext_check(server),
            rules=attrs.evolve(rules, max_delay=min(rules.max_delay, limits.MTA_SIGN_IN_DELAY_MAX)),
            for_all_cells=True,
        )
        return DovecotAuthServices(self._make_mta_limits(server), gate)

    def _make_policy_services(self, server: ServerSection) -> PolicyServices:
        refuses_for_good = self.configuration.quota.refusal == "permanent"
        return PolicyServices(
            connection_limits=self._make_mta_limits(server),
            admission=RecipientAdmission(
                self.services.address_lookup,
                refuses_for_good=refuses_for_good,
                refuse_unknown=server.refuse_unknown,
                has_cells=self.configuration.cells is not None,
            ),
            defer_when_unavailable=server.unavailable_action == "defer",
            tracer=self.services.admission_tracer,
        )

    def _make_milter_services(self, server: ServerSection) -> MilterServices:
        gate = self.services.make_outgoing_gate(for_all_cells=True)
        max_recipients = self.configuration.submission.max_recipients
        return MilterServices(self._make_mta_limits(server), gate, max_recipients, self.services.admission_tracer)

    def _make_socketmap_services(self, server: ServerSection) -> SocketmapServices:
        lookup = self.services.address_lookup
        return SocketmapServices(
            connection_limits=self._make_mta_limits(server),
            directory=AddressDirectory(partial(resolve_recipients, lookup), lookup),
        )


def make_tenant_settings(configuration: Configuration) -> TenantMetricSettings:
    """Return which metrics of domains and users to record: the union of what the metrics servers need."""
    metrics_servers = configuration.list_started_servers(METRICS)
    users = [server for server in metrics_servers if server.enable_user_metrics]
    keys = [server.api_key.reveal().encode() for server in users if server.hash_usernames and server.api_key]
    return TenantMetricSettings(
        enable_domain_metrics=any(server.enable_domain_metrics for server in metrics_servers),
        max_tracked_users=max((server.max_tracked_users for server in users), default=0),
        user_metrics_threshold=min((server.user_metrics_threshold for server in users), default=0),
        key=keys[0] if keys else b"",
    )


def find_sieve_url(configuration: Configuration, hostname: str) -> bytes:
    """Return the URL of the first ManageSieve server on TCP (RFC 5804 3); empty if there is none."""
    for server in configuration.list_started_servers("managesieve"):
        address = parse_address(server.addr)
        if isinstance(address, TcpAddress):
            port = "" if address.port == MANAGESIEVE_PORT else f":{address.port}"
            return f"sieve://{server.hostname or hostname}{port}".encode("ascii", "replace")
    return b""
