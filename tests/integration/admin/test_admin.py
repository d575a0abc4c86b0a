"""Tests of `sora-admin` as a separate process, with PostgreSQL and a directory of bodies."""

import json
import os
import time

from twisted.internet.defer import Deferred

from sora.auth.build import make_authenticator
from sora.config.auth import AuthSection
from sora.core.errors import AuthenticationFailed
from sora.core.mailbox.quota import QuotaLimits
from sora.storage.disk.object_store import DirectoryObjectStore
from tests.contract.mail import new_message
from tests.integration.admin.admin_case import USER, AdminCase
from tests.support.long import long_test


class AdminTests(AdminCase):
    """The commands against PostgreSQL."""

    async def test_configuration_can_be_checked_before_the_first_start(self) -> None:
        text = self.config.read_text().replace('[storage]\nobjects = "objects"\n', "")
        self.config.write_text(text)
        self.assertIn("its stores can be reached", await self.admin("config", "check", "--connect"))

    # Covers A3 of docs/develop/test-cases.md.
    async def test_cli_can_manage_an_account_from_creation_to_deletion(self) -> None:
        self.assertEqual(
            await self.admin("accounts", "create", "--email", USER, "--password", "pass"), f"created {USER}\n"
        )
        await self.admin("accounts", "create", "--email", USER, "--password", "pass", code=1)
        signing = make_authenticator(AuthSection(bcrypt_cost=10), self.store.accounts, _reactor())
        signing.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(signing.stop()))
        how = {"mechanism": "PLAIN", "protocol": "imap", "peer": ""}
        for _ in range(2):
            self.assertEqual((await signing.sign_in(USER, "pass", **how)).address, USER)
        # A3: this process must not accept the cached old password after another process has changed it.
        await self.admin("accounts", "update", "--email", USER, "--password", "newpass")
        with self.assertRaises(AuthenticationFailed):
            await signing.sign_in(USER, "pass", **how)
        await signing.sign_in(USER, "newpass", **how)
        row = json.loads(await self.admin("accounts", "list", "--json"))
        self.assertEqual((row["address"], row["status"], row["mailboxes"]), (USER, "active", 6))
        await self.admin("accounts", "delete", "--email", USER, "--yes")
        with self.assertRaises(AuthenticationFailed):
            await signing.sign_in(USER, "newpass", **how)

    @long_test
    async def test_admin_command_delivers_a_message_from_a_file(self) -> None:
        await self.admin("accounts", "create", "--email", USER, "--password", "pass")
        file = self.folder / "message.eml"
        file.write_text("Subject: by hand\n\nIt works.\n")
        self.assertEqual(await self.admin("deliver", "--to", USER, str(file)), f"{USER}: stored\n")
        self.assertIn("1 messages", await self.admin("accounts", "list"))

    @long_test
    async def test_admin_command_ignores_secrets_it_does_not_use(self) -> None:
        text = self.config.read_text().partition("[storage]")[0]
        self.config.write_text(
            f'{text}[s3]\nendpoint = "https://127.0.0.1:1"\nbucket = "mail"\naccess_key = "key"\n'
            'secret_key = "env:SORA_TEST_MISSING"\n[relay]\nauth_token = "file:/no/such"\n'
        )
        await self.admin("accounts", "create", "--email", USER, "--password", "pass")
        self.assertIn(USER, await self.admin("accounts", "list"))
        await self.admin("check", code=2)
        await self.admin("config", "check", code=2)

    # Covers D14 of docs/develop/test-cases.md.
    @long_test
    async def test_storage_check_reports_a_wrong_message_count_and_an_orphaned_object(self) -> None:
        await self.admin("accounts", "create", "--email", USER, "--password", "pass")
        self.assertIn("nothing is wrong", await self.admin("check"))
        self.sql("UPDATE mailboxes SET messages = 3 WHERE name = 'INBOX'")
        objects = DirectoryObjectStore(self.objects, reactor=_reactor())
        await objects.put("domain/example.com/orphan", b"nobody's")
        await objects.close()
        long_ago = time.time() - 2 * 86_400
        for file in self.objects.rglob("*orphan*"):
            os.utime(file, (long_ago, long_ago))
        *found, summary = [json.loads(line) for line in (await self.admin("check", "--json", code=1)).splitlines()]
        self.assertEqual(summary["findings"], len(found))
        self.assertIn(("object-orphan", "domain/example.com/orphan"), {(one["kind"], one["where"]) for one in found})
        self.assertTrue(any("mailbox" in one["where"] for one in found), found)

    # Covers D14 of docs/develop/test-cases.md.
    @long_test
    async def test_storage_repair_fixes_everything_except_lost_bodies(self) -> None:
        await self.admin("accounts", "create", "--email", USER, "--password", "pass")
        (account,) = await self.store.accounts.list_accounts()
        inbox = (await self.store.mailboxes.find(account.id, "INBOX")).id
        await self.store.messages.insert([new_message(inbox) for _ in range(3)])
        objects = DirectoryObjectStore(self.objects, reactor=_reactor())
        uploads = sorted(await self.store.bodies.claim_uploads(3, 60.0), key=lambda upload: upload.ref.id)
        bodies = [upload.ref.id for upload in uploads]
        await objects.put(uploads[0].ref.object_key, uploads[0].data)
        await objects.close()
        # One body has its object, one is lost, one is staged but marked as stored; the counters are wrong.
        self.sql("DELETE FROM staged_bodies WHERE body_id <> (SELECT max(body_id) FROM staged_bodies)")
        self.sql("UPDATE bodies SET stored = true WHERE id = (SELECT max(id) FROM bodies)")
        self.sql("UPDATE mailboxes SET messages = 7, uid_next = 1 WHERE name = 'INBOX'")
        await self.admin("check", "--repair", code=1)
        *found, summary = [json.loads(line) for line in (await self.admin("check", "--json", code=1)).splitlines()]
        self.assertEqual([(one["kind"], one["ids"]) for one in found], [("body-without-bytes", [bodies[1]])])
        self.assertEqual(summary["repaired"], 0)
        self.assertEqual(
            self.sql("SELECT id, stored FROM bodies ORDER BY id"), list(zip(bodies, (True, False, False), strict=True))
        )
        self.assertEqual(self.sql("SELECT body_id FROM staged_bodies"), [(bodies[2],)])

    @long_test
    async def test_admin_command_refuses_to_downgrade_the_database_schema(self) -> None:
        version = json.loads(await self.admin("migrate", "version", "--json"))["version"]
        await self.admin("migrate", "force", str(version))
        await self.admin("migrate", "force", "1", code=1)
        await self.admin("migrate", "down", code=1)
        self.assertEqual(json.loads(await self.admin("migrate", "version", "--json"))["version"], version)

    async def test_admin_command_exits_with_tempfail_if_the_database_is_unreachable(self) -> None:
        self.config.write_text('[database]\nhosts = ["127.0.0.1"]\nport = 1\nconnect_timeout = "1s"\n')
        self.assertEqual(await self.admin("accounts", "list", code=75), "")

    @long_test
    async def test_cli_can_set_and_show_and_clear_quotas(self) -> None:
        await self.admin("accounts", "create", "--email", USER, "--password", "pass", "--quota", "64kb")
        out = await self.admin("quota", "show", "--email", USER)
        self.assertIn("storage:    0 bytes of 64kb", out)
        await self.admin("quota", "set", "--email", USER, "--messages", "2", "--storage", "none")
        usage = json.loads(await self.admin("quota", "show", "--email", USER, "--json"))
        self.assertEqual(usage["limits"], {"storage": None, "messages": 2, "mailboxes": None})
        await self.admin("accounts", "update", "--email", USER, "--quota", "1gb")
        account = (await self.store.accounts.read_account(USER)).id
        self.assertEqual(
            (await self.store.quotas.read_account_usage(account)).limits, QuotaLimits(storage=2**30, messages=2)
        )
        await self.admin("quota", "clear", "--email", USER)
        self.assertFalse((await self.store.quotas.read_account_usage(account)).limits)
        await self.admin("quota", "set", "--domain", "example.com", "--storage", "10gb")
        self.assertIn("of 10gb", await self.admin("quota", "show", "--domain", "example.com"))
        await self.admin("quota", "show", code=2)
        await self.admin("quota", "set", "--email", USER, "--storage", "much", code=2)

    @long_test
    async def test_cli_can_grant_and_revoke_mailbox_rights_for_accounts_and_groups(self) -> None:
        for user in (USER, "other@example.com"):
            await self.admin("accounts", "create", "--email", user, "--password", "pass")
        await self.admin("groups", "create", "--group", "$sales@example.com")
        await self.admin("groups", "add", "--group", "sales@example.com", "--email", "other@example.com")
        self.assertEqual((await self.admin("groups", "list")).split(), ["$sales@example.com", "other@example.com"])
        which = ("--email", USER, "--mailbox", "Archive")
        await self.admin("acl", "grant", *which, "--identifier", "$sales@example.com", "--rights", "lrs")
        await self.admin("acl", "grant", *which, "--identifier", "nobody@example.com", "--rights", "lrs", code=1)
        await self.admin("acl", "grant", *which, "--identifier", "anyone", "--rights", "lq", code=2)
        self.assertEqual((await self.admin("acl", "list", *which)).split(), ["$sales@example.com", "lrs"])
        other = (await self.store.accounts.read_account("other@example.com")).id
        self.assertEqual(
            (await self.store.grants.find_shared_mailbox(other, "user", "Archive")).rights, frozenset("lrs")
        )
        await self.admin("acl", "revoke", *which, "--identifier", "$sales@example.com")
        self.assertEqual(await self.admin("acl", "list", *which), "")
        place = ("--domain", "example.com", "--mailbox", "Sales")
        await self.admin("shared", "create", *place, "--email", USER, "--rights", "lra")
        self.assertIn("Sales", await self.admin("shared", "list", "--domain", "example.com"))
        self.assertEqual((await self.admin("acl", "list", *place)).split(), [USER, "lra"])
        await self.admin("quota", "set", "--domain", "example.com", "--shared", "--messages", "3")
        await self.admin("check")
        await self.admin("shared", "delete", *place, "--yes")
        await self.admin("groups", "delete", "--group", "$sales@example.com", "--yes")


def _reactor() -> object:
    from twisted.internet import reactor

    return reactor
