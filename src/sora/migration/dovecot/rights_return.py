"""Gives Dovecot the rights that an account has here, when its user moves back.

An export writes them into a Maildir. But `doveadm backup` ends no right when it restores a copy of that Maildir, so
`doveadm acl` repeats the changes that were made here. Each call lengthens the pause, so other rights are left alone.
"""

from collections.abc import Collection

import attrs

from sora.core.ids import AccountId, MailboxId
from sora.mail.account_report import AccountReport
from sora.migration.bulk_run import BulkRun
from sora.migration.dovecot.doveadm import DoveadmLacksCommand
from sora.migration.dovecot.survey import DovecotSurvey
from sora.migration.maildir import acl_file
from sora.migration.maildir.import_rights import (
    RightsByKey,
    find_grantee,
    format_right_settings,
    make_right_key,
    parse_right_mailbox,
    read_local_rights,
)
from sora.migration.maildir.move_record import find_move_record
from sora.migration.safe_files import PathUnreadable
from sora.migration.settings_merge import ImportedSetting, SettingsMerge
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.grants import GROUP_PREFIX


@attrs.frozen
class RightsReturn:
    """The rights in the mailboxes of one account that moves back."""

    run: BulkRun
    survey: DovecotSurvey
    account: AccountRow

    @property
    def _domain(self) -> str:
        return self.account.address.rpartition("@")[2]

    async def find_user_names(self) -> dict[str, str]:
        """Return the names by which Dovecot knows the users who have rights, by their addresses here."""
        store, names = self.run.storage.store, {}
        shares = await store.grants.list_shares(self.account.id)
        for principal in {share.principal for listed in shares.values() for share in listed}:
            if principal.account is not None:
                move = find_move_record(await store.import_progress.read_heads(principal.account))
                name = principal.identifier if move is None else move.user
                names[principal.identifier] = (
                    name.removesuffix(f"@{self._domain}") if self.survey.has_short_names else name
                )
        return names

    async def repeat_changes(self, merge: SettingsMerge, report: AccountReport) -> None:
        """Repeat in Dovecot what has changed here since the last import. Raises `PathUnreadable`."""
        store, kind, survey = self.run.storage.store, ImportedSetting.RIGHT, self.survey
        here = await read_local_rights(store, self.account.id)
        settings = format_right_settings(here)
        keys = {*settings, *merge.get_recorded_keys(kind)}
        changed = {key for key in keys if not merge.is_recorded(kind, key, settings.get(key))}
        mailboxes = set(map(parse_right_mailbox, changed))
        listing = await store.mailboxes.read_listing(self.account.id)
        rows = [row for row in listing.mailboxes if row.id in mailboxes or not merge.has_record(kind)]
        if not rows:
            return
        names = await self.run.threads.run(survey.find_foreign_names, [row.name for row in rows])
        for row, name in zip(rows, names, strict=True):
            try:
                await self._change_mailbox(row.id, name, here, changed if merge.has_record(kind) else None)
            except DoveadmLacksCommand:
                if row.id in mailboxes:
                    report.add_remark(
                        row.name, "its changed rights stay behind, because `doveadm` lacks the plugin acl"
                    )
            except PathUnreadable as error:
                report.add_problem(row.name, f"its rights cannot be changed in Dovecot: {error}")

    async def _change_mailbox(
        self, mailbox: MailboxId, name: str, here: RightsByKey, changed: Collection[str] | None
    ) -> None:
        """Replace the entries of the grantees with `changed` keys. None: it is not known which have changed."""
        store, dovecot, user = self.run.storage.store, self.survey.dovecot, self.survey.user

        def has_changed(grantee: AccountId | str) -> bool:
            keys = (make_right_key(mailbox, grantee, negative=negative) for negative in (False, True))
            return changed is None or any(key in changed for key in keys)

        rights: dict[str, list[str]] = {}
        group_names: dict[AccountId | str, str] = {}
        for written in await self.run.threads.run(dovecot.list_grantees, user, name):
            for line in acl_file.parse_acl(f"{written} l".encode(errors="replace"), self._domain)[0]:
                if has_changed(grantee := await find_grantee(store, line.identifier)):
                    rights[written] = []
                    if line.identifier.startswith(GROUP_PREFIX):
                        group_names[grantee] = written
        user_names = await self.find_user_names()
        for line in [line for key, line in here.items() if parse_right_mailbox(key) == mailbox]:
            if has_changed(grantee := await find_grantee(store, line.identifier)):
                usual = acl_file.format_grantee(user_names.get(line.identifier, line.identifier))
                rights.setdefault(group_names.get(grantee, usual), []).extend(acl_file.format_right_names(line))
        for written, words in rights.items():
            await self.run.threads.run(dovecot.set_rights, user, name, written, words)
