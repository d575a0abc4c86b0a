"""Imports a whole Maildir: its mailboxes, subscriptions, special uses, access control lists and quota."""

import fnmatch
import unicodedata
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs

from sora.core.errors import LimitReached, MailboxNameInvalid, OverQuota, SoraError
from sora.core.mailbox.names import INBOX
from sora.core.quota import QuotaLimits
from sora.core.rights import RightsEdit
from sora.mail.account_report import AccountReport
from sora.mail.address_directory import provide_account
from sora.mail.import_balance import NOT_CHOSEN_TEXT, REMOVED_HERE_TEXT
from sora.mail.mailbox.mailbox_rules import normalize_mailbox_name, validate_mailbox_name
from sora.mail.storing.importing import IMPORT_ACTOR, is_below_trash
from sora.migration.bulk_run import BulkRun
from sora.migration.maildir import acl_file, courier, scripts, subscriptions_file
from sora.migration.maildir.folder_names import FolderLayout
from sora.migration.maildir.folders import (
    MaildirComplaint,
    MaildirFolder,
    find_mailboxes,
    is_dbox,
    is_mailbox_root,
)
from sora.migration.maildir.import_mailbox import MailboxImport
from sora.migration.maildir.import_options import ImportOptions
from sora.migration.maildir.import_scripts import import_scripts
from sora.migration.maildir.reading import list_file_names
from sora.migration.maildir.recorded_messages import delete_vanished, use_state
from sora.migration.maildir.state_database import FILE_NAME, MaildirStateDatabase, remove_state
from sora.migration.safe_files import PathUnreadable, open_folder, open_folder_at, read_control_file
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.model import MailboxRow

QUOTA_FILE: Final = "maildirsize"
_BELOW_INBOX: Final = f"{INBOX}/"
SPECIAL_USES_FILE: Final = "sora-special-use"
"""The file in which an export lists mailboxes by special use. Dovecot has these in its configuration."""
_NAMES_BY_USE: Final = {
    "\\Archive": ("archive", "archives", "archiv"),
    "\\Drafts": ("drafts", "draft", "entwürfe", "brouillons", "borradores", "bozze"),
    "\\Junk": ("junk", "spam", "junk e-mail", "junk email", "bulk mail"),
    "\\Sent": (
        "sent",
        "sent items",
        "sent messages",
        "sent mail",
        "gesendet",
        "gesendete elemente",
        "gesendete objekte",
    ),
    "\\Trash": (
        "trash",
        "deleted items",
        "deleted messages",
        "papierkorb",
        "gelöschte elemente",
        "corbeille",
        "papelera",
    ),
}
"""Usual names of mailboxes with a special use, in lower case."""


class AccountImport:
    """The import of a Maildir into an account."""

    def __init__(
        self,
        run: BulkRun,
        state: MaildirStateDatabase,
        options: ImportOptions,
        *,
        account: AccountRow,
        report: AccountReport,
    ) -> None:
        self._run = run
        self._store = run.storage.store
        self._state = state
        self._options = options
        self._account = account
        self._report = report
        self._importer = run.make_importer(account, options.size_max)
        self._names: dict[str, str] = {}
        """Names of mailboxes, by folder."""
        self._local_names: dict[str, str] = {}
        """The present names of mailboxes that were renamed here, by the names under which they were imported."""
        self._unchosen: dict[str, str] = {}
        """The names of mailboxes that the options exclude, by folder."""

    async def import_account(self) -> None:
        """Import the chosen mailboxes. Raises `PathUnreadable` if the path is no Maildir, and `OverQuota`."""
        with open_folder(self._report.path) as root:
            folders = await self._run.threads.run(_list_folders, root)
            if not (self._options.public and folders) and not is_mailbox_root(root, folders):
                raise PathUnreadable(f"it is no Maildir, which has cur and new{self._make_hint(root, folders)}")
            file, data = self._read_subscriptions(root)
            # Most mail programs show only subscribed mailboxes.
            self._options = attrs.evolve(self._options, subscribed=not data)
            listing = await self._store.mailboxes.read_listing(self._account.id)
            rows = {row.name: row for row in listing.mailboxes}
            first = not self._state.is_complete
            if first and self._options.is_after_move:
                raise PathUnreadable("the record of the import is missing, so that late messages cannot be found")
            await self._import_mailboxes(root, folders, rows)
            if self._options.dry_run or self._options.is_after_move:
                return
            deletes = self._options.delete and not self._options.patterns
            if deletes and not self._report.problems:
                await self._delete_gone(rows)
            elif deletes and self._options.is_part_of_move and all(isinstance(one, MaildirFolder) for one in folders):
                await self._delete_second_copies(rows)
            if data:
                await self._apply_subscriptions(file, data, set(listing.subscriptions), rows, first=first)
            await self._assign_special_uses(root)
            if first:
                await self._apply_quota(root)
            self._state.record_end()

    async def _import_mailboxes(
        self, root: int, entries: list[MaildirFolder | MaildirComplaint], rows: dict[str, MailboxRow]
    ) -> None:
        """Import the chosen mailboxes, and count the messages of the others."""
        balance = self._report.open_balance()
        balance.mailboxes.source += len(entries)
        uncounted = dict.fromkeys(entry.path for entry in entries if isinstance(entry, MaildirFolder))
        if not self._options.is_after_move:
            self._find_renamed(rows)
        try:
            for folder in list(self._choose_folders(entries)):
                del uncounted[folder.path]
                await self._import_mailbox(root, folder, rows.get(self._local_names.get(folder.name, folder.name)))
        except OverQuota:
            await self._count_folders(root, list(uncounted))
            raise
        await self._count_folders(root, list(uncounted))

    async def _count_folders(self, root: int, paths: list[str]) -> None:
        """Enter the messages of folders that this run has not imported into the balance."""
        balance = self._report.open_balance()
        for path in paths:
            count = 0
            with suppress(PathUnreadable):
                names = await self._run.threads.run(list_file_names, root, path)
                count = len(names or ())
            balance.messages.source += count
            if path in self._unchosen:
                balance.leave_out(self._unchosen[path], NOT_CHOSEN_TEXT, messages=count, mailboxes=1)

    def _find_renamed(self, rows: dict[str, MailboxRow]) -> None:
        """Find imported mailboxes that have other names here now, unless an export has recorded them under these."""
        records, rows_by_id = self._state.list_mailboxes(), {int(row.id): row for row in rows.values()}
        for name, record in records.items():
            row = rows_by_id.get(record.id)
            if row is None or (row.name in records and records[row.name].id == row.id):
                continue
            if row.uid_validity == record.uid_validity and not is_below_trash(row, rows.values()):
                self._local_names[name] = row.name

    def _make_hint(self, root: int, entries: list[MaildirFolder | MaildirComplaint]) -> str:
        """Return advice for a folder that is no Maildir, based on its content; empty if there is none."""
        if is_dbox(root):
            return (
                ": it is an mdbox or sdbox, which only Dovecot can read; use `sora-admin migrate-dovecot` on Dovecot's "
                "host, or `sora-admin pull`"
            )
        below = next((folder.path for folder in entries if isinstance(folder, MaildirFolder)), None)
        if below is None:
            return ""
        return f"; is {self._report.path}/{below} the one? If all are mailboxes of a public namespace, add --public"

    def _choose_folders(self, entries: list[MaildirFolder | MaildirComplaint]) -> Iterator[MaildirFolder]:
        """Yield the folders to import, each with a unique and valid mailbox name."""
        used_names: set[str] = set()
        for folder in entries:
            if isinstance(folder, MaildirComplaint):
                self._report.add_problem(folder.where, folder.reason)
                continue
            name = folder.name
            if folder.path and normalize_mailbox_name(name) == INBOX:
                # The Maildir itself is the INBOX, so this folder needs another name.
                name = f"{name}_"
            elif folder.path:
                name = self._options.prefix + name
            try:
                name = validate_mailbox_name(name)
            except (MailboxNameInvalid, LimitReached) as error:
                self._report.add_problem(folder.path, f"it cannot be a mailbox here: {error}")
                continue
            if self._options.patterns and not any(fnmatch.fnmatchcase(name, each) for each in self._options.patterns):
                self._unchosen[folder.path] = name
                continue
            while name in used_names:
                name += "_"
            has_replaced_characters = folder.name.count("_") > folder.path.count("_")
            expected_name = self._options.prefix + unicodedata.normalize("NFC", folder.name)
            if folder.path and (name != expected_name or has_replaced_characters):
                self._report.add_remark(folder.path, f"it is called {name} here")
            used_names.add(name)
            self._names[folder.path] = name
            yield attrs.evolve(folder, name=name)

    async def _import_mailbox(self, root: int, folder: MaildirFolder, row: MailboxRow | None) -> None:
        is_recorded = self._state.find_mailbox(folder.name) is not None
        work = MailboxImport(
            self._run, self._importer, self._state, self._options, self._report, root=root, folder=folder
        )
        try:
            await work.import_mailbox(row)
        except PathUnreadable as error:
            self._report.add_problem(folder.path or INBOX, str(error))
            return
        except OverQuota:
            raise
        except SoraError as error:
            if error.temporary:
                raise
            self._report.add_problem(folder.path or INBOX, str(error))
            return
        self._report.mailboxes += 1
        if row is None and is_recorded and self._options.is_after_move:
            self._report.open_balance().leave_out(folder.name, REMOVED_HERE_TEXT, mailboxes=1)
        elif row is not None or not self._options.dry_run:
            self._report.open_balance().mailboxes.here += 1
        if not (is_recorded or self._options.dry_run or self._options.is_after_move):
            await self._grant_rights(root, folder)

    async def _delete_gone(self, rows: dict[str, MailboxRow]) -> None:
        """Delete imported mailboxes that the Maildir no longer has, children before parents.

        A mailbox whose children remain only loses its imported messages.
        """
        maildir_names = set(self._names.values())
        remaining_names = rows.keys() | maildir_names
        for name, mailbox_record in sorted(self._state.list_mailboxes().items(), reverse=True):
            if name in maildir_names or name == INBOX:
                continue
            if name in rows and rows[name].id == mailbox_record.id:
                if any(other.startswith(f"{name}/") for other in remaining_names):
                    files = self._state.list_messages(name)
                    self._report.deleted += await delete_vanished(self._store, self._state, rows[name], files)
                else:
                    await self._store.mailboxes.delete(self._account.id, name, IMPORT_ACTOR)
                    remaining_names = remaining_names - {name}
                    self._report.add_remark(name, "it no longer exists there, and was deleted")
            self._state.forget_mailbox(name)

    async def _delete_second_copies(self, rows: dict[str, MailboxRow]) -> None:
        """Delete those messages of vanished mailboxes that were also copied to other mailboxes, as after a renaming."""
        state = self._state
        for name, record in state.list_mailboxes().items():
            if name not in self._names.values() and name in rows and rows[name].id == record.id:
                files = state.find_copied_twice(name, state.list_messages(name))
                self._report.deleted += await delete_vanished(self._store, state, rows[name], files)

    # ------------------------------------------------------------ subscriptions, special uses, rights and quota

    def _read_file(self, root: int, name: str, path: str = "") -> bytes:
        try:
            with open_folder_at(root, path) as folder:
                return read_control_file(name, within=folder)
        except PathUnreadable as error:
            self._report.add_problem(f"{path}/{name}".lstrip("/"), str(error))
            return b""

    def _read_subscriptions(self, root: int) -> tuple[str, bytes]:
        """Return the name and content of Dovecot's or Courier's list of subscriptions. The content may be empty."""
        data = self._read_file(root, subscriptions_file.FILE_NAME)
        return (
            (subscriptions_file.FILE_NAME, data)
            if data
            else (courier.SUBSCRIPTIONS_FILE, self._read_file(root, courier.SUBSCRIPTIONS_FILE))
        )

    async def _apply_subscriptions(
        self, file: str, data: bytes, present: set[str], rows: dict[str, MailboxRow], *, first: bool
    ) -> None:
        """Subscribe to the mailboxes of the list.

        The first run also unsubscribes from unused mailboxes outside the list.
        """
        layout = (
            FolderLayout.FOLDERS
            if any(path and not path.startswith(".") for path in self._names)
            else FolderLayout.DOTS
        )
        listed_names = set()
        for name in subscriptions_file.parse_subscriptions(data, layout):
            try:
                listed_names.add(self._find_subscribed(name, courier_has_written=file == courier.SUBSCRIPTIONS_FILE))
            except SoraError as error:
                self._report.add_problem(file, f"{name!a}: {error}")
        listed_names = {self._local_names.get(name, name) for name in listed_names}
        for name in sorted(listed_names - present):
            await self._store.mailboxes.subscribe(self._account.id, name)
        if first:
            for name in sorted(present - listed_names):
                if name in rows and rows[name].uid_next == 1:
                    await self._store.mailboxes.unsubscribe(self._account.id, name)

    def _find_subscribed(self, name: str, *, courier_has_written: bool) -> str:
        """Return the mailbox that a line of the list stands for. Raises `MailboxNameInvalid`, `LimitReached`.

        Courier writes `INBOX.` in front of all names, and lists that were converted from Courier's may still have this.
        An editor may have added spaces at the end.
        """
        inner = name[len(_BELOW_INBOX) :] if name.upper().startswith(_BELOW_INBOX) else name
        candidates = [inner, inner.rstrip()] if courier_has_written else [name, name.rstrip(), inner, inner.rstrip()]
        called = [
            called_name if normalize_mailbox_name(called_name) == INBOX else self._options.prefix + called_name
            for called_name in candidates
        ]
        return validate_mailbox_name(
            next(
                (called_name for called_name in called if normalize_mailbox_name(called_name) in self._names.values()),
                called[0],
            )
        )

    async def _assign_special_uses(self, root: int) -> None:
        """Assign special uses to mailboxes, according to the options, the Maildir or the mailboxes' names."""
        rows = {row.name: row for row in (await self._store.mailboxes.read_listing(self._account.id)).mailboxes}
        present_rows = {name: rows[name] for name in self._names.values() if name in rows}
        lines = self._read_file(root, SPECIAL_USES_FILE).decode("utf-8", "replace").splitlines()
        special_use_lines = dict(line.split("\t", 1) for line in lines if "\t" in line)
        uses = {}
        for use, called in _NAMES_BY_USE.items():
            if any(row.special_use == use for row in present_rows.values()):
                continue
            name = self._options.special_uses.get(use) or special_use_lines.get(use)
            if name is None:
                name = next(
                    (
                        present_name
                        for word in (*self._options.special_names.get(use, ()), *called)
                        for present_name in sorted(present_rows)
                        if present_name.lower() == word
                    ),
                    None,
                )
            if name in present_rows:
                uses[use] = str(name)
        await self._importer.assign_special_uses(uses)

    async def _grant_rights(self, root: int, folder: MaildirFolder) -> None:
        """Import the access control list of a mailbox."""
        name = acl_file.FILE_NAME
        data = self._read_file(root, name, folder.path)
        if not data:
            name = courier.ACCESS_FILE
            data = self._read_file(root, name, folder.path)
        acl_path = f"{folder.path}/{name}".lstrip("/")
        lines, complaints = acl_file.parse_acl(data, self._account.address.rpartition("@")[2])
        for text in complaints:
            self._report.add_remark(acl_path, text)
        row = await self._store.mailboxes.find(self._account.id, folder.name)
        for line in lines:
            try:
                await self._store.grants.change_rights(
                    row.id, line.identifier, RightsEdit.REPLACE, line.rights, negative=line.negative
                )
            except SoraError as error:
                if error.temporary:
                    raise
                self._report.add_remark(acl_path, f"{line.identifier} has no rights here: {error}")

    async def _apply_quota(self, root: int) -> None:
        """Import the quota of the Maildir, unless the account has a quota already."""
        first = self._read_file(root, QUOTA_FILE).decode("ascii", "replace").partition("\n")[0]
        limits = _parse_limits(first)
        if limits and not (await self._store.quotas.read_account_usage(self._account.id)).limits:
            await self._store.quotas.set_limits(self._account.id, limits)


def _list_folders(root: int) -> list[MaildirFolder | MaildirComplaint]:
    return list(find_mailboxes(root))


def _parse_limits(text: str) -> QuotaLimits:
    """Parse the first line of `maildirsize` (Maildir++): octets end with S, messages with C; 0 means no limit."""
    numbers = {
        rule[-1:]: int(rule[:-1]) for rule in text.strip().split(",") if rule[:-1].isdecimal() and len(rule) < 20
    }
    return QuotaLimits(storage=numbers.get("S") or None, messages=numbers.get("C") or None)


async def import_maildir(run: BulkRun, options: ImportOptions, report: AccountReport) -> None:
    """Import the Maildir and the filter scripts of one account. Raises `PathUnreadable` and `SoraError`."""
    report.open_balance().is_dry_run = options.dry_run
    account = await provide_account(run.storage.store.accounts, report.account, dry_run=options.dry_run)
    is_after_move = options.is_part_of_move and account.moved_at is not None
    options = attrs.evolve(
        options, is_after_move=is_after_move, waits_for_uids=options.is_part_of_move and not is_after_move
    )
    async with use_state(run, report, account, is_written=not options.dry_run, is_maildir=options.public) as state:
        await AccountImport(run, state, options, account=account, report=report).import_account()
        found = options.scripts if options.sieve_path is None else list(scripts.find_scripts(Path(options.sieve_path)))
        if found is not None:
            await import_scripts(run, report, account.id, found, is_after_move=is_after_move)
    if options.clean and not options.dry_run:
        remove_state(Path(report.path) / FILE_NAME)
