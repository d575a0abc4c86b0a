"""Writes small Maildirs as Dovecot does, and reads Maildirs independently of sora's code."""

import os
import re
from pathlib import Path
from typing import Any

from tests.contract.mail import message

HOST = "mx"
FIRST = 1_700_000_000
FLAGS = "DFRST"


def mail(subject: str, text: str = "Shall we?\r\n", **fields: str) -> bytes:
    """Return a message."""
    return message(subject, text=text, **fields)


class MaildirBuilder:
    """Writes mailboxes as Dovecot does."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._number = 0

    def mailbox(self, folder: str, validity: int, *, uid_next: int, keywords: tuple[str, ...] = ()) -> Path:
        """Make a mailbox without messages; an empty folder is INBOX."""
        place = self.path / folder
        for name in ("cur", "new", "tmp"):
            (place / name).mkdir(parents=True)
        if folder:
            (place / "maildirfolder").touch()
        (place / "dovecot-uidlist").write_text(f"3 V{validity} N{uid_next} G{'ab' * 16}\n")
        if keywords:
            lines = [f"{number} {word}\n" for number, word in enumerate(keywords)]
            (place / "dovecot-keywords").write_text("".join(lines))
        return place

    def add(
        self,
        folder: str,
        raw: bytes,
        uid: int | None = None,
        letters: str | None = "",
        *,
        pop3: str = "",
        pack: Any = None,
        arrived: int | None = None,
    ) -> Path:
        """Add a message; with `letters` None it goes to new/, and without a UID it is not in the uidlist."""
        self._number += 1
        data = raw.replace(b"\r\n", b"\n")
        name = f"{FIRST + self._number}.M{self._number}P7.{HOST},S={len(data)},W={len(raw)}"
        place = self.path / folder
        file = place / "new" / name if letters is None else place / "cur" / f"{name}:2,{letters}"
        file.write_bytes(pack(data) if pack else data)
        moment = FIRST - 86_400 * self._number if arrived is None else arrived
        os.utime(file, (moment, moment))
        if uid is not None:
            with (place / "dovecot-uidlist").open("a") as lines:
                lines.write(f"{uid} {f'P{pop3} ' if pop3 else ''}:{name}\n")
        return file


def contents(path: Path) -> dict[str, dict[str, Any]]:
    """Return what Dovecot's clients would see in a Maildir: each folder's UID values and its messages by UID."""
    found = {}
    for folder in [path, *sorted(one for one in path.rglob("*") if (one / "cur").is_dir())]:
        lines = (folder / "dovecot-uidlist").read_text().splitlines()
        header = dict((word[0], word[1:]) for word in lines[0].split()[1:])
        uids = {}
        for line in lines[1:]:
            match = re.fullmatch(r"(\d+) ((?:[A-Z]\S* )*):(\S+)", line)
            assert match is not None, line
            uids[match[3].partition(":")[0]] = int(match[1])
        words = {}
        if (folder / "dovecot-keywords").exists():
            for line in (folder / "dovecot-keywords").read_text().splitlines():
                number, word = line.split(" ")
                words[chr(ord("a") + int(number))] = word
        messages = {}
        for file in [*(folder / "cur").iterdir(), *(folder / "new").iterdir()]:
            base, _, letters = file.name.partition(":2,")
            raw = file.read_bytes().replace(b"\r\n", b"\n")
            flags = {words.get(letter, letter) for letter in letters}
            messages[uids[base]] = (raw, flags, int(file.stat().st_mtime), file.parent.name)
        name = str(folder.relative_to(path))
        found[name] = {"validity": int(header["V"]), "next": int(header["N"]), "messages": messages}
    return found
