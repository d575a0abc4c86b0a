"""The LMTP server: runs the steps of the protocol core, finds recipients and delivers messages.

A delivery continues if the peer disconnects, because its commit may have begun already. The sender will try again, and
the repeated delivery is recognized as a duplicate.
"""

from collections.abc import Sequence
from ipaddress import ip_network
from time import perf_counter
from typing import Final

import attrs
from twisted.internet.defer import Deferred

from sora.aio import start
from sora.auth.networks import Network
from sora.core import limits
from sora.core.errors import SoraError, StorageFull
from sora.core.network.origin import ForwardedOrigin
from sora.mail.delivery.admission_tracer import AdmissionTracer
from sora.mail.delivery.deliver import Deliverer, count_delivery_outcome
from sora.mail.filing_decision import DeliveryEnvelope, DeliveryOutcome, DeliveryTarget, HandledWithoutFiling
from sora.net.client_connection import ClientConnectionFactory
from sora.net.connection_limits import CloseReason, ConnectionLimits
from sora.net.lmtp_connection import LmtpConnectionBase
from sora.observe import log as server_log
from sora.observe.refusals import REFUSALS
from sora.observe.server_metrics import MESSAGE_SIZES, MESSAGES, REFUSED, SUCCESS, CommandFailure, classify_failure
from sora.observe.tenant_metrics import TENANTS
from sora.protocols.lmtp.commands import format_error_reply, reply
from sora.protocols.lmtp.core import BeginTls, DeliverMessage, LmtpCore, ReadXclient, ResolveRecipient, SendReply
from sora.protocols.lmtp.framer import ContentPiece, Event, LmtpLine
from sora.protocols.wire import xclient
from sora.storage.requester import set_client_requester
from sora.storage.transfers.budget import MemoryClaim, MessageMemory
from sora.storage.transfers.incoming import ARRIVING_PIECE_MIN, IncomingMessage

IDLE_TIMEOUT: Final = 300.0
"""Seconds until the next octet of a peer (RFC 5321 4.5.3.2.7)."""
STOP_GRACE: Final = 10.0
"""Seconds in which a peer can finish its message and read the last answer when the server stops."""

PRIVATE_NETWORKS: Final[tuple[Network, ...]] = tuple(
    ip_network(text) for text in ("127.0.0.0/8", "::1/128", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")
)
"""The networks that may deliver by default: loopback, RFC 1918, and IPv6 unique local addresses."""

_COUNTED_VERBS: Final = frozenset((b"DATA", b"HELP", b"LHLO", b"MAIL", b"NOOP", b"QUIT", b"RCPT", b"RSET", b"VRFY"))
_RECEIVED: Final = MESSAGES.labels("lmtp", "received", SUCCESS)


@attrs.frozen
class LmtpServices:
    """The services and limits that the LMTP connections of one server share."""

    deliverer: Deliverer
    hostname: str
    connection_limits: ConnectionLimits
    memory: MessageMemory = attrs.field(factory=MessageMemory)
    max_message_size: int = limits.MESSAGE_MAX
    recipients_max: int = limits.LMTP_RECIPIENTS_MAX
    tracer: AdmissionTracer | None = None


class LmtpProtocol(LmtpConnectionBase[DeliveryTarget]):
    """One LMTP connection."""

    server_factory: LmtpFactory

    def __init__(self, services: LmtpServices) -> None:
        super().__init__(services.connection_limits)
        self._services = services
        self._core = self._make_core()
        self._incoming: IncomingMessage | None = None
        """The beginning of a large message."""
        self._is_delivering = False

    # ------------------------------------------------------------ called by the connection

    def feed(self, data: bytes) -> list[Event]:
        if not self._stopping:
            self.start_idle_timeout()
        events = self._core.feed(data)
        if self._core.held_octets >= ARRIVING_PIECE_MIN and (piece := self._core.drain_piece()).data:
            events.append(piece)
        return events

    @property
    def is_idle(self) -> bool:
        """Whether the connection may be closed: no transaction is open."""
        return self._core.is_idle and not self.has_pending_events and not self._is_delivering

    def handle_timeout(self) -> None:
        if self._is_delivering:
            self.set_timeout(STOP_GRACE)
        elif self.closing:
            self.abort()
        else:
            if not self._stopping:
                self.count_timeout()
            self.send(self.format_close_reason(CloseReason.STOPPING if self._stopping else self.timeout_reason))
            self.close()
            self.set_timeout(STOP_GRACE)

    def handle_disconnect(self) -> None:
        self._drop_incoming()
        super().handle_disconnect()

    def stop(self) -> None:
        """Close the connection, at once or after the answer to an open transaction."""
        super().stop()
        self.set_timeout(STOP_GRACE)

    # ------------------------------------------------------------ inside

    def _make_core(self) -> LmtpCore[DeliveryTarget]:
        services = self._services
        return LmtpCore(
            services.hostname,
            message_max=services.max_message_size,
            recipients_max=services.recipients_max,
            starttls=self.is_starttls_offered,
            xclient=xclient.ATTRIBUTES if self.is_trusted_proxy else (),
        )

    async def handle_event(self, event: Event) -> None:
        since = perf_counter()
        step = self._core.handle_event(event)
        if isinstance(event, ContentPiece):
            await self._keep_chunks()
            return
        if isinstance(step, SendReply):
            self.send_step(step)
            if isinstance(event, LmtpLine) and not step.data.startswith(b"354"):
                self.record_command(_find_counted_verb(event), since, _find_failure(step.data))
            self.process_early_input(event)
        elif isinstance(step, BeginTls | ReadXclient):
            self.restart_session(step)
        elif isinstance(step, ResolveRecipient):
            await self._resolve_recipients(step)
        else:
            await self._deliver_message(step)
        if not isinstance(event, LmtpLine) and self._core.expects_chunks:
            if self._core.held_octets >= ARRIVING_PIECE_MIN:
                await self._keep_chunks()
        elif self._incoming is not None and not self._core.expects_chunks:
            self._drop_incoming()

    async def _keep_chunks(self) -> None:
        """Take the content that the core has collected."""
        if self._incoming is None:
            self._incoming = IncomingMessage(self._services.memory)
        if self._incoming.add_piece(self._core.drain_chunks()):
            await self._incoming.spool_pieces()

    def _drop_incoming(self) -> None:
        if self._incoming is not None:
            self._incoming.close()
            self._incoming = None

    async def _resolve_recipients(self, first: ResolveRecipient) -> None:
        """Look up the recipients of this RCPT and of those that wait after it in one query."""
        since, sender = perf_counter(), self._core.mail.sender
        steps = await self.collect_recipients(first)
        addresses = [step.address for step in steps if isinstance(step, ResolveRecipient)]
        resolutions = iter(await self._services.deliverer.resolve(addresses))
        for step in steps:
            if isinstance(step, SendReply):
                self.send_step(step)
                continue
            target = next(resolutions)
            if isinstance(target, DeliveryTarget):
                self.send(self._core.accept_recipient(target, step.address))
                self.record_command("RCPT", since)
            else:
                self.send(self._core.refuse_recipient(target))
                REFUSALS.record_outcomes((target,))
                self.record_command("RCPT", since, classify_failure(target))
                if (tracer := self._services.tracer) is not None and not target.temporary:
                    tracer.record_refusal(sender, step.address, target, peer=self.peer, protocol="LMTP", holder=None)

    async def _deliver_message(self, step: DeliverMessage[DeliveryTarget]) -> None:
        origin = self.origin or ForwardedOrigin()
        envelope = DeliveryEnvelope(
            step.mail.sender,
            origin.helo or self._core.lhlo or "unknown",
            self.peer,
            origin.proto or self._name_protocol(step),
            origin.host,
        )
        since = perf_counter()
        content: bytes | IncomingMessage = step.data
        size = len(step.data)
        if self._incoming is not None:
            content = self._incoming
            self._incoming = None
            content.add_piece(step.data)
            size = content.size
        MESSAGE_SIZES.labels("lmtp").observe(size)
        _RECEIVED.inc()
        self._is_delivering = True
        self.flush()
        answers: list[DeliveryOutcome] = await self.server_factory.deliver_detached(envelope, step.recipients, content)
        self._is_delivering = False
        self.set_timeout(STOP_GRACE if self._stopping else self.connection_limits.idle_timeout)
        self.send(b"".join(map(_format_outcome, step.recipients, answers)))
        if not self._events:
            # The peer can continue while the delivery is counted.
            self.flush()
        self._log_delivery(step, size, answers)
        for target, answer in zip(step.recipients, answers, strict=True):
            count_delivery_outcome(answer)
            if TENANTS.is_counting and not isinstance(answer, SoraError):
                TENANTS.count_user_delivery("lmtp", target.full_address)
        refused = [answer for answer in answers if isinstance(answer, SoraError)]
        if refused:
            REFUSALS.record_outcomes(refused)
        self.record_command("DATA", since, classify_failure(refused[0]) if len(refused) == len(answers) else None)

    def _log_delivery(
        self, step: DeliverMessage[DeliveryTarget], size: int, answers: Sequence[DeliveryOutcome]
    ) -> None:
        if not server_log.log_settings.shows_info:
            return
        pairs = zip(step.recipients, answers, strict=True)
        to = ", ".join(f"{target.full_address}: {_describe_outcome(answer)}" for target, answer in pairs)
        self.log.info(
            "message from <{sender}>, {size} octets: {to}",
            event="message",
            sender=step.mail.sender,
            size=size,
            to=to,
        )

    def _name_protocol(self, step: DeliverMessage[DeliveryTarget]) -> str:
        return f"{'UTF8' if step.mail.utf8 else ''}LMTP{'S' if self.is_private else ''}"


def _find_counted_verb(line: LmtpLine) -> str:
    """Return the name of a command in metrics."""
    verb = line.text[:4].upper()
    return verb.decode("ascii") if verb in _COUNTED_VERBS else "unknown"


def _find_failure(answer: bytes) -> CommandFailure | None:
    return REFUSED if answer[:1] in (b"4", b"5") else None


def _describe_outcome(outcome: DeliveryOutcome) -> str:
    if isinstance(outcome, SoraError):
        return f"{type(outcome).__name__} {outcome}"
    if isinstance(outcome, HandledWithoutFiling):
        return "taken, and in no mailbox"
    return f"{'duplicate of' if outcome.is_duplicate else 'uid'} {outcome.uid}"


def _format_outcome(target: DeliveryTarget, outcome: DeliveryOutcome) -> bytes:
    if isinstance(outcome, SoraError):
        return format_error_reply(outcome)
    if isinstance(outcome, HandledWithoutFiling):
        return reply(250, "2.1.5", f"<{target.envelope_recipient}> taken")
    return reply(
        250, "2.1.5", f"<{target.envelope_recipient}> {'was stored before' if outcome.is_duplicate else 'stored'}"
    )


class LmtpFactory(ClientConnectionFactory[LmtpProtocol]):
    """The LMTP connections of one server."""

    protocol = LmtpProtocol

    def __init__(self, services: LmtpServices) -> None:
        super().__init__(services)
        self._deliveries_running = 0

    @property
    def has_background_work(self) -> bool:
        """Whether a message is being stored, perhaps for a closed connection."""
        return bool(self._deliveries_running)

    def deliver_detached(
        self, envelope: DeliveryEnvelope, targets: Sequence[DeliveryTarget], data: bytes | IncomingMessage
    ) -> Deferred[list[DeliveryOutcome]]:
        """Deliver a message. Neither a closed connection nor cancelling the result stops the delivery."""
        answer: Deferred[list[DeliveryOutcome]] = Deferred()
        self._deliveries_running += 1
        start(self._run_delivery(answer, envelope, targets, data))
        return answer

    async def _run_delivery(
        self,
        answer: Deferred[list[DeliveryOutcome]],
        envelope: DeliveryEnvelope,
        targets: Sequence[DeliveryTarget],
        data: bytes | IncomingMessage,
    ) -> None:
        outcomes: list[DeliveryOutcome] | Exception
        set_client_requester()
        try:
            if isinstance(data, bytes):
                outcomes = await self.services.deliverer.deliver(envelope, targets, data)
            else:
                with MemoryClaim(self.services.memory):
                    outcomes = await self.services.deliverer.deliver(envelope, targets, await data.read_all())
        except StorageFull as error:
            outcomes = [error] * len(targets)
        except Exception as error:  # noqa: BLE001  the error goes to the caller
            outcomes = error
        self._deliveries_running -= 1
        self.check_drained()
        if answer.called:
            return
        if isinstance(outcomes, Exception):
            answer.errback(outcomes)
        else:
            answer.callback(outcomes)
