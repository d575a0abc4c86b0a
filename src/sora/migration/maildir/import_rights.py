"""Makes the imported rights in an account's mailboxes follow the access control lists of a Maildir."""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final

import attrs

from sora.core.errors import NoSuchAccount
from sora.core.ids import AccountId, MailboxId
from sora.core.rights import NO_RIGHTS, RightsEdit, format_rights
from sora.mail.account_report import AccountReport
from sora.migration.maildir.acl_file import AclFileLine, withhold_rights
from sora.migration.settings_merge import ImportedSetting, SettingsMerge
from sora.storage.interfaces.grants import ANYONE, GROUP_PREFIX
from sora.storage.interfaces.mail_store import MailStore

NOTED_RIGHTS_TEXT: Final = "the rights that the notes name"
RightsByKey = dict[str, AclFileLine]
"""Entries by the keys of their settings. A key names an account by its id, because the source may use an alias."""


def _make_key(mailbox: MailboxId, grantee: AccountId | str, line: AclFileLine) -> str:
    return f"{mailbox} {'-' if line.negative else '+'}{grantee}"


def _parse_mailbox(key: str) -> MailboxId:
    return MailboxId(int(key.partition(" ")[0]))


def format_right_settings(entries: RightsByKey) -> dict[str, str]:
    """Return the settings of the kind `RIGHT`."""
    return {key: format_rights(line.rights) for key, line in entries.items() if line.rights}


async def read_local_rights(store: MailStore, account: AccountId) -> RightsByKey:
    """Return the rights that others have in the mailboxes of an account."""
    entries = {}
    for mailbox, shares in (await store.grants.list_shares(account)).items():
        for share in shares:
            line = AclFileLine(share.principal.identifier, share.grant.rights, share.grant.negative)
            entries[_make_key(mailbox, share.principal.account or line.identifier, line)] = line
    return entries


@attrs.frozen
class RightsImport:
    """The import of the rights in one account."""

    merge: SettingsMerge
    report: AccountReport
    names: Mapping[MailboxId, str]
    """The account's mailboxes."""

    async def import_rights(
        self,
        lists: Mapping[MailboxId, Sequence[AclFileLine]],
        *,
        is_answered: Callable[[MailboxId], bool],
        used_here: Collection[MailboxId],
    ) -> None:
        """Import the source's lists. `used_here` are the mailboxes in which users may have changed rights here."""
        merge = self.merge
        lists = {mailbox: await self._replace_unknown_denials(mailbox, lines) for mailbox, lines in lists.items()}
        source, here = await self._identify_entries(lists), await read_local_rights(merge.store, merge.account)
        entries, wanted, actual = source | here, format_right_settings(source), format_right_settings(here)
        if merge.has_unrecorded_runs:
            imported = {key: actual[key] for key in actual.keys() & wanted.keys()}
            imported |= {key: value for key, value in wanted.items() if _parse_mailbox(key) in used_here}
            merge.assume_imported(ImportedSetting.RIGHT, imported, doubtful=actual)

        async def change_rights(key: str) -> None:
            line, rights = entries[key], source[key].rights if key in source else NO_RIGHTS
            await merge.store.grants.change_rights(
                _parse_mailbox(key), line.identifier, RightsEdit.REPLACE, rights, negative=line.negative
            )

        outcome = await merge.merge_settings(
            ImportedSetting.RIGHT,
            wanted,
            actual,
            change_rights,
            is_answered=lambda key: is_answered(_parse_mailbox(key)),
        )
        remarks = {key: f"has no rights here: {error}" for key, error in outcome.refused.items()}
        doubtful = {
            key
            for key in actual.keys() - outcome.changed
            if (key in outcome.spared or _parse_mailbox(key) in lists)
            and actual[key] != wanted.get(key)
            and merge.is_doubtful(ImportedSetting.RIGHT, key, actual[key])
        }
        for key in sorted(doubtful.union(outcome.spared)):
            remarks[key] = f"has other rights here ({actual.get(key, 'none')}) than there ({wanted.get(key, 'none')})"
        for key, text in remarks.items():
            grantee = "-" * entries[key].negative + entries[key].identifier
            mailbox = self.names.get(_parse_mailbox(key), "a new mailbox")
            if key in doubtful:
                merge.report_doubtful(self.report, mailbox, f"{grantee} {text}", "acl revoke")
            else:
                self.report.add_remark(mailbox, f"{grantee} {text}")
        if remarks.keys() & wanted.keys():
            self.report.open_balance().add_exception(NOTED_RIGHTS_TEXT)

    async def _replace_unknown_denials(self, mailbox: MailboxId, lines: Sequence[AclFileLine]) -> Sequence[AclFileLine]:
        """Return a list that grants no one what it denies to a group which does not exist here."""
        grants = self.merge.store.grants
        for denial in [line for line in lines if line.negative and line.identifier.startswith(GROUP_PREFIX)]:
            try:
                await grants.read_group_id(await grants.resolve_alias_domain(denial.identifier))
            except NoSuchAccount:
                lines = withhold_rights(lines, denial.rights)
                text = f"no one gets the rights {format_rights(denial.rights)} until {denial.identifier} exists here"
                self.report.add_remark(self.names[mailbox], text)
        return lines

    async def _identify_entries(self, lists: Mapping[MailboxId, Sequence[AclFileLine]]) -> RightsByKey:
        identifiers = {line.identifier for lines in lists.values() for line in lines}
        grantees = {identifier: await self._find_grantee(identifier) for identifier in identifiers}
        return {
            _make_key(mailbox, grantees[line.identifier], line): line
            for mailbox, lines in lists.items()
            for line in lines
            if grantees[line.identifier] != self.merge.account
        }

    async def _find_grantee(self, identifier: str) -> AccountId | str:
        if identifier == ANYONE:
            return identifier
        identifier = await self.merge.store.grants.resolve_alias_domain(identifier)
        if not identifier.startswith(GROUP_PREFIX):
            with suppress(NoSuchAccount):
                return (await self.merge.store.accounts.read_account(identifier)).id
        return identifier
