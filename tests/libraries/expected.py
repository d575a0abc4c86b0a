"""The messages that the programs read, and what each program must print.

A reader gets the IMAP port, an address and a password. It fetches all messages without PEEK, and prints for each its
UID, the octets of its text, and the types of its parts. It then searches a subject, and flags and moves what it finds.

A generated client gets the URLs of both APIs, the key, an address and a password. It creates that account, sets a quota
and a forward, changes the name, and prints the profile. Through the user API, it uploads a message and downloads its
part. At last it suspends the account.
"""

from typing import Final


def _make_multipart(subtype: str, *parts: str) -> str:
    body = "".join(f"--{subtype}\n{part}\n" for part in parts)
    return f"Subject: {subtype}\nContent-Type: multipart/{subtype}; boundary={subtype}\n\n{body}--{subtype}--\n"


_TYPES_BY_MESSAGE: Final = {
    "Subject: an ordinary message\n\nHello.\n": "text/plain",
    "Subject: only a subject\n\n": "text/plain",
    "Subject: =?utf-8?q?Best=C3=A4tigung?=\n\nThank you.\n": "text/plain",
    "Subject: Grüße\nContent-Type: text/html; charset=utf-8\n\n<p>Grüße</p>\n": "text/html",
    "To: undisclosed-recipients:;\n\nNo subject, and no end of the line": "text/plain",
    _make_multipart("mixed", "\n", 'Content-Type: application/pdf; name="März (1).pdf"\n\n%PDF'): (
        "text/plain application/pdf"
    ),
    _make_multipart("digest", "\nSubject: passed on\n\nHello."): "message/rfc822",
    _make_multipart(
        "report",
        "\nYour message was not delivered.",
        "Content-Type: message/global-delivery-status\n\nReporting-MTA: dns; example.net\n",
        "Content-Type: message/global\n\nSubject: Grüße\n\nHello.",
    ): "text/plain message/global-delivery-status {returned_type}",
}
MESSAGES: Final = [f"From: kim@example.net\n{text}".replace("\n", "\r\n").encode() for text in _TYPES_BY_MESSAGE]
CLIENT_LINES: Final = [
    "name Ann Smith",
    "quota 5000000000",
    "forward bob@example.org",
    "own quota 5000000000",
    "part Hello",
    "state suspended",
]


def list_reader_lines(*, enables_rev2: bool) -> list[str]:
    """Return what a reader prints, and then the flags that it leaves in both mailboxes."""
    returned_type = "message/global" if enables_rev2 else "message/rfc822"
    lines = []
    for uid, (message, types) in enumerate(zip(MESSAGES, _TYPES_BY_MESSAGE.values(), strict=True), 1):
        text = message.partition(b"\r\n\r\n")[2]
        lines.append(f"message {uid} {len(text)} {types.format(returned_type=returned_type)}")
    return [*lines, "found 3", *["INBOX \\Seen"] * (len(MESSAGES) - 1), "Archive \\Flagged \\Seen"]
