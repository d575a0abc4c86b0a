"""Short sessions with a new connection each: sign-ins, phones that synchronize, and POP3 clients."""

import re
from collections.abc import Callable, Sequence
from random import Random

from bench.driver import ClientScript, ConnectionScripts
from bench.measurement import Measurement
from bench.scripts import make_login_session, make_phone_session, make_pop3_session, make_reconnect_session
from bench.servers.server import make_address
from bench.workloads.users import DELIVERY_USERS, LARGE_PHONE_USERS, PHONE_USERS

_PHONE_INBOX_SIZE = 200
_COPIED_COUNT = 1_000
_FIRST_SESSION_COUNT = 8
"""Sessions of each user that are not measured: each worker of sora remembers by itself which passwords it verified."""
_SESSION_COUNT_MAX = 20_000
_chance = Random(1)  # noqa: S311  no secret


def _measure_sessions(
    measurement: Measurement,
    address: tuple[str, int],
    users: Sequence[int],
    make_session: Callable[[int], ClientScript],
) -> None:
    """Measure sessions of several users at the same time, one after the other for each user."""

    def make_work(session_count: int) -> list[ConnectionScripts]:
        return [
            (
                measurement.add_connection(address, reconnects=True),
                (make_session(user) for _ in range(session_count)),
            )
            for user in users
        ]

    measurement.prepare(make_work(_FIRST_SESSION_COUNT))
    measurement.wait_for_background_work()
    measurement.measure(make_work(_SESSION_COUNT_MAX))


def sign_in(measurement: Measurement, *, connection_count: int) -> None:
    """Connect, sign in and leave, as users who have recently signed in. Each session has a full TLS handshake."""
    address, users = measurement.server.imaps, DELIVERY_USERS[:connection_count]
    _measure_sessions(measurement, address, users, lambda user: make_login_session(make_address(user)))


def synchronize_phones(measurement: Measurement) -> None:
    """Open the inbox as a phone does after a while: list mailboxes, fetch flags, envelopes and a body, set a flag."""
    measurement.fill_inboxes(PHONE_USERS, _PHONE_INBOX_SIZE)
    _measure_sessions(
        measurement,
        measurement.server.imaps,
        PHONE_USERS,
        lambda user: make_phone_session(make_address(user), _PHONE_INBOX_SIZE, _chance),
    )


def synchronize_large_inbox(measurement: Measurement, *, message_count: int, connection_count: int) -> None:
    """Run the phone's session for users with larger inboxes, which are filled by copies of 1,000 messages."""
    users = LARGE_PHONE_USERS[message_count][:connection_count]
    measurement.fill_inboxes(users, _COPIED_COUNT)
    for user in users:
        if f"copies of {user}" not in measurement.server.prepared:
            (connection,) = measurement.open_imap(first_user=user, mailbox="INBOX")
            measurement.run_commands(
                connection, *[f"COPY 1:{_COPIED_COUNT} INBOX"] * (message_count // _COPIED_COUNT - 1)
            )
            measurement.server.prepared.add(f"copies of {user}")
    measurement.close_connections()
    _measure_sessions(
        measurement,
        measurement.server.imaps,
        users,
        lambda user: make_phone_session(make_address(user), message_count, _chance),
    )


def reconnect_phones(measurement: Measurement) -> None:
    """Reconnect as a phone does: select the inbox with QRESYNC, in which nothing is new, and start and end IDLE."""
    measurement.require_capability("QRESYNC")
    measurement.fill_inboxes(PHONE_USERS, _PHONE_INBOX_SIZE)
    inbox_states = {}
    connections = measurement.open_imap(len(PHONE_USERS), first_user=PHONE_USERS[0], mailbox="INBOX (CONDSTORE)")
    for user, connection in zip(PHONE_USERS, connections, strict=True):
        codes = (re.search(rb"\[%s (\d+)\]" % name, connection.answer) for name in (b"UIDVALIDITY", b"HIGHESTMODSEQ"))
        inbox_states[user] = " ".join(code[1].decode() for code in codes if code)
    measurement.close_connections()
    _measure_sessions(
        measurement,
        measurement.server.imaps,
        PHONE_USERS,
        lambda user: make_reconnect_session(make_address(user), inbox_states[user]),
    )


def fetch_with_pop3(
    measurement: Measurement, *, listings: Sequence[str], message_count: int = 0, connection_count: int = 8
) -> None:
    """Sign in to POP3, list the inbox with the given commands, fetch its first messages, and leave."""
    address = measurement.server.pop3s
    measurement.fill_inboxes(PHONE_USERS, _PHONE_INBOX_SIZE)
    scripts = {
        user: make_pop3_session(make_address(user), *listings, message_count=message_count) for user in PHONE_USERS
    }
    _measure_sessions(measurement, address, PHONE_USERS[:connection_count], scripts.__getitem__)
