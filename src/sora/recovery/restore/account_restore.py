"""Restores single accounts from another state of the database into the live one, and changes no other account.

A message that the account still has, in any mailbox, is not added again. Lost mailboxes get their former UIDVALIDITY
and UIDs, so that clients do not download messages again, unless they get new mail before they are complete.
"""

import hashlib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

import attrs

from sora.core.address import find_released_address
from sora.core.errors import AccountExists, BodyMissing, Corrupt, MailboxExists, NoSuchAccount, NotPermitted, SoraError
from sora.core.flags import DELETED
from sora.core.ids import MailboxId
from sora.core.mailbox.names import INBOX
from sora.core.password_marker import is_marker
from sora.core.rights import NO_RIGHTS, Rights, RightsEdit
from sora.mail.account_settings import (
    UNLIMITED,
    SavedScript,
    list_missing_members,
    read_scripts,
    read_settings,
    restore_contacts,
    restore_scripts,
    restore_settings,
)
from sora.mail.append import Appender, DescribedBody
from sora.mail.batches import BATCH_OCTETS, BATCH_SIZE, is_fatal
from sora.mail.filtering.compiled_scripts import NAME_MAX
from sora.mail.importing import (
    IMPORT_ACTOR,
    UNKNOWN_SKIPS,
    LostMailbox,
    MailboxImporter,
    MessageFingerprint,
    describe_lost_mailbox,
)
from sora.mail.message_reader import split_rows
from sora.recovery.backup.repository import BackupFailed
from sora.recovery.restore.mailbox_audience import MailboxInStore, check_no_new_readers
from sora.storage.interfaces.account_parts import list_lost_parts
from sora.storage.interfaces.accounts import AccountRow, AccountStatus, CredentialKind, StoredCredentialHash
from sora.storage.interfaces.contacts import iterate_card_pages
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.grants import VisibleMailbox
from sora.storage.interfaces.mail_store import BodyReader, MailStore
from sora.storage.interfaces.model import FetchRow, FetchWant, InsertedMessage, MailboxRow, NewMailbox, NewMessage
from sora.storage.interfaces.second_factors import FactorKind

PAGE: Final = 5_000
_RECOUNTS_MAX: Final = 5
"""How often the account is read again for messages that were moved while it was read."""
_LOCATION: Final = FetchWant.BODY_REF | FetchWant.INTERNAL_DATE


@attrs.define
class AccountRestoreResult:
    """The result of restoring one account."""

    account: str
    created: bool = False
    messages: int = 0
    present: int = 0
    """Messages that the account still has."""
    suspended: bool = False
    """Whether the account came back suspended, as when it was suspended or deleted in the backup."""
    problems: list[str] = attrs.Factory(list)
    not_restored: list[str] = attrs.Factory(list)
    """The parts that an account which was created again has not got back."""


def name_mailbox(mailbox: MailboxRow) -> str:
    """Return the key of a mailbox in `KnownUids`."""
    return f"{mailbox.uid_validity} {mailbox.id}"


@attrs.frozen
class SharedPast:
    """What the live account had too. In a merge of two timelines, that does not return: it was deleted on purpose."""

    uids: Mapping[str, int]
    """The account's part of `KnownUids`."""
    deletion_times: Mapping[MessageFingerprint, float]
    """When the live account has deleted the messages that it can still restore."""
    is_exact: bool
    """Whether the source has the real ids of its mailboxes, and knows when its messages were saved."""

    def find_highest_uid(self, mailbox: MailboxRow) -> int | None:
        """Return the highest UID that both had in a mailbox of the source; None if only the source had the mailbox."""
        # Imported mailboxes may all have the same UIDVALIDITY.
        if self.is_exact:
            return self.uids.get(name_mailbox(mailbox))
        return min((uid for key, uid in self.uids.items() if key.startswith(f"{mailbox.uid_validity} ")), default=None)

    def has_message(self, mailbox: MailboxRow, row: FetchRow, fingerprint: MessageFingerprint) -> bool:
        """Return whether the live account has had a message of the source since it was saved there."""
        saved_at = row.save_date.timestamp() if row.save_date is not None and self.is_exact else 0.0
        is_deleted = self.deletion_times.get(fingerprint, -1.0) >= saved_at
        return is_deleted or row.uid <= (self.find_highest_uid(mailbox) or 0)


@attrs.frozen
class _FormerMailbox:
    """A mailbox of the backup."""

    row: MailboxRow
    present_name: str
    messages: dict[int, MessageFingerprint] = attrs.Factory(dict)
    """All its messages by UID."""
    missing: list[int] = attrs.Factory(list)
    """The UIDs of the messages that the account lacks."""


class AccountRestore:
    """Restores accounts from `source`, the database of a backup, into `target`."""

    def __init__(
        self,
        source: MailStore,
        bodies: BodyReader,
        target: MailStore,
        appender: Appender,
        describe: Callable[[Sequence[bytes]], Awaitable[list[DescribedBody]]],
        show: Callable[[str, int], None],
        *,
        skipped: int,
    ) -> None:
        """`bodies` reads bodies from the backup. `describe` parses messages in other processes.

        `skipped`: further UIDs to skip in a lost mailbox, more in each later restore of a backup.
        """
        self._skipped = skipped
        self._source = source
        self._bodies = bodies
        self._target = target
        self._appender = appender
        self._describe = describe
        self._show = show
        self.lost_body_count = 0
        """How many of the problems so far are bodies that are missing or damaged."""

    async def run_each(self, addresses: Sequence[str], *, into: str | None = None) -> list[AccountRestoreResult]:
        """Restore accounts. Among several, a refused one is a problem in its result, so that all are reported."""
        results = []
        for address in addresses:
            try:
                results.append(await self.run(address, into=into))
            except BackupFailed as error:
                if len(addresses) == 1:
                    raise
                results.append(AccountRestoreResult(address, problems=[str(error)]))
        # Only now are all restored members of lists here.
        for result in results:
            if result.created:
                account = await self._target.accounts.read_account(result.account)
                result.problems += await list_missing_members(self._target, account.id)
        return results

    async def run(self, address: str, *, into: str | None = None) -> AccountRestoreResult:
        """Restore what an account lacks. Raises `BackupFailed`, and the errors of the stores.

        `into`: an existing account that gets the mail, even if it is not the account of the backup.
        """
        try:
            former = await self._source.accounts.read_account(address)
        except NoSuchAccount:
            raise BackupFailed(f"the backup has no account {address}") from None
        result = AccountRestoreResult(former.address)
        if into is None:
            account = await self._find_or_create_account(former, result)
        else:
            account = await read_receiving_account(self._target, into)
        result.account = account.address
        if not result.created:
            await self._add_scripts_and_contacts(former, account)
        await self.restore_mail(former, account, result)
        return result

    def _make_importer(self, account: AccountRow) -> MailboxImporter:
        target = self._target
        return MailboxImporter(
            target.messages, target.mailboxes, self._appender, account=account.id, address=account.address
        )

    async def count_later_mail(self, former: AccountRow, account: AccountRow | None, past: SharedPast) -> int:
        """Return how many messages `restore_mail` would add."""
        if account is None:
            return former.messages
        mailboxes = await self._find_missing(former, account, AccountRestoreResult(former.address), past)
        return sum(len(one.missing) for one in mailboxes)

    async def restore_mail(
        self, former: AccountRow, account: AccountRow, result: AccountRestoreResult, past: SharedPast | None = None
    ) -> list[str]:
        """Add the mailboxes and messages that an account lacks, and return remarks on mail that is in another place.

        With a `past`, only later ones are added, and a mailbox with new readers has a private one beside it.
        """
        importer, remarks = self._make_importer(account), []
        mailboxes = await self._find_missing(former, account, result, past)
        deleted = await self._target.recoveries.list_former_mailboxes(account.id)
        present = (await self._target.mailboxes.read_listing(account.id)).mailboxes
        existing = {row.id for row in present}
        skipped = self._skipped + _count_skipped_uids([one.row for one in mailboxes], present)
        # A restore of everything gives all mailboxes one modseq, so the present ones show what a lost one had.
        latest_modseq = max((row.highest_modseq for row in present), default=0)
        originals = {(one.row.id, one.row.uid_validity) for one in mailboxes}
        for one in mailboxes:
            mailbox = one.row
            if past is not None and not one.missing and past.find_highest_uid(mailbox) is not None:
                continue
            try:
                # Not even the backup shows whether an inherited right was withdrawn before the loss.
                row = await importer.find_or_create_mailbox(
                    one.present_name, subscribed=mailbox.subscribed, private=True
                )
                is_original = (row.id, row.uid_validity) in originals
                # An existing mailbox keeps its purpose: as a trash it would be emptied, with the user's own mail.
                if row.id not in existing and mailbox.special_use is not None:
                    await importer.assign_special_uses({mailbox.special_use: row.name})
                if one.missing and (
                    private := await self._avoid_new_readers(former, mailbox, account, row, is_merge=past is not None)
                ):
                    remarks.append(
                        f"{row.name} has more readers than it had later, so its later mail is in {private.name}"
                    )
                    await self._restore_mailbox(importer, one, private, account, former, result, lost=None)
                    continue
                if row.uid_validity == mailbox.uid_validity:
                    was_lost = row.uid_next < mailbox.uid_next
                else:
                    # A later mailbox of this name may come from an earlier restore, and have assigned any of the UIDs.
                    was_lost = not is_original and not any(
                        gone.name == mailbox.name and gone.id != mailbox.id for gone in deleted
                    )
                modseq = max(mailbox.highest_modseq, latest_modseq)
                lost = describe_lost_mailbox(
                    mailbox.uid_validity, mailbox.uid_next, modseq, one.messages, skipped=skipped
                )
                await self._restore_mailbox(
                    importer, one, row, account, former, result, lost=lost if was_lost else None
                )
            except SoraError as error:
                if error.temporary:
                    raise
                result.problems.append(f"{mailbox.name}: {error}")
        return remarks

    async def _avoid_new_readers(
        self, former: AccountRow, mailbox: MailboxRow, account: AccountRow, row: MailboxRow, *, is_merge: bool
    ) -> MailboxRow | None:
        """Return None if `row` may get the messages of `mailbox`, else a private one. Raises `NotPermitted`."""
        target = row
        while True:
            try:
                await check_no_new_readers(
                    MailboxInStore(self._source, former, mailbox), MailboxInStore(self._target, account, target)
                )
                return None if target is row else target
            except NotPermitted:
                if not is_merge:
                    raise
            name = f"{target.name} (later)"
            target = await self._make_importer(account).find_or_create_mailbox(name, subscribed=True, private=True)

    # ------------------------------------------------------------ the account

    async def _find_or_create_account(self, former: AccountRow, result: AccountRestoreResult) -> AccountRow:
        """Return the live account. If it has to be created, it gets its former passwords, aliases and filter."""
        live = await self._target.accounts.find_account(former.permanent_id)
        if live is not None and former.address not in (live.address, *live.aliases):
            is_restorable = live.status is AccountStatus.DELETED and not live.is_purged
            if is_restorable and former.address in map(find_released_address, (live.address, *live.aliases)):
                return await self._revive_account(former, live, result)
            _check_not_deleted(live)
            raise BackupFailed(f"{former.address} is called {live.address} now: name this address with --into")
        try:
            account = await self.create_account(former, former.address)
        except AccountExists as error:
            if (found := await self._find_live_account(former)) is None:
                raise BackupFailed(str(error)) from None
            account = found
            _check_same_account(former, account)
            _check_not_deleted(account)
        await self.finish_account(former, account, result)
        return account

    async def create_account(self, former: AccountRow, address: str) -> AccountRow:
        """Create an account with a mailbox that marks it as unfinished. Raises `AccountExists`."""
        marker = _make_marker(former)
        await self._target.accounts.create(
            address,
            None,
            [marker] if address.startswith("(") else [NewMailbox(INBOX, subscribed=True), marker],
            created_at=former.created_at,
            permanent_id=former.permanent_id,
        )
        return await self._target.accounts.read_account(address)

    async def mark_unfinished(self, former: AccountRow, account: AccountRow) -> None:
        """Let `finish_account` treat an existing account as if it had just been created."""
        with suppress(MailboxExists):
            await self._target.mailboxes.create(account.id, _make_marker(former))

    async def finish_account(self, former: AccountRow, account: AccountRow, result: AccountRestoreResult) -> bool:
        """Give an unfinished account its passwords, aliases, filters and contacts. Returns False for another."""
        marker, listing = _make_marker(former), await self._target.mailboxes.read_listing(account.id)
        if all(row.name != marker.name for row in listing.mailboxes):
            return False
        result.created, result.not_restored = True, list_lost_parts(by_rebuild=False)
        login = await self._source.accounts.find_login_account(former.address)
        await self._restore_settings(former, account, login.credentials if login is not None else (), result)
        await self._add_scripts_and_contacts(former, account)
        await self._target.mailboxes.delete(account.id, marker.name, IMPORT_ACTOR)
        return True

    async def _revive_account(self, former: AccountRow, live: AccountRow, result: AccountRestoreResult) -> AccountRow:
        """Bring back an account whose deletion has freed its address. No second account can have its permanent id."""
        accounts = self._target.accounts
        with suppress(NoSuchAccount):
            _check_same_account(former, await accounts.read_account(former.address))
        # Activating the account of a user directory's person checks that the person is still there.
        is_in_directory = is_marker(await self._target.credentials.find_main_hash(live.id) or "")
        result.suspended = former.status is not AccountStatus.ACTIVE or is_in_directory
        await accounts.set_status(live.id, AccountStatus.SUSPENDED if result.suspended else AccountStatus.ACTIVE)
        return await accounts.read_account(former.address)

    async def _restore_settings(
        self,
        former: AccountRow,
        account: AccountRow,
        credentials: Sequence[StoredCredentialHash],
        result: AccountRestoreResult,
    ) -> None:
        """Give a created account what it had besides its mail. Each step can be repeated."""
        if former.status is not AccountStatus.ACTIVE or account.address != former.address:
            await self._target.accounts.set_status(account.id, AccountStatus.SUSPENDED)
            result.suspended = True
        source, target = self._source, self._target
        await self._restore_second_factors(former, account)
        # A domain with other accounts has rules of its own, which may be newer.
        is_alone = await target.accounts.count_accounts(former.address.rpartition("@")[2]) == 1
        await self._restore_denials(former, account, result)
        await restore_scripts(target, account.id, await read_scripts(source, former.id))
        settings = await read_settings(source, former)
        result.problems += await restore_settings(target, account, former.aliases, settings, sets_domain_rules=is_alone)
        if former.backend:
            await target.accounts.set_backend(account.id, former.backend)
        # Passwords come last, so that they open nothing while a suspension, a factor or a denial is still missing.
        main = next((credential for credential in credentials if credential.kind is CredentialKind.MAIN), None)
        if main is not None and await target.credentials.find_main_hash(account.id) is None:
            await target.accounts.set_password(account.id, main.hash, scram=main.scram, networks=main.networks)
        ends = {row.id: row.expires_at for row in await source.credentials.list_credentials(former.id)}
        added = {row.name for row in await target.credentials.list_credentials(account.id)}
        for credential in credentials:
            if credential.kind is not CredentialKind.MAIN and credential.name not in added:
                values = {
                    name: getattr(credential, name)
                    for name in ("hash", "scram", "kind", "name", "protocols", "networks")
                }
                new = NewCredential(**values, expires_at=ends.get(credential.id))
                await self._target.credentials.add(account.id, new, count_max=UNLIMITED)

    async def _restore_second_factors(self, former: AccountRow, account: AccountRow) -> None:
        """Copy an account's factors: the password alone must not open the copy."""
        source, target = self._source.second_factors, self._target.second_factors
        factors = await source.list_factors(former.id)
        if any(factor.kind is FactorKind.TOTP for factor in factors):
            await target.read_key(account.id, await source.read_key(former.id, b""))
        if factors:
            await target.add_factors(account.id, factors, are_first=True)

    async def _add_scripts_and_contacts(self, former: AccountRow, account: AccountRow) -> None:
        """Add missing scripts and contact cards.

        The user may have removed a script, so it stays inactive. It also gets a new name, since an inactive script runs
        if a mailbox, a setting or another script names it.
        """
        source, target = self._source, self._target
        present = {existing.name for existing in await target.scripts.list_script_rows(account.id)}
        missing = [script for script in await read_scripts(source, former.id) if script.name not in present]
        inactive = [SavedScript(_make_restored_name(script.name), script.text, active=False) for script in missing]
        await restore_scripts(target, account.id, inactive)
        books = {book.id: book.settings for book in await source.contacts.list_books(former.id)}
        pages = ([card.content for card in page] async for page in iterate_card_pages(source.contacts, former.id))
        await restore_contacts(target.contacts, account.id, books, pages)

    # ------------------------------------------------------------ rights

    async def _find_live_account(self, former: AccountRow) -> AccountRow | None:
        """Return the live account that a former one is, or else the one that has its address now."""
        with suppress(NoSuchAccount):
            accounts = self._target.accounts
            return await accounts.find_account(former.permanent_id) or await accounts.read_account(former.address)
        return None

    async def _restore_denials(self, former: AccountRow, account: AccountRow, result: AccountRestoreResult) -> None:
        """Deny a created account what was denied to it or its groups, because it has the rights of `anyone` at once."""
        shared_by_owner: dict[str, list[VisibleMailbox]] = {}
        for shared in await self._source.grants.list_shared_mailboxes(former.id, counted=False):
            shared_by_owner.setdefault(shared.owner_address, []).append(shared)
        for address, mailboxes in shared_by_owner.items():
            if not any(map(_combine_denials, mailboxes)):
                continue
            former_owner = await self._source.accounts.read_account(address)
            owner = await self._find_live_account(former_owner)
            if owner is None:
                continue
            # Imported mailboxes may all have the same UIDVALIDITY.
            by_validity: dict[int, dict[str, Rights]] = {}
            for shared in mailboxes:
                by_validity.setdefault(shared.row.uid_validity, {})[shared.row.name] = _combine_denials(shared)
            by_name = {shared.row.name: _combine_denials(shared) for shared in mailboxes}
            denials: dict[str, Rights] = {}
            listing = await self._target.mailboxes.read_listing(owner.id)
            for row in sorted(listing.mailboxes, key=lambda row: row.name):
                # A mailbox that is newer than the backup would have inherited the denial.
                inherited = denials.get(row.name.rpartition("/")[0], NO_RIGHTS)
                candidates = by_validity.get(row.uid_validity) or {row.name: by_name.get(row.name, inherited)}
                if (denied := candidates.get(row.name)) is None:
                    denied = NO_RIGHTS.union(*candidates.values())
                denials[row.name] = denied
                if not denied:
                    continue
                try:
                    await self._target.grants.change_rights(
                        row.id, account.address, RightsEdit.ADD, denied, negative=True
                    )
                except SoraError as error:
                    if error.temporary:
                        raise
                    result.problems.append(f"rights in {row.name} of {owner.address} are no longer denied: {error}")

    # ------------------------------------------------------------ messages

    async def _find_missing(
        self, former: AccountRow, account: AccountRow, result: AccountRestoreResult, past: SharedPast | None
    ) -> list[_FormerMailbox]:
        """Return the mailboxes of the backup, each with the messages that the account lacks."""
        rows, present_by_mailbox = await self._read_present(account, self._make_importer(account))
        names = {(row.id, row.uid_validity): row.name for row in rows}
        counts = {row.name: Counter(present_by_mailbox[row.id].values()) for row in rows}
        mailboxes, shared = [], set()
        former_rows = (await self._source.mailboxes.read_listing(former.id)).mailboxes
        if _is_same_account(former, account):
            # A mailbox from an earlier restore has a new id, but its former UIDVALIDITY.
            present_rows = _index_by_unique_validity(rows)
            for validity, mailbox in _index_by_unique_validity(former_rows).items():
                if validity in present_rows:
                    names[mailbox.id, validity] = present_rows[validity].name
        for mailbox in former_rows:
            one = _FormerMailbox(mailbox, names.get((mailbox.id, mailbox.uid_validity), mailbox.name))
            async for row in self._read_rows(former, mailbox):
                if (fingerprint := _make_fingerprint(row)) is None:
                    result.problems.append(f"{mailbox.name}, UID {row.uid}: the backup has no body for it")
                else:
                    one.messages[row.uid] = fingerprint
                    if past is not None and past.has_message(mailbox, row, fingerprint):
                        shared.add((mailbox.id, row.uid))
            one.missing[:] = _subtract_present(one, one.messages, counts.get(one.present_name, Counter()))
            mailboxes.append(one)
        # The remaining messages were moved or copied to these mailboxes after the backup.
        moved = Counter(fingerprint for count in counts.values() for fingerprint in count.elements())
        for one in mailboxes:
            one.missing[:] = _subtract_present(one, one.missing, moved)
            result.present += len(one.messages) - len(one.missing)
            one.missing[:] = [uid for uid in one.missing if (one.row.id, uid) not in shared]
        return mailboxes

    async def _read_present(
        self, account: AccountRow, importer: MailboxImporter
    ) -> tuple[Sequence[MailboxRow], dict[MailboxId, dict[int, MessageFingerprint]]]:
        """Return the live mailboxes, and their messages by UID."""
        present: dict[MailboxId, dict[int, MessageFingerprint]] = {}
        read_up_to: dict[MailboxId, int] = {}
        # A message can move from a mailbox that is not read yet into one that is.
        for _ in range(_RECOUNTS_MAX):
            rows = (await self._target.mailboxes.read_listing(account.id)).mailboxes
            grown = [row for row in rows if read_up_to.get(row.id) != row.uid_next]
            if not grown:
                break
            for row in grown:
                found = await importer.find_present_messages(row, uid_from=read_up_to.get(row.id, 1), traced=True)
                present.setdefault(row.id, {}).update((uid, mark) for mark, uids in found.items() for uid in uids)
                read_up_to[row.id] = row.uid_next
        return rows, present

    async def _read_rows(self, former: AccountRow, mailbox: MailboxRow) -> AsyncIterator[FetchRow]:
        """Yield the references and dates of a mailbox's messages in the backup, without their content."""
        opened = await self._source.mailboxes.open(former.id, mailbox.name, claim_recent=False)
        uids = opened.columns.uids
        for start in range(0, len(uids), PAGE):
            for row in await self._source.messages.fetch(
                mailbox.id, uids[start : start + PAGE], _LOCATION | FetchWant.SAVE_DATE
            ):
                yield row

    async def _restore_mailbox(
        self,
        importer: MailboxImporter,
        source: _FormerMailbox,
        row: MailboxRow,
        account: AccountRow,
        former: AccountRow,
        result: AccountRestoreResult,
        *,
        lost: LostMailbox | None,
    ) -> None:
        """Restore the missing messages of a mailbox into `row`. With `lost` it may get the former UIDVALIDITY."""
        mailbox, missing = source.row, source.missing
        keeps_uids = lost is not None and await importer.begin_recovery(row, lost)
        opened = await self._source.mailboxes.open(former.id, mailbox.name, claim_recent=False)
        flags = dict(zip(opened.columns.uids, opened.columns.flags, strict=True))
        unique_ids = (
            await self._source.messages.read_foreign_unique_ids(mailbox.id) if mailbox.has_foreign_unique_ids else {}
        )
        for start in range(0, len(missing), BATCH_SIZE):
            uids = missing[start : start + BATCH_SIZE]
            for rows in split_rows(await self._source.messages.fetch(mailbox.id, uids, _LOCATION), BATCH_OCTETS):
                messages = await self._read_messages(account, row, rows, result)
                for message, backup_row in messages:
                    # The next EXPUNGE would remove again what the last one has removed.
                    message.flags = flags.get(backup_row.uid, 0) & ~(0 if keeps_uids else DELETED)
                    message.keywords = opened.columns.keywords.get(backup_row.uid, ())
                    message.uid = backup_row.uid if keeps_uids else None
                await self._insert(importer, row, messages, unique_ids, result)
                self._show("messages", result.messages)
        if lost is not None and keeps_uids:
            await importer.finish_recovery(row, lost)

    async def _read_messages(
        self, account: AccountRow, mailbox: MailboxRow, rows: Sequence[FetchRow], result: AccountRestoreResult
    ) -> list[tuple[NewMessage, FetchRow]]:
        """Return messages that are ready to be inserted. Messages that the backup lacks are added to the problems."""
        bodies = await self._bodies.read_bodies([row.ref for row in rows if row.ref is not None])
        readable: list[tuple[FetchRow, bytes]] = []
        for row in rows:
            body = bodies[row.ref.id] if row.ref is not None else None
            if isinstance(body, bytes):
                readable.append((row, body))
            else:
                result.problems.append(f"{mailbox.name}, UID {row.uid}: {body}")
                self.lost_body_count += isinstance(body, BodyMissing | Corrupt)
        described = await self._describe([body for _, body in readable]) if readable else []
        scope = self._appender.find_dedup_scope(account.id, account.address)
        messages = []
        for (row, _), examined in zip(readable, described, strict=True):
            new_body = await self._appender.place_body(examined, scope)
            messages.append(
                (NewMessage(mailbox.id, new_body, trace=row.trace or b"", internal_date=row.internal_date), row)
            )
        return messages

    async def _insert(
        self,
        importer: MailboxImporter,
        mailbox: MailboxRow,
        messages: Sequence[tuple[NewMessage, FetchRow]],
        unique_ids: Mapping[int, str],
        result: AccountRestoreResult,
    ) -> None:
        outcomes = await importer.insert_messages([(message, unique_ids.get(row.uid)) for message, row in messages])
        for (_, row), outcome in zip(messages, outcomes, strict=True):
            if isinstance(outcome, InsertedMessage):
                result.messages += 1
            elif is_fatal(outcome):
                raise outcome
            else:
                result.problems.append(f"{mailbox.name}, UID {row.uid}: {outcome}")


async def read_receiving_account(store: MailStore, address: str) -> AccountRow:
    """Return the account that `--into` names. Raises `BackupFailed` if it is missing or deleted."""
    try:
        account = await store.accounts.read_account(address)
    except NoSuchAccount:
        raise BackupFailed(f"--into needs an existing account, and no account has the address {address}") from None
    _check_not_deleted(account)
    return account


def _make_marker(former: AccountRow) -> NewMailbox:
    digest = hashlib.sha256(f"{former.id} {former.created_at.timestamp()}".encode()).hexdigest()
    return NewMailbox(f"Unfinished restore {digest[:12]}")


def _is_same_account(former: AccountRow, account: AccountRow) -> bool:
    """Compare the permanent ids, which unlike addresses and row numbers survive renaming and restoring."""
    return account.permanent_id == former.permanent_id


def _check_same_account(former: AccountRow, account: AccountRow) -> None:
    """Raise `BackupFailed` if an address has been given to another account, and so perhaps to another person."""
    if _is_same_account(former, account):
        return
    state = "belongs to another account" if account.address == former.address else f"is an alias of {account.address}"
    raise BackupFailed(
        f"{former.address} {state} now, whose user may be another person: remove the address there, "
        "or name the account that shall get the mail with --into"
    )


def _check_not_deleted(account: AccountRow) -> None:
    """Raise `BackupFailed` if an account is deleted."""
    if account.status is AccountStatus.DELETED:
        raise BackupFailed(
            f"{account.address} is deleted, but still complete here: sora-admin accounts restore --email "
            f"{account.address} brings it back; after `accounts delete --purge`, wait for the next clean-up"
        )


def _make_restored_name(name: str) -> str:
    """Return the name for a script in an existing account. A shortened name gets a hash, so that it stays unique."""
    restored = f"{name} (restored)"
    if len(restored.encode()) <= NAME_MAX:
        return restored
    suffix = f" {hashlib.sha256(name.encode()).hexdigest()[:8]} (restored)"
    return name.encode()[: NAME_MAX - len(suffix)].decode(errors="ignore") + suffix


def _count_skipped_uids(former: Sequence[MailboxRow], present: Sequence[MailboxRow]) -> int:
    """Return how many UIDs a mailbox may have skipped since the backup, in crashes, fail-overs and restores.

    All mailboxes skip alike, so INBOX shows it, unless that was lost too.
    """
    before = {(row.name, row.uid_validity): row.uid_next for row in former}
    for row in present:
        if row.name == INBOX and (INBOX, row.uid_validity) in before:
            return max(row.uid_next - before[INBOX, row.uid_validity], 0)
    return UNKNOWN_SKIPS


def _index_by_unique_validity(rows: Sequence[MailboxRow]) -> dict[int, MailboxRow]:
    """Return mailboxes by UIDVALIDITY, without those that share it, as imported ones may."""
    counts = Counter(row.uid_validity for row in rows)
    return {row.uid_validity: row for row in rows if counts[row.uid_validity] == 1}


def _subtract_present(mailbox: _FormerMailbox, uids: Iterable[int], present: Counter[MessageFingerprint]) -> list[int]:
    """Return the UIDs for which `present` has no message. Each of its messages is used up by one UID."""
    missing = []
    for uid in uids:
        if present[mailbox.messages[uid]] > 0:
            present[mailbox.messages[uid]] -= 1
        else:
            missing.append(uid)
    return missing


def _combine_denials(mailbox: VisibleMailbox) -> Rights:
    """Return all rights that are denied to the reader of a mailbox."""
    return NO_RIGHTS.union(*(grant.rights for grant in mailbox.grants if grant.negative))


def _make_fingerprint(row: FetchRow) -> MessageFingerprint | None:
    if row.ref is None or row.internal_date is None:
        return None
    return row.ref.hash, int(row.internal_date.timestamp())
