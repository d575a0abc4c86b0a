"""Converts names of mailboxes to names of folders, and back.

Maildir++ has all folders side by side: `.Projects.2026` is `Projects/2026`. With LAYOUT=fs folders are nested. Each
level is in modified UTF-7 (RFC 3501 5.1.3) or, in some installations, in UTF-8. Characters that a folder name cannot
contain are written as a backslash and two hexadecimal digits, as with Dovecot's `mailbox_list_storage_escape_char`.
"""

import os
import re
import unicodedata
from collections.abc import Mapping
from enum import Enum
from typing import Final

from sora.core.errors import MailboxNameInvalid
from sora.core.formats.control_characters import replace_control_characters
from sora.protocols.imap import mailbox_name

_ESCAPED: Final = re.compile(r"\\([0-9a-fA-F]{2})")
_MESSAGE_FOLDERS: Final = frozenset(("cur", "new", "tmp"))
"""Folders of a mailbox that hold messages."""


class FolderLayout(Enum):
    """How the folders of a Maildir represent the hierarchy of mailboxes."""

    DOTS = "++"
    """Maildir++: all folders side by side, with dots between the levels."""
    FOLDERS = "fs"
    """Nested folders."""

    @property
    def separator(self) -> str:
        """The character between the levels of a folder's path."""
        return "." if self is FolderLayout.DOTS else "/"


def _decode_level(text: str) -> str:
    data = os.fsencode(text)
    try:
        name = mailbox_name.decode(data)
    except MailboxNameInvalid:
        try:
            name = unicodedata.normalize("NFC", data.decode("utf-8"))
        except UnicodeDecodeError:
            name = data.decode("latin-1")
    name = _ESCAPED.sub(lambda match: chr(int(match[1], 16)), name)
    # An escaped character may be the hierarchy separator, and mailbox names cannot contain control characters.
    return replace_control_characters(name, "_").replace("/", "_")


def decode_folder(path: str, layout: FolderLayout) -> str:
    """Return the name of the mailbox for a folder, given by its path below the Maildir."""
    levels = path.removeprefix(".").split(".") if layout is FolderLayout.DOTS else path.split("/")
    return "/".join(_decode_level(level) for level in levels if level)


def encode_mailbox(name: str, layout: FolderLayout, *, is_utf8: bool = False) -> tuple[str, bool]:
    """Return the path of a mailbox's folder below the Maildir, and whether characters were escaped."""
    levels = []
    escaped = False
    for level in name.split("/"):
        encoded = level if is_utf8 else mailbox_name.encode(level).decode("ascii")
        escaped_level = _escape_level(encoded, layout)
        escaped = escaped or escaped_level != encoded
        levels.append(escaped_level)
    return ("." + ".".join(levels) if layout is FolderLayout.DOTS else "/".join(levels)), escaped


def find_folder_path(name: str, layout: FolderLayout, spellings: Mapping[str, str], *, is_utf8: bool = False) -> str:
    """Return the path of a mailbox's folder. `spellings` are the paths that exist already, by mailbox name."""
    if name in spellings:
        return spellings[name]
    parent = name
    while parent := parent.rpartition("/")[0]:
        if parent in spellings:
            rest = encode_mailbox(name.removeprefix(f"{parent}/"), layout, is_utf8=is_utf8)[0]
            return spellings[parent] + layout.separator + rest.removeprefix(".")
    return encode_mailbox(name, layout, is_utf8=is_utf8)[0]


def _escape_level(level: str, layout: FolderLayout) -> str:
    level = _ESCAPED.sub(lambda match: "\\5c" + match[1], level)
    if layout is FolderLayout.DOTS:
        return level.replace(".", "\\2e")
    # Hidden folders are not mailboxes in this layout, and `cur`, `new` and `tmp` hold messages.
    if level.startswith((".", "~")) or level in _MESSAGE_FOLDERS:
        return f"\\{ord(level[0]):02x}{level[1:]}"
    return level
