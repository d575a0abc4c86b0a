"""Exports one mailbox to a folder of a Maildir: messages that are new since the last run, and changed flags.

The file name of each message contains its UID, so that a run after an interruption writes no message twice.
"""

import errno
import os
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Final

import attrs
from blake3 import blake3
from twisted.internet.defer import Deferred

from sora import aio
from sora.core.errors import NoSuchMessage
from sora.core.ids import format_own_unique_id
from sora.core.mailbox.names import INBOX
from sora.mail.account_report import AccountReport
from sora.mail.storing.importing import ExportedMessage, MailboxExporter
from sora.migration.bulk_run import BulkRun
from sora.migration.maildir import acl_file, file_names, keyword_letters, uidlist, unique_ids, writing
from sora.migration.maildir.folder_names import FolderLayout
from sora.migration.maildir.reading import MaildirFile, list_mailbox
from sora.migration.maildir.recorded_messages import find_misleading_names
from sora.migration.maildir.state_database import (
    ImportedMailbox,
    ImportedMessage,
    MaildirStateDatabase,
    MessageToRecord,
)
from sora.migration.safe_files import open_folder_at, read_control_file
from sora.storage.interfaces.grants import AclEntry
from sora.storage.interfaces.model import OpenedMailbox, PackedMessages

DISK_FULL_ERRORS: Final = (errno.ENOSPC, errno.EDQUOT)
"""Errors after which no further message can be written."""
PARTS_AHEAD: Final = 2
"""Groups of messages that may wait to be written while the next group is read."""


@attrs.frozen(kw_only=True)
class ExportOptions:
    """What to export, and how."""

    patterns: tuple[str, ...] = ()
    layout: FolderLayout = FolderLayout.DOTS
    has_utf8_names: bool = False
    """Whether Dovecot spells folders in UTF-8, and not in modified UTF-7. It counts only with `returns`."""
    is_staged: bool = False
    """Whether the Maildir is a staged copy, which has `_` for the dots in Dovecot's names."""
    sieve_separator: str | None = None
    """The hierarchy separator of the server that will run the filter scripts; None: it is not known."""
    sieve_path: str | None = None
    """The folder for filter scripts; None: these are not exported."""
    dry_run: bool = False
    delete: bool = False
    """Whether to delete files of messages that the account no longer has."""
    empty: bool = False
    """Whether to create folders only, without messages."""
    is_after_move: bool = False
    """Whether the account has moved to Dovecot. Then only messages that arrived here since are exported."""
    returns: bool = False
    """Whether Dovecot uses the Maildir. Then the mailbox here skips the UIDs that Dovecot has assigned."""
    user_names: dict[str, str] = attrs.Factory(dict)
    """The names by which Dovecot knows the users who have rights, by their addresses here."""
    gap: int = 0
    """The number of UIDs that Dovecot must skip, because messages that still arrive here may get them."""
    with_held_mail: bool = False
    """Whether the deleted mail of an account on hold is exported too."""
    without_held_mail: bool = False
    """Whether the Maildir must not have such mail, also none of an earlier export."""
    since: datetime | None = None
    until: datetime | None = None
    """Only messages that arrived between `since` (inclusive) and `until` (exclusive) are exported."""

    def includes_date(self, arrived: datetime) -> bool:
        """Tell whether a message with this arrival time is to be exported."""
        return (self.since is None or arrived >= self.since) and (self.until is None or arrived < self.until)


class MailboxExport:
    """The export of one mailbox."""

    def __init__(
        self,
        run: BulkRun,
        exporter: MailboxExporter,
        state: MaildirStateDatabase,
        options: ExportOptions,
        report: AccountReport,
        *,
        root: int,
        path: str,
        opened: OpenedMailbox,
    ) -> None:
        """`root` is the descriptor of the Maildir; `path` is the mailbox's folder below it."""
        self._run = run
        self._exporter = exporter
        self._state = state
        self._options = options
        self._report = report
        self._root = root
        self._path = path
        self._opened = opened
        self._row = opened.mailbox
        self._letters: dict[str, str] = {}
        self._known_keywords: tuple[str, ...] = ()
        """The keywords that the folder had before the export."""
        self._files_by_uid: dict[int, str] = {}
        """File names without flags, by UID."""
        self.dovecot_uid_next = 0
        """The UIDNEXT of Dovecot's UID list before the export."""

    def _format_place(self, uid: int) -> str:
        return f"{self._row.name} UID {uid}"

    async def export_mailbox(self, entries: Sequence[AclEntry]) -> None:
        """Export new messages, changed flags and control files. Raises `OSError`.

        `entries` are the access control list of the mailbox.
        """
        run_in_thread, state, name = self._run.threads.run, self._state, self._row.name
        mailbox_record = state.find_mailbox(name)
        if mailbox_record is not None and (mailbox_record.id, mailbox_record.uid_validity) != (
            self._row.id,
            self._row.uid_validity,
        ):
            if self._options.delete and not self._options.dry_run:
                # The exported mailbox was deleted here, and another one has its name.
                self._report.deleted += await run_in_thread(
                    writing.remove_messages, self._root, self._path, state.list_messages(name)
                )
            mailbox_record = None
        before = state.list_messages(name) if mailbox_record is not None else {}
        if self._options.dry_run:
            uids = set(self._opened.columns.uids)
            self._report.known += len(uids & {message.uid for message in before.values()})
            self._report.messages += len(uids - {message.uid for message in before.values()})
            return
        await run_in_thread(self._make_folder)
        if self._options.empty:
            return
        files = await run_in_thread(list_mailbox, self._root, self._path)
        if mailbox_record is None:
            state.forget_mailbox(name)
        # A run that was killed may have written messages without recording them.
        unnoted = {file: done for file, done in self._find_exported(files.files).items() if file not in before}
        unnoted_uids = {file: done.uid for file, done in unnoted.items()}
        for file in await find_misleading_names(self._run.storage.store, self._row, unnoted_uids):
            del unnoted[file]
        state.record_messages(name, [MessageToRecord(file, file, "", 0, done) for file, done in unnoted.items()])
        before |= unnoted
        present_files = {file_names.strip_flags(file.name): file for file in files.files}
        if self._options.is_after_move:
            exported_uids = {done.uid for done in before.values()}
            self._letters = {word.lower(): letter for letter, word in files.keywords.items()}
            await self._export_messages([uid for uid in self._opened.columns.uids if uid not in exported_uids])
            return
        present = {done.uid: base for base, done in before.items() if base in present_files}
        self._letters = self._assign_letters(files.keywords)
        self._known_keywords = tuple(files.keywords.values())
        columns = self._opened.columns
        new = [uid for uid in columns.uids if uid not in present]
        self._report.known += len(columns.uids) - len(new)
        self._run.progress.add_expected(len(new))
        self._files_by_uid = {uid: present_files[base].name.partition(":")[0] for uid, base in present.items()}
        await self._export_messages(new)
        await self._change_flags({uid: (present_files[base], before[base]) for uid, base in present.items()})
        if self._options.delete:
            stored_uids = set(columns.uids)
            expunged_files = {uid: base for uid, base in present.items() if uid not in stored_uids}
            await run_in_thread(self._delete_files, [present_files[base] for base in expunged_files.values()])
            state.forget_files(name, expunged_files.values())
            self._report.deleted += len(expunged_files)
            self._files_by_uid = {uid: file for uid, file in self._files_by_uid.items() if uid not in expunged_files}
        names = await self._run.storage.store.messages.read_foreign_unique_ids(self._row.id) if name == INBOX else {}
        await run_in_thread(self._write_control_files, names, entries)
        state.record_mailbox(name, ImportedMailbox(self._row.id, self._row.uid_validity, self._row.uid_next))
        state.commit()

    def _find_exported(self, files: Iterable[MaildirFile]) -> dict[str, ImportedMessage]:
        """Return the messages that earlier runs have exported, by file name without flags."""
        exported_messages = {}
        for file in files:
            uid, uid_validity = file_names.parse_exported_name(file.name) or (0, 0)
            if uid_validity == self._row.uid_validity:
                exported_messages[file_names.strip_flags(file.name)] = ImportedMessage(
                    uid, file_names.read_letters(file.name)
                )
        return exported_messages

    def _make_folder(self) -> None:
        """Create the folder and its UID list, before Dovecot assigns another UIDVALIDITY."""
        writing.make_mailbox(self._root, self._path)
        with open_folder_at(self._root, self._path) as folder:
            if not read_control_file(uidlist.FILE_NAME, within=folder):
                with writing.lock_uidlist(folder):
                    first = uidlist.format_uidlist(self._row.uid_validity, 1, self._mailbox_guid, [])
                    writing.replace_file(uidlist.FILE_NAME, first, within=folder)

    @property
    def _mailbox_guid(self) -> str:
        return blake3(b"%d %d" % (self._row.id, self._row.uid_validity)).hexdigest()[:32]

    # ------------------------------------------------------------ flags

    def _assign_letters(self, before: dict[str, str]) -> dict[str, str]:
        """Return the letters of the mailbox's keywords, by keyword in lower case."""
        used = dict.fromkeys(word for words in self._opened.columns.keywords.values() for word in words)
        letters = keyword_letters.assign_letters(used, before)
        unassigned_keywords = [word for word in used if word.lower() not in letters]
        if unassigned_keywords:
            readers = "without letters" if self._options.returns else "only `sora-admin import-maildir` reads"
            self._report.add_remark(
                self._row.name, f"a Maildir has room for 26 keywords; {readers}: {', '.join(unassigned_keywords)}"
            )
        return letters

    def _format_info(self, bits: int, words: Iterable[str]) -> str:
        letters = [self._letters[word.lower()] for word in words if word.lower() in self._letters]
        return file_names.format_flags(bits, "".join(letters))

    async def _change_flags(self, present: dict[int, tuple[MaildirFile, ImportedMessage]]) -> None:
        """Rename the files of messages whose flags have changed since they were exported."""
        columns = self._opened.columns
        changed = []
        for uid, bits in zip(columns.uids, columns.flags, strict=True):
            if uid in present:
                file, recorded = present[uid]
                info = self._format_info(bits, columns.keywords.get(uid, ()))
                if (letters := file_names.read_letters(file.name)) != file_names.read_letters(info):
                    changed.append((file.directory, file.name, info))
                elif letters != recorded.letters:
                    # A run that was killed has renamed the file.
                    self._state.record_flags(self._row.name, [(file_names.strip_flags(file.name), letters)])
        if changed:
            done = await self._run.threads.run(writing.change_flags, self._root, self._path, changed)
            self._report.flagged += len(done)
            self._state.record_flags(self._row.name, done)

    def _delete_files(self, files: Iterable[MaildirFile]) -> None:
        with open_folder_at(self._root, self._path) as folder:
            for file in files:
                try:
                    os.unlink(f"{file.directory}/{file.name}", dir_fd=folder)
                except FileNotFoundError:
                    continue

    # ------------------------------------------------------------ messages

    async def _export_messages(self, uids: Sequence[int]) -> None:
        waiting: deque[Deferred[None]] = deque()
        flags_of = _map_flags(self._opened.columns)
        try:
            async for part in self._exporter.read_messages(self._row.id, uids, is_wanted=self._options.includes_date):
                waiting.append(aio.start(self._write_part(part, flags_of)))
                if len(waiting) > PARTS_AHEAD:
                    await waiting.popleft()
            while waiting:
                await waiting.popleft()
        finally:
            for fetching in waiting:
                fetching.addErrback(lambda _: None)
                fetching.cancel()

    async def _write_part(self, part: Sequence[ExportedMessage], flags_of: dict[int, int]) -> None:
        outgoing = []
        for exported in part:
            if isinstance(exported.raw, Exception):
                say = self._report.add_remark if isinstance(exported.raw, NoSuchMessage) else self._report.add_problem
                say(self._format_place(exported.uid), str(exported.raw))
                continue
            arrived = exported.internal_date.timestamp() if exported.internal_date is not None else 0.0
            words = self._opened.columns.keywords.get(exported.uid, ())
            recent = exported.uid >= self._opened.recent_from and not flags_of[exported.uid] and not words
            info = None if recent else self._format_info(flags_of[exported.uid], words)
            name = file_names.make_exported_name(exported.uid, self._row.uid_validity, arrived)
            outgoing.append((exported, writing.MessageToWrite(name, exported.raw, info, arrived)))
        named = await self._run.threads.run(
            writing.write_messages, self._report.path, self._path, [message for _, message in outgoing]
        )
        records = []
        for (exported, message), file in zip(outgoing, named, strict=True):
            if isinstance(file, OSError) and file.errno in DISK_FULL_ERRORS:
                raise file
            if isinstance(file, OSError):
                self._report.add_problem(self._format_place(exported.uid), file.strerror or str(file))
                continue
            self._files_by_uid[exported.uid] = file
            self._report.messages += 1
            self._report.octets += len(message.raw)
            letters = file_names.read_letters(message.info or "")
            records.append(
                MessageToRecord(
                    f"{self._path}/{file}".lstrip("/"),
                    file,
                    "",
                    len(message.raw),
                    ImportedMessage(exported.uid, letters),
                )
            )
        self._state.record_messages(self._row.name, records)
        self._state.record_mailbox(
            self._row.name, ImportedMailbox(self._row.id, self._row.uid_validity, self._row.uid_next)
        )
        self._state.commit()
        self._run.progress.add_done(len(part))

    # ------------------------------------------------------------ Dovecot's control files

    def _write_control_files(self, names: dict[int, str], entries: Sequence[AclEntry]) -> None:
        """Write the keywords, the access control list and the UID list.

        `names` are the POP3 unique ids that messages had on an earlier server, by UID.
        """
        row = self._row
        with open_folder_at(self._root, self._path) as folder:
            if self._letters:
                spelled = {word.lower(): word for word in (*row.keywords, *self._known_keywords)}
                keywords = {letter: spelled.get(word, word) for word, letter in self._letters.items()}
                writing.replace_file(
                    keyword_letters.FILE_NAME, keyword_letters.format_keywords(keywords), within=folder
                )
            self._write_further_keywords(folder)
            if entries or (self._options.delete and _grants_rights(folder)):
                writing.replace_file(acl_file.FILE_NAME, acl_file.format_acl(entries), within=folder)
            with writing.lock_uidlist(folder):
                data = read_control_file(uidlist.FILE_NAME, within=folder)
                before = uidlist.parse_uidlist(data)
                if before.uid_validity not in (0, row.uid_validity):
                    text = "the folder already has a list of other UIDs, so the exported messages get new ones"
                    self._report.add_remark(self._path or INBOX, text)
                    return
                self.dovecot_uid_next = before.uid_next
                present_files = writing.list_messages(folder)
                writing.replace_file(
                    uidlist.FILE_NAME,
                    self._format_uidlist(before, present_files, _find_guid(data), names),
                    within=folder,
                )
                if any(
                    uid < before.uid_next and _find_uid(before, file) != uid for uid, file in self._files_by_uid.items()
                ):
                    # Dovecot has assigned some of these UIDs to other messages, which its indexes would still show.
                    writing.forget_indexes(folder)
                    self._report.renumbered += 1

    def _write_further_keywords(self, folder: int) -> None:
        """Write the keywords that have no letter, unless Dovecot uses the Maildir: it would not keep them current."""
        further = {
            file_names.strip_sizes(self._files_by_uid[uid]): others
            for uid, words in self._opened.columns.keywords.items()
            if uid in self._files_by_uid and (others := [word for word in words if word.lower() not in self._letters])
        }
        if further and not self._options.returns:
            data = keyword_letters.format_further_keywords(further)
            writing.replace_file(keyword_letters.FURTHER_FILE, data, within=folder)
        else:
            with suppress(FileNotFoundError):
                os.unlink(keyword_letters.FURTHER_FILE, dir_fd=folder)

    def _format_uidlist(
        self, before: uidlist.UidList, present_files: frozenset[str], guid: str | None, names: dict[int, str]
    ) -> bytes:
        row = self._row
        default = unique_ids.make_unique_id_maker(unique_ids.DEFAULT_FORMAT)
        # Messages that only the Maildir has keep their entries.
        others = present_files.difference(map(file_names.strip_flags, self._files_by_uid.values()))
        entries = {entry.uid: (entry, file) for file, entry in before.files.items() if file in others}
        for uid, file in self._files_by_uid.items():
            name = None
            if row.name == INBOX:
                # POP3 clients must see the same unique ids as here.
                name = names.get(uid, format_own_unique_id(row.uid_validity, uid))
                name = None if name == default(uid, row.uid_validity, "") else name
            former_entry = before.find_entry(file)
            entries[uid] = (
                uidlist.UidListEntry(uid, name, "" if former_entry is None else former_entry.other_fields),
                file,
            )
        uid_next = max(row.uid_next + self._options.gap, before.uid_next if before.uid_validity else 1)
        return uidlist.format_uidlist(
            row.uid_validity, uid_next, guid or self._mailbox_guid, [entries[uid] for uid in sorted(entries)]
        )


def _find_uid(before: uidlist.UidList, file: str) -> int | None:
    entry = before.find_entry(file)
    return None if entry is None else entry.uid


def _find_guid(data: bytes) -> str | None:
    words = data.partition(b"\n")[0].decode("ascii", "replace").split()
    return next((word[1:] for word in words[1:] if word.startswith("G") and len(word) == 33), None)


def _map_flags(columns: PackedMessages) -> dict[int, int]:
    return dict(zip(columns.uids, columns.flags, strict=True))


def _grants_rights(folder: int) -> bool:
    """Tell whether a folder's access control list has entries for others than its owner."""
    return bool(acl_file.parse_acl(read_control_file(acl_file.FILE_NAME, within=folder), "domain.invalid")[0])
