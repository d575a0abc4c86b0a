"""A usual message, and seeded alterations of it."""

import random

FRAGMENTS = (
    *(b"\r\n", b"\n", b"\r", b"\x00", b" ", b"\t", b"\x0b", b"\x1b", b"\x1c", b"\x80", b"\r\n ", b"\n\t", b"\r\n."),
    *(b"\r\n--", b":", b"=?", b"?=", b'"', b"\\", b",", b";", b"<", b">", b"@", b".", b"(", b")", b"[", b"=", b"'"),
    *(b"a@b.c", b"<a@b>", b"<b>", b"</b >", b"<p", b"<br/>", b"<SPAN x>", b"<Span>", b"<strong\t"),
    *(b'<a href="x>y">', b"<a b='<i>'", b"<!-- -->", b"\xc2\x85", b"\xc2\xa0", b"\xe1\x9a\x80", b"\xe2\x80\x83"),
    *(b"\xe2\x80\xa8", b"\xe2\x80\xaf", b"\xe2\x81\x9f", b"\xe3\x80\x80", b"\xe2\x80\x8b", b"\xc3\xa9"),
    *(b"\xf0\x9f\x98\x80", b"=?utf-8?b?w7Y=?=", b"=?iso-8859-1?Q?=F6_?=", b"\r\n =?utf-8?q?=c3?= =?utf-8?q?=b6?="),
    *(b"=3D", b"=E2=80=8B", b"=", b"--in", b"--out", b"\r\nTo: a@b.c", b"\r\nContent-Type: text/html"),
    *(b"charset=utf-8", b"name=", b"*=", b" \r\n", b"href=", b" alt='", b"&nbsp;", b"&#8203;", b"&", b"<script>"),
    *(b"</style>", b"-->", b"(fwd)", b"[fwd:", b"re:", b"From: ", b"Subject: =?utf-8?q?a?=\r\n"),
    *(b"Content-Type: text/html\r\n", b"\r\n\r\n"),
    b"x" * 985,
)
USUAL = (
    b"Return-Path: <ann@example.org>\r\nReceived: from a (b [192.0.2.1])\r\n\tby c with ESMTPS id 1\r\n\tfor <d@e.org>;"
    b" Fri, 1 Jan 2027 10:20:30 +0100\r\nReceived: by f\r\nFrom: =?utf-8?q?J=C3=B6rg?= <ann@example.org>\r\n"
    b'To: "B, C" <b.c@example.org>,\r\n d@example.org\r\nCc: undisclosed-recipients:;\r\nReply-To: list@example.org\r\n'
    b"Subject: Re: [list] =?UTF-8?B?w4RwZmVs?=\r\n =?UTF-8?B?IHVuZCBCaXJuZW4=?= (fwd)\r\n"
    b"Date: Fri, 1 Jan 2027 10:20:30 +0100 (CET)\r\nMessage-ID: <1=a@example.org>\r\nIn-Reply-To: <2@example.org>\r\n"
    b"References: <3@example.org>\r\n <2@example.org>\r\nMIME-Version: 1.0\r\nContent-Language: en-US\r\n"
    b'Content-Type: multipart/mixed;\r\n\tboundary="out"\r\n\r\npreamble\r\n--out\r\n'
    b"Content-Type: multipart/alternative; boundary=in\r\n\r\n--in\r\n"
    b"Content-Type: text/plain; charset=iso-8859-1; format=flowed\r\nContent-Transfer-Encoding: 8bit\r\n\r\n"
    b"Dear J\xf6rg, \r\n> quoted \r\n> text\r\n-- \r\nAnn\r\n--in\r\nContent-Type: text/html; charset=UTF-8\r\n"
    b"Content-Transfer-Encoding: quoted-printable\r\n\r\n<html><head><style>p {}</style><!-- x --></head><body>=\r\n"
    b'<p class=3D"x">caf=C3=A9&nbsp;&amp; <b>tea</b> <a HREF=3D"http://example.org/?a=3D1&b=3D2">here</a> \r\n'
    b"<img alt=3D\"A cat\" src=3Dx> <img alt=3D'A dog'></p>\r\n--in--\r\n\r\n--out\r\n"
    b'Content-Type: application/pdf; name="=?utf-8?q?a=2Epdf?="\r\nContent-Transfer-Encoding: base64\r\n'
    b'Content-Disposition: attachment; filename="a.pdf"; size=4\r\nContent-ID: <5@example.org>\r\n\r\nAAAAAA==\r\n'
    b"--out\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: base64\r\n\r\nZ3LDvMOfZQ==\r\n"
    b"--out--\r\n"
)


def make_altered_message(seed: int) -> bytes:
    """Return the usual message with up to three fragments, each of which may replace a part of it."""
    dice, data = random.Random(seed), USUAL  # noqa: S311  reproducible
    for _ in range(dice.randrange(4)):
        inserted = dice.choice(FRAGMENTS) * dice.choice((1, 1, 1, 2, 9))
        at, end = sorted((dice.randint(0, len(data)), dice.randint(0, len(data))))
        data = data[:at] + inserted + data[at if dice.random() < 0.8 else end :]
    return data
