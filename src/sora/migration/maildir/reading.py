"""Reads a mailbox of a Maildir: the list of its messages, and their octets as IMAP clients see them.

Other programs may rename files at any time. A file that has disappeared is searched for by its name without flags.
Everything here blocks, and may run in another process.
"""

import os
import time
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

import attrs

from sora.mail.storing.described_body import DescribedBody, describe_body
from sora.migration.maildir import courier, file_names, keyword_letters, uidlist
from sora.migration.maildir.compressed import unpack_message
from sora.migration.maildir.folders import MESSAGE_FOLDERS
from sora.migration.maildir.uidlist import UidList
from sora.migration.safe_files import (
    PathMissing,
    PathUnreadable,
    open_folder,
    open_folder_at,
    read_control_file,
    read_file,
)

NEW_FOLDER: Final = "new"
_LOADED_OCTETS_MAX: Final = 33_554_432
"""Octets of decompressed messages that are held in memory together."""
_SIGNATURE_VERSION: Final = 2
"""Folders with signatures of version 1.3 are compared once more, because their UIDs may be in conflict."""


@attrs.frozen
class MaildirFile:
    """A file that holds a message."""

    directory: str
    """`cur`, or `new` for messages that no mail program has seen."""
    name: str
    uid: int | None = None
    pop3: str | None = None
    keywords: tuple[str, ...] = ()
    """Keywords from Courier's files, or further ones of an export. Dovecot has letters in the file name instead."""


@attrs.define
class MaildirFileList:
    """The messages of a mailbox, with its UID list and keywords."""

    uid_list: UidList = attrs.Factory(UidList)
    keywords: dict[str, str] = attrs.Factory(dict)
    """Keywords by letter."""
    files: list[MaildirFile] = attrs.Factory(list)
    """Messages with UIDs first, ascending by UID, then the others in the order of arrival."""
    complaints: list[tuple[str, str]] = attrs.Factory(list)
    """Names of files, and what is wrong with them."""


@attrs.frozen
class LoadedMessage:
    """A message that was read and parsed."""

    file: MaildirFile
    """The file with its present name."""
    examined: DescribedBody
    internal_date: datetime


@attrs.frozen
class UnreadableMessage:
    """A message that could not be read."""

    file: MaildirFile
    reason: str
    is_deleted: bool = False
    """Whether the message was deleted since it was listed."""


def make_signature(root: int, path: str) -> str:
    """Return a text that changes whenever the mailbox does; empty if the mailbox has changed in the last two seconds.

    File systems record times in steps of some milliseconds, so that a change right after this call might not show.
    """
    with open_folder_at(root, path) as folder:
        times = []
        for name in (
            *MESSAGE_FOLDERS,
            uidlist.FILE_NAME,
            keyword_letters.FILE_NAME,
            courier.UIDS_FILE,
            courier.KEYWORDS_FOLDER,
        ):
            try:
                times.append(os.stat(name, dir_fd=folder, follow_symlinks=False).st_mtime_ns)
            except OSError:
                times.append(0)
    newest = datetime.fromtimestamp(max(times) / 1e9, UTC)
    return "" if (datetime.now(UTC) - newest).total_seconds() < 2 else " ".join(map(str, (_SIGNATURE_VERSION, *times)))


def list_file_names(root: int, path: str) -> Collection[str] | None:
    """Return the names, without flags, of a mailbox's files; None if some cannot be listed. Raises `PathUnreadable`."""
    with open_folder_at(root, path) as folder:
        files_by_name, complaints = _list_files(folder)
    return None if complaints else files_by_name.keys()


def list_mailbox(root: int, path: str) -> MaildirFileList:
    """Return the messages of a mailbox. Raises `PathUnreadable`."""
    with open_folder_at(root, path) as folder:
        # The UID list is read after the files, so that it has the UIDs of all files that were found.
        files_by_name, complaints = _list_files(folder)
        numbers = uidlist.UidList()
        keywords: dict[str, str] = {}
        name = uidlist.FILE_NAME
        try:
            data = read_control_file(name, within=folder)
            if not data:
                # If both lists exist, Courier's is from before a move to Dovecot.
                name = courier.UIDS_FILE
                data = read_control_file(name, within=folder)
                files_by_name = _add_notes_of_courier(folder, files_by_name)
            numbers = uidlist.parse_uidlist(data, files_by_name.keys())
        except PathUnreadable as error:
            complaints.append((name, str(error)))
        complaints += [(name, complaint) for complaint in numbers.complaints]
        if {*numbers.files.values()}.difference(map(numbers.find_entry, files_by_name)):
            # A file that arrived or was renamed during the listing must not count as expunged: its UID would be lost.
            later = {key: file for key, file in _list_files(folder)[0].items() if numbers.find_entry(key)}
            files_by_name = later | files_by_name
        try:
            keywords, wrong = keyword_letters.parse_keywords(
                read_control_file(keyword_letters.FILE_NAME, within=folder)
            )
            complaints += [(keyword_letters.FILE_NAME, complaint) for complaint in wrong]
        except PathUnreadable as error:
            complaints.append((keyword_letters.FILE_NAME, str(error)))
        try:
            files_by_name = _add_further_keywords(folder, files_by_name)
        except PathUnreadable as error:
            complaints.append((keyword_letters.FURTHER_FILE, str(error)))
    return MaildirFileList(numbers, keywords, _order_files(files_by_name.values(), numbers), complaints)


def _list_files(folder: int) -> tuple[dict[str, MaildirFile], list[tuple[str, str]]]:
    """Return the files of a mailbox by their names without flags, and the directories that cannot be read, with why."""
    files_by_name: dict[str, MaildirFile] = {}
    complaints: list[tuple[str, str]] = []
    for directory in reversed(MESSAGE_FOLDERS):
        try:
            with open_folder(directory, within=folder) as inner, os.scandir(inner) as entries:
                # A file that is moved from new to cur meanwhile is found twice.
                files_by_name.update(
                    (file_names.strip_flags(entry.name), MaildirFile(directory, entry.name))
                    for entry in entries
                    if not entry.name.startswith(".")
                )
        except PathMissing:
            continue
        except PathUnreadable as error:
            complaints.append((directory, str(error)))
    return files_by_name, complaints


def _add_notes_of_courier(folder: int, files_by_name: dict[str, MaildirFile]) -> dict[str, MaildirFile]:
    """Return the files of a mailbox with the keywords and POP3 unique ids from Courier's files."""
    names = courier.read_pop3_names(read_control_file(courier.POP3_FILE, within=folder))
    keywords = courier.read_keywords(folder, files_by_name)
    if not (names or keywords):
        return files_by_name
    return {
        name: attrs.evolve(file, pop3=names.get(name), keywords=keywords.get(name, ()))
        for name, file in files_by_name.items()
    }


def _add_further_keywords(folder: int, files_by_name: dict[str, MaildirFile]) -> dict[str, MaildirFile]:
    """Return the files of a mailbox with the keywords for which an export had no letters."""
    further = keyword_letters.parse_further_keywords(read_control_file(keyword_letters.FURTHER_FILE, within=folder))
    if not further:
        return files_by_name
    return {
        name: attrs.evolve(file, keywords=file.keywords + further.get(file_names.strip_sizes(file.name), ()))
        for name, file in files_by_name.items()
    }


def _order_files(files: Iterable[MaildirFile], numbers: UidList) -> list[MaildirFile]:
    listed: list[MaildirFile] = []
    others: list[MaildirFile] = []
    used_uids: set[int] = set()
    for file in files:
        entry = numbers.find_entry(file.name)
        if entry is None or entry.uid in used_uids:
            others.append(file)
        else:
            used_uids.add(entry.uid)
            listed.append(attrs.evolve(file, uid=entry.uid, pop3=entry.pop3 or file.pop3))
    listed.sort(key=lambda file: file.uid or 0)
    others.sort(key=lambda file: file_names.make_arrival_key(file.name))
    return listed + others


def read_sizes_and_dates(root: int, path: str, files: Sequence[MaildirFile]) -> list[tuple[int, float]]:
    """Return the octets and the date, in epoch seconds, of each file; 0 and the present time for missing files."""
    sizes_and_dates = []
    with open_folder_at(root, path) as folder:
        for file in files:
            try:
                status = os.stat(f"{file.directory}/{file.name}", dir_fd=folder, follow_symlinks=False)
            except OSError:
                sizes_and_dates.append((0, time.time()))
            else:
                sizes_and_dates.append((status.st_size, status.st_mtime))
    return sizes_and_dates


def convert_to_crlf(data: bytes) -> bytes:
    """Return a message with CRLF at the end of each line, as IMAP needs it."""
    if data.count(b"\n") == data.count(b"\r\n"):
        return data
    return data.replace(b"\r\n", b"\n").replace(b"\n", b"\r\n")


def load_messages(
    maildir: str, path: str, files: Sequence[MaildirFile], size_max: int, *, with_texts: bool = False
) -> list[LoadedMessage | UnreadableMessage]:
    """Read and parse messages of a mailbox. If they have too many octets together, only the first ones are returned."""
    messages: list[LoadedMessage | UnreadableMessage] = []
    octets = 0
    try:
        with open_folder(maildir) as root, open_folder_at(root, path) as folder:
            for file in files:
                messages.append(_load_message(folder, file, size_max, with_texts=with_texts))
                octets += len(messages[-1].examined.raw) if isinstance(messages[-1], LoadedMessage) else 0
                if octets > _LOADED_OCTETS_MAX:
                    break
    except PathUnreadable as error:
        messages += [UnreadableMessage(file, str(error)) for file in files[len(messages) :]]
    return messages


def _load_message(
    folder: int, file: MaildirFile, size_max: int, *, with_texts: bool
) -> LoadedMessage | UnreadableMessage:
    current_file: MaildirFile | None = file
    for _ in range(10):
        if current_file is None:
            break
        try:
            with open_folder(current_file.directory, within=folder) as inner:
                data, facts = read_file(current_file.name, within=inner, size_max=size_max)
            if not data:
                return UnreadableMessage(current_file, "it is empty")
            raw = convert_to_crlf(unpack_message(data, size_max))
            if len(raw) > size_max:
                return UnreadableMessage(current_file, f"it has {len(raw)} octets, and {size_max} is the limit")
            examined = describe_body(raw, with_texts=with_texts)
            return LoadedMessage(current_file, examined, datetime.fromtimestamp(int(facts.st_mtime), UTC))
        except FileNotFoundError:
            current_file = _find_renamed(folder, current_file)
        except PathUnreadable as error:
            return UnreadableMessage(current_file, str(error))
    return UnreadableMessage(file, "it was deleted meanwhile", is_deleted=True)


def _find_renamed(folder: int, file: MaildirFile) -> MaildirFile | None:
    """Return a file that was renamed since it was listed, because its flags have changed; None if it is gone."""
    name = file_names.strip_sizes(file.name)
    for directory in MESSAGE_FOLDERS:
        with (
            suppress(PathUnreadable, OSError),
            open_folder(directory, within=folder) as inner,
            os.scandir(inner) as entries,
        ):
            for entry in entries:
                if file_names.strip_sizes(entry.name) == name:
                    return attrs.evolve(file, directory=directory, name=entry.name)
    return None
