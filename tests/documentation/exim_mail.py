"""Tries a host that follows the guide for Exim: `exim_mail.py receive | send`. It runs there, on Debian's Python."""

import base64
import imaplib
import json
import queue
import smtplib
import subprocess
import sys
import time
import urllib.request
from pathlib import Path
from typing import Any

import dkim
from aiosmtpd.controller import Controller
from host_mail import PASSWORD, USER, make_message

HOST, STRANGER = "mail.example.org", "bob@example.com"
TIME_MAX = 120


class OtherServer(queue.Queue[bytes]):
    """The mail that has reached example.com."""

    async def handle_DATA(self, _server: object, _session: object, envelope: Any) -> str:  # noqa: N802
        self.put(envelope.content)
        return "250 taken"

    def is_next_signed(self) -> bool:
        """Wait for a message, and verify it with the guide's record."""
        return bool(dkim.verify(self.get(timeout=TIME_MAX), dnsfunc=lambda *_, **__: Path("dkim.txt").read_bytes()))


def try_receiving() -> None:
    """Send long lines to known addresses, and expect refusals for a system account and another domain."""
    recipients = (USER, "ann+shop@example.org", "postmaster@example.org")
    with smtplib.SMTP(HOST, 25, "other.example.net") as smtp:
        for recipient in recipients:
            smtp.sendmail(STRANGER, recipient, make_message(STRANGER, recipient, "long") + "x" * 5000 + "\r\n")
        smtp.mail(STRANGER)
        assert [smtp.rcpt(address)[0] for address in ("postgres@example.org", STRANGER)] == [550, 550]
    with imaplib.IMAP4("127.0.0.1", 1143) as imap:
        imap.login(USER, PASSWORD)
        end = time.monotonic() + TIME_MAX
        while int(imap.select()[1][0] or 0) < len(recipients):
            assert time.monotonic() < end
            time.sleep(1)


def ask_webmail(url: str, body: object = None) -> Any:
    """Return the answer to a request of JMAP."""
    credentials = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
    headers = {"Authorization": f"Basic {credentials}", "Content-Type": "application/json"}
    request = urllib.request.Request(url, json.dumps(body).encode() if body else None, headers)  # noqa: S310
    with urllib.request.urlopen(request) as answer:  # noqa: S310
        return json.load(answer)


def send_by_jmap() -> None:
    """Send a message as the webmail does."""
    session = ask_webmail("http://127.0.0.1:8081/.well-known/jmap")

    def call_method(name: str, **arguments: object) -> Any:
        call = [name, {"accountId": next(iter(session["accounts"])), **arguments}, "a"]
        answer = ask_webmail(session["apiUrl"], {"using": list(session["capabilities"]), "methodCalls": [call]})
        return answer["methodResponses"][0][1]

    mailbox, identity = (call_method(f"{kind}/get")["list"][0]["id"] for kind in ("Mailbox", "Identity"))
    email = {"mailboxIds": {mailbox: True}, "from": [{"email": USER}], "to": [{"email": STRANGER}]}
    created = call_method("Email/set", create={"a": email})["created"]["a"]
    call_method("EmailSubmission/set", create={"a": {"emailId": created["id"], "identityId": identity}})


def try_sending() -> None:
    """Send on both ports, from the webmail and by a forward, and check the senders and the signatures."""
    other = OtherServer()
    Controller(other, hostname="127.0.0.1", port=2525, ready_timeout=TIME_MAX).start()
    with smtplib.SMTP_SSL(HOST) as wrapped, smtplib.SMTP(HOST, 587) as upgraded:
        upgraded.starttls()
        # A read receipt has the empty sender.
        for smtp, sender in ((wrapped, USER), (upgraded, "")):
            smtp.login(USER, PASSWORD)
            assert smtp.mail("carl@example.org")[0] == 550
            smtp.sendmail(sender, STRANGER, make_message(USER, STRANGER, "outgoing"))
            assert other.is_next_signed()
    send_by_jmap()
    assert other.is_next_signed()
    subprocess.run(["sora-admin", "forwards", "add", "away@example.org", STRANGER], check=True)
    with smtplib.SMTP(HOST, 25, "other.example.net") as smtp:
        smtp.sendmail(USER, "away@example.org", make_message(USER, "away@example.org", "forged"))
    assert not other.is_next_signed()


if __name__ == "__main__":
    {"receive": try_receiving, "send": try_sending}[sys.argv[1]]()
