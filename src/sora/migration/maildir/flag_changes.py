"""Finds the flags that have changed in a folder of a Maildir."""

from collections.abc import Iterator, Mapping
from functools import cache, partial

from sora.core.mailbox.flags import FlagChangeMode
from sora.migration.maildir import file_names
from sora.migration.maildir.reading import MaildirFileList
from sora.migration.maildir.state_database import ImportedMessage
from sora.storage.interfaces.model import FlagChange

_Flags = tuple[int, tuple[str, ...]]
"""System flags and keywords."""


def find_flag_changes(
    files: MaildirFileList, imported: Mapping[str, ImportedMessage], stored: Mapping[int, _Flags]
) -> tuple[list[FlagChange], list[tuple[str, str]]]:
    """Return the changes for the mailbox, and the names and letters of the files whose record is outdated.

    A file is compared with the `stored` flags of its UID, and without those with its record.
    """
    parse = cache(partial(file_names.parse_letters, keywords=files.keywords))
    keywords = {word.lower() for word in files.keywords.values()}
    changes: dict[tuple[FlagChangeMode, int, tuple[str, ...]], list[int]] = {}
    letters = []
    for file in files.files:
        name, now = file_names.strip_flags(file.name), file_names.read_letters(file.name)
        if (done := imported.get(name)) is None:
            continue
        if done.letters != now:
            letters.append((name, now))
        bits, words = stored.get(done.uid) or parse(done.letters)
        # Keywords for which the Maildir has no letter stay.
        before = bits, tuple(word for word in words if word.lower() in keywords)
        for change in _compare_flags(before, parse(now)):
            changes.setdefault(change, []).append(done.uid)
    return [FlagChange(tuple(sorted(uids)), *change) for change, uids in changes.items()], letters


def _compare_flags(before: _Flags, after: _Flags) -> Iterator[tuple[FlagChangeMode, int, tuple[str, ...]]]:
    """Yield the changes that lead from some system flags and keywords to others."""
    for mode, one, other in ((FlagChangeMode.REMOVE, before, after), (FlagChangeMode.ADD, after, before)):
        bits = one[0] & ~other[0]
        words = tuple(word for word in one[1] if word.lower() not in map(str.lower, other[1]))
        if bits or words:
            yield mode, bits, words
