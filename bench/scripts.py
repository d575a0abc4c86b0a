"""Scripts for LMTP, IMAP and POP3 clients, as steps of the load driver."""

import itertools
from random import Random

from bench.driver import ClientScript, Step
from bench.servers.server import PASSWORD

SENDER = "sender@example.net"
_LISTED_ITEMS = "(UID FLAGS INTERNALDATE RFC822.SIZE ENVELOPE BODYSTRUCTURE)"
_tags = itertools.count(1)


def make_lmtp_greeting() -> ClientScript:
    """Return the steps that wait for the greeting and send LHLO."""
    return [Step(b"", b"220"), Step(b"LHLO client.example.net\r\n", b"250 ")]


def make_delivery(message: bytes, *recipients: str) -> ClientScript:
    """Return the steps that deliver a message by LMTP, with a pipelined envelope (RFC 2920)."""
    commands = "".join(f"RCPT TO:<{recipient}>\r\n" for recipient in recipients)
    envelope = f"MAIL FROM:<{SENDER}>\r\n{commands}DATA\r\n".encode()
    return [
        Step(envelope, b"354", line_count=2 + len(recipients)),
        Step(message + b".\r\n", b"250", line_count=len(recipients)),
    ]


def make_command(text: str | bytes) -> Step:
    """Return the step that sends an IMAP command with a new tag and expects OK."""
    tag = b"x%d " % next(_tags)
    command = text.encode() if isinstance(text, str) else text
    return Step(tag + command + b"\r\n", tag, status=b"OK")


def make_login(user: str, mailbox: str | None = None, *, password: str = PASSWORD) -> list[Step]:
    """Return the steps that sign in to IMAP, enable CONDSTORE, and select a mailbox if one is given."""
    steps = [Step(b"", b"* OK"), make_command(f'LOGIN {user} "{password}"'), make_command("ENABLE CONDSTORE")]
    return steps if mailbox is None else [*steps, make_command(f"SELECT {mailbox}")]


def make_login_session(user: str, *, password: str = PASSWORD) -> ClientScript:
    """Return the steps of an IMAP session that signs in and leaves."""
    return [*make_login(user, password=password), make_command("LOGOUT")]


def make_idle(seconds: float = 0.0) -> list[Step]:
    """Return the steps that start IDLE and, after `seconds`, end it (RFC 2177)."""
    command = make_command("IDLE")
    return [
        Step(command.request, b"+ "),
        Step(b"DONE\r\n", command.final_prefix, status=command.status, pause=seconds),
    ]


def make_append(mailbox: str, *messages: bytes) -> Step:
    """Return the step that appends messages with non-synchronizing literals (RFC 7888, RFC 3502)."""
    literals = b"".join(b" {%d+}\r\n%s" % (len(message), message) for message in messages)
    return make_command(b"APPEND " + mailbox.encode() + literals)


def make_phone_session(user: str, newest: int, chance: Random) -> ClientScript:
    """Return the IMAP session of a phone that wakes up, shows a random page, and reads and marks a random message.

    `newest` is the number of its inbox's last message.
    """
    first_flags, first_envelope = max(1, newest - 49), chance.randint(1, newest - 19)
    opened, change = chance.randint(1, newest), chance.choice("+-")
    mailboxes = ("INBOX", "Drafts", "Sent", "Trash")
    return [
        *make_login(user),
        make_command('LIST "" "*"'),
        *(make_command(f"STATUS {mailbox} (MESSAGES UNSEEN UIDNEXT)") for mailbox in mailboxes),
        make_command("SELECT INBOX"),
        make_command(f"FETCH {first_flags}:* (UID FLAGS)"),
        make_command(f"FETCH {first_envelope}:{first_envelope + 19} {_LISTED_ITEMS}"),
        make_command(f"FETCH {opened} BODY.PEEK[]"),
        make_command(f"STORE {opened} {change}FLAGS.SILENT (\\Seen)"),
        make_command("LOGOUT"),
    ]


def make_reconnect_session(user: str, inbox_state: str) -> ClientScript:
    """Return the IMAP session of a phone that reconnects. `inbox_state` is its last UIDVALIDITY and HIGHESTMODSEQ."""
    return [
        *make_login(user),
        make_command("ENABLE QRESYNC"),
        make_command(f"SELECT INBOX (QRESYNC ({inbox_state}))"),
        *make_idle(),
        make_command("LOGOUT"),
    ]


def make_pop3_session(user: str, *listings: str, message_count: int = 0) -> ClientScript:
    """Return a POP3 session that sends commands with answers of many lines, and fetches the first messages."""

    def make_short_command(text: str) -> Step:
        return Step(text.encode() + b"\r\n", b"+OK", line_count=1)

    return [
        Step(b"", b"+OK", line_count=1),
        make_short_command(f"USER {user}"),
        make_short_command(f"PASS {PASSWORD}"),
        *(Step(f"{command}\r\n".encode(), b".\r\n") for command in listings),
        *(Step(b"RETR %d\r\n" % number, b".\r\n") for number in range(1, message_count + 1)),
        make_short_command("QUIT"),
    ]
