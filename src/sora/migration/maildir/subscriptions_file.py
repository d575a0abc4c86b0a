"""Reads and writes `subscriptions`, Dovecot's list of subscribed mailboxes.

Version 2 has tabs between the levels of a name, and escapes tabs and other control characters within them. Version 1
has the separator of the layout.
"""

from collections.abc import Iterable
from typing import Final

from sora.migration.maildir.folder_names import FolderLayout, decode_folder, encode_mailbox
from sora.migration.safe_files import split_lines

FILE_NAME: Final = "subscriptions"
_VERSION_2: Final = "V\t2"
_ESCAPES: Final = {"0": "\0", "1": "\x01", "t": "\t", "r": "\r", "n": "\n"}


def _unescape(text: str) -> str:
    first, *others = text.split("\x01")
    return first + "".join(_ESCAPES.get(part[:1], part[:1]) + part[1:] for part in others)


def parse_subscriptions(data: bytes, layout: FolderLayout) -> list[str]:
    """Return the names of the subscribed mailboxes. Trailing spaces are kept, though an editor may have added them."""
    lines = split_lines(data)
    second = lines[0].rstrip() == _VERSION_2
    names = []
    for line in lines[1:] if second else lines:
        if not line.strip():
            continue
        if second:
            name = "/".join(decode_folder(_unescape(level), FolderLayout.FOLDERS) for level in line.split("\t"))
        else:
            name = decode_folder(line, layout)
        if name:
            names.append(name)
    return names


def format_subscriptions(names: Iterable[str], layout: FolderLayout) -> bytes:
    """Return the content of the file, in version 2, for the subscribed mailboxes."""
    lines = []
    for name in names:
        # Each level is written like the name of its folder, with escaped dots.
        levels = [
            encode_mailbox(level, layout)[0].removeprefix("." if layout is FolderLayout.DOTS else "")
            for level in name.split("/")
        ]
        lines.append("\t".join(levels) + "\n")
    return f"{_VERSION_2}\n\n{''.join(lines)}".encode()
