"""Reads and writes `subscriptions`, Dovecot's list of subscribed mailboxes.

Version 2 has tabs between the levels of a name, and escapes tabs and other control characters within them. Version 1
has the separator of the layout.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from sora.migration.maildir.folder_names import FolderLayout, decode_folder, find_folder_path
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


def format_subscriptions(
    names: Iterable[str], layout: FolderLayout, spellings: Mapping[str, str] | None = None
) -> bytes:
    """Return the content of the file, in version 2. For `spellings` see `find_folder_path`."""
    # Each level is written like the name of its folder, with escaped dots.
    paths = (find_folder_path(name, layout, spellings or {}).removeprefix(".") for name in names)
    lines = "".join(path.replace(layout.separator, "\t") + "\n" for path in paths)
    return f"{_VERSION_2}\n\n{lines}".encode("utf-8", "surrogateescape")
