"""The space that delivered mail takes on the disk."""

from bench.measurement import Measurement
from bench.messages import make_message
from bench.scripts import make_delivery
from bench.servers.server import make_address
from bench.workloads.deliveries import message_numbers
from bench.workloads.users import STORED_SIZE_USER

_MESSAGE_OCTETS = 10_240


def measure_stored_size(measurement: Measurement) -> None:
    """Deliver messages of 10 KB to one user, and record by how much each makes the server's data grow."""
    server, count = measurement.server, measurement.sizes.bulk_mailbox
    messages = [make_message(next(message_numbers), _MESSAGE_OCTETS) for _ in range(count)]
    before = server.measure_stored_octets()
    scripts = (make_delivery(message, make_address(STORED_SIZE_USER)) for message in messages)
    # Dovecot refuses a delivery while another one creates the inbox.
    measurement.run_script(*measurement.open_lmtp(1), *next(scripts))
    measurement.prepare((connection, scripts) for connection in measurement.open_lmtp(4))
    server.settle()
    measurement.wait_for_background_work()
    growth = {place: (octets - before[place]) / count for place, octets in server.measure_stored_octets().items()}
    values = measurement.figures.values
    values["message octets"] = sum(map(len, messages)) / count
    values["stored octets"] = sum(growth.values())
    if len(growth) > 1:
        values.update({f"in {place}": octets for place, octets in growth.items()})
