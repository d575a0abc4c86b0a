"""SEARCH, SORT and THREAD of the big mailbox: repeatedly, for the first time in a mailbox, and while mail arrives.

The word changes with each command, so that no server can answer with an earlier result.
"""

import itertools
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta

import attrs

from bench.driver import Step
from bench.measurement import Measurement
from bench.messages import DATE_INTERVAL, FIRST_DATE, NAMES, make_message
from bench.scripts import make_append, make_command
from bench.workloads.large_mailbox import INBOX_SIZE, copy_inbox
from bench.workloads.users import BIG_MAILBOX_USER, LARGE_MAILBOX_USER

_INDEX_DELAY = 6.0
"""Seconds until sora notices that a mailbox needs a text index. During the indexing it is not quiet."""
_FIRST_SEARCH_COUNT = 3
"""The number of new mailboxes that are searched in each round."""
_ARRIVAL_COUNT = 10
"""The messages that arrive in each round, each followed by one search."""
_numbers = itertools.count(1)


@attrs.frozen
class SearchQuery:
    """A search command, made from a number that is new each time and from the number of messages in the mailbox."""

    make_text: Callable[[int, int], str]
    uses_index: bool = False
    """Whether a server may create an index after the first searches."""
    capability: str = ""
    """The capability that the command requires."""


def _format_date(date: datetime) -> str:
    return date.strftime("%d-%b-%Y").lstrip("0")


def _make_sent_since(number: int, message_count: int) -> str:
    """Return a search for the last tenth of the messages by their dates, or for up to 50 more."""
    date = FIRST_DATE + DATE_INTERVAL * (message_count - message_count // 10 + number % 50)
    return f"SEARCH SENTSINCE {_format_date(date)}"


def _make_sender_search(number: int, _: int) -> str:
    """Return a search for a sender's address. Only the first few hundred of them have written."""
    return f"SEARCH FROM {NAMES[number % len(NAMES)].split()[0].lower()}.{number // len(NAMES)}@"


def _make_since(number: int, _: int) -> str:
    """Return a search for all messages by the time of their delivery."""
    return f"SEARCH SINCE {_format_date(datetime.now(UTC) - timedelta(days=2 + number % 1000))}"


QUERIES: dict[str, SearchQuery] = {
    "search-text": SearchQuery(lambda number, _: f'SEARCH TEXT "zebra crossing {number}"', uses_index=True),
    "search-body": SearchQuery(lambda number, _: f'SEARCH BODY "zebra crossing {number}"', uses_index=True),
    "search-body-found": SearchQuery(
        lambda number, message_count: f'SEARCH BODY " {7919 * number % message_count}"', uses_index=True
    ),
    "search-from": SearchQuery(_make_sender_search),
    "search-subject": SearchQuery(lambda number, _: f'SEARCH SUBJECT "number {number}"'),
    "search-since": SearchQuery(_make_since),
    "search-sent": SearchQuery(_make_sent_since),
    "search-unseen": SearchQuery(lambda *_: "SEARCH UNSEEN"),
    "sort-date": SearchQuery(lambda *_: "SORT (DATE) UTF-8 ALL", capability="SORT"),
    "sort-subject": SearchQuery(lambda *_: "SORT (SUBJECT) UTF-8 ALL", capability="SORT"),
    "thread": SearchQuery(lambda *_: "THREAD REFERENCES UTF-8 ALL", capability="THREAD=REFERENCES"),
}
"""The queries by workload name."""


def _make_steps(query: SearchQuery, message_count: int) -> Iterator[Step]:
    """Yield the commands of a query without end."""
    for number in _numbers:
        yield make_command(query.make_text(number, message_count))


def search_repeatedly(measurement: Measurement, *, name: str) -> None:
    """Search the big mailbox repeatedly, after the server has had time to create an index."""
    query, message_count = QUERIES[name], measurement.sizes.big_mailbox
    if query.capability:
        measurement.require_capability(query.capability)
    measurement.fill_inboxes([BIG_MAILBOX_USER], message_count)
    (connection,) = measurement.open_imap(first_user=BIG_MAILBOX_USER, mailbox="INBOX")
    steps = _make_steps(query, message_count)
    if query.uses_index and "index" not in measurement.server.prepared:
        measurement.run_script(connection, next(steps), next(steps))
        time.sleep(_INDEX_DELAY)
        measurement.wait_for_background_work()
        measurement.server.prepared.add("index")
    measurement.measure_steps(connection, steps)


def search_new_mailboxes(measurement: Measurement, *, name: str) -> None:
    """Search copies of the big mailbox, each of which has been selected but not searched."""
    query, message_count = QUERIES[name], measurement.sizes.big_mailbox
    if query.capability:
        measurement.require_capability(query.capability)
    measurement.fill_inboxes([BIG_MAILBOX_USER], message_count)
    (connection,) = measurement.open_imap(first_user=BIG_MAILBOX_USER, mailbox="INBOX")
    steps = _make_steps(query, message_count)
    for _ in range(_FIRST_SEARCH_COUNT):
        mailbox = f"first{next(_numbers)}"
        measurement.run_commands(
            connection, f"CREATE {mailbox}", f"COPY 1:* {mailbox}", f"SELECT {mailbox}", "FETCH 1:* FLAGS"
        )
        measurement.measure([(connection, [[next(steps)]])])
        measurement.run_commands(connection, "SELECT INBOX", f"DELETE {mailbox}")


def search_flags(measurement: Measurement) -> None:
    """SEARCH the big mailbox by flags repeatedly."""
    measurement.fill_inboxes([BIG_MAILBOX_USER], measurement.sizes.big_mailbox)
    (connection,) = measurement.open_imap(first_user=BIG_MAILBOX_USER, mailbox="INBOX")
    measurement.measure_steps(connection, map(make_command, itertools.repeat("SEARCH UNSEEN NOT FLAGGED")))


ARRIVAL_QUERIES: dict[str, Callable[[int], str]] = {
    "unseen": lambda _: "UID SEARCH UNSEEN",
    "from": lambda number: f"UID SEARCH FROM nobody{number}",
}
"""Searches by the ends of their workload names, made from a number that is new each time."""


def search_while_mail_arrives(measurement: Measurement, *, name: str) -> None:
    """Search a large folder of read mail after each message that another connection has added."""
    measurement.fill_inboxes([LARGE_MAILBOX_USER], INBOX_SIZE)
    (searching,), (adding,) = (measurement.open_imap(first_user=LARGE_MAILBOX_USER, mailbox="INBOX") for _ in range(2))
    copy_inbox(measurement, searching, "growing", measurement.sizes.growing_mailbox)
    make_text = ARRIVAL_QUERIES[name]
    first_searches = [make_text(next(_numbers)) for _ in range(2)]
    measurement.run_commands(searching, "SELECT growing", "STORE 1:* +FLAGS.SILENT (\\Seen)", *first_searches)
    measurement.wait_for_background_work()
    for number in itertools.islice(_numbers, _ARRIVAL_COUNT):
        measurement.run_script(adding, make_append("growing", make_message(number, 2048)))
        measurement.measure([(searching, [[make_command(make_text(number))]])])
