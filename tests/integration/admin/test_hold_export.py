"""What an auditor gets: the export of an account on hold, and an audit trail that follows a person."""

import json
from datetime import UTC, datetime
from pathlib import Path

from sora.storage.interfaces.audit_trail import AuditEvent, AuditQuery
from sora.storage.interfaces.identities import IdentitySettings, make_address_id
from sora.storage.interfaces.model import Actor, NewMailbox
from tests.contract.mail import new_message
from tests.integration.admin.admin_case import USER
from tests.integration.admin.dovecot_maildir import mail
from tests.integration.admin.maildir_case import MaildirCase
from tests.support.long import long_test

NOBODY = Actor(None, "", "", "")
MARRIED = "married@" + USER.partition("@")[2]


def count_files(path: Path) -> dict[str, int]:
    counts = {str(folder.parent.relative_to(path)): len(list(folder.iterdir())) for folder in path.rglob("cur")}
    return {name: count for name, count in counts.items() if count}


class HoldExportTests(MaildirCase):
    async def export(self, *options: str) -> dict[str, int]:
        path = self.folder / "export"
        report = json.loads(
            await self.admin(
                "export-maildir", "--email", USER, "--path", str(path), "--json", "--with-held-mail", *options
            )
        )
        self.assertEqual(report["problems"], [])
        self.written = report["messages"]
        return count_files(path)

    @long_test
    async def test_export_has_deleted_mail_only_during_a_hold_and_is_in_the_audit_trail(self) -> None:
        inbox, work = await self.row(), await self.store.mailboxes.create(self.account, NewMailbox("Work"))
        await self.store.messages.insert([new_message(inbox.id, mail(f"Number {n}"), flags=1) for n in range(42)])
        await self.store.messages.move(inbox.id, [1], work.id, NOBODY)
        await self.store.messages.remove(inbox.id, list(range(3, 43)), NOBODY)
        await self.store.mailboxes.delete(self.account, "Work", NOBODY)
        self.assertEqual(await self.export(), {".": 1})

        await self.store.recoveries.set_hold(self.account, "case 1")
        await self.store.outbox.keep_for_hold(self.account, new_message(inbox.id, mail("Discarded")).body, b"A: b\r\n")
        held = {".Deleted on hold.INBOX": 40, ".Deleted on hold.Work": 1, ".Deleted on hold.Not stored": 1}
        self.assertEqual(await self.export(), {".": 1, **held})
        (kept,) = (self.folder / "export/.Deleted on hold.Not stored/cur").iterdir()
        self.assertEqual(kept.read_bytes().replace(b"\r", b""), (b"A: b\r\n" + mail("Discarded")).replace(b"\r", b""))
        self.assertEqual((await self.export("--delete"), self.written), ({".": 1, **held}, 0))

        events = await self.store.audit_trail.list_events(AuditQuery(email=USER, action="export"), limit=10)
        self.assertEqual([event.detail for event in events], [f"path={self.folder.absolute() / 'export'}"] * 3)

    async def test_new_primary_address_keeps_the_signature_and_the_earlier_audit_events(self) -> None:
        store, settings = self.store, IdentitySettings(name="Ann", text_signature='Ann, "Sales"')
        await store.identities.set_identity(self.account, make_address_id(USER), settings)
        event = AuditEvent(at=datetime.now(UTC), action="earlier", who="root", protocol="admin", email=USER)
        await store.audit_trail.write_events([event])
        for address, own_name in ((MARRIED, None), ("named." + USER, "Ann Stone")):
            await store.accounts.add_alias(self.account, address)
            if own_name:
                await store.identities.set_identity(
                    self.account, make_address_id(address), IdentitySettings(name=own_name)
                )
            await store.accounts.make_primary(self.account, address)
            primary = (await store.identities.list_identities(self.account))[0]
            self.assertEqual(primary.settings, IdentitySettings(name=own_name or "Ann", text_signature='Ann, "Sales"'))
        await store.accounts.remove_alias(self.account, USER)
        events = await store.audit_trail.list_events(AuditQuery(email=MARRIED, action="earlier"), limit=10)
        self.assertEqual([event.email for event in events], [USER])
