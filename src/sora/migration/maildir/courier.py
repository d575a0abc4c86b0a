"""Reads the files that Courier keeps beside the messages of a Maildir: POP3 unique ids, keywords, subscriptions.

`courierimapuiddb`, Courier's list of UIDs, has the format of version 1 of `dovecot-uidlist`, which `uidlist` reads.
"""

import os
import re
from collections.abc import Iterable
from typing import Final

from sora.core.mailbox.flags import is_keyword
from sora.migration.maildir.file_names import strip_flags
from sora.migration.safe_files import PathMissing, open_folder, read_control_file, split_lines

UIDS_FILE: Final = "courierimapuiddb"
POP3_FILE: Final = "courierpop3dsizelist"
SUBSCRIPTIONS_FILE: Final = "courierimapsubscribed"
KEYWORDS_FOLDER: Final = "courierimapkeywords"
ACCESS_FILE: Final = "courierimapacl"
"""Courier's access control list, in the format of `dovecot-acl`."""
_KEYWORD_LIST: Final = ":list"
_UPDATE_NAME: Final = re.compile(r"\.(\d+)\.(.+)\Z", re.ASCII | re.DOTALL)
_POP3_LINE: Final = re.compile(r"(\S+) \d+(?: (\d+)(?::(\d+))?(?::\d+)?)?\Z", re.ASCII)


def read_pop3_names(data: bytes) -> dict[str, str]:
    """Return the POP3 unique ids that Courier has assigned, by the messages' file names without flags.

    A message without a number has its file name as its unique id.
    """
    unique_ids = {}
    for line in split_lines(data):
        match = _POP3_LINE.match(line)
        if match is None or line.startswith("/"):
            continue
        file, number, validity = strip_flags(match[1]), int(match[2] or 0), int(match[3] or 0)
        if number:
            unique_ids[file] = f"UID{number}-{validity}" if validity else f"UID{number}"
        else:
            unique_ids[file] = re.sub(r"[^!#-&(-*,-~]", lambda character: f"+{ord(character[0]):02X}", file)
    return unique_ids


def read_keywords(mailbox_folder: int, files: Iterable[str]) -> dict[str, tuple[str, ...]]:
    """Return the keywords of messages, by their file names without flags. Raises `PathUnreadable`.

    `mailbox_folder` is the folder's descriptor. The file `:list` has the keywords of all messages. Each later
    change has its own file, named after the message or `.N.` and the message. The file without a number is the newest,
    then the one with the greatest N.
    """
    try:
        with open_folder(KEYWORDS_FOLDER, within=mailbox_folder) as inner:
            keywords_by_file = _read_keyword_list(read_control_file(_KEYWORD_LIST, within=inner))
            updates: dict[str, tuple[float, str]] = {}
            for name in os.listdir(inner):
                older = _UPDATE_NAME.match(name)
                file, age = (older[2], float(older[1])) if older is not None else (name, float("inf"))
                updates[strip_flags(file)] = max(updates.get(strip_flags(file), (-1.0, "")), (age, name))
            for file in updates.keys() & set(files):
                keywords_by_file[file] = _select_keywords(
                    split_lines(read_control_file(updates[file][1], within=inner))
                )
    except PathMissing:
        return {}
    return keywords_by_file


def _read_keyword_list(data: bytes) -> dict[str, tuple[str, ...]]:
    """Parse `:list`: the keywords, an empty line, then `<file>:<indexes of its keywords>` for each message."""
    lines = iter(split_lines(data))
    names = []
    for line in lines:
        if not line:
            break
        names.append(line)
    keywords_by_file = {}
    for line in lines:
        file, _, numbers = line.partition(":")
        places = [
            int(number) for number in numbers.split() if number.isascii() and number.isdecimal() and len(number) < 10
        ]
        keywords_by_file[strip_flags(file)] = _select_keywords(names[index] for index in places if index < len(names))
    return keywords_by_file


def _select_keywords(words: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(word for word in words if is_keyword(word)))
