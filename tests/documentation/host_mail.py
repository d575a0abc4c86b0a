"""Sends and counts mail on a host that quickstart has set up. It runs there, with Python's own library alone.

host_mail.py receive FILE    sends to port 25 until FILE exists, and prints the number of accepted messages
                             (a further argument is the number of earlier ones)
host_mail.py expect COUNT    waits until INBOX has that many of them, each once
host_mail.py send            sends a message to another domain, as a mail program does
host_mail.py relay           fails if port 25 takes mail for another domain
"""

import contextlib
import imaplib
import os
import smtplib
import ssl
import sys
import time
from email.utils import formatdate, make_msgid
from pathlib import Path

USER, PASSWORD = "ann@example.org", "a long password"
HOST = os.environ.get("MAIL_HOST", "127.0.0.1")
# The host has only the certificate that it has made itself.
TLS = ssl._create_unverified_context()  # noqa: S323


def make_message(sender: str, recipient: str, subject: str) -> str:
    """Return a short message."""
    fields = {"From": sender, "To": recipient, "Subject": subject, "Date": formatdate(), "Message-ID": make_msgid()}
    return "".join(f"{name}: {value}\r\n" for name, value in fields.items()) + "\r\nHello\r\n"


def receive_until(file: str, earlier: str = "0") -> None:
    """Send numbered messages as another server does, which tries again after a temporary refusal."""
    count = int(earlier)
    while not Path(file).exists() or count == int(earlier):
        try:
            with smtplib.SMTP(HOST, 25, "other.example.net", timeout=120) as smtp:
                smtp.sendmail("bob@example.com", USER, make_message("bob@example.com", USER, f"numbered {count}"))
            count += 1
        except smtplib.SMTPRecipientsRefused as error:
            assert error.recipients[USER][0] < 500, error
        except smtplib.SMTPResponseException as error:
            assert error.smtp_code < 500, error
        time.sleep(0.5)
    print(count)


def expect_messages(count: str) -> None:
    """Wait until all numbered messages are in INBOX or Junk."""
    subjects: list[bytes] = []
    for _ in range(120):
        with contextlib.suppress(OSError), imaplib.IMAP4_SSL(HOST, ssl_context=TLS) as imap:
            imap.login(USER, PASSWORD)
            subjects = []
            for mailbox in ("INBOX", "Junk"):
                imap.select(mailbox)
                parts = imap.uid("FETCH", "1:*", "(BODY.PEEK[HEADER.FIELDS (SUBJECT)])")[1]
                subjects += [part[1] for part in parts if isinstance(part, tuple) and b"numbered" in part[1]]
        if len(subjects) >= int(count):
            break
        time.sleep(1)
    assert len(subjects) == len(set(subjects)) == int(count), (len(subjects), len(set(subjects)), count)


def send_message() -> None:
    """Submit a message for another domain."""
    with smtplib.SMTP_SSL(HOST, context=TLS, timeout=120) as smtp:
        smtp.login(USER, PASSWORD)
        smtp.sendmail(USER, "bob@example.com", make_message(USER, "bob@example.com", "outgoing"))


def expect_no_relay() -> None:
    """Offer a message for another domain without a sign-in."""
    with smtplib.SMTP(HOST, 25, "other.example.net", timeout=120) as smtp:
        smtp.ehlo()
        smtp.mail(USER)
        code, text = smtp.rcpt("bob@example.com")
    assert code >= 400, text
    assert b"relay" in text.lower(), text


if __name__ == "__main__":
    actions = {"receive": receive_until, "expect": expect_messages, "send": send_message, "relay": expect_no_relay}
    actions[sys.argv[1]](*sys.argv[2:])
