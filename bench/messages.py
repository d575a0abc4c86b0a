"""Messages for the workloads: each number always gives the same message, with the structure of real mail."""

import base64
from datetime import UTC, datetime, timedelta
from random import Random

NAMES = ("Anna Ahrens", "Bela Bartok", "Clara Cook", "Dmitri Dorn", "Elsa Ek", "Farid Fox", "Grete Gul", "Hiro Hall")
WORDS = (
    "report", "invoice", "meeting", "holiday", "draft", "release", "question",
    "photos", "travel", "budget", "minutes", "offer", "review", "lunch",
)  # fmt: skip
_DATE_COUNT = 50_000
"""The number of different dates. Later messages use them again."""
FIRST_DATE = datetime(2024, 1, 1, 8, 0, tzinfo=UTC)
DATE_INTERVAL = timedelta(minutes=17)
PDF_INTERVAL = 19
"""One of so many attachments is a PDF. The number is prime, so that users who take turns all get some."""
_PDF_OCTETS = 1_700
"""The size of a PDF without its picture."""
_THREAD_SIZE = 8
"""Messages in a thread. Each except the first replies to the one before it."""


def _make_person(number: int) -> str:
    name = NAMES[number % len(NAMES)]
    return f"{name} <{name.split()[0].lower()}.{number % 97}@example.net>"


def _make_text(number: int, octets: int) -> str:
    """Return lines of words, at least so many octets."""
    lines: list[str] = []
    size = 0
    while size < octets:
        start = number + len(lines)
        line = " ".join(WORDS[(start * 7 + position * 3) % len(WORDS)] for position in range(10)) + f" {start}"
        lines.append(line)
        size += len(line) + 2
    return "\r\n".join(lines)


def _make_pdf(number: int, pixels: bytes) -> bytes:
    """Return a PDF with a page of text and a grey picture."""
    lines = "".join(f"({line}) '" for line in _make_text(number, 1_000).splitlines())
    page = f"BT /F 10 Tf 12 TL 50 780 Td {lines} ET 400 0 0 40 50 100 cm /P Do".encode()
    stream = b"/Length %d>>\nstream\n%b\nendstream"
    objects = (
        b"<</Type/Catalog/Pages 2 0 R>>",
        b"<</Type/Pages/Kids[3 0 R]/Count 1>>",
        b"<</Type/Page/Parent 2 0 R/MediaBox[0 0 595 842]/Contents 4 0 R"
        b"/Resources<</Font<</F 5 0 R>>/XObject<</P 6 0 R>>>>>>",
        b"<<" + stream % (len(page), page),
        b"<</Type/Font/Subtype/Type1/BaseFont/Helvetica>>",
        b"<</Subtype/Image/ColorSpace/DeviceGray/BitsPerComponent 8/Width 100/Height %d" % (len(pixels) // 100)
        + stream % (len(pixels), pixels),
    )
    document, table = b"%PDF-1.4\n", b"xref\n0 7\n0000000000 65535 f \n"
    for index, content in enumerate(objects, 1):
        table += b"%010d 00000 n \n" % len(document)
        document += b"%d 0 obj\n%b\nendobj\n" % (index, content)
    return b"%b%btrailer\n<</Size 7/Root 1 0 R>>\nstartxref\n%d\n%%%%EOF\n" % (document, table, len(document))


def _make_attachment(number: int, octets: int) -> str:
    """Return a PDF or a photograph in base64. Their pixels are random, and do not compress."""
    pixels = Random(number).randbytes(octets * 3 // 4)  # noqa: S311  messages must be reproducible
    content = b"\xff\xd8\xff\xe0" + pixels if number % PDF_INTERVAL else _make_pdf(number, pixels[_PDF_OCTETS:])
    return base64.encodebytes(content).replace(b"\n", b"\r\n").decode("ascii").rstrip("\r\n")


def make_trace_fields(number: int, octets: int) -> bytes:
    """Return about `octets` of Received lines and signatures, as large providers put them before a header."""
    chance, fields = Random(number), b""  # noqa: S311  messages must be reproducible
    while len(fields) < octets:
        signature = base64.encodebytes(chance.randbytes(256)).strip().replace(b"\n", b"\r\n\t")
        fields += (
            b"Received: from mail%d.example.net (mail.example.net [192.0.2.25]) by relay.example.net\r\n"
            b"\twith ESMTPS id %X (version=TLS1_3 cipher=TLS_AES_256_GCM_SHA384); 1 Jan 2024 08:00:00 +0000\r\n"
            b"DKIM-Signature: v=1; a=rsa-sha256; c=relaxed/relaxed; d=example.net; s=mail;\r\n"
            b"\th=from:to:cc:subject:date:message-id:mime-version:content-type:reply-to;\r\n\tb=%b\r\n"
        ) % (chance.randrange(100), chance.getrandbits(64), signature)
    return fields


def make_message(number: int, octets: int) -> bytes:
    """Return message `number` with about `octets` octets. From 8 KiB on, it has an HTML part and an attachment."""
    date = (FIRST_DATE + DATE_INTERVAL * (number % _DATE_COUNT)).strftime("%a, %d %b %Y %H:%M:%S +0000")
    word = WORDS[number % len(WORDS)]
    header = [
        f"Received: from relay{number % 5}.example.net (relay{number % 5}.example.net [192.0.2.{number % 250}])",
        f"\tby mx.example.org with ESMTP id Q{number:08X}; {date}",
        f"From: {_make_person(number)}",
        f"To: {_make_person(number * 3 + 1)}, {_make_person(number * 5 + 2)}",
        f"Subject: {word} number {number}",
        f"Date: {date}",
        f"Message-ID: <{number}.{octets}.bench@example.net>",
        "MIME-Version: 1.0",
    ]
    if number % _THREAD_SIZE:
        header.append(f"In-Reply-To: <{number - 1}.{octets}.bench@example.net>")
    body = _make_text_body(number, octets - 500) if octets < 8192 else _make_multipart_body(number, octets - 1200)
    return ("\r\n".join((*header, *body)) + "\r\n").encode()


def _make_text_body(number: int, octets: int) -> list[str]:
    return ["Content-Type: text/plain; charset=utf-8", "", _make_text(number, max(40, octets))]


def _make_multipart_body(number: int, octets: int) -> list[str]:
    outer, inner = f"outer{number}", f"inner{number}"
    kind, name = ("image/jpeg", "photo.jpg") if number % PDF_INTERVAL else ("application/pdf", "paper.pdf")
    return [
        f'Content-Type: multipart/mixed; boundary="{outer}"',
        "",
        f"--{outer}",
        f'Content-Type: multipart/alternative; boundary="{inner}"',
        "",
        f"--{inner}",
        "Content-Type: text/plain; charset=utf-8",
        "",
        _make_text(number, 1500),
        f"--{inner}",
        "Content-Type: text/html; charset=utf-8",
        "",
        f"<html><body><p>{_make_text(number, 2500)}</p></body></html>",
        f"--{inner}--",
        f"--{outer}",
        f'Content-Type: {kind}; name="{number}-{name}"',
        f'Content-Disposition: attachment; filename="{number}-{name}"',
        "Content-Transfer-Encoding: base64",
        "",
        _make_attachment(number, octets - 4500),
        f"--{outer}--",
    ]
