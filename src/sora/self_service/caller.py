"""The users who call over HTTP, and the services that work for them."""

from collections.abc import Awaitable, Callable
from functools import cached_property, partial
from time import perf_counter
from typing import Any, Final, Protocol

import attrs
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from sora.auth.new_password import PasswordHasher
from sora.auth.sessions import REQUEST_SESSION, TokenHolder, TokenSessions
from sora.auth.sign_in_gate import SignInGate
from sora.auth.tokens import TokenRefused
from sora.core.errors import AuthenticationFailed
from sora.core.ids import AccountId, MailboxId, PermanentId
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.mail.access.connections import OpenConnections
from sora.mail.delivery.forwards import ForwardRules
from sora.mail.filtering.compiled_scripts import ScriptUseCases
from sora.mail.mailbox.mailboxes import MailboxUseCases
from sora.mail.mailbox.recovery import MailRecovery
from sora.mail.mailbox.sharing import MailboxSharing
from sora.mail.quota import QuotaWatch
from sora.mail.reading.message_reader import MessageReader
from sora.mail.reading.part_reader import BackgroundRunner
from sora.mail.searching.order import MessageOrders
from sora.mail.searching.searcher import Searcher
from sora.mail.selected.mailbox_state_cache import MailboxStateCache
from sora.mail.selected.message_changer import MessageChanger
from sora.mail.storing.append import Appender
from sora.observe.command_log import COMMAND_LOG
from sora.observe.server_metrics import CommandFailure, count_command
from sora.observe.tally import CLIENT_NAME_MAX, ClientTally, RequestTallies, TalliedClient
from sora.observe.tenant_metrics import TENANTS
from sora.self_service.client_presence import ClientPresence
from sora.storage.interfaces.accounts import AccountStore
from sora.storage.interfaces.api_keys import ApiKeyStore
from sora.storage.interfaces.audit_trail import AuditTrail, make_change_event
from sora.storage.interfaces.credentials import CredentialStore
from sora.storage.interfaces.domains import DomainLinkStore
from sora.storage.interfaces.mail_store import MailboxStore, MailStore, MessageStore
from sora.storage.interfaces.model import Actor
from sora.storage.interfaces.quotas import QuotaStore
from sora.storage.interfaces.vacations import VacationStore
from sora.storage.transfers.budget import MessageMemory
from sora.storage.transfers.sending_memory import SendingMemory

NAMES_MAX: Final = 20_000
"""Names of mailboxes that are cached, which saves reading all mailboxes of an account to find one by its id."""


class RunInThread(Protocol):
    """Runs long functions in a thread."""

    def __call__[T](self, function: Callable[..., T], /, *args: Any) -> Deferred[T]:
        """Return the result."""


class UserEventListener(Protocol):
    """A client that receives events."""

    address: str
    """The account's primary address."""
    permanent_id: PermanentId
    is_master: bool
    peer: str
    session: str

    @property
    def duration(self) -> float:
        """Seconds since the client connected."""

    def end(self) -> None:
        """End the stream, so that the client connects again."""


@attrs.frozen(kw_only=True)
class MailReadingServices:
    """The services of operations that list and search messages."""

    mailboxes: MailboxUseCases
    sharing: MailboxSharing
    messages: MessageStore
    mailbox_states: MailboxStateCache
    reader: MessageReader
    searcher: Searcher
    orders: MessageOrders
    names: BoundedCache[tuple[AccountId, MailboxId], str] = attrs.field(factory=partial(BoundedCache, NAMES_MAX))
    """The last known names of mailboxes. Callers check that a name still belongs to the mailbox."""


class MailReader(Protocol):
    """The caller of an operation that lists and searches messages: the owner or an administrator."""

    @property
    def account(self) -> AccountId:
        """The id of the account."""

    @property
    def services(self) -> MailReadingServices:
        """The services for it."""


@attrs.frozen(kw_only=True)
class UserServices(MailReadingServices):
    """The services for a user's own account."""

    clock: IReactorTime
    now: Callable[[], float]
    """Returns the seconds since 1970; a reactor's clock has another epoch."""
    run_in_thread: RunInThread
    run_parsing: BackgroundRunner
    """Runs functions that parse whole messages."""
    gate: SignInGate
    sessions: TokenSessions
    mailbox_store: MailboxStore
    changer: MessageChanger
    appender: Appender
    quota_watch: QuotaWatch
    scripts: ScriptUseCases
    extensions: frozenset[str]
    """The Sieve extensions that filter scripts may require."""
    vacations: VacationStore
    forward_rules: ForwardRules = attrs.Factory(ForwardRules)
    has_relay: bool
    """Whether the server can send mail."""
    account_store: MailStore
    """For the list of access, which reads nearly all parts of an account."""
    find_connections: Callable[[TokenHolder], Awaitable[OpenConnections]]
    accounts: AccountStore
    domains: DomainLinkStore
    credentials: CredentialStore
    hashing: PasswordHasher
    password_changes: bool = True
    """Whether users may change their main password."""
    credentials_max: int
    recovery: MailRecovery
    quota_store: QuotaStore
    grace_period: float
    """Seconds for which users can restore deleted mail."""
    call_records: ApiKeyStore
    """The recorded answers for repeated calls."""
    calls_kept: float
    """Seconds for which these answers are kept."""
    audit_trail: AuditTrail
    wake_uploader: Callable[[], None]
    message_memory: MessageMemory
    sending_memory: SendingMemory
    """The memory for messages that are being sent."""
    event_listeners: set[UserEventListener] = attrs.field(factory=set)
    """The clients that receive events."""
    tallies: RequestTallies = attrs.Factory(lambda self: RequestTallies(self.clock), takes_self=True)


@attrs.frozen(kw_only=True)
class AnonymousCaller:
    """A caller without a valid token, such as one that signs in."""

    peer: str
    """An IP address, empty for a unix socket."""
    secure: bool
    """Whether the connection uses TLS."""
    tls: str = ""
    """Its version, for the tally."""
    client: str
    """The User-Agent of the client."""
    token: str = attrs.field(repr=False)
    """The presented token, valid or not; empty without one."""
    services: UserServices
    presence: ClientPresence = attrs.field(factory=ClientPresence, eq=False)


@attrs.frozen(kw_only=True)
class SignedInCaller(AnonymousCaller):
    """A caller with a valid token, who uses the mail of its account."""

    holder: TokenHolder

    @property
    def account(self) -> AccountId:
        """The id of the account."""
        return self.holder.account

    @property
    def address(self) -> str:
        """The account's primary address."""
        return self.holder.address

    @property
    def is_master(self) -> bool:
        """Whether a master has opened the account."""
        return self.holder.master_sign_in is not None

    @property
    def actor(self) -> Actor:
        """The caller, as changes of mailboxes and messages record it."""
        master = self.holder.master_sign_in
        return Actor(
            self.account, self.address if master is None else master.actor, "http", self.holder.session, self.peer
        )

    @cached_property
    def _tallied_client(self) -> TalliedClient:
        holder, session = self.holder, self.holder.session
        if session == REQUEST_SESSION:
            session = "master" if self.is_master else f"password-{holder.credential}" if holder.credential else "token"
        return TalliedClient("http", session, self.peer, self.address, self.actor.address, holder.permanent_id)

    @property
    def tally(self) -> ClientTally:
        """The tally of the caller's session or password, from its address."""
        return self.services.tallies.find_tally(self._tallied_client)

    def count_request(self, received: int) -> ClientTally:
        """Count the body of a request whose sign-in was just checked, and return the tally."""
        tally = self.tally
        tally.client, tally.tls, tally.debug_until = self.client[:CLIENT_NAME_MAX], self.tls, self.holder.debug_until
        tally.received += received
        return tally

    def record_command(
        self,
        protocol: str,
        command: str,
        started_at: float,
        failure: CommandFailure | None,
        status: str,
        describe: Callable[[], str] = str,
    ) -> None:
        """Count a method or an operation in the metrics and the tally, and perhaps log it with its description."""
        now, tally = perf_counter(), self.tally
        count_command(protocol, command, now - started_at, failure)
        if TENANTS.is_counting:
            TENANTS.count_user_command(protocol, self.address, command)
        tally.count_command(now - started_at, now)
        if failure is not None:
            tally.count_refusal(command, status)
        if tally.debug_until:
            COMMAND_LOG.write_line(
                self._tallied_client,
                tally,
                command,
                describe(),
                status,
                now - started_at,
                is_refused=failure is not None,
            )

    def record_change(self, action: str, detail: str = "") -> None:
        """Put a change of the account's access into the audit log. `detail` has names and addresses only."""
        self.services.audit_trail.record_event(make_change_event(action, self.actor, detail))

    async def confirm_sign_in(self) -> None:
        """Raise `AuthenticationFailed` if the sign-in has ended since it was checked. Whatever lasts calls this."""
        if self.holder.master_sign_in is not None:
            await self.services.gate.authenticator.confirm_sign_in(self.holder.master_sign_in)
            return
        holder = await self.services.sessions.confirm_holder(self.holder, peer=self.peer)
        # A WebSocket makes no further HTTP request.
        self.services.tallies.set_debug(self._tallied_client, holder.debug_until)
        verifier = self.services.gate.authenticator.tokens
        if (
            verifier is not None
            and self.token
            and self.holder.credential is None
            and self.holder.session == REQUEST_SESSION
        ):
            try:
                await verifier.verify(self.token)
            except TokenRefused:
                raise AuthenticationFailed("the identity provider no longer accepts the token") from None


def make_user(visitor: AnonymousCaller, holder: TokenHolder) -> SignedInCaller:
    """Return the signed-in caller for a valid token."""
    return SignedInCaller(**attrs.asdict(visitor, recurse=False), holder=holder)
