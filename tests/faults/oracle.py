"""The test oracle: compares an account on the server after a fault with what was acknowledged before."""

import hashlib
import re
from collections import Counter
from typing import Final

import attrs

from tests.faults.expected_account import (
    MAILBOXES,
    ExpectedAccount,
    ExpectedArrival,
    ExpectedMessage,
    Mailboxes,
    MessageWriter,
)
from tests.support.async_clients import ImapClientSession, NoAnswer

_FETCH: Final = re.compile(rb"\* \d+ FETCH \(UID (\d+) FLAGS \(([^)]*)\)")
_MESSAGE_NUMBER: Final = re.compile(rb"X-Letter: (\d+)\r\n")
_RESPONSE_CODE: Final = re.compile(rb"\[(UIDVALIDITY|UIDNEXT) (\d+)\]")
_BODIES_AT_ONCE: Final = 100


@attrs.frozen
class ActualMessage:
    """A message on the server. Its digest is None if its octets were not fetched."""

    uid: int
    number: int
    flags: frozenset[str]
    digest: bytes | None = None


@attrs.define
class ActualAccount:
    """The mailboxes of an account on the server, and the numbers that EXAMINE returned for each."""

    mailboxes: dict[str, list[ActualMessage]] = attrs.field(factory=dict)
    numbers: dict[str, dict[str, int]] = attrs.field(factory=dict)


@attrs.frozen
class FaultProblem:
    """A difference from what the server must do. Its kind is one of `PROBLEM_KINDS`."""

    kind: str
    text: str


PROBLEM_KINDS: Final = (
    "lost",
    "doubled",
    "flags",
    "octets",
    "numbers",
    "step",
    "refused",
    "slow",
    "orphans",
    "check",
    "events",
)


def parse_flags(text: bytes) -> frozenset[str]:
    """Return flags without \\Recent, which belongs to a session."""
    return frozenset(text.decode().split()) - {"\\Recent"}


def parse_fetch(line: bytes) -> ActualMessage | None:
    """Return the message in a FETCH response with UID, FLAGS and the field X-Letter; None for other responses."""
    match = _FETCH.match(line)
    return None if match is None else ActualMessage(int(match[1]), _parse_number(line), parse_flags(match[2]))


def _parse_number(line: bytes) -> int:
    match = _MESSAGE_NUMBER.search(line)
    return int(match[1]) if match is not None else 0


def parse_appenduid(text: bytes) -> list[int]:
    """Return the UIDs in an APPENDUID code."""
    match = re.search(rb"\[APPENDUID \d+ ([\d:,]+)\]", text)
    return _parse_uid_set(match[1]) if match is not None else []


def parse_copyuid(text: bytes) -> tuple[list[int], list[int]]:
    """Return the old and the new UIDs in a COPYUID code."""
    match = re.search(rb"\[COPYUID \d+ ([\d:,]+) ([\d:,]+)\]", text)
    return (_parse_uid_set(match[1]), _parse_uid_set(match[2])) if match is not None else ([], [])


def _parse_uid_set(text: bytes) -> list[int]:
    uids: list[int] = []
    for part in text.split(b","):
        first, _, last = part.partition(b":")
        uids += range(int(first), int(last or first) + 1)
    return uids


def compute_digest(data: bytes) -> bytes:
    """Return the digest of a message without the header fields that the delivery added."""
    start = data.find(b"X-Letter: ")
    return hashlib.sha256(data[max(start, 0) :]).digest()


async def read_account(
    session: ImapClientSession, expected: ExpectedAccount, *, all_octets: bool = False
) -> ActualAccount:
    """Read all mailboxes, with the octets of new messages or, with `all_octets`, of all. Raises `NoAnswer`."""
    account = ActualAccount()
    for mailbox in MAILBOXES:
        session.uids = []
        answer = await session.command(f"EXAMINE {mailbox}")
        if not answer.ok:
            raise NoAnswer(f"EXAMINE {mailbox} was refused: {answer.text.decode()}")
        codes = [_RESPONSE_CODE.search(line) for line in answer.untagged]
        account.numbers[mailbox] = {code[1].decode(): int(code[2]) for code in codes if code is not None}
        rows = await _fetch(session, "1:*", "(UID FLAGS BODY.PEEK[HEADER.FIELDS (X-Letter)])")
        messages = {uid: ActualMessage(uid, _parse_number(line), flags) for uid, flags, line in rows}
        wanted = [uid for uid in messages if all_octets or (mailbox, uid) not in expected.verified]
        for start in range(0, len(wanted), _BODIES_AT_ONCE):
            uids = ",".join(map(str, wanted[start : start + _BODIES_AT_ONCE]))
            for uid, _, line in await _fetch(session, uids, "(UID FLAGS BODY.PEEK[])"):
                body = line.partition(b"}\r\n")[2][:-1]
                messages[uid] = attrs.evolve(messages[uid], digest=compute_digest(body))
        account.mailboxes[mailbox] = list(messages.values())
    return account


async def _fetch(session: ImapClientSession, uids: str, items: str) -> list[tuple[int, frozenset[str], bytes]]:
    answer = await session.command(f"UID FETCH {uids} {items}")
    if not answer.ok:
        raise NoAnswer(f"UID FETCH was refused: {answer.text.decode()}")
    matches = ((_FETCH.match(line), line) for line in answer.untagged)
    return [(int(match[1]), parse_flags(match[2]), line) for match, line in matches if match is not None]


def find_problems(
    expected: ExpectedAccount,
    actual: ActualAccount,
    writer: MessageWriter,
) -> list[FaultProblem]:
    """Return what is wrong with an account. After that, the expected account is the actual one.

    A change without an answer must have been made completely or not at all.
    """
    problems = _check_octets(expected, actual, writer)
    problems += _check_numbers(expected, actual)
    comparisons = [
        _Comparison(expected, actual, mailboxes, arrivals) for mailboxes, arrivals in expected.list_possible_states()
    ]
    best = min(comparisons, key=lambda comparison: len(comparison.problems))
    problems += best.problems
    expected.mailboxes = best.mailboxes_after
    expected.unacknowledged -= best.arrived
    expected.seen |= best.arrived
    expected.acknowledged.clear()
    expected.pending = None
    for mailbox, messages in expected.mailboxes.items():
        expected.highest_uids[mailbox] = max(expected.highest_uids[mailbox], *messages, 0)
    return [FaultProblem(problem.kind, f"{expected.user} {problem.text}") for problem in problems]


class _Comparison:
    """The differences between the actual account and one of the permitted states."""

    def __init__(
        self,
        expected: ExpectedAccount,
        actual: ActualAccount,
        mailboxes: Mailboxes,
        arrivals: list[ExpectedArrival],
    ) -> None:
        self._expected = expected
        self._arrivals = Counter(arrivals)
        self.problems: list[FaultProblem] = []
        self.arrived: set[int] = set()
        """Delivered messages that are new in INBOX."""
        self.mailboxes_after: Mailboxes = {}
        """The actual account in the form of an expected one."""
        for mailbox in MAILBOXES:
            self._compare_mailbox(mailbox, actual.mailboxes[mailbox], dict(mailboxes[mailbox]))
        for number in expected.acknowledged - self.arrived:
            self._add_problem("lost", f"INBOX: message {number} was acknowledged, but is not there")
        for arrival, count in self._arrivals.items():
            if count > 0:
                self._add_problem("lost", f"{arrival.mailbox}: message {arrival.number} is missing in half a change")

    def _compare_mailbox(
        self, mailbox: str, messages: list[ActualMessage], missing: dict[int, ExpectedMessage]
    ) -> None:
        after = self.mailboxes_after[mailbox] = {}
        for message in messages:
            known = missing.pop(message.uid, None)
            after[message.uid] = ExpectedMessage(message.number, message.flags)
            if known is None:
                self._check_new_message(mailbox, message)
            else:
                self._check_known_message(mailbox, message, known)
        for uid, known in missing.items():
            self._add_problem("lost", f"{mailbox} UID {uid}: message {known.number} is missing")

    def _check_known_message(self, mailbox: str, message: ActualMessage, known: ExpectedMessage) -> None:
        if message.number != known.number:
            self._add_problem("octets", f"{mailbox} UID {message.uid}: message {message.number}, not {known.number}")
        elif message.flags != known.flags:
            text = f"{sorted(message.flags)}, not {sorted(known.flags)}"
            self._add_problem("flags", f"{mailbox} UID {message.uid}: {text}")

    def _check_new_message(self, mailbox: str, message: ActualMessage) -> None:
        arrival = ExpectedArrival(mailbox, message.number, message.flags)
        number, expected = message.number, self._expected
        may_be_delivered = mailbox == "INBOX" and number not in expected.seen and number not in self.arrived
        if self._arrivals[arrival] > 0:
            self._arrivals[arrival] -= 1
        elif may_be_delivered and (number in expected.acknowledged or number in expected.unacknowledged):
            self.arrived.add(number)
        else:
            self._add_problem("doubled", f"{mailbox} UID {message.uid}: message {number} should not be here")
        if message.uid <= expected.highest_uids[mailbox]:
            text = f"is new, but UID {expected.highest_uids[mailbox]} existed before"
            self._add_problem("numbers", f"{mailbox} UID {message.uid} {text}")

    def _add_problem(self, kind: str, text: str) -> None:
        self.problems.append(FaultProblem(kind, text))


def _check_octets(expected: ExpectedAccount, actual: ActualAccount, writer: MessageWriter) -> list[FaultProblem]:
    """Compare the octets of the messages that were fetched."""
    problems = []
    for mailbox, messages in actual.mailboxes.items():
        for message in messages:
            place = f"{mailbox} UID {message.uid}"
            if message.digest is None:
                if (mailbox, message.uid) not in expected.verified:
                    problems.append(FaultProblem("octets", f"{place}: the message cannot be read"))
            elif message.digest != writer.digests.get(message.number):
                problems.append(FaultProblem("octets", f"{place}: message {message.number} has other octets"))
            else:
                expected.verified.add((mailbox, message.uid))
    return problems


def _check_numbers(expected: ExpectedAccount, actual: ActualAccount) -> list[FaultProblem]:
    """Check UIDVALIDITY, which must not change, and UIDNEXT, which must exceed all UIDs."""
    problems = []
    for mailbox, numbers in actual.numbers.items():
        validity, uidnext = numbers.get("UIDVALIDITY", 0), numbers.get("UIDNEXT", 0)
        if expected.uid_validities.setdefault(mailbox, validity) != validity:
            problems.append(FaultProblem("numbers", f"{mailbox}: UIDVALIDITY changed to {validity}"))
        uids = [message.uid for message in actual.mailboxes[mailbox]]
        highest = max([*uids, *expected.mailboxes[mailbox], expected.highest_uids[mailbox]])
        if uidnext <= highest:
            problems.append(FaultProblem("numbers", f"{mailbox}: UIDNEXT is {uidnext}, but UID {highest} exists"))
    return problems
