"""Changes of mailboxes: APPEND, flags of single messages, and STORE, COPY, MOVE and EXPUNGE of all messages."""

import itertools
from collections.abc import Iterator, Sequence

from bench.driver import Step
from bench.measurement import Measurement
from bench.messages import make_message
from bench.scripts import make_append, make_command
from bench.workloads.deliveries import SMALL, message_numbers
from bench.workloads.users import BULK_USER, CHANGE_USERS

_STORE_MAILBOX_SIZE = 100
_mailbox_numbers = itertools.count(1)


def append(measurement: Measurement, *, connection_count: int = 8, batch_size: int = 1) -> None:
    """APPEND 2 KB on connections with a mailbox each; with a `batch_size`, so many messages in one command."""
    connections = measurement.open_imap(connection_count, first_user=CHANGE_USERS[0], mailbox="INBOX")
    count = max(1, measurement.sizes.count_requests(1500) // connection_count // batch_size)
    steps = [
        [
            make_append("Archive", *(make_message(next(message_numbers), SMALL) for _ in range(batch_size)))
            for _ in range(count)
        ]
        for _ in connections
    ]
    measurement.measure(
        [
            (connection, [[step] for step in connection_steps])
            for connection, connection_steps in zip(connections, steps, strict=True)
        ],
        items=batch_size,
    )


def store_single_flags(measurement: Measurement, *, connection_count: int = 8) -> None:
    """STORE a flag of one message after the other on some connections, each in a mailbox of its own."""
    measurement.fill_inboxes(CHANGE_USERS, _STORE_MAILBOX_SIZE)
    connections = measurement.open_imap(connection_count, first_user=CHANGE_USERS[0], mailbox="INBOX")

    def make_scripts() -> Iterator[list[Step]]:
        for sign in itertools.cycle("+-"):
            for number in range(1, _STORE_MAILBOX_SIZE + 1):
                yield [make_command(f"STORE {number} {sign}FLAGS (\\Flagged)")]

    measurement.measure([(connection, make_scripts()) for connection in connections])


def _measure_bulk_command(
    measurement: Measurement, command: str, *, before: Sequence[str] = (), after: Sequence[str] = ()
) -> None:
    """Measure a command on all messages several times, with unmeasured commands before and after it.

    `{0}` in a command stands for a number that is new each time.
    """
    message_count = measurement.sizes.bulk_mailbox
    measurement.fill_inboxes([BULK_USER], message_count)
    (connection,) = measurement.open_imap(first_user=BULK_USER, mailbox="INBOX")
    for _ in range(measurement.sizes.repetitions):
        number = next(_mailbox_numbers)
        measurement.run_commands(connection, *(text.format(number) for text in before))
        measurement.measure([(connection, [[make_command(command.format(number))]])], items=message_count)
        measurement.run_commands(connection, *(text.format(number) for text in after))


def store_all(measurement: Measurement) -> None:
    """STORE a flag of all messages in a mailbox."""
    _measure_bulk_command(
        measurement, "STORE 1:* +FLAGS.SILENT (\\Answered)", after=["STORE 1:* -FLAGS.SILENT (\\Answered)"]
    )


def copy_all(measurement: Measurement) -> None:
    """COPY all messages of a mailbox to an empty one."""
    _measure_bulk_command(measurement, "COPY 1:* copy{0}", before=["CREATE copy{0}"], after=["DELETE copy{0}"])


def move_all(measurement: Measurement) -> None:
    """MOVE all messages of a mailbox to an empty one."""
    _measure_bulk_command(
        measurement,
        "MOVE 1:* to{0}",
        before=["CREATE from{0}", "CREATE to{0}", "COPY 1:* from{0}", "SELECT from{0}"],
        after=["SELECT INBOX", "DELETE from{0}", "DELETE to{0}"],
    )


def expunge_all(measurement: Measurement) -> None:
    """EXPUNGE a mailbox in which all messages have \\Deleted."""
    _measure_bulk_command(
        measurement,
        "EXPUNGE",
        before=["CREATE old{0}", "COPY 1:* old{0}", "SELECT old{0}", "STORE 1:* +FLAGS.SILENT (\\Deleted)"],
        after=["SELECT INBOX", "DELETE old{0}"],
    )
