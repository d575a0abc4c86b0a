"""Finds the rights that Dovecot's configuration denies. Only each mailbox's own list is copied."""

from collections.abc import Iterable
from typing import Final

from sora.core.mailbox.rights import ALL_RIGHTS, NO_RIGHTS, Rights, format_rights
from sora.migration.bulk_run import BulkRun
from sora.migration.dovecot.doveadm import DoveadmLacksCommand, DoveadmLacksMailbox
from sora.migration.dovecot.survey import DovecotSurvey
from sora.migration.maildir import acl_file
from sora.migration.maildir.acl_file import AclFileLine
from sora.migration.maildir.import_rights import find_grantee, parse_right_mailbox, read_local_rights
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.grants import ANYONE, GROUP_PREFIX

_GAIN_TEXT: Final = (
    "Dovecot's configuration denies {identifier} the rights {rights} in {mailbox}, which sora would give: "
    "end them with `sora-admin acl revoke`"
)


async def find_lost_denials(run: BulkRun, survey: DovecotSurvey, account: AccountRow) -> list[str]:
    """Return a text for each right here that Dovecot's configuration takes away. Raises `PathUnreadable`."""
    store, domain, texts = run.storage.store, account.address.rpartition("@")[2], []
    here = await read_local_rights(store, account.id)
    has_server_rights = await run.threads.run(survey.has_server_rights)
    if not (here and has_server_rights):
        return []
    for row in (await store.mailboxes.read_listing(account.id, counted=False)).mailboxes:
        if not (lines := [line for key, line in here.items() if parse_right_mailbox(key) == row.id]):
            continue
        [name] = await run.threads.run(survey.find_foreign_names, [row.name])
        try:
            entries = await run.threads.run(survey.dovecot.list_rights, survey.user, name)
        except DoveadmLacksCommand, DoveadmLacksMailbox:
            continue
        for entry in entries:
            for denial in _list_denials(entry.grantee, entry.rights, domain, is_global=entry.is_global):
                grantee = await find_grantee(store, denial.identifier)
                own = [line for line in lines if await find_grantee(store, line.identifier) == grantee]
                if gained := _find_granted(denial, own, lines) & denial.rights:
                    rights = format_rights(gained)
                    texts.append(_GAIN_TEXT.format(identifier=denial.identifier, rights=rights, mailbox=row.name))
    return texts


def _list_denials(grantee: str, words: Iterable[str], domain: str, *, is_global: bool) -> list[AclFileLine]:
    """Return the rights that an entry takes away. A global entry replaces the mailbox's, and so denies all others."""
    words = list(words)
    denied = " ".join(word[1:] for word in words if word.startswith("-"))
    granted = " ".join(word for word in words if not word.startswith("-"))
    text = f"-{grantee} :{denied}\n" + f"{grantee} :{granted}\n" * (is_global and bool(granted or not denied))
    return [
        line if line.negative else AclFileLine(line.identifier, ALL_RIGHTS - line.rights, negative=False)
        for line in acl_file.parse_acl(text.encode(errors="replace"), domain)[0]
    ]


def _find_granted(denial: AclFileLine, own: list[AclFileLine], lines: list[AclFileLine]) -> Rights:
    """Return the rights here of those whom a denial may concern. `own` are the lines that name the same grantee."""
    is_group = denial.identifier.startswith(GROUP_PREFIX)
    if denial.identifier == ANYONE or (is_group and denial.negative):
        concerned = lines
    else:
        concerned = own + [line for line in lines if line.identifier == ANYONE]
    granted = NO_RIGHTS.union(*(line.rights for line in concerned if not line.negative))
    return granted.difference(*(line.rights for line in own if line.negative))
