"""Reads and writes `dovecot-uidlist`: the UIDs and POP3 unique ids of a mailbox's files.

The first line is `3 V<UIDVALIDITY> N<UIDNEXT> G<GUID>`, each other line `<UID> [<letter><value> ...] :<file>`. Version
1, which Courier's `courierimapuiddb` uses, too, has `1 <UIDVALIDITY> <UIDNEXT>` and `<UID> <file>`.
"""

from collections.abc import Collection, Iterable
from typing import Final

import attrs

from sora.core.ids import UID_MAX
from sora.migration.maildir.file_names import strip_flags, strip_sizes
from sora.migration.safe_files import split_lines

FILE_NAME: Final = "dovecot-uidlist"
LOST_UIDS_MAX: Final = 100_000
"""The number of UIDs that are skipped after a damaged list, because its lost lines may have used them."""


@attrs.frozen
class UidListEntry:
    """The entry of one message."""

    uid: int
    pop3: str | None = None
    """The POP3 unique id, if it differs from the format of the mailbox."""
    other_fields: str = ""
    """Other fields of the entry, each a letter and a value with a space behind them, such as `G` for the GUID."""


@attrs.define
class UidList:
    """The content of a UID list."""

    uid_validity: int = 0
    """0: there is no list."""
    uid_next: int = 1
    pop3_format: str | None = None
    files: dict[str, UidListEntry] = attrs.Factory(dict)
    """Entries by file name without flags, and also without sizes."""
    complaints: list[str] = attrs.Factory(list)

    def find_entry(self, file: str) -> UidListEntry | None:
        """Return the entry of a file, or None."""
        return self.files.get(strip_flags(file)) or self.files.get(strip_sizes(file))


def _parse_uid(text: str) -> int | None:
    number = int(text) if text.isascii() and text.isdecimal() and len(text) < 12 else 0
    return number if 0 < number <= UID_MAX else None


def parse_uidlist(data: bytes, present: Collection[str] = ()) -> UidList:
    """Parse a UID list. Lines that cannot be parsed are reported in `complaints`.

    `present` has the names of the mailbox's files without flags. They show whether a last line without a line end is
    complete or was cut off.
    """
    uid_list = UidList()
    if not data:
        return uid_list
    lines = [line.rstrip() for line in split_lines(data)]
    last = lines.pop()
    damaged = last != "" and strip_flags(last.rpartition(" ")[2].removeprefix(":")) not in present
    if last and not damaged:
        lines.append(last)
    if damaged:
        uid_list.complaints.append("its last line is cut off")
    version = _parse_header(uid_list, lines[0] if lines else "")
    if version is None:
        uid_list.complaints.append("its first line has no UIDVALIDITY: its messages get new UIDs")
        return attrs.evolve(uid_list, uid_validity=0, uid_next=1)
    numbers: dict[int, str] = {}
    for number, line in enumerate(lines[1:], 2):
        if not line:
            continue
        entry = _parse_entry(line, extended=version != "1")
        if entry is None:
            uid_list.complaints.append(f"line {number} makes no sense as an entry of a UID list")
            damaged = True
            continue
        numbered, file = entry
        name = strip_flags(file)
        if numbers.get(numbered.uid, name) != name:
            uid_list.complaints.append(f"line {number} gives UID {numbered.uid} once more: that message gets a new one")
            continue
        # A file that was moved away and back has two UIDs; the later one counts.
        numbers[numbered.uid] = name
        uid_list.files[name] = numbered
        uid_list.files.setdefault(strip_sizes(file), numbered)
    uid_list.uid_next = max(uid_list.uid_next, max(numbers, default=0) + 1)
    if damaged:
        uid_list.uid_next = min(uid_list.uid_next + LOST_UIDS_MAX, UID_MAX)
    return uid_list


def _parse_header(uid_list: UidList, line: str) -> str | None:
    version, _, rest = line.partition(" ")
    words = rest.split()
    if version == "1" and len(words) == 2:
        validity, after = map(_parse_uid, words)
    elif version == "3":
        values = {word[0]: word[1:] for word in words}
        validity, after = _parse_uid(values.get("V", "")), _parse_uid(values.get("N", ""))
        uid_list.pop3_format = values.get("P")
    else:
        return None
    if validity is None:
        return None
    uid_list.uid_validity, uid_list.uid_next = validity, after or 1
    return version


def _parse_entry(line: str, *, extended: bool) -> tuple[UidListEntry, str] | None:
    number, _, rest = line.partition(" ")
    uid = _parse_uid(number)
    pop3 = None
    others = ""
    if extended:
        # A value may contain a colon, too, but only the file name follows a space and a colon.
        words, separator, file = rest.partition(":") if rest.startswith(":") else rest.partition(" :")
        pop3 = next((word[1:] for word in words.split(" ") if word.startswith("P")), None)
        others = "".join(f"{word} " for word in words.split(" ") if word and not word.startswith("P"))
        if not separator:
            return None
    else:
        file = rest.strip()
    if uid is None or uid == UID_MAX or not file or "/" in file:
        return None
    # An empty unique id stands for the file name.
    return UidListEntry(uid, strip_flags(file) if pop3 == "" else pop3, others), file


def format_uidlist(uid_validity: int, uid_next: int, guid: str, entries: Iterable[tuple[UidListEntry, str]]) -> bytes:
    """Return the content of a UID list, version 3. `entries` must ascend by UID."""
    lines = [f"3 V{uid_validity} N{uid_next} G{guid}"]
    lines += [
        f"{entry.uid} {entry.other_fields}{'' if entry.pop3 is None else f'P{entry.pop3} '}:{file}"
        for entry, file in entries
    ]
    return ("\n".join(lines) + "\n").encode("utf-8", "surrogateescape")
