"""Compares compiled functions with their references on altered mail: `python -m tests.faults.octets --minutes 60`.

The module is compiled with sanitizers, so that any access outside of a buffer ends the program.
"""

import argparse
import importlib.util
import os
import random
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any

from sora.core.text import fold_text
from sora.mime.text import unescape
from tests.property import odd_mail

ROOT = Path(__file__).resolve().parents[2]
FLAGS = ("-fsanitize=address,undefined", "-fno-sanitize-recover=all", "-g", "-O1", "-shared", "-fPIC")
FRAGMENTS = (
    *(
        b"\r\n",
        b"\n",
        b"\r",
        b"\0",
        b" ",
        b"\t",
        b"\x0b",
        b"\x1b",
        b"\x1c",
        b"\x80",
        b"\r\n ",
        b"\n\t",
        b"\r\n.",
        b"\r\n--",
    ),
    *(
        b":",
        b"=?",
        b"?=",
        b'"',
        b"\\",
        b",",
        b";",
        b"<",
        b">",
        b"@",
        b".",
        b"(",
        b")",
        b"[",
        b"=",
        b"'",
        b"a@b.c",
        b"<a@b>",
    ),
    *(
        b"<b>",
        b"</b >",
        b"<p",
        b"<br/>",
        b"<SPAN x>",
        b"<Span>",
        b"<strong\t",
        b'<a href="x>y">',
        b"<a b='<i>'",
        b"<!-- -->",
    ),
    *("\x85", "\xa0", "\u1680", "\u2003", "\u2028", "\u202f", "\u205f", "\u3000", "\u200b", "é", "\U0001f600"),
    *(
        b"=?utf-8?b?w7Y=?=",
        b"=?iso-8859-1?Q?=F6_?=",
        b"\r\n =?utf-8?q?=c3?= =?utf-8?q?=b6?=",
        b"=3D",
        b"=E2=80=8B",
        b"=",
    ),
    *(b"--in", b"--out", b"\r\nTo: a@b.c", b"\r\nContent-Type: text/html", b"charset=utf-8", b"name=", b"*=", b" \r\n"),
    *(b"href=", b" alt='", b"&nbsp;", b"&#8203;", b"&", b"<script>", b"</style>", b"-->", b"(fwd)", b"[fwd:", b"re:"),
    *(b"x" * 985, b"From: ", b"Subject: =?utf-8?q?a?=\r\n", b"Content-Type: text/html\r\n", b"\r\n\r\n"),
)
MARKUP = (
    b'<html><body class="x"><p>Dear <b>Ann</b>,<br>see <a href="http://example.org/?a=1">this</a>.</p></body></html>'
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
PEOPLE = b'Ann Example <ann@example.org>, "B, C" <b.c@example.org>,\r\n d@example.org'


DATE = b"Fri, 1 Jan 2027 10:20:30 +0100 (CET)"


def alter(dice: random.Random, data: bytes = b"", *, changes_max: int = 8) -> bytes:
    """Return `data` or another piece of mail with a few changes."""
    data = data or dice.choice((MARKUP, PEOPLE, odd_mail.make_malformed_message(dice.randrange(100_000))))
    for _ in range(dice.randrange(changes_max)):
        fragment = dice.choice(FRAGMENTS)
        at, end = sorted((dice.randint(0, len(data)), dice.randint(0, len(data))))
        inserted = fragment if isinstance(fragment, bytes) else fragment.encode()
        data = data[:at] + inserted * dice.choice((1, 1, 1, 2, 9)) + data[at if dice.random() < 0.8 else end :]
    return data


def _read_text(dice: random.Random) -> tuple[str]:
    return (alter(dice).decode(errors=dice.choice(("replace", "surrogateescape"))),)


def _split(dice: random.Random) -> tuple[bytes | None, ...]:
    pieces = alter(dice).split(dice.choice((b" ", b"\n", b"e")))
    return tuple(None if dice.random() < 0.1 else piece for piece in pieces)


def _draw_message(dice: random.Random) -> tuple[Any, ...]:
    return alter(dice, USUAL if dice.random() < 0.9 else b"", changes_max=4), fold_text, unescape


def _draw_references(dice: random.Random) -> tuple[bytes]:
    """Return threads of few messages. Most of them repeat the references of another one, as usual."""
    texts: list[list[bytes]] = [[b"0"]]
    for _ in range(dice.randrange(40)):
        others = dice.choice(texts) if dice.random() < 0.8 else [b"%d" % dice.randrange(50) for _ in range(4)]
        if dice.random() < 0.3:
            others = others[dice.randrange(2) :: dice.choice((1, 1, 2))]
        elif dice.random() < 0.3:
            others = others[:1] + others[2:]
        texts.append([*filter(None, others), b"%d" % dice.randrange(40) if dice.random() < 0.95 else b""])
    return (b"\0".join([b"<".join(ids) for ids in texts]),)


def _draw_texts(dice: random.Random) -> tuple[bytes, list[int | None]]:
    """Return the texts of a segment, of which a few are long, and their sizes."""
    texts = [alter(dice) for _ in range(dice.choice((0, 1, 3, 9, 30)))]
    if texts and dice.random() < 0.1:
        words = [b"%x" % dice.randrange(1 << 24) for _ in range(dice.choice((1_000, 9_000, 12_000)))]
        texts[-1] = b" ".join(words * dice.choice((1, 2)))
    return b"".join(texts), [len(text) if text or dice.random() < 0.5 else None for text in texts]


def _draw_letters(dice: random.Random) -> tuple[Any, ...]:
    from sora.core.text import fold_letters

    letters = [
        " ",
        "ascii text",
        "\u0301",
        "\u0306",
        "\u0438",
        "\u0439",
        "æ",
        "\u2019",
        "\u200b",
        "\ufdfa",
        "\U0001f600",
    ]
    letters += map(chr, dice.sample(range(0x80, 0x3000), dice.choice((0, 3, 700))))
    octets = "".join(dice.choices(letters, k=dice.choice((1, 10, 1_000)))).encode()
    return alter(dice, octets) if dice.random() < 0.3 else octets, fold_letters


def _draw_search(dice: random.Random) -> tuple[bytes, bytes, int, int]:
    """Return a text, a piece of it that may be altered, and a range."""
    text = alter(dice)
    at = dice.randint(0, len(text))
    needle = text[at : at + dice.choice((0, 1, 2, 3, 8, 300))] + dice.choice((b"", b"", b"e"))
    start, end = sorted(dice.choice((0, len(text), dice.randint(0, len(text)))) for _ in range(2))
    return text, needle, start, end


ARGUMENTS: dict[str, Callable[[random.Random], tuple[Any, ...]]] = {
    "build_segment": _draw_texts,
    "count_costly_marks": lambda dice: (alter(dice),),
    "extract_base_subject": _read_text,
    "find_octets": _draw_search,
    "find_parents": _draw_references,
    "join_words": _read_text,
    "parse_usual_addresses": lambda dice: (
        *(alter(dice), dice.random() < 0.5, dice.choice((0, 40, 1_000_000)), dice.choice((1, 2, 1_000))),
    ),
    "read_message": _draw_message,
    "remove_stuffed_dots": lambda dice: (alter(dice),),
    "remove_tags": _read_text,
    "replace_letters": _draw_letters,
    "split_date": lambda dice: (alter(dice, DATE, changes_max=3),),
    "split_lines": lambda dice: (alter(dice), dice.choice((0, 1, 10_000))),
    "write_strings": _split,
}
"""How to draw the arguments of each compiled function."""


def compare(module: ModuleType, seed: int) -> None:
    """Call each compiled function and its reference with the same arguments. Raises `AssertionError`.

    Some compiled functions may also return None.
    """
    from sora.core.compiled import PARTIAL, REFERENCES

    for name, reference in sorted(REFERENCES.items()):
        arguments = ARGUMENTS[name](random.Random(f"{name} {seed}"))
        expected, found = reference(*arguments), getattr(module, name)(*arguments)
        if found != expected and (found is not None or name not in PARTIAL):
            raise AssertionError(f"{name}{arguments}\n returns {found}\n instead of {expected}")


def load(path: Path) -> ModuleType:
    """Load a build of the compiled module, which all functions then use."""
    spec = importlib.util.spec_from_file_location("sora.core._octets", path)
    if spec is None or spec.loader is None:
        raise ImportError(str(path))
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def main(words: list[str]) -> None:
    """Build the module with sanitizers, and compare until the time is over."""
    parser = argparse.ArgumentParser(prog="python -m tests.faults.octets", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--minutes", type=float, default=10.0, help="minutes of processor time (10)")
    parser.add_argument("--seed", type=int, default=1, help="the first of the seeds, which are counted up (1)")
    parser.add_argument("--built", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args(words)
    if options.built is None:
        with tempfile.TemporaryDirectory() as folder:
            built = Path(folder, "_octets.abi3.so")
            sources, include = (ROOT / "src/sora/core/octets").glob("*.c"), f"-I{sysconfig.get_path('include')}"
            subprocess.run(["cc", *FLAGS, include, *sources, "-o", built], check=True)
            library = subprocess.run(["cc", "-print-file-name=libasan.so"], check=True, capture_output=True, text=True)
            environment = {
                **os.environ,
                "LD_PRELOAD": library.stdout.strip(),
                # Each object gets memory of its own, whose ends are watched.
                "PYTHONMALLOC": "malloc",
                "ASAN_OPTIONS": "detect_leaks=0",
            }
            command = [sys.executable, "-m", "tests.faults.octets", *words, "--built", str(built)]
            sys.exit(subprocess.run(command, check=False, env=environment).returncode)
    module, seed = load(options.built), options.seed
    import sora.core.mailbox.threads
    import sora.core.signatures
    import sora.mail.reading.part_reader
    import sora.mime.describe
    import sora.protocols.lmtp.framer  # noqa: F401  the modules with compiled functions

    while time.process_time() < options.minutes * 60:
        compare(module, seed)
        seed += 1
    sys.stdout.write(f"{seed - options.seed:,} comparisons of each function, {time.process_time():.0f} s\n")


if __name__ == "__main__":
    main(sys.argv[1:])
