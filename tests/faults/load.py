"""Delivers and changes mail on a server, with one IMAP session per user, and records what the server acknowledges."""

import random
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any, Final

import attrs
from twisted.internet.defer import Deferred

from sora import aio
from tests.faults import oracle
from tests.faults.expected_account import (
    MAILBOXES,
    AccountChange,
    ExpectedAccount,
    ExpectedMessage,
    MessageWriter,
    SentMessage,
)
from tests.faults.oracle import FaultProblem
from tests.support.async_clients import ImapAnswer, ImapClientSession, LmtpClientSession, NoAnswer, open_imap, open_lmtp

_FLAGS: Final = ("\\Seen", "\\Flagged", "\\Answered", "$Fault")
_FULL_MAILBOX_SIZE: Final = 60
"""The number of messages from which on more are deleted than added."""
_RETRY_PAUSE: Final = 0.05


@attrs.define
class LoadCounts:
    """The number of requests by result."""

    acknowledged: int = 0
    refused: int = 0
    unanswered: int = 0
    kinds: Counter[str] = attrs.field(factory=Counter)
    """The acknowledged requests by kind."""

    def add_acknowledgement(self, kind: str) -> None:
        """Count an acknowledged request."""
        self.acknowledged += 1
        self.kinds[kind] += 1


@attrs.define(eq=False)
class LoadUser:
    """A user with the expected account, and the IMAP session if there is one."""

    account: ExpectedAccount
    password: str
    session: ImapClientSession | None = None


class LoadGenerator:
    """The clients of the load. They work between `start` and `stop`; their IMAP sessions stay open after that."""

    def __init__(self, reactor: Any, *, seed: int, imap_port: int, lmtp_port: int, users: dict[str, str]) -> None:
        """`users` has the passwords by address."""
        self.reactor = reactor
        self.writer = MessageWriter(seed)
        self.counts = LoadCounts()
        self.users = [LoadUser(ExpectedAccount(address), password) for address, password in users.items()]
        self.problems: list[FaultProblem] = []
        self.deliveries: dict[str, dict[int, bool]] = {address: {} for address in users}
        """For each recipient and message, whether the delivery was acknowledged."""
        self.on_acknowledgement: Callable[[str], None] = lambda _: None
        """Called with the kind of each acknowledged request as soon as the answer arrives."""
        self.set_ports(imap_port=imap_port, lmtp_port=lmtp_port)
        self._random = random.Random(f"{seed}/drive")
        self._is_running = False
        self._tasks: list[Deferred[None]] = []
        self._accounts = {user.account.user: user.account for user in self.users}
        self._unacknowledged: list[tuple[SentMessage, str]] = []
        """Deliveries that a mail server would repeat, with their recipients."""

    def set_ports(self, *, imap_port: int, lmtp_port: int) -> None:
        """Set the ports for new connections."""
        self._imap_port, self._lmtp_port = imap_port, lmtp_port

    def start(self) -> None:
        """Start the clients."""
        self._is_running = True
        work: list[Awaitable[None]] = [self._send_messages() for _ in range(3)]
        work += [self._change_account(user) for user in self.users]
        self._tasks = [aio.start(task) for task in work]

    async def stop(self) -> None:
        """Stop the clients after the answers to their current requests."""
        self._is_running = False
        tasks, self._tasks = self._tasks, []
        await aio.gather(tasks)

    def disconnect(self) -> None:
        """Close all IMAP sessions."""
        for user in self.users:
            if user.session is not None:
                user.session.close()

    # ------------------------------------------------------------ deliveries

    async def _send_messages(self) -> None:
        """Deliver messages to random users until the load stops."""
        session: LmtpClientSession | None = None
        while self._is_running:
            try:
                if session is None or session.is_closed:
                    session = await open_lmtp(self.reactor, self._lmtp_port)
                recipients = self._random.sample(self.users, self._random.choice((1, 1, 2, 3)))
                await self._deliver(session, self.writer.write(), [user.account.user for user in recipients])
            except NoAnswer:
                await aio.sleep(self.reactor, _RETRY_PAUSE)
        if session is not None:
            session.close()

    async def _deliver(self, session: LmtpClientSession, message: SentMessage, recipients: list[str]) -> None:
        codes: dict[str, int] = {}
        for recipient in recipients:
            self._accounts[recipient].record_sending(message.number)
        try:
            await session.deliver(recipients, message.data, codes)
        finally:
            for recipient in recipients:
                self.record_result(message, recipient, codes.get(recipient))

    def record_result(self, message: SentMessage, recipient: str, code: int | None) -> None:
        """Record the reply code of a delivery to one recipient; None if there was no reply."""
        self.deliveries[recipient][message.number] = code == 250
        if code == 250:
            self._accounts[recipient].record_acknowledgement(message.number)
            self.counts.add_acknowledgement("deliver")
            self.on_acknowledgement("deliver")
            return
        if code is None:
            self.counts.unanswered += 1
        else:
            self.counts.refused += 1
            if code // 100 != 4:
                text = f"{recipient}: message {message.number} was refused with {code}"
                self.problems.append(FaultProblem("refused", text))
        self._unacknowledged.append((message, recipient))

    async def repeat_deliveries(self, timeout: float, *, share: float = 0.8) -> None:
        """Repeat a share of the unacknowledged deliveries until they succeed. Raises `NoAnswer` after `timeout`."""
        unacknowledged, self._unacknowledged = self._unacknowledged, []
        repeated = [delivery for delivery in unacknowledged if self._random.random() < share]
        for message, recipient in unacknowledged:
            account = self._accounts[recipient]
            if (message, recipient) not in repeated and message.number in account.seen:
                account.unacknowledged.discard(message.number)
        deadline = self.reactor.seconds() + timeout
        session: LmtpClientSession | None = None
        while repeated:
            try:
                if session is None or session.is_closed:
                    session = await open_lmtp(self.reactor, self._lmtp_port)
                message, recipient = repeated[-1]
                await self._deliver(session, message, [recipient])
                repeated.pop()
                repeated += self._unacknowledged
                self._unacknowledged = []
            except NoAnswer:
                self._unacknowledged = []
                if self.reactor.seconds() > deadline:
                    raise
                await aio.sleep(self.reactor, _RETRY_PAUSE)
        if session is not None:
            session.close()

    # ------------------------------------------------------------ IMAP sessions

    async def _change_account(self, user: LoadUser) -> None:
        """Change a user's mailboxes until the load stops, or until a change is refused or gets no answer."""
        while self._is_running:
            try:
                session = await self._get_session(user)
                if not session.mailbox or self._random.random() < 0.1:
                    await self._select_mailbox(user, session)
                await self._change_mailbox(user, session)
            except NoAnswer:
                user.session = None
                if user.account.pending is not None:
                    self.counts.unanswered += 1
                    return
                await aio.sleep(self.reactor, _RETRY_PAUSE)
            else:
                if user.account.pending is not None:
                    self.counts.refused += 1
                    return

    async def _get_session(self, user: LoadUser) -> ImapClientSession:
        """Return the user's session, or a new one if it has ended. Raises `NoAnswer`."""
        if user.session is None or user.session.is_closed:
            user.session = await open_imap(self.reactor, self._imap_port, user.account.user, user.password)
        return user.session

    async def _select_mailbox(self, user: LoadUser, session: ImapClientSession) -> None:
        mailbox = self._random.choice(("INBOX", *MAILBOXES))
        session.uids, session.mailbox = [], ""
        if (await session.command(f"SELECT {mailbox}")).ok:
            session.mailbox = mailbox
            await self._find_new_messages(user, session)

    async def _find_new_messages(self, user: LoadUser, session: ImapClientSession) -> None:
        """Record the messages that have arrived in INBOX, if it is selected."""
        if session.mailbox != "INBOX":
            return
        account = user.account
        first = account.highest_uids["INBOX"] + 1
        answer = await session.command(f"UID FETCH {first}:* (UID FLAGS BODY.PEEK[HEADER.FIELDS (X-Letter)])")
        if not answer.ok:
            # The answer lacks the messages that cannot be read now. The next call asks for them again.
            return
        for line in answer.untagged:
            message = oracle.parse_fetch(line)
            # A range that ends with * always contains the last message.
            if message is not None and message.number and message.uid >= first:
                if not account.record_seen("INBOX", message.uid, message.number, message.flags):
                    text = f"{account.user} INBOX UID {message.uid}: a session sees message {message.number} again"
                    self.problems.append(FaultProblem("doubled", text))
                account.highest_uids["INBOX"] = max(account.highest_uids["INBOX"], message.uid)

    async def _change_mailbox(self, user: LoadUser, session: ImapClientSession) -> None:
        """Make one random change."""
        await self._find_new_messages(user, session)
        if not session.mailbox or not self._is_running:
            await aio.sleep(self.reactor, 0.01)
            return
        uids = user.account.list_settled_uids(session.mailbox)
        kinds = ["store", "store", "append", "move", "copy", "delete"]
        if len(user.account.mailboxes[session.mailbox]) > _FULL_MAILBOX_SIZE:
            kinds = ["store", "delete", "delete", "delete", "move"]
        kind = self._random.choice(kinds) if uids else "append"
        selected = tuple(sorted(self._random.sample(uids, min(len(uids), self._random.randrange(1, 6)))))
        if kind == "append":
            await self._append(user, session)
        elif kind in ("move", "copy"):
            target = self._random.choice([name for name in MAILBOXES if name != session.mailbox])
            await self._transfer(user, session, kind, selected, target)
        elif kind == "store":
            flags = frozenset(self._random.sample(_FLAGS, self._random.randrange(1, 3)))
            await self._store(user, session, selected, flags, add=self._random.random() < 0.7)
        elif await self._store(user, session, selected, frozenset(["\\Deleted"]), add=True) and self._is_running:
            await self._expunge(user, session)

    async def _send_change(
        self, user: LoadUser, session: ImapClientSession, change: AccountChange, command: str, *literal: bytes
    ) -> ImapAnswer:
        """Send a change, which stays pending unless the server acknowledges it. Raises `NoAnswer`."""
        account = user.account
        account.pending = change
        account.add_history(f"{session.mailbox}: {command}")
        answer = await session.command(command, *literal)
        account.add_history(f"{answer.status} {answer.text.decode()} {b'; '.join(answer.untagged).decode()[:200]}")
        if answer.ok:
            account.pending = None
            account.mailboxes, _ = change.apply(account.mailboxes)
            self.counts.add_acknowledgement(change.kind)
            self.on_acknowledgement(change.kind)
        elif answer.status == "BAD":
            self.problems.append(FaultProblem("refused", f"{command}: {answer.text.decode()}"))
        return answer

    async def _append(self, user: LoadUser, session: ImapClientSession) -> None:
        message = self.writer.write()
        flags = frozenset(self._random.sample(_FLAGS[:3], self._random.randrange(0, 3)))
        mailbox = self._random.choice(MAILBOXES)
        change = AccountChange(kind="append", mailbox=mailbox, number=message.number, flags=flags)
        command = f"APPEND {mailbox} ({' '.join(sorted(flags))})"
        answer = await self._send_change(user, session, change, command, message.data)
        if answer.ok:
            (uid,) = oracle.parse_appenduid(answer.text)
            user.account.add_message(mailbox, uid, ExpectedMessage(message.number, flags))

    async def _transfer(
        self, user: LoadUser, session: ImapClientSession, kind: str, uids: tuple[int, ...], target: str
    ) -> None:
        """Copy or move messages to another mailbox."""
        messages = {uid: attrs.evolve(user.account.mailboxes[session.mailbox][uid]) for uid in uids}
        change = AccountChange(kind=kind, mailbox=session.mailbox, uids=uids, target=target)
        command = f"UID {kind.upper()} {','.join(map(str, uids))} {target}"
        answer = await self._send_change(user, session, change, command)
        if answer.ok:
            codes = [line for line in (answer.text, *answer.untagged) if b"COPYUID" in line]
            old_uids, new_uids = oracle.parse_copyuid(codes[0]) if codes else ([], [])
            if old_uids != list(uids):
                self.problems.append(FaultProblem("numbers", f"{kind} of {uids}: COPYUID has {old_uids}"))
            for old, new in zip(old_uids, new_uids, strict=True):
                user.account.add_message(target, new, ExpectedMessage(messages[old].number, messages[old].flags))

    async def _store(
        self, user: LoadUser, session: ImapClientSession, uids: tuple[int, ...], flags: frozenset[str], *, add: bool
    ) -> bool:
        """Add or remove flags; return whether the server acknowledged it."""
        change = AccountChange(kind="store", mailbox=session.mailbox, uids=uids, flags=flags, add=add)
        command = f"UID STORE {','.join(map(str, uids))} {'+' if add else '-'}FLAGS ({' '.join(sorted(flags))})"
        return (await self._send_change(user, session, change, command)).ok

    async def _expunge(self, user: LoadUser, session: ImapClientSession) -> None:
        messages = user.account.mailboxes[session.mailbox]
        uids = tuple(uid for uid, message in messages.items() if "\\Deleted" in message.flags)
        await self._send_change(
            user, session, AccountChange(kind="expunge", mailbox=session.mailbox, uids=uids), "EXPUNGE"
        )
