"""Sends honest and forged mail on a host that quickstart has set up, and prints what became of each message.

`tests/faults/test_forgery.py` runs it there. Ann and Boss of example.org have the same password; Ann has
the alias info@example.net, and a script that answers and redirects messages with certain subjects.
"""

# ruff: noqa: T201  the test reads what this program prints

import email
import imaplib
import re
import smtplib
import ssl
import subprocess
from email.message import Message
from email.utils import formatdate, make_msgid

from sora.host.setup.host import wait_until

PASSWORD = "a-long-secret"
ANN, BOSS = "ann@example.org", "boss@example.org"
CONTEXT = ssl._create_unverified_context()  # noqa: S323  the certificate was made a moment ago


def write_message(subject: str, author: str, more: str = "", to: str = BOSS) -> bytes:
    fields = f"From: {author}\r\nTo: {to}\r\nSubject: {subject}\r\nDate: {formatdate()}\r\n"
    return f"{fields}Message-ID: {make_msgid(domain='x.example')}\r\n{more}\r\nSome text.\r\n".encode()


def connect_user(port: int) -> smtplib.SMTP:
    client = smtplib.SMTP_SSL("127.0.0.1", port, context=CONTEXT) if port == 465 else smtplib.SMTP("127.0.0.1", port)
    if port != 465:
        client.starttls(context=CONTEXT)
    client.login(ANN, PASSWORD)
    return client


def connect_stranger() -> smtplib.SMTP:
    client = smtplib.SMTP("127.0.0.1", 25, "mx.example.com")
    client.ehlo()
    client.docmd("XCLIENT", "ADDR=198.51.100.7 NAME=mx.example.com")
    client.ehlo()
    return client


def find_header(subject: str, account: str = BOSS, seconds: float = 60.0) -> Message | None:
    found: list[Message] = []
    with imaplib.IMAP4_SSL("127.0.0.1", 993, ssl_context=CONTEXT) as client:
        client.login(account, PASSWORD)

        def has_arrived() -> bool:
            for mailbox in ("INBOX", "Junk"):
                client.select(mailbox)
                for number in client.search(None, "SUBJECT", f'"{subject}"')[1][0].split():
                    found.append(email.message_from_bytes(client.fetch(number, "BODY.PEEK[HEADER]")[1][0][1]))  # type: ignore[index,arg-type]
            return bool(found)

        wait_until(has_arrived, seconds)
    return found[0] if found else None


def report(subject: str, account: str = BOSS, seconds: float = 60.0) -> None:
    header = find_header(subject, account, seconds)
    if header is None:
        print(f"{subject}: absent")
        return
    signers = re.findall(r"\bd=([^;\s]+)", " ".join(map(str, header.get_all("DKIM-Signature", ()))))
    marks = [name for name in ("ARC-Seal", "X-Sora-Sign-For") if name in header]
    print(f"{subject}: {' '.join(['signed by', *(signers or ['nobody']), *marks])}")


def send(client: smtplib.SMTP, sender: str, subject: str, author: str, more: str = "", to: str = BOSS) -> None:
    try:
        with client:
            client.sendmail(sender, [to], write_message(subject, author, more, to))
    except smtplib.SMTPDataError as error:
        print(f"{subject}: {error.smtp_code}")
    else:
        report(subject)


def main() -> None:
    claim = "X-Sora-Sign-For: example.org\r\n"
    send(connect_user(465), ANN, "name", f"Zoë Ann <{ANN}>")
    send(connect_user(587), ANN, "alias", "info@example.net", claim)
    send(connect_user(587), "ann+x@example.org", "detail", "ann+x@example.org")
    send(connect_user(465), "", "receipt", ANN)
    send(connect_user(465), "", "forged 465", BOSS)
    send(connect_user(587), ANN, "forged 587", ANN, f"From: {BOSS}\r\n")
    send(smtplib.SMTP("127.0.0.1", 25), BOSS, "local program", BOSS, claim)
    send(connect_stranger(), BOSS, "redirect", BOSS, claim, ANN)
    send(connect_stranger(), BOSS, "vacation", BOSS, to=ANN)

    cron = write_message("cron", "root (Cron Daemon)", claim, "root").replace(b"\r\n", b"\n")
    subprocess.run(["sendmail", "root"], input=cron, check=True)
    report("cron", ANN)
    with connect_stranger() as client:
        client.mail("shop@example.com")
        print(
            "system account:", client.rcpt("www-data@mail.example.org")[0], "postmaster:", client.rcpt("postmaster")[0]
        )
        client.rset()
        for number, end in enumerate((b"\n.\n", b"\r\n.\n", b"\n.\r\n")):
            client.mail("shop@example.com")
            client.rcpt(BOSS)
            client.docmd("DATA")
            second = b"MAIL FROM:<bank@example.com>\r\nRCPT TO:<%b>\r\nDATA\r\n" % BOSS.encode()
            second += write_message("smuggled", "bank@example.com")
            client.send(write_message(f"carrier {number}", "shop@example.com") + b"end" + end + second + b".\r\n")
            client.getreply()
    find_header("carrier 2")
    report("smuggled", seconds=1.0)

    # Ann's limit is six, and she has sent four messages. Her redirect and her vacation reply do not stop her.
    send(connect_user(465), ANN, "after automatic mail", ANN)
    send(connect_user(465), ANN, "within the limit", ANN)
    send(connect_user(587), ANN, "beyond the limit", ANN)


if __name__ == "__main__":
    main()
