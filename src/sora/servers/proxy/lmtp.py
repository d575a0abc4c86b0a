"""The LMTP proxy: passes each recipient to its own backend, all at once, and sends the replies in order (RFC 2033).

A message is forwarded while it arrives: only the part that the slowest backend has not read yet is in memory.
"""

from collections.abc import Awaitable, Callable, Sequence
from itertools import compress
from typing import Final

import attrs
from twisted.internet.interfaces import IPushProducer
from zope.interface import implementer

from sora import aio
from sora.core import limits
from sora.core.addressing import address as addresses
from sora.core.errors import AddressInvalid, AuthenticationFailed, NoSuchAccount
from sora.core.network.origin import ForwardedOrigin
from sora.net.client_connection import ClientConnectionFactory
from sora.net.connection_limits import ConnectionLimits
from sora.net.lmtp_connection import LmtpConnectionBase
from sora.protocols.lmtp.commands import Rcpt, format_error_reply, reply
from sora.protocols.lmtp.core import BeginTls, DeliverMessage, LmtpCore, ReadXclient, ResolveRecipient, SendReply
from sora.protocols.lmtp.framer import BdatChunk, Event
from sora.protocols.wire import xclient
from sora.servers.proxy.assigned_accounts import AccountRoute
from sora.servers.proxy.backend import Backend
from sora.servers.proxy.backend_connection import BackendConnection, BackendUnavailable, NoBackendAvailable
from sora.servers.proxy.lmtp_dialogue import DELIVERY_TIME_MAX, LmtpBackendClient, LmtpDialogue, find_max_message_size
from sora.servers.proxy.pool import BackendPool

FORWARDED_EXTENSIONS: Final = ("8BITMIME", "SMTPUTF8", "CHUNKING", "BINARYMIME", "DSN")
"""Extensions that are offered if all backends offer them."""
BACKEND_LOST_REPLY: Final = reply(451, "4.4.2", "the recipient's server cannot be reached, try again later")


@attrs.define(kw_only=True)
class LmtpProxyServices:
    """The services for the connections of one LMTP proxy."""

    connection_limits: ConnectionLimits
    pool: BackendPool
    wait_for_capabilities: Callable[[], Awaitable[None]]
    """Waits until a backend has reported its capabilities, or none answers."""
    dialogue: LmtpDialogue
    hostname: str
    max_message_size: int = limits.MESSAGE_MAX


@attrs.frozen
class HandedRecipient:
    """A recipient that a backend has accepted."""

    client: LmtpBackendClient
    answer_index: int
    """The index of the recipient's reply among those of its backend."""
    address: str
    route: AccountRoute | None
    """Tells whether the account has moved meanwhile."""


@implementer(IPushProducer)
class _BackpressureGate:
    """Pauses the sender while one backend reads too slowly."""

    def __init__(self, peer: LmtpProxyConnection, link: BackendConnection) -> None:
        self._peer = peer
        self._link = link

    def pauseProducing(self) -> None:
        """Stop reading the message."""
        self._peer.set_backpressure(self._link, full=True)

    def resumeProducing(self) -> None:
        """Continue reading, unless another backend is still slow."""
        self._peer.set_backpressure(self._link, full=False)

    def stopProducing(self) -> None:
        """Stop waiting for this backend, which is gone."""
        self._peer.set_backpressure(self._link, full=False)


class LmtpProxyConnection(LmtpConnectionBase[HandedRecipient]):
    """One sender's connection."""

    __slots__ = ("_account_routes", "_backend_clients", "_is_forwarding", "_slow_backends", "services")

    def __init__(self, services: LmtpProxyServices) -> None:
        super().__init__(services.connection_limits)
        self.services = services
        self._core = self._make_core()
        self._backend_clients: list[LmtpBackendClient] = []
        """Connections to backends, kept for the next message."""
        self._account_routes: dict[str, AccountRoute] = {}
        """Assigned accounts among the recipients of the present transaction."""
        self._slow_backends: set[BackendConnection] = set()
        """Backends that read too slowly at present."""
        self._is_forwarding = False
        """Whether a message is being forwarded."""

    # ------------------------------------------------------------ the sender's input

    def feed(self, data: bytes) -> list[Event]:
        if not self._stopping:
            self.start_idle_timeout()
        events = self._core.feed(data)
        piece = self._core.drain_content()
        if piece:
            self._forward_piece(piece)
        return events

    async def greet(self) -> None:
        await self.services.wait_for_capabilities()
        await super().greet()

    @property
    def is_idle(self) -> bool:
        """Whether no transaction is in progress."""
        return self._core.is_idle and not self.has_pending_events and super().is_idle

    def handle_disconnect(self) -> None:
        for client in self._backend_clients:
            client.link.close(at_once=self._is_forwarding)
        self._release_routes()
        super().handle_disconnect()

    def _release_routes(self) -> None:
        for route in self._account_routes.values():
            route.release()
        self._account_routes = {}

    def _make_core(self) -> LmtpCore[HandedRecipient]:
        services = self.services
        offered = services.pool.common_capabilities
        return LmtpCore(
            services.hostname,
            message_max=min(services.max_message_size, *map(find_max_message_size, services.pool.all_backends)),
            starttls=self.is_starttls_offered,
            extensions=[extension for extension in FORWARDED_EXTENSIONS if extension.encode() in offered],
            xclient=xclient.ATTRIBUTES if self.is_trusted_proxy else (),
        )

    # ------------------------------------------------------------ commands

    async def handle_event(self, event: Event) -> None:
        step = self._core.handle_event(event)
        if isinstance(event, BdatChunk) and (piece := self._core.drain_chunks()):
            await self._start_message()
            self._forward_piece(piece)
        match step:
            case SendReply():
                await self._send_reply(step)
            case BeginTls() | ReadXclient():
                self.restart_session(step)
            case ResolveRecipient():
                await self._resolve_recipients(step)
            case DeliverMessage():
                await self._finish_message(step)
        self.process_early_input(event)

    async def _send_reply(self, step: SendReply) -> None:
        if step.data.startswith(b"354"):
            await self._start_message()
        elif self._core.is_idle:
            # No transaction is in progress.
            self._end_transaction()
        self.send_step(step)

    # ------------------------------------------------------------ recipients

    async def _resolve_recipients(self, first: ResolveRecipient) -> None:
        """Pass on this recipient, together with those that already wait behind it."""
        steps = await self.collect_recipients(first)
        commands = [Rcpt(step.address, step.dsn_parameters) for step in steps if isinstance(step, ResolveRecipient)]
        answers = iter(await self._follow_recipients(commands))
        for step in steps:
            if isinstance(step, SendReply):
                self.send_step(step)
                continue
            answer = next(answers)
            if isinstance(answer, HandedRecipient):
                self._core.accept_recipient(answer, step.address)
                self.send(reply(250, "2.1.5", f"<{step.address}> OK"))
            else:
                self.send(answer)

    async def _follow_recipients(self, written: Sequence[Rcpt]) -> list[HandedRecipient | bytes]:
        """Do as `_hand_over_recipients`, and hand over again those whose accounts move between cells."""
        pool, began_at = self.services.pool, self.wheel.now()
        if not pool.has_cells:
            return await self._hand_over_recipients(written)
        outcomes: dict[int, HandedRecipient | bytes] = {}
        waiting = list(range(len(written)))
        while waiting:
            cells = await aio.gather([aio.start(self._find_cell(written[number].address)) for number in waiting])
            answers = await self._hand_over_recipients([written[number] for number in waiting])
            outcomes.update(zip(waiting, answers, strict=True))
            retries = {
                number: aio.start(pool.should_retry(written[number].address, cell, began_at))
                for number, cell, answer in zip(waiting, cells, answers, strict=True)
                if isinstance(answer, bytes) and answer.startswith(b"451") and answer is not BACKEND_LOST_REPLY
            }
            waiting = list(compress(retries, await aio.gather(retries.values())))
        return [outcomes[number] for number in range(len(written))]

    async def _find_cell(self, address: str) -> str | None:
        try:
            return await self.services.pool.find_cell(address)
        except NoBackendAvailable:
            return None

    async def _hand_over_recipients(self, written: Sequence[Rcpt]) -> list[HandedRecipient | bytes]:
        """Send recipients to their backends in parallel; returns the accepted ones, and the replies to the others."""
        outcomes: dict[int, HandedRecipient | bytes] = {}
        users: dict[int, str] = {}
        groups: dict[Backend, list[int]] = {}
        for number, recipient in enumerate(written):
            try:
                user = str(addresses.parse_recipient(recipient.address))
            except AddressInvalid as error:
                outcomes[number] = format_error_reply(error)
                continue
            users[number] = user
        backends = await aio.gather([aio.start(self._find_backend(user)) for user in users.values()])
        for number, backend in zip(users, backends, strict=True):
            if isinstance(backend, bytes):
                outcomes[number] = backend
            else:
                groups.setdefault(backend, []).append(number)

        async def add_recipients(backend: Backend, numbers: list[int]) -> None:
            named = [written[number] for number in numbers]
            try:
                client, answers = await self._name_recipients(backend, named)
                if self._should_try_elsewhere(client.link, named, answers):
                    client, answers = await self._name_recipients(None, named)
            except BackendUnavailable, NoBackendAvailable:
                outcomes.update(dict.fromkeys(numbers, BACKEND_LOST_REPLY))
                return
            first = client.recipient_count - sum(map(_is_accepted, answers))
            for number, recipient, answer in zip(numbers, named, answers, strict=True):
                if _is_accepted(answer):
                    outcomes[number] = HandedRecipient(
                        client, first, recipient.address, self._account_routes.get(users[number])
                    )
                    first += 1
                else:
                    outcomes[number] = answer + b"\r\n"

        await aio.gather([aio.start(add_recipients(backend, numbers)) for backend, numbers in groups.items()])
        return [outcomes[number] for number in range(len(written))]

    async def _find_backend(self, user: str) -> Backend | bytes:
        """Return a user's backend, or the reply to the sender if there is none."""
        try:
            if (
                user not in self._account_routes
                and (route := await self.services.pool.follow_account(user)) is not None
            ):
                self._account_routes[user] = route
            backends = await self.services.pool.find_backends(user, self._make_origin())
        except AuthenticationFailed:
            return format_error_reply(NoSuchAccount("there is no such mailbox"))
        except NoBackendAvailable:
            return BACKEND_LOST_REPLY
        return backends[0] if backends else BACKEND_LOST_REPLY

    def _should_try_elsewhere(self, link: BackendConnection, named: Sequence[Rcpt], answers: list[bytes]) -> bool:
        """Record a backend's replies to recipients, and tell whether all failed while another backend is better."""
        failures = [
            self.services.pool.record_refusal(link.backend, recipient.address, answer)
            for recipient, answer in zip(named, answers, strict=True)
        ]
        return all(failures) and link.has_better_backend and not self.services.pool.assigns_users

    async def _name_recipients(
        self, backend: Backend | None, named: Sequence[Rcpt]
    ) -> tuple[LmtpBackendClient, list[bytes]]:
        """Send recipients to their backend, or to the best one. Raises `NoBackendAvailable`, `BackendUnavailable`."""
        for client in self._backend_clients:
            if client.link.backend is backend and client.is_usable:
                try:
                    return client, await client.add_recipients(self._core.mail, named)
                except BackendUnavailable:
                    if client.recipient_count:
                        raise
                    # The kept connection may have been idle for too long: try a new one.
                    break
        client = await self._connect_backend(named[0].address)
        try:
            return client, await client.add_recipients(self._core.mail, named)
        except BackendUnavailable as error:
            self.services.pool.record_failure(client.link.backend, error)
            raise

    async def _connect_backend(self, address: str) -> LmtpBackendClient:
        """Connect to a recipient's backend. Raises `NoBackendAvailable`, `BackendUnavailable`."""
        origin = self._make_origin()
        link = await self.services.pool.connect_user(str(addresses.parse_recipient(address)), origin)
        try:
            await self.services.dialogue.send_xclient(link, origin)
        except BaseException:
            link.close(at_once=True)
            raise
        link.transport.registerProducer(_BackpressureGate(self, link), True)
        self._backend_clients = [
            client for client in self._backend_clients if client.is_usable or client.recipient_count
        ]
        self._backend_clients.append(LmtpBackendClient(link))
        return self._backend_clients[-1]

    def _make_origin(self) -> ForwardedOrigin:
        """Return the sender's data for the backends."""
        origin = self.origin or ForwardedOrigin()
        return attrs.evolve(
            origin,
            address=self.peer,
            tls=self.is_private,
            session=self.name,
            helo=origin.helo or self._core.lhlo or "",
            proto=origin.proto or "LMTP",
        )

    # ------------------------------------------------------------ the message

    @property
    def _active_clients(self) -> list[LmtpBackendClient]:
        return [client for client in self._backend_clients if client.recipient_count]

    async def _start_message(self) -> None:
        """Start the message on all backends of the transaction, unless it has started."""
        if self._is_forwarding:
            return
        self._is_forwarding = True
        await aio.gather(
            [aio.start(self._run_guarded(client, client.start_message())) for client in self._active_clients]
        )

    def _forward_piece(self, piece: bytes) -> None:
        for client in self._backend_clients:
            client.send_piece(piece)

    async def _finish_message(self, step: DeliverMessage[HandedRecipient]) -> None:
        """End the message, and send the reply of the backend for each recipient."""
        await self._start_message()
        self.set_timeout(DELIVERY_TIME_MAX + 10.0)
        for recipient in step.recipients:
            if recipient.route is not None and recipient.route.has_moved:
                # The account has moved, and its former backend must not store the message.
                self._abandon_backend(recipient.client)
        await aio.gather(
            [
                aio.start(self._run_guarded(client, client.finish_message(step.data)))
                for client in self._active_clients
                if not client.answers
            ]
        )
        for recipient in step.recipients:
            answer = recipient.client.answers[recipient.answer_index]
            self.send(answer + b"\r\n")
            if _is_accepted(answer):
                recipient.client.link.backend.refusals = 0
            elif recipient.client.is_usable:
                self.services.pool.record_refusal(recipient.client.link.backend, recipient.address, answer)
        outcomes = ", ".join(
            f"{recipient.address}: {recipient.client.answers[recipient.answer_index][:9].decode('ascii', 'replace')}"
            for recipient in step.recipients
        )
        self.log.info(
            "message from <{sender}>: {said}", event="message-handed-on", sender=step.mail.sender, said=outcomes
        )
        self._end_transaction()

    async def _run_guarded(self, client: LmtpBackendClient, work: Awaitable[None]) -> None:
        """Run an exchange with a backend; if it fails, all its recipients get a temporary error."""
        try:
            await work
        except BackendUnavailable as error:
            self.services.pool.record_failure(client.link.backend, error)
            self._abandon_backend(client)

    def _abandon_backend(self, client: LmtpBackendClient) -> None:
        """Cancel the message on a backend; all its recipients get a temporary error."""
        client.link.close(at_once=True)
        client.answers = [BACKEND_LOST_REPLY.removesuffix(b"\r\n")] * client.recipient_count

    def _end_transaction(self) -> None:
        """End the transaction on all backends; an unfinished message is not delivered."""
        self._is_forwarding = False
        for client in self._backend_clients:
            client.end_transaction()
        self._release_routes()

    # ------------------------------------------------------------ flow control

    def set_backpressure(self, link: BackendConnection, *, full: bool) -> None:
        """Pause the sender while a backend reads too slowly."""
        if full:
            self._slow_backends.add(link)
            self.pause_reading()
        else:
            self._slow_backends.discard(link)
            if not self._slow_backends and not self.has_pending_events:
                self._resume_reading()

    def _resume_reading(self) -> None:
        if not self._slow_backends:
            super()._resume_reading()


def _is_accepted(answer: bytes) -> bool:
    return answer.startswith(b"25")


class LmtpProxyFactory(ClientConnectionFactory[LmtpProxyConnection]):
    """The connections of one LMTP proxy."""

    protocol = LmtpProxyConnection
