"""What each signed-in client has done: for the list of connections, and for the line at its end.

A tally has numbers, and words that sora has chosen. Its only text of the client is the client's name.
"""

from collections import OrderedDict
from contextvars import Context
from time import perf_counter
from typing import TYPE_CHECKING, Final, NamedTuple

from twisted.logger import Logger

from sora.core.processes.client_activity import ListedTally
from sora.observe import log as server_log

if TYPE_CHECKING:
    from twisted.internet.interfaces import IDelayedCall, IReactorTime

CLIENT_NAME_MAX: Final = 120
HTTP_IDLE_MAX: Final = 300.0
"""Seconds without a request after which the tally of an HTTP client ends."""
HTTP_TALLIES_MAX: Final = 20_000
ENDED_TALLIES_MAX: Final = 10_000
_MINUTE: Final = 60.0
_MARK_INTERVAL: Final = 10.0
"""Seconds to which the last minute is exact."""
_MARKS_MAX: Final = 6
_ENDED_PER_TURN: Final = 200

log = Logger()


class TalliedClient(NamedTuple):
    """The identity of the client whose commands a tally counts."""

    protocol: str
    session: str
    peer: str
    address: str
    actor: str
    """The address, with the name of a master."""
    permanent_id: str

    def enter_log_context(self) -> None:
        """Let further lines of the log name this client. Call it in a `Context` of its own."""
        server_log.protocol.set(self.protocol)
        server_log.session.set(self.session)
        server_log.peer.set(self.peer or "local")
        server_log.account.set(self.actor)


class ClientTally:
    """The commands of one connection, or the requests of one HTTP client."""

    __slots__ = (
        *("_marks", "_next_mark_at", "bodies", "client", "commands", "debug_until", "is_relayed", "last_refusal"),
        *("_is_signing_in", "received", "refusals", "seconds", "sent", "tls"),
    )

    def __init__(self, client: str = "") -> None:
        self.client = client
        self.tls = self.last_refusal = ""
        self.commands = self.refusals = self.bodies = self.received = self.sent = 0
        self.seconds = 0.0
        self.debug_until = 0.0
        """Until when `command_log` gets the commands, in seconds since 1970; 0: it does not."""
        self.is_relayed = False
        """Whether a proxy only passes the commands on, so that their backend counts them."""
        self._marks: tuple[tuple[float, int, float], ...] = ()
        """The latest moments at which the commands and their seconds were noted, with these sums."""
        self._next_mark_at = 0.0
        self._is_signing_in = False

    def start_timing(self) -> None:
        """Count time from the end of the running command on. A password check would outrank a client that loops."""
        self.seconds, self._marks, self._next_mark_at, self._is_signing_in = 0.0, (), 0.0, True

    def count_command(self, seconds: float, now: float) -> None:
        """Count a command that has ended at `now` (`perf_counter`)."""
        if now >= self._next_mark_at:
            self._marks = (*self._marks[1 - _MARKS_MAX :], (now, self.commands, self.seconds))
            self._next_mark_at = now + _MARK_INTERVAL
            if self._is_signing_in:
                seconds, self._is_signing_in = 0.0, False
        self.commands += 1
        self.seconds += seconds

    def add_ended(self, ended: ClientTally, now: float) -> None:
        """Add the tally of a connection that ends at `now`, as if its last minute's commands had all ended then."""
        recent_seconds, recent_commands = ended.sum_last_minute(now)
        self.count_command(recent_seconds, now)
        self.commands += recent_commands - 1
        for name in ("refusals", "bodies", "received", "sent"):
            setattr(self, name, getattr(self, name) + getattr(ended, name))
        self.client, self.tls, self.last_refusal = ended.client, ended.tls, ended.last_refusal or self.last_refusal

    def count_refusal(self, command: str, status: str) -> None:
        """Record that a command was refused; `status` includes the response code."""
        self.refusals += 1
        self.last_refusal = f"{command} {status}"

    def sum_last_minute(self, now: float) -> tuple[float, int]:
        """Return the seconds and the number of the commands that have ended in the minute before `now`."""
        for at, commands, seconds in self._marks:
            if at > now - _MINUTE:
                return self.seconds - seconds, self.commands - commands
        return 0.0, 0

    def read_figures(self) -> ListedTally:
        """Return the present figures."""
        recent_seconds, recent_commands = self.sum_last_minute(perf_counter())
        return ListedTally(
            round(recent_seconds, 6),
            recent_commands,
            round(self.seconds, 6),
            self.commands,
            self.refusals,
            self.bodies,
            self.received,
            self.sent,
            self.last_refusal,
            self.client,
            self.tls,
        )

    def log_end(self, client: TalliedClient, reason: str, duration: float) -> None:
        """Log the end of a sign-in. The reactor calls this outside of the client's logging context."""
        if server_log.log_settings.shows_info:
            Context().run(self._write_end, client, reason, duration)

    def _write_end(self, client: TalliedClient, reason: str, duration: float) -> None:
        client.enter_log_context()
        if self.is_relayed:
            log.info(
                "{address} signed out of the proxy after {duration} s, peer {peer}: {why}; {received} bytes in, "
                "{sent} out, TLS {tls}",
                event="signed-out-of-proxy",
                address=client.actor,
                peer=client.peer or "local",
                duration=int(duration),
                why=reason,
                received=self.received,
                sent=self.sent,
                tls=self.tls or "none",
            )
            return
        log.info(
            "{address} signed out of {protocol} after {duration} s, peer {peer}: {why}; {commands} commands in "
            "{seconds:.2f} s, {refusals} refused (last: {last_refusal}), {bodies} bodies, {received} bytes in, "
            "{sent} out, TLS {tls}, client {client!r}",
            event="signed-out",
            address=client.actor,
            protocol=client.protocol,
            peer=client.peer or "local",
            duration=int(duration),
            why=reason,
            commands=self.commands,
            seconds=self.seconds,
            refusals=self.refusals,
            last_refusal=self.last_refusal or "none",
            bodies=self.bodies,
            received=self.received,
            sent=self.sent,
            tls=self.tls or "none",
            client=self.client,
        )


class EndedTallies:
    """The sums of the connections that have ended in the last minute, for each account, protocol and peer."""

    def __init__(self) -> None:
        self._entries = OrderedDict[tuple[str, str, str], tuple[ClientTally, float]]()
        """Each sum with the end of its last connection, the earliest one first."""

    def add_connection(self, client: TalliedClient, tally: ClientTally) -> None:
        """Add a connection whose sign-in ends now."""
        now, key = perf_counter(), (client.address, client.protocol, client.peer)
        self._drop_old(now)
        if tally.is_relayed or not tally.sum_last_minute(now)[1]:
            return
        total, _ = self._entries.pop(key, (ClientTally(), now))
        total.add_ended(tally, now)
        self._entries[key] = total, now

    def list_sums(self) -> list[tuple[str, str, str, ClientTally]]:
        """Return the address, the protocol, the peer and the tally of each sum."""
        self._drop_old(perf_counter())
        return [(*key, tally) for key, (tally, _) in self._entries.items()]

    def _drop_old(self, now: float) -> None:
        entries = self._entries
        while entries and (len(entries) >= ENDED_TALLIES_MAX or next(iter(entries.values()))[1] <= now - _MINUTE):
            entries.popitem(last=False)


ENDED_TALLIES: Final = EndedTallies()


class RequestTallies:
    """The tallies of a process's HTTP clients. They have no end of their own, so each ends after a pause."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self.entries = OrderedDict[TalliedClient, tuple[ClientTally, float, float]]()
        """Each tally with its first and its last use, the least recently used one first."""
        self._timer: IDelayedCall | None = None

    def find_tally(self, client: TalliedClient) -> ClientTally:
        """Return the tally of a client that makes a request now."""
        now = self._clock.seconds()
        tally, began_at, _ = self.entries.pop(client) if client in self.entries else (ClientTally(), now, now)
        self.entries[client] = tally, began_at, now
        if len(self.entries) > HTTP_TALLIES_MAX:
            self._end_oldest("too many HTTP clients are counted")
        if self._timer is None:
            self._timer = self._clock.callLater(HTTP_IDLE_MAX, self._end_idle)
        return tally

    def set_debug(self, client: TalliedClient, until: float) -> None:
        """Set `debug_until` of a client's tally, if it has one. That is no use of the tally."""
        if client in self.entries:
            self.entries[client][0].debug_until = until

    def stop(self) -> None:
        """End all tallies."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        while self.entries:
            self._end_oldest("the server is stopping")

    def _end_idle(self) -> None:
        self._timer, ended = None, 0
        while self.entries:
            seconds_left = next(iter(self.entries.values()))[2] + HTTP_IDLE_MAX - self._clock.seconds()
            if seconds_left > 0 or ended == _ENDED_PER_TURN:
                self._timer = self._clock.callLater(max(seconds_left, 0), self._end_idle)
                return
            self._end_oldest("no request for five minutes")
            ended += 1

    def _end_oldest(self, reason: str) -> None:
        client, (tally, began_at, used_at) = self.entries.popitem(last=False)
        tally.log_end(client, reason, used_at - began_at)
