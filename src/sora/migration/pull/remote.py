"""An IMAP client that reads mailboxes and messages from another server. Everything here blocks.

One connection serves one account and sends one command at a time. If the connection is lost, the client reconnects
after a pause and repeats the command. This is safe, because no command changes anything on the server.
"""

import imaplib
import re
import socket
import ssl
import time
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

import attrs

from sora.config.secret import Secret
from sora.core.errors import SoraError, Temporary
from sora.migration.pull.remote_answers import (
    RemoteMailbox,
    RemoteMessageSummary,
    map_bodies,
    map_by_uid,
    parse_flags,
    parse_labels,
    parse_list_answer,
    parse_summary,
)

T = TypeVar("T")
ANSWER_TIMEOUT: Final = 120.0
"""Seconds to wait for an answer of the server."""
_UIDS_PER_COMMAND: Final = 500
"""The number of UIDs in one command. Some servers limit a command to 8,000 octets."""
RECONNECT_PAUSES: Final = (2.0, 10.0, 30.0, 60.0, 120.0)
"""Seconds to wait before each further attempt to connect."""
HANGUPS_MAX: Final = 3
"""How often the server may close the connection during the same command."""
FAILURES_MAX: Final = 25
"""After as many messages in a row that the server fails to send, the rest of the mailbox is skipped."""
MANY_MESSAGES: Final = 100_000
"""With more messages, the answer to SEARCH may be longer than the longest line that `imaplib` reads."""
_SUMMARY_ITEMS: Final = "(UID FLAGS INTERNALDATE RFC822.SIZE)"
NOT_ASKED_TEXT: Final = "it was not asked for, because the server had failed at too many messages"


class RemoteAway(Temporary):
    """The other server cannot be reached, or closes every connection."""


class RemoteRefused(SoraError):
    """The other server has rejected a command or the sign-in, or its certificate is not trusted."""


class RemoteHungUp(SoraError):
    """The other server can be reached, but closes the connection during a certain command."""


@attrs.frozen(kw_only=True)
class RemoteAccount:
    """An account on the other server, with the data for the connection and the sign-in."""

    host: str
    port: int
    tls: str
    """`implicit`, `starttls` or `none`."""
    user: str = ""
    secret: "Secret | Callable[[str], Secret]"
    """The password or token, or a function that returns that of a user for each connection, because tokens expire."""
    master: str | None = None
    """The master user that signs in for the user; None: the user signs in."""
    oauth: bool = False
    """Whether the secret is a bearer token."""
    ca_file: str | None = None


@attrs.frozen
class RemoteMailboxStatus:
    """The status of a mailbox after SELECT or EXAMINE."""

    uid_validity: int
    uid_next: int
    messages: int
    modseq: int = 0
    """HIGHESTMODSEQ; 0 if the server does not support CONDSTORE (RFC 7162)."""


@attrs.frozen
class FetchedSummaries:
    """Summaries of messages, and errors for those that the server could not describe."""

    summaries: list[RemoteMessageSummary]
    errors: dict[int, str] = attrs.Factory(dict)
    """Reasons by UID."""


@attrs.define
class FetchedMessages:
    """The results of fetching messages."""

    bodies: dict[int, bytes] = attrs.Factory(dict)
    """The messages' octets by UID."""
    errors: dict[int, str] = attrs.Factory(dict)
    """The reasons, by UID, why the server did not send messages."""
    deleted_uids: list[int] = attrs.Factory(list)
    """Messages that were deleted meanwhile."""
    skipped_uids: list[int] = attrs.Factory(list)
    """Messages that were not requested, because the server had failed too often."""


class LiteralTooLong(imaplib.IMAP4.abort):
    """A message is larger than the limit. The connection cannot be used any longer."""


class BoundedClient(imaplib.IMAP4):
    """An IMAP client that rejects literals above a limit."""

    literal_max = 0
    """The limit in octets; 0: no limit."""

    def read(self, size: int) -> bytes:
        """Read a literal. Raises `LiteralTooLong`."""
        if 0 < self.literal_max < size:
            raise LiteralTooLong(f"it has {size} octets, and {self.literal_max} is the limit")
        return super().read(size)


class _BoundedTlsClient(BoundedClient, imaplib.IMAP4_SSL):
    """The same client with TLS from the start of the connection."""


def quote_name(name: bytes) -> bytes:
    """Return the name of a mailbox as a quoted string. Raises `RemoteRefused` if it contains NUL or a line end."""
    if re.search(rb"[\0\r\n]", name):
        raise RemoteRefused(f"the name {name!a} cannot be written into a command")
    return b'"' + name.replace(b"\\", b"\\\\").replace(b'"', b'\\"') + b'"'


class RemoteConnection:
    """A connection to an account, which reconnects when necessary. Call `close_for_good` at the end."""

    def __init__(
        self, account: RemoteAccount, *, message_max: int = 0, wait: Callable[[float], None] = time.sleep
    ) -> None:
        """`message_max` is the largest accepted message in octets; 0: no limit."""
        self._account = account
        self._message_max = message_max
        self._wait = wait
        self._client: imaplib.IMAP4 | None = None
        self._selected: bytes | None = None
        self._status_by_name: dict[bytes, RemoteMailboxStatus] = {}
        self._failure_count = 0
        """The number of messages in a row that the server failed to send."""
        self._ended = False
        self.has_gmail_labels = False
        """Whether the server supports Gmail's labels (X-GM-EXT-1)."""

    # ------------------------------------------------------------ the connection

    def _connect(self) -> imaplib.IMAP4:
        account = self._account
        context = ssl.create_default_context(cafile=account.ca_file)
        client: BoundedClient
        if account.tls == "implicit":
            client = _BoundedTlsClient(account.host, account.port, ssl_context=context, timeout=ANSWER_TIMEOUT)
        else:
            client = BoundedClient(account.host, account.port, timeout=ANSWER_TIMEOUT)
        client.literal_max = self._message_max
        try:
            if account.tls == "starttls":
                client.starttls(context)
            self._sign_in(client)
            capabilities = client.capability()[1][0] or b""
        except Exception:
            client.shutdown()
            raise
        self.has_gmail_labels = b"X-GM-EXT-1" in capabilities.upper().split()
        return client

    def _sign_in(self, client: imaplib.IMAP4) -> None:
        account = self._account
        secret = (account.secret(account.user) if callable(account.secret) else account.secret).reveal()
        try:
            if (
                account.oauth
                and "AUTH=OAUTHBEARER" in client.capabilities
                and "AUTH=XOAUTH2" not in client.capabilities
            ):
                name = account.user.replace("=", "=3D").replace(",", "=2C")
                server_fields = f"host={account.host}\x01port={account.port}"
                first = f"n,a={name},\x01{server_fields}\x01auth=Bearer {secret}\x01\x01"
                # After an error message, the server expects this answer (RFC 7628 3.2.3).
                client.authenticate("OAUTHBEARER", _make_responder(first.encode(), then=b"\x01"))
            elif account.oauth:
                first = f"user={account.user}\x01auth=Bearer {secret}\x01\x01"
                client.authenticate("XOAUTH2", _make_responder(first.encode()))
            elif account.master is not None:
                client.authenticate("PLAIN", _make_responder(f"{account.user}\0{account.master}\0{secret}".encode()))
            elif account.user.isascii() and secret.isascii():
                client.login(account.user, secret)
            else:
                client.authenticate("PLAIN", _make_responder(f"\0{account.user}\0{secret}".encode()))
        except imaplib.IMAP4.abort:
            raise
        except imaplib.IMAP4.error as error:
            raise RemoteRefused(f"{account.host} does not let {account.user} in: {_describe_error(error)}") from None

    def _run_query(
        self,
        question: Callable[[imaplib.IMAP4], T],
        *,
        within: RemoteMailbox | None = None,
        hangups_max: int = HANGUPS_MAX,
    ) -> T:
        """Run a function that sends a command, and return its result.

        The connection is established and the mailbox `within` is opened if necessary. If the server cannot be reached,
        there are further attempts after pauses. If it closes the connection during the command, the command is sent up
        to `hangups_max` times. Raises `RemoteAway`, `RemoteRefused`, `RemoteHungUp`.
        """
        pauses = iter(RECONNECT_PAUSES)
        hangups = 0
        while True:
            reached = False
            if self._ended:
                raise RemoteAway("the connection was ended here")
            try:
                if self._client is None:
                    self._client = self._connect()
                    self._selected = None
                reached = True
                if within is not None and self._selected != within.wire_name:
                    self._open_mailbox(self._client, within)
                return question(self._client)
            except ssl.SSLCertVerificationError as error:
                self.close()
                reason = f"{error.verify_message}; --ca-file names one to trust"
                raise RemoteRefused(f"the certificate of {self._account.host} is not trusted: {reason}") from None
            except LiteralTooLong as error:
                self.close()
                raise RemoteRefused(str(error)) from None
            except (imaplib.IMAP4.abort, OSError, MemoryError) as error:
                farewell = self._client.response("BYE")[1][-1] if self._client is not None else None
                self.close()
                hangups += reached
                if hangups == hangups_max and not self._ended:
                    reason = _describe_error(imaplib.IMAP4.error(farewell) if farewell else error)
                    raise RemoteHungUp(f"{self._account.host} ended the connection: {reason}") from None
                pause = RECONNECT_PAUSES[0] if reached else next(pauses, None)
                if self._ended or pause is None or isinstance(error, socket.gaierror):
                    raise RemoteAway(f"{self._account.host} cannot be asked: {_describe_error(error)}") from None
                self._wait(pause)
            except imaplib.IMAP4.error as error:
                raise RemoteRefused(f"{self._account.host} says: {_describe_error(error)}") from None

    def _open_mailbox(self, client: imaplib.IMAP4, mailbox: RemoteMailbox) -> RemoteMailboxStatus:
        """Open a mailbox read-only. Raises `RemoteRefused` if its UIDVALIDITY has changed during this run."""
        answer = _check_answer(client.select(quote_name(mailbox.wire_name), readonly=True))  # type: ignore[arg-type]
        numbers = [client.response(code)[1] for code in ("UIDVALIDITY", "UIDNEXT", "HIGHESTMODSEQ")]
        validity, after, modseq = (int(number[-1]) if number and number[-1] else 0 for number in numbers)
        status = RemoteMailboxStatus(validity, after, int(answer[0] or 0), modseq)
        before = self._status_by_name.setdefault(mailbox.wire_name, status)
        if before.uid_validity != validity:
            raise RemoteRefused("the mailbox was made anew there meanwhile: the next run takes it")
        self._selected = mailbox.wire_name
        return status

    def close(self) -> None:
        """Close the connection. The next command opens another one."""
        client, self._client = self._client, None
        if client is not None:
            client.shutdown()

    def close_for_good(self) -> None:
        """Close the connection for good, even while another thread waits for an answer."""
        self._ended = True
        self.close()

    # ------------------------------------------------------------ mailboxes

    def list_mailboxes(self) -> tuple[list[RemoteMailbox], list[bytes]]:
        """Return all mailboxes that can be opened, and the LIST responses that cannot be parsed."""
        lines = [line for line in self._run_query(lambda client: _check_answer(client.list('""', '"*"'))) if line]
        parsed_lines = [(line, parse_list_answer(line)) for line in lines]
        never = {"\\noselect", "\\nonexistent"}
        return (
            [mailbox for _, mailbox in parsed_lines if mailbox is not None and not mailbox.attributes & never],
            [line if isinstance(line, bytes) else b" ".join(line) for line, mailbox in parsed_lines if mailbox is None],
        )

    def list_subscribed(self) -> frozenset[bytes]:
        """Return the names of subscribed mailboxes in the encoding of the server."""
        mailboxes = [
            parse_list_answer(line) for line in self._run_query(lambda client: _check_answer(client.lsub('""', '"*"')))
        ]
        return frozenset(mailbox.wire_name for mailbox in mailboxes if mailbox is not None)

    def open_mailbox(self, mailbox: RemoteMailbox) -> RemoteMailboxStatus:
        """Open a mailbox read-only, and return its status."""
        self._status_by_name.pop(mailbox.wire_name, None)
        self._failure_count = 0
        return self._run_query(lambda client: self._open_mailbox(client, mailbox))

    # ------------------------------------------------------------ messages

    def fetch_new_summaries(self, mailbox: RemoteMailbox, uid_from: int) -> FetchedSummaries:
        """Return summaries of all messages from a UID on, in ascending order."""
        try:
            texts = self._fetch_texts(mailbox, f"{uid_from}:*", _SUMMARY_ITEMS, hangups_max=1)
        except (RemoteRefused, RemoteHungUp):
            # Some servers read each message to determine its size, and a single unreadable message makes the command
            # fail.
            uids = self._fetch_texts(mailbox, f"{uid_from}:*", "(UID FLAGS)")
            return self.fetch_summaries(mailbox, sorted(uid for uid in uids if uid >= uid_from))
        # `*` stands for the last message, even if its UID is below `uid_from`.
        return FetchedSummaries([parse_summary(uid, texts[uid]) for uid in sorted(texts) if uid >= uid_from])

    def fetch_summaries(self, mailbox: RemoteMailbox, uids: Sequence[int]) -> FetchedSummaries:
        """Return summaries of some messages, in the order of `uids`."""
        texts: dict[int, bytes] = {}
        failed: dict[int, str] = {}
        for start in range(0, len(uids), _UIDS_PER_COMMAND):
            answers = self._fetch_each(mailbox, uids[start : start + _UIDS_PER_COMMAND], _SUMMARY_ITEMS, map_by_uid)
            texts |= answers.answers
            failed |= answers.errors | dict.fromkeys(answers.skipped_uids, NOT_ASKED_TEXT)
        return FetchedSummaries([parse_summary(uid, texts[uid]) for uid in uids if uid in texts], failed)

    def fetch_flags(self, mailbox: RemoteMailbox, upto: int, since: int) -> dict[int, tuple[str, ...]]:
        """Return the flags of messages up to a UID.

        `since`: only messages that have changed since this modseq; 0: all.
        """
        changed = (f"(CHANGEDSINCE {since})",) if since else ()
        texts = self._fetch_texts(mailbox, f"1:{upto}", "(UID FLAGS)", *changed)
        return {uid: parse_flags(text) for uid, text in texts.items() if uid <= upto}

    def fetch_uids(self, mailbox: RemoteMailbox, upto: int) -> set[int]:
        """Return the UIDs of all present messages up to a UID."""
        if self._status_by_name[mailbox.wire_name].messages > MANY_MESSAGES:
            return {uid for uid in self._fetch_texts(mailbox, f"1:{upto}", "(UID)") if uid <= upto}
        lines = self._run_query(lambda client: _check_answer(client.uid("SEARCH", "UID", f"1:{upto}")), within=mailbox)
        return {uid for line in lines if line for uid in map(int, line.split()) if uid <= upto}

    def fetch_labels(self, mailbox: RemoteMailbox) -> dict[int, frozenset[str]]:
        """Return the Gmail labels of all messages, in lower case."""
        texts = self._fetch_texts(mailbox, "1:*", "(UID X-GM-LABELS)")
        return {uid: parse_labels(text) for uid, text in texts.items()}

    def _fetch_texts(
        self, mailbox: RemoteMailbox, uids: str, *items: str, hangups_max: int = HANGUPS_MAX
    ) -> dict[int, bytes]:
        """Fetch data items that contain no literals; returns the response text for each UID."""

        def fetch(client: imaplib.IMAP4) -> list[Any]:
            return _check_answer(client.uid("FETCH", uids, *items))

        return map_by_uid(self._run_query(fetch, within=mailbox, hangups_max=hangups_max))

    def fetch_messages(self, mailbox: RemoteMailbox, uids: Sequence[int]) -> FetchedMessages:
        """Fetch messages; returns their octets, or the reason for each message that the server did not send."""
        answers = self._fetch_each(mailbox, uids, "(UID BODY.PEEK[])", map_bodies)
        fetched = FetchedMessages(answers.answers, answers.errors, skipped_uids=answers.skipped_uids)
        if answers.missing_uids:
            listed = self.fetch_summaries(mailbox, answers.missing_uids)
            sizes = {message.uid: message.size for message in listed.summaries}
            fetched.deleted_uids = [
                uid for uid in answers.missing_uids if uid not in sizes and uid not in listed.errors
            ]
            again = self._fetch_each(mailbox, list(sizes), "(UID BODY.PEEK[])", map_bodies)
            fetched.bodies |= again.answers
            fetched.skipped_uids += again.skipped_uids
            silent = {
                uid: f"the server lists it with {sizes[uid]} octets, and sends none" for uid in again.missing_uids
            }
            fetched.errors |= listed.errors | again.errors | silent
        return fetched

    def _fetch_each(
        self,
        mailbox: RemoteMailbox,
        uids: Sequence[int],
        items: str,
        read: Callable[[Sequence[Any]], dict[int, bytes]],
    ) -> "_FetchResponses":
        """Fetch data items of each message, and isolate the messages at which the server fails.

        If a server cannot read a message, it answers NO or closes the connection. The messages that it sent before are
        kept. The others are requested again in smaller groups.
        """
        answers = _FetchResponses()
        groups = [list(uids)] if uids else []
        while groups:
            some = groups.pop()
            if self._failure_count >= FAILURES_MAX:
                answers.skipped_uids += some
                continue
            lines, error = self._fetch_group(mailbox, some, items)
            requested_uids = set(some)
            came = {uid: data for uid, data in read(lines).items() if uid in requested_uids}
            answers.answers |= came
            rest = [uid for uid in some if uid not in came]
            if came:
                self._failure_count = 0
            if error is None:
                answers.missing_uids += rest
            elif len(some) == 1 and rest:
                answers.errors[rest[0]] = str(error)
                self._failure_count += isinstance(error, RemoteHungUp)
            elif rest:
                # Servers answer in order. If some messages came, the first missing one is the likely cause.
                cut = 1 if came else (len(rest) + 1) // 2
                groups += [group for group in (rest[cut:], rest[:cut]) if group]
        return answers

    def _fetch_group(
        self, mailbox: RemoteMailbox, uids: Sequence[int], items: str
    ) -> tuple[list[Any], SoraError | None]:
        """Return the responses for some messages, and the error that ended the command, if any."""
        came: list[Any] = []

        def fetch(client: imaplib.IMAP4) -> list[Any]:
            try:
                return _check_answer(client.uid("FETCH", ",".join(map(str, uids)), items))
            except (imaplib.IMAP4.error, OSError):
                # `imaplib` keeps these responses, and would return them with those of the next command.
                came.extend(client.response("FETCH")[1])
                raise

        try:
            return self._run_query(fetch, within=mailbox, hangups_max=1 if len(uids) > 1 else 2), None
        except (RemoteRefused, RemoteHungUp) as error:
            if isinstance(error, RemoteHungUp):
                self._wait(RECONNECT_PAUSES[0])
            return came, error


@attrs.define
class _FetchResponses:
    """The responses of the server for each message."""

    answers: dict[int, bytes] = attrs.Factory(dict)
    errors: dict[int, str] = attrs.Factory(dict)
    missing_uids: list[int] = attrs.Factory(list)
    """Messages without a response, although the command succeeded."""
    skipped_uids: list[int] = attrs.Factory(list)
    """Messages that were not requested."""


def _make_responder(data: bytes, *, then: bytes = b"") -> Callable[[bytes], bytes]:
    """Return a function that answers the first challenge of AUTHENTICATE with `data`, and later ones with `then`.

    A server sends a second challenge if it rejects a token.
    """
    answers = iter((data,))
    return lambda _: next(answers, then)


def _describe_error(error: BaseException) -> str:
    text = error.args[0] if error.args else type(error).__name__
    if isinstance(error, OSError) and error.strerror:
        text = error.strerror
    text = text.decode("utf-8", "replace") if isinstance(text, bytes) else str(text)
    text = re.sub(r"\Acommand: \w+ => ", "", text).replace("socket error: EOF", "without saying why")
    return "".join(character if character.isprintable() else " " for character in text[:300])


def _check_answer(answer: tuple[str, list[Any]]) -> list[Any]:
    kind, data = answer
    if kind != "OK":
        raise imaplib.IMAP4.error(data[-1] if data else kind)
    return data
