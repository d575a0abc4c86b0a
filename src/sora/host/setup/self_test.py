"""Tests a new installation: receives mail by SMTP, sends mail, and reads it by IMAP."""

import email
import imaplib
import json
import smtplib
import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from email.message import EmailMessage, Message
from email.utils import formatdate, make_msgid
from pathlib import Path
from typing import Any, Final

import attrs

from sora.core.errors import SoraError
from sora.core.network.tls_context import make_client_context
from sora.host.setup import host

LOCAL_ADDRESS: Final = "127.0.0.1"
ARRIVAL_TIME_MAX: Final = 30.0
"""Seconds to wait for mail that this host has sent to itself."""
REMOTE_TIME_MAX: Final = 60.0
"""Seconds to wait until another host has accepted or rejected mail."""
REPORT_TIME_MAX: Final = 3.0
"""Seconds to wait for Postfix's report on rejected mail."""
ANSWER_TIME_MAX: Final = 30.0


class TrialFailed(SoraError):
    """A test has failed; the text says why."""


class TrialMailMissing(TrialFailed):
    """A test message was accepted, but has not arrived."""


@attrs.frozen
class _PublicNameContext:
    """Stands for a TLS context, and expects the host's public name instead of the address that a client connects to."""

    _context: ssl.SSLContext
    _hostname: str

    def wrap_socket(self, sock: socket.socket, **_: Any) -> ssl.SSLSocket:
        """Start TLS. The clients of the standard library call no other method."""
        return self._context.wrap_socket(sock, server_hostname=self._hostname)


@attrs.frozen(kw_only=True)
class MailTrial:
    """The account and the servers for the tests."""

    hostname: str
    certificate: Path | None
    """The certificate that the servers must present; None: any."""
    address: str
    password: str = attrs.field(repr=False)
    imap_port: int = 993
    smtp_port: int = 25
    submission_port: int = 465

    def _make_context(self) -> Any:
        context = make_client_context(verify=self.certificate is not None, ca_file=self.certificate)
        return _PublicNameContext(context, self.hostname)

    # ------------------------------------------------------------ the trials

    def try_incoming(self) -> Message:
        """Deliver a message as another mail server does, and return it as read. Raises `TrialFailed`."""
        mail = self._make_mail("Mail from outside arrives", "postmaster@localhost", self.address)
        with explain_errors(f"a mail from outside to {self.address}"):
            with smtplib.SMTP(
                LOCAL_ADDRESS, self.smtp_port, local_hostname="localhost", timeout=ANSWER_TIME_MAX
            ) as client:
                client.sendmail("", [self.address], mail.as_bytes())
            return self._wait_for_mail("Message-ID", str(mail["Message-ID"]), ARRIVAL_TIME_MAX)

    def try_submission(self) -> Message:
        """Send a message as a mail client does, and return it as read. Raises `TrialFailed`."""
        mail = self._make_mail("Mail that you send leaves", self.address, self.address)
        with explain_errors(f"a mail that {self.address} sends"):
            self._submit_mail(mail, self.address)
            return self._wait_for_mail("Message-ID", str(mail["Message-ID"]), ARRIVAL_TIME_MAX)

    def try_remote(self, recipient: str) -> str:
        """Send a message to another host, and return its status. Raises `TrialFailed` if it was rejected."""
        mail = self._make_mail("Mail from your new server", self.address, recipient)
        with explain_errors(f"a mail to {recipient}"):
            self._submit_mail(mail, recipient)
            host.wait_until(lambda: _find_queue_reason(recipient) != "", REMOTE_TIME_MAX)
            waits = _find_queue_reason(recipient)
            if waits is not None:
                return f"it waits in Postfix's queue: {waits or 'no host has answered yet'}"
            try:
                report = self._wait_for_mail(
                    "From", "MAILER-DAEMON", REPORT_TIME_MAX, lambda received: _is_about(received, mail)
                )
            except TrialFailed:
                return "the next host has accepted it"
        # The protocol comes first, followed by a semicolon and the answer (RFC 3464 2.3.6).
        answer = next(_parse_statuses(report), {}).get("diagnostic-code", "").partition(";")[2].strip()
        raise TrialFailed(f"a mail to {recipient}: {answer or 'was refused'}")

    # ------------------------------------------------------------ sending and receiving

    def _make_mail(self, subject: str, sender: str, recipient: str) -> EmailMessage:
        mail = EmailMessage()
        mail["From"], mail["To"], mail["Subject"] = sender, recipient, subject
        mail["Date"], mail["Message-ID"] = formatdate(localtime=True), make_msgid(domain=self.hostname)
        mail.set_content(
            f"{subject}.\n\nThis is a test by `sora-admin` on {self.hostname}, which deletes the message.\n"
        )
        return mail

    def _submit_mail(self, mail: EmailMessage, recipient: str) -> None:
        with smtplib.SMTP_SSL(
            LOCAL_ADDRESS,
            self.submission_port,
            local_hostname="localhost",
            context=self._make_context(),
            timeout=ANSWER_TIME_MAX,
        ) as client:
            client.login(self.address, self.password)
            client.sendmail(self.address, [recipient], mail.as_bytes())

    def _wait_for_mail(
        self, field: str, value: str, seconds: float, fits: Callable[[Message], bool] | None = None
    ) -> Message:
        """Wait for a message with a header field, delete it and return it. Raises `TrialFailed`."""
        messages: list[Message] = []
        with imaplib.IMAP4_SSL(
            LOCAL_ADDRESS, self.imap_port, ssl_context=self._make_context(), timeout=ANSWER_TIME_MAX
        ) as client:
            client.login(self.address, self.password)

            def arrived() -> bool:
                client.select("INBOX")
                for number in client.search(None, "HEADER", field, f'"{value}"')[1][0].split():
                    fetched: Any = client.fetch(number, "(BODY.PEEK[])")[1]
                    mail = email.message_from_bytes(fetched[0][1])
                    if fits is None or fits(mail):
                        client.store(number, "+FLAGS.SILENT", "\\Deleted")
                        client.expunge()
                        messages.append(mail)
                        return True
                return False

            if not host.wait_until(arrived, seconds):
                raise TrialMailMissing(
                    f"it was accepted, but did not arrive within {seconds:.0f} s; `postqueue -p` says where it waits"
                )
        return messages[0]


@contextmanager
def explain_errors(what: str) -> Iterator[None]:
    """Convert errors within the context to `TrialFailed`, with `what` and the server's answer."""
    try:
        yield
    except TrialFailed as error:
        raise type(error)(f"{what}: {error}") from None
    except smtplib.SMTPRecipientsRefused as error:
        code, text = next(iter(error.recipients.values()))
        raise TrialFailed(f"{what}: {code} {_decode_text(text)}") from None
    except smtplib.SMTPResponseException as error:
        raise TrialFailed(f"{what}: {error.smtp_code} {_decode_text(error.smtp_error)}") from None
    except imaplib.IMAP4.error as error:
        raise TrialFailed(f"{what}: {_decode_text(error.args[0] if error.args else 'IMAP')}") from None
    except (OSError, smtplib.SMTPException) as error:
        raise TrialFailed(f"{what}: {error}") from None


def _decode_text(text: object) -> str:
    return text.decode("utf-8", "replace") if isinstance(text, bytes) else str(text)


def _parse_statuses(report: Message) -> Iterator[dict[str, str]]:
    """Yield the fields for each recipient in a delivery report (RFC 3464 2.3)."""
    for part in report.walk():
        if part.get_content_type() == "message/delivery-status":
            groups: Any = part.get_payload()
            # The first group describes the message, not a recipient.
            for group in groups[1:]:
                yield {str(name).lower(): str(value) for name, value in group.items()}


def _is_about(report: Message, mail: EmailMessage) -> bool:
    """Tell whether a delivery report contains a message or its header."""
    return str(mail["Message-ID"]) in report.as_string()


def _find_queue_reason(recipient: str) -> str | None:
    """Return why Postfix's queue still has mail for a recipient; empty before the first attempt, None without mail."""
    for line in host.run_program("postqueue", "-j").splitlines():
        for waiting in json.loads(line)["recipients"]:
            if waiting["address"] == recipient:
                return str(waiting.get("delay_reason", ""))
    return None
