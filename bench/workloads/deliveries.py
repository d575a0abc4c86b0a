"""Deliveries by LMTP: small and large messages, to one and to many recipients."""

import itertools
from collections.abc import Iterator, Sequence

from bench.driver import ClientScript
from bench.measurement import Measurement
from bench.messages import make_message
from bench.scripts import make_delivery
from bench.servers.server import make_address
from bench.workloads.users import DELIVERY_USERS

SMALL, LARGE = 2_048, 30_720
"""Octets of a message."""
_RATES = {(SMALL, False): 1000, (SMALL, True): 3000, (LARGE, False): 800, (LARGE, True): 1800}
"""Deliveries per second that no server reaches, by size and by whether there are several connections."""
_MULTIPLE_RECIPIENTS = 20
message_numbers = itertools.count(1_000_000)
"""No message is sent twice, because a server may store equal messages only once."""


def deliver(measurement: Measurement, *, octets: int, connection_count: int) -> None:
    """Deliver messages to the users in turn, over connections that stay open.

    Each connection first delivers two messages that are not measured, so that all servers have started their processes.
    """
    connections = measurement.open_lmtp(connection_count)
    count = measurement.sizes.count_requests(_RATES[octets, connection_count > 1])
    messages = [make_message(next(message_numbers), octets) for _ in range(count)]
    first_messages = [make_message(next(message_numbers), octets) for _ in range(2 * connection_count)]
    scripts = _make_scripts(first_messages)
    measurement.prepare((connection, scripts) for connection in connections)
    measurement.wait_for_background_work()
    scripts = _make_scripts(messages)
    measurement.measure([(connection, scripts) for connection in connections])


def _make_scripts(messages: Sequence[bytes]) -> Iterator[ClientScript]:
    """Yield a delivery of each message, to the users in turn."""
    for message, user in zip(messages, itertools.cycle(DELIVERY_USERS), strict=False):
        yield make_delivery(message, make_address(user))


def deliver_to_many(measurement: Measurement, *, octets: int = SMALL, connection_count: int = 8) -> None:
    """Deliver to 20 recipients at once. The message for each recipient counts as an item."""
    connections = measurement.open_lmtp(connection_count)
    recipients = [make_address(user) for user in DELIVERY_USERS[:_MULTIPLE_RECIPIENTS]]
    messages = [make_message(next(message_numbers), octets) for _ in range(measurement.sizes.count_requests(600))]
    measurement.prepare(
        (connection, [make_delivery(make_message(next(message_numbers), SMALL), *recipients)])
        for connection in connections
    )
    measurement.wait_for_background_work()
    scripts = (make_delivery(message, *recipients) for message in messages)
    measurement.measure([(connection, scripts) for connection in connections], items=len(recipients))
