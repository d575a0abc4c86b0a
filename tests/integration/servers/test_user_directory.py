"""Accounts from a real OpenLDAP server and from an SQL query, in PostgreSQL."""

import imaplib
import itertools
import json
import math
import re
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import fail, succeed
from twisted.internet.threads import deferToThread
from twisted.logger import capturedLogs

from sora import aio
from sora.administration.operations import accounts as account_operations
from sora.administration.operations import health
from sora.administration.operations.groups import warn_of_next_sync
from sora.app.cells.cell_lookups import AllCellsLookup, CellQueries
from sora.app.wiring.address_lookup import add_user_directory
from sora.auth.build import make_authenticator
from sora.auth.certificate import CertificateNames
from sora.auth.tokens import TokenIdentity
from sora.auth.usable_credentials import PAGE_PROTOCOL
from sora.config.load import parse_configuration
from sora.core.accounts.account_states import AccountKind, AccountState
from sora.core.errors import (
    AccountExists,
    AccountMoved,
    AuthenticationFailed,
    DirectoryUnavailable,
    Impossible,
    NoSuchAccount,
)
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.directory.group_links import link_group, unlink_group
from sora.directory.people import PasswordVerdict
from sora.directory.sync import DirectorySync, DirectorySyncReport
from sora.host.checks.service_checks import check_user_directory
from sora.jobs.directory_sync import LEASE, DirectorySyncJob
from sora.mail.address_directory import find_own_addresses, provide_account
from sora.mail.delivery.forward_review import ForwardReviewer
from sora.mail.delivery.forwards import ForwardRules
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.observe import metrics
from sora.protocols.sasl.passwords import generate_password
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.audit_trail import AuditQuery
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.sessions import NewSession
from sora.storage.interfaces.single_sign_on import LinkPurpose, ProviderLink
from tests.integration import database
from tests.integration.cells.cells import CellTests
from tests.integration.servers.ldap_server import SEARCHER, SECRET, SUFFIX, get_slapd
from tests.integration.serving import ANNA, HOST, PASSWORD, ServiceTests, message
from tests.integration.webmail.admin_page_user import KEY, TABLE, send
from tests.support.long import long_test

BEN, CY = "ben@example.org", "cy@example.org"
NOWHERE = "ldap://127.0.0.1:1"
CLASSES = ["inetOrgPerson", "inetLocalMailRecipient", "shadowAccount"]
DISABLED = {"shadowExpire": "1"}
_numbers = itertools.count()


class DirectoryCase(ServiceTests):
    """A store with a user directory and an authenticator."""

    async def attach(self, text: str) -> None:
        configuration = parse_configuration(f"[auth]\nbcrypt_cost = 10\nthrottle = false\n{text}")
        self.attached = await self.open()
        self.accounts = self.attached.accounts
        self.users = add_user_directory(configuration, self.attached, reactor, [])
        self.addCleanup(self.users.client.close)
        self.authenticator = make_authenticator(configuration.auth, self.accounts, reactor, directory=self.users)
        self.authenticator.adopt(
            bcrypt_cost=4, cache_ttl=None, hashing_queue=100, rules=[self.authenticator.throttle.rules]
        )
        self.authenticator.start()
        self.addCleanup(aio.returns_deferred(self.authenticator.stop))

    async def sign_in(self, address: str, password: str) -> int | None:
        try:
            user = await self.authenticator.sign_in(address, password, mechanism="PLAIN", protocol="imap", peer="")
        except AuthenticationFailed:
            return None
        return user.account

    async def sign_in_with_token(self, address: str, token: str) -> int | None:
        """Sign in with a token that a provider has issued for an address."""
        # Without a subject, so that only the directory decides.
        bearer = TokenIdentity(address, math.inf, ProviderLink(LinkPurpose.BEARER_TOKEN, "issuer", ""))
        issuer: Any = SimpleNamespace(verify=lambda _: succeed(bearer))
        try:
            user = await self.authenticator.sign_in_with_token(
                "", token, mechanism="XOAUTH2", protocol="imap", peer="", verifier=issuer
            )
        except AuthenticationFailed:
            return None
        return user.account

    async def sync(self, **options: bool) -> DirectorySyncReport:
        return await DirectorySync(self.users).run(**options)

    async def assert_deferred(self, work: Any) -> str:
        return str(await self.assertFailure(aio.start(work), DirectoryUnavailable))


# Covers P18 of docs/develop/test-cases.md.
class LdapDirectoryTests(DirectoryCase):
    """Each test has its own part of the tree."""

    reuses_connections = True

    async def _set_up(self) -> None:
        self.slapd = get_slapd()
        await super()._set_up()
        name = f"test{next(_numbers)}"
        self.base = f"ou={name},{SUFFIX}"
        self.slapd.add(self.base, objectClass="organizationalUnit", ou=name)

    def add_person(self, uid: str, **attributes: Any) -> str:
        dn = f"uid={uid},{self.base}"
        values = {"cn": uid.title(), "sn": uid, "mail": f"{uid}@example.org", "userPassword": f"{uid}'s wörd"}
        self.slapd.add(dn, uid=uid, **{"objectClass": CLASSES} | values | attributes)
        return dn

    def make_text(self, common: str = "", **changed: Any) -> str:
        settings = {"urls": [self.slapd.url], "base": self.base, "bind_dn": SEARCHER, "bind_password": SECRET}
        settings |= {"page_size": 2, "password_time_attribute": "description", **changed}
        lines = "".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items() if value is not None)
        head = '[directory]\ndomains = ["example.org"]\nunknown_ttl = "0s"\ntimeout = "30s"'
        return f"{head}\n{common}\n[directory.ldap]\n{lines}"

    async def test_new_ldap_user_can_receive_mail_and_log_in(self) -> None:
        self.add_person("ben", mail="Ben@Example.ORG", mailLocalAddress="b@example.org", userPassword="word")
        _, running = await self.serve(self.make_text())
        refused = await deferToThread(running.deliver, message("hello"), "B+x@example.org", ANNA, CY)
        self.assertEqual({address: code for address, (code, _) in refused.items()}, {CY: 550})

        def count_messages() -> list[Any]:
            with imaplib.IMAP4(HOST, running.ports["imap"], timeout=30) as client:
                client.login(BEN, "word")
                return client.select("INBOX")[1]

        self.assertEqual(await deferToThread(count_messages), [b"1"])
        self.assertEqual(len(await deferToThread(running.inbox)), 1)

    @long_test
    async def test_disabled_entry_becomes_a_team_that_the_sync_leaves_alone(self) -> None:
        team = "support@example.org"
        self.add_person("ben")
        self.add_person("support", **DISABLED)
        sora, _ = await self.serve(self.make_text(), TABLE)
        port, body = sora.roles.apis.listeners["http_api"].bound_address.port, {"email": team, "members": [BEN]}
        create = partial(deferToThread, send, port, "POST", "/api/v1/teams", Authorization=f"Bearer {KEY}")
        self.assertEqual((await create(body))[2]["code"], "AccountExists")
        self.assertEqual((await create({**body, "existing": True}))[2]["people"], [BEN])
        await self.attach(self.make_text())
        await self.sync()
        ben = (await self.accounts.read_account(BEN)).id
        self.assertEqual(await find_own_addresses(self.accounts, ben, [team]), {team})
        self.assertIsNone(await self.sign_in(team, "support's wörd"))

    @long_test
    async def test_alias_domain_of_the_directory_stays_if_its_removal_is_refused(self) -> None:
        sora, _ = await self.serve(self.make_text(), TABLE)
        await self.attach(self.make_text())
        await self.attached.domains.rename_domain("example.org", "new.example")
        port = sora.roles.apis.listeners["http_api"].bound_address.port
        answer = await deferToThread(send, port, "DELETE", "/api/v1/domains/example.org", Authorization=f"Bearer {KEY}")
        self.assertEqual(answer[0], 409)
        self.assertEqual(await self.attached.domains.read_alias_domains(), {"example.org": "new.example"})

    @long_test
    async def test_ldap_user_gets_rights_and_groups_before_the_first_sign_in(self) -> None:
        for name in ("ben", "cy", "di"):
            self.add_person(name)
        await self.attach(self.make_text())
        grants, inbox = self.attached.grants, (await self.accounts.find_recipients([ANNA]))[ANNA].inbox
        await grants.change_rights(inbox, BEN, RightsEdit.REPLACE, parse_rights("lr"), negative=False)
        self.assertEqual([entry.identifier for entry in await grants.read_acl_entries(inbox)], [BEN])
        await grants.create_group("$team@example.org")
        await self.assertFailure(grants.set_group_membership("$team@example.org", CY, member=False), NoSuchAccount)
        await grants.set_group_membership("$team@example.org", CY, member=True)
        await self.assertFailure(
            aio.start(provide_account(self.accounts, "di@example.org", dry_run=True)), NoSuchAccount
        )
        self.assertEqual((await provide_account(self.accounts, "di@example.org")).address, "di@example.org")

    @long_test
    async def test_ldap_user_can_log_in_only_with_the_right_password(self) -> None:
        self.add_person("ben")
        self.add_person("anna")
        await self.attach(self.make_text())
        for name, password in ((BEN, ""), (BEN, "\0"), (BEN, "wrong"), ("b*@example.org", "ben's wörd")):
            self.assertIsNone(await self.sign_in(name, password))
        verdict = await self.users.client.check_password(await self.users.find_person(BEN), b"")
        self.assertIs(verdict, PasswordVerdict.REFUSED)
        account = await self.sign_in(BEN, "ben's wörd")
        self.assertIsNotNone(account)
        self.assertIsNone(await self.sign_in(ANNA, "anna's wörd"))
        self.assertEqual(await self.sign_in(ANNA, PASSWORD), self.account)
        self.assertTrue((await self.accounts.find_login_account(BEN)).main_credential.hash.startswith("{DIRECTORY}"))

    async def test_old_ldap_password_is_accepted_until_its_cache_entry_expires(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        now = [1e9]
        self.authenticator._cache._clock = lambda: now[0]
        account = await self.sign_in(BEN, "ben's wörd")
        self.slapd.change(dn, userPassword="new")
        self.assertEqual(await self.sign_in(BEN, "ben's wörd"), account)
        now[0] += self.users.password_ttl
        self.assertIsNone(await self.sign_in(BEN, "ben's wörd"))

    @long_test
    async def test_changing_an_ldap_password_ends_the_users_login_sessions(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        account = await self.sign_in(BEN, "ben's wörd")
        credential = (await self.accounts.find_login_account(BEN)).main_credential.id
        session = NewSession(id="s", account=account, credential=credential, client="", peer="")
        await self.store.sessions.add(session, generation=2**62, lifetime=3600, count_max=9)
        self.slapd.change(dn, userPassword="new", description="1")
        self.assertEqual(await self.sign_in(BEN, "new"), account)
        self.assertEqual(await self.store.sessions.list_sessions(account), [])
        self.assertIsNone(await self.sign_in(BEN, "ben's wörd"))
        self.assertEqual(await self.sign_in(BEN, "new"), account)
        self.slapd.change(dn, userPassword="newer", description="2")
        await self.sync()
        self.assertIsNone(await self.sign_in(BEN, "new"))

    async def test_renaming_an_ldap_user_preserves_the_account_and_a_locally_added_alias(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        account = await self.sign_in(BEN, "ben's wörd")
        await self.accounts.add_alias(account, "local@example.org")
        self.slapd.change(dn, mail=CY)
        self.slapd.admin.rename_s(dn, "uid=cy")
        self.assertEqual(await self.sign_in(CY, "ben's wörd"), account)
        await self.sync()
        row = await self.accounts.read_account(CY)
        self.assertEqual((row.id, row.address, row.aliases), (account, CY, ("local@example.org",)))
        self.assertEqual((await self.sync()).changed, 0)

    @long_test
    async def test_new_ldap_user_with_the_address_of_a_deleted_user_gets_a_new_account(self) -> None:
        dn = self.add_person("ben")
        self.add_person("cy")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        old = await self.accounts.read_account(BEN)
        self.slapd.admin.delete_s(dn)
        self.add_person("ben", userPassword="other")
        self.assertIsNone(await self.sign_in(BEN, "other"))
        await self.sync()
        self.assertNotIn(await self.sign_in(BEN, "other"), (None, old.id))
        former = await self.accounts.read_account(f"former-{old.id}@example.org")
        self.assertEqual((former.id, former.status, former.aliases), (old.id, AccountStatus.SUSPENDED, ()))

    @long_test
    async def test_mail_for_the_successor_of_a_disabled_person_waits_for_the_sync(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        old = await self.sign_in(BEN, "ben's wörd")
        self.slapd.change(dn, **DISABLED)
        await self.sync()
        self.assertEqual((await self.accounts.find_recipients([BEN]))[BEN].account, old)
        self.add_person("next", mail=BEN)
        self.assertIsNone(self.accounts.find_cached_recipient(BEN))
        self.assertIn("passes to another person", await self.assert_deferred(self.accounts.find_recipients([BEN])))
        await self.sync()
        self.assertNotEqual((await self.accounts.find_recipients([BEN]))[BEN].account, old)

    @long_test
    async def test_reassigning_an_address_in_ldap_gives_the_new_owner_no_access_to_the_old_account(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        old = await self.sign_in_with_token(BEN, "first")
        self.slapd.change(dn, mail=CY)
        self.assertIsNone(await self.sign_in_with_token(BEN, "of somebody outside the filter"))
        self.add_person("next", mail=BEN)
        self.assertIsNone(await self.sign_in_with_token(BEN, "second"))
        shown = CertificateNames((BEN,), math.inf)
        signing_in = self.authenticator.sign_in_with_certificate(shown, "", mechanism="", protocol="imap", peer="")
        await self.assertFailure(aio.start(signing_in), AuthenticationFailed)
        await self.accounts.set_password(old, None)
        self.assertIsNone(await self.sign_in_with_token(BEN, "second"))
        await self.sync()
        self.assertNotIn(await self.sign_in_with_token(BEN, "second"), (None, old))
        self.assertEqual(await self.sign_in_with_token(CY, "third"), old)

    @long_test
    async def test_oauth_login_by_alias_fails_after_ldap_reassigns_the_alias(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        account = await self.sign_in_with_token(BEN, "first")
        for alias in (CY, "local@example.org"):
            await self.accounts.add_alias(account, alias)
            self.assertIsNone(await self.sign_in_with_token(alias, "second"))
        self.authenticator.claimed_accounts.accept_alias_claims = True
        for alias in (CY, "local@example.org"):
            self.assertEqual(await self.sign_in_with_token(alias, "second"), account)
        self.add_person("cy")
        self.assertIsNone(await self.sign_in_with_token(CY, "third"))
        self.slapd.admin.delete_s(dn)
        self.assertIsNone(await self.sign_in_with_token("local@example.org", "third"))

    async def test_cached_oauth_token_is_accepted_while_the_ldap_server_is_down(self) -> None:
        self.add_person("ben")
        await self.attach(self.make_text())
        account = await self.sign_in_with_token(BEN, "first")
        self.patch(self.users.client, "run", lambda _: fail(DirectoryUnavailable("127.0.0.1 is away")))
        self.assertEqual(await self.sign_in_with_token(BEN, "first"), account)
        self.assertEqual(await self.sign_in_with_token(ANNA, "second"), self.account)
        self.assertNotIn("127.0.0.1", await self.assert_deferred(self.sign_in_with_token(BEN, "third")))

    async def test_ldap_password_is_refused_outside_the_webmail_if_the_domain_requires_a_second_factor(self) -> None:
        self.add_person("ben")
        await self.attach(self.make_text())
        account = await self.sign_in(BEN, "ben's wörd")
        await self.store.second_factors.set_required("example.org", is_required=True)
        self.assertIsNone(await self.sign_in(BEN, "ben's wörd"))
        user = await self.authenticator.sign_in(BEN, "ben's wörd", mechanism="HTTP", protocol=PAGE_PROTOCOL, peer="")
        self.assertEqual(user.account, account)

    @long_test
    async def test_ldap_sync_does_not_take_over_an_administrator_account_or_a_mailing_list(self) -> None:
        self.add_person("anna")
        self.add_person("ben")
        await self.attach(self.make_text("adopt_accounts = true"))
        await self.store.administrators.set_rights(self.account, None)
        team = await self.accounts.create(BEN, None, DEFAULT_MAILBOXES)
        await self.accounts.set_forward(
            team, ForwardRow(targets=(ForwardTarget(ANNA, unverified_account=self.account),), is_list=True)
        )
        report = await self.sync()
        self.assertEqual([await self.sign_in(ANNA, "anna's wörd"), await self.sign_in(BEN, "ben's wörd")], [None, None])
        self.assertEqual(["directory link" in problem for problem in report.problems], [True, True])

    async def test_two_ldap_users_who_swap_addresses_keep_their_accounts(self) -> None:
        ben, cy = self.add_person("ben"), self.add_person("cy")
        await self.attach(self.make_text())
        accounts = [await self.sign_in(BEN, "ben's wörd"), await self.sign_in(CY, "cy's wörd")]
        self.slapd.change(ben, mail=CY)
        self.slapd.change(cy, mail=BEN)
        await self.sync()
        rows = [await self.accounts.read_account(address) for address in (CY, BEN)]
        self.assertEqual([(row.id, row.aliases) for row in rows], [(account, ()) for account in accounts])

    async def test_mail_is_deferred_if_two_ldap_users_have_the_recipient_address(self) -> None:
        self.add_person("ben", mailLocalAddress="both@example.org")
        self.add_person("cy", mailLocalAddress="both@example.org")
        await self.attach(self.make_text())
        await self.sign_in(BEN, "ben's wörd")
        await self.assert_deferred(self.accounts.find_recipients(["both@example.org"]))
        self.assertEqual(len((await self.sync()).problems), 1)
        self.assertEqual((await self.accounts.read_account(BEN)).aliases, ())

    @long_test
    async def test_ldap_sync_suspends_the_account_of_a_removed_user_until_the_user_returns(self) -> None:
        dn, *_ = [self.add_person(uid) for uid in ("ben", "cy", "di")]
        await self.attach(self.make_text("create_all = true"))
        self.assertEqual((await self.sync()).created, 3)
        await self.accounts.set_status((await self.accounts.read_account(CY)).id, AccountStatus.SUSPENDED)
        self.slapd.change(dn, mail=[])
        self.assertEqual((await self.sync()).suspended, 1)
        self.assertIn(BEN, await self.accounts.find_recipients([BEN]))
        self.slapd.change(dn, mail=BEN)
        await self.sync()
        statuses = [(await self.accounts.read_account(address)).status for address in (BEN, CY)]
        self.assertEqual(statuses, [AccountStatus.ACTIVE, AccountStatus.SUSPENDED])
        await self.attach(self.make_text(filter="(uid=nobody)"))
        self.assertEqual(await self.sync(), DirectorySyncReport(held=2, held_accounts=[BEN, "di@example.org"]))
        self.assertEqual((await self.sync(force=True)).suspended, 2)

    @long_test
    async def test_administrator_cannot_open_the_account_of_a_disabled_ldap_user(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        account = await self.sign_in(BEN, "ben's wörd")
        caller: Any = SimpleNamespace(
            services=SimpleNamespace(store=self.attached, storage=SimpleNamespace(user_directory=self.users)),
            find_account=lambda name, **_: self.accounts.read_account(name),
            is_provider=True,
            notices=set(),
        )
        self.patch(account_operations, "make_account_answer", lambda _, row: row.status)
        activation = account_operations.UpdateAccount(email=BEN, status=account_operations.Usable.ACTIVE)
        self.slapd.change(dn, **DISABLED)
        await self.sync()
        await self.assertFailure(aio.start(account_operations.update_account(caller, activation)), Impossible)
        await self.accounts.set_status(account, AccountStatus.DELETED)
        self.assertIs(await account_operations.restore_account(caller, activation), AccountStatus.SUSPENDED)
        self.assertIsNone(await self.sign_in(BEN, "ben's wörd"))
        await self.attach(self.make_text(urls=[NOWHERE]))
        self.assertIsNotNone(await self.users.find_leaver(account))
        self.slapd.change(dn, shadowExpire=[])
        self.assertIs(await account_operations.update_account(caller, activation), AccountStatus.ACTIVE)

    @long_test
    async def test_administrator_neither_renames_an_ldap_user_nor_makes_a_local_account_for_one(self) -> None:
        self.add_person("ben")
        api = f'[servers.http_api]\naddr = "{HOST}:0"\napi_key = "{KEY}"\n'
        sora, _ = await self.serve(api, self.make_text())
        apis: Any = sora.roles.apis
        port, alias = apis.listeners["http_api"].bound_address.port, "b@example.org"
        for status, words, method, path, body in (
            (409, "from the user directory", "POST", "/profiles", {"email": BEN, "password": "a local one"}),
            (409, "from the user directory", "POST", "/accounts", {"email": BEN, "password": "a local one"}),
            (201, "", "POST", "/profiles", {"email": CY}),
            (200, "", "PATCH", f"/profiles/{CY}", {"aliases": ["c@example.org"], "primary": "c@example.org"}),
            (200, "", "PATCH", f"/profiles/{BEN}", {"aliases": [alias], "primary": BEN}),
            (409, "rename the person there", "PATCH", f"/profiles/{BEN}", {"primary": alias}),
            (409, "rename the person there", "PATCH", f"/accounts/{alias}", {"make_primary": True}),
            (200, "", "DELETE", f"/accounts/{BEN}", None),
            (201, "", "POST", "/profiles", {"email": BEN}),
        ):
            answer = await deferToThread(send, port, method, f"/api/v1{path}", body, Authorization=f"Bearer {KEY}")
            self.assertEqual(answer[0], status, answer)
            self.assertIn(words, answer[2].get("detail", ""))

    async def test_ldap_sync_fails_if_the_server_returns_a_truncated_list_of_users(self) -> None:
        for uid in ("ben", "cy", "di"):
            self.add_person(uid)
        await self.attach(self.make_text(bind_dn=None, bind_password=None))
        await self.sign_in(BEN, "ben's wörd")
        self.slapd.change(f"uid=ben,{self.base}", **DISABLED)
        self.assertIn("size limit", await self.assert_deferred(self.sync()))
        self.assertIs((await self.accounts.read_account(BEN)).status, AccountStatus.SUSPENDED)

    @long_test
    async def test_mail_to_an_unknown_address_is_deferred_while_the_ldap_server_is_down(self) -> None:
        self.add_person("ben")
        await self.attach(self.make_text(urls=[NOWHERE, self.slapd.url]))
        account = await self.sign_in(BEN, "ben's wörd")
        app_password, hash = generate_password()
        await self.store.credentials.add(account, NewCredential(hash=hash, name="phone"), count_max=9)
        for wrong in ({"urls": [NOWHERE]}, {"bind_password": "wrong"}, {"base": f"ou=missing,{SUFFIX}"}):
            await self.attach(self.make_text(**wrong))
            self.assertEqual(list(await self.accounts.find_recipients([BEN, "*@example.org", "x@example.net"])), [BEN])
            self.assertNotIn("127.0.0.1", await self.assert_deferred(self.accounts.find_recipients([CY])))
            await self.assert_deferred(self.attached.accounts.read_rooms([CY]))
            await self.assert_deferred(self.sign_in(BEN, "ben's wörd"))
            self.assertEqual(await self.sign_in(BEN, app_password), account)

    @long_test
    async def test_ldap_client_requires_a_trusted_certificate_that_matches_the_server_name(self) -> None:
        self.add_person("ben")
        trusted = {"starttls": True, "ca_file": str(self.slapd.certificate)}
        await self.attach(self.make_text(starttls=True))
        await self.assert_deferred(self.users.find_person(BEN))
        await self.attach(self.make_text(urls=[self.slapd.url.replace("127.0.0.1", "localhost")], **trusted))
        await self.assert_deferred(self.users.find_person(BEN))
        await self.attach(self.make_text(**trusted))
        self.assertIsNotNone(await self.users.find_person(BEN))

    @long_test
    async def test_ldap_sync_job_imports_user_attributes_and_nested_groups(self) -> None:
        dn = self.add_person("ben", cn="Ben Ö", roomNumber="2G")
        inner, outer = f"cn=Sales Team,{self.base}", f"cn=all,{self.base}"
        self.slapd.add(inner, objectClass="groupOfNames", cn="Sales Team", member=[dn, outer])
        self.slapd.add(outer, objectClass="groupOfNames", cn="all", member=inner)
        await self.attach(self.make_text(group_base=self.base, quota_attribute="roomNumber"))
        self.assertIsNotNone((await self.attached.accounts.read_rooms([BEN]))[BEN])
        await DirectorySyncJob(self.users).step()
        self.assertIsNotNone(await self.store.leases.acquire(LEASE, "", seconds=1))
        account = (await self.accounts.read_account(BEN)).id
        self.assertEqual((await self.store.identities.list_identities(account))[0].settings.name, "Ben Ö")
        self.assertEqual((await self.store.quotas.read_account_usage(account)).limits.storage, 2 << 30)
        self.assertEqual([members for _, members in await self.store.grants.list_groups()], [(BEN,), (BEN,)])
        self.slapd.change(outer, member=SEARCHER)
        await self.sync()
        groups = {"$all@example.org": (), "$sales-team@example.org": (BEN,)}
        self.assertEqual(dict(await self.store.grants.list_groups()), groups)

    async def test_ldap_sync_removes_only_quotas_that_came_from_ldap(self) -> None:
        dn = self.add_person("ben", roomNumber="2G")
        await self.attach(self.make_text(quota_attribute="roomNumber"))
        account = await self.sign_in(BEN, "ben's wörd")
        self.slapd.change(dn, roomNumber=[])
        await self.sync()
        self.assertIsNone((await self.store.quotas.read_account_usage(account)).limits.storage)
        await self.store.quotas.update_limits(account, {"storage": 5_000})
        self.slapd.change(dn, cn="Benjamin")
        self.assertEqual((await self.sync()).changed, 1)
        self.assertEqual((await self.store.quotas.read_account_usage(account)).limits.storage, 5_000)

    @long_test
    async def test_ldap_sync_creates_accounts_for_group_members_if_mail_is_forwarded_to_the_group(self) -> None:
        for name, uid in (("sales", "ben"), ("other", "cy")):
            self.slapd.add(f"cn={name},{self.base}", objectClass="groupOfNames", cn=name, member=self.add_person(uid))
        await self.attach(self.make_text(group_base=self.base))
        await self.accounts.set_forward(self.account, ForwardRow(targets=(ForwardTarget("$sales@example.org"),)))
        self.assertEqual([(await self.sync(is_dry=is_dry)).created for is_dry in (True, False, False)], [1, 1, 0])
        forward = (await self.accounts.find_recipients([ANNA]))[ANNA].forward
        self.assertEqual([target.address for target in forward.targets if not target.is_group], [BEN])

    @long_test
    async def test_ldap_sync_updates_group_memberships_even_for_deleted_or_disabled_users(self) -> None:
        ben, cy, di, ed = [self.add_person(uid) for uid in ("ben", "cy", "di", "ed")]
        group = f"cn=staff,{self.base}"
        self.slapd.add(group, objectClass="groupOfNames", cn="staff", member=[ben, cy, di, ed])
        await self.attach(self.make_text("create_all = true", group_base=self.base))
        await self.sync()
        self.slapd.admin.delete_s(ben)
        for dn in (cy, di):
            self.slapd.change(dn, mail=[])
        for members, kept in (([cy, di, ed], ["cy", "di", "ed"]), ([di, ed], ["di", "ed"])):
            self.slapd.change(group, member=members)
            await self.sync()
            [(_, found)] = await self.store.grants.list_groups()
            self.assertEqual(list(found), [f"{uid}@example.org" for uid in kept])

    async def test_mail_for_an_ldap_user_without_an_id_attribute_is_deferred(self) -> None:
        self.add_person("ben", employeeNumber="1")
        self.add_person("cy")
        await self.attach(self.make_text(id_attribute="employeeNumber"))
        await self.assert_deferred(self.accounts.find_recipients([CY]))
        self.assertIsNotNone(await self.sign_in(BEN, "ben's wörd"))
        self.assertEqual(["uid=cy" in problem for problem in (await self.sync()).problems], [True])

    async def test_address_of_an_ldap_user_cannot_become_an_alias_of_another_account(self) -> None:
        self.add_person("ben", mailLocalAddress="b@example.org")
        await self.attach(self.make_text())
        for alias in (BEN, "b@example.org"):
            await self.assertFailure(aio.start(self.users.check_aliases(ANNA, [CY, alias])), AccountExists)
        await self.users.check_aliases(ANNA, [CY])
        await self.users.check_aliases(BEN, ["b@example.org"])

    async def test_ldap_sync_can_link_an_existing_local_account_to_its_ldap_user(self) -> None:
        self.add_person("anna")
        await self.attach(self.make_text("adopt_accounts = true"))
        await self.sync()
        self.assertEqual(await self.sign_in(ANNA, "anna's wörd"), self.account)
        self.assertIsNone(await self.sign_in(ANNA, PASSWORD))
        self.sql("DELETE FROM directory_links")
        await self.attach(self.make_text())
        await self.sync()
        self.assertTrue(await self.users.links.remove_link(self.account))
        self.assertIsNone(await self.sign_in(ANNA, "anna's wörd"))

    def add_group(self, name: str, *members: str) -> str:
        dn = f"cn={name},{self.base}"
        self.slapd.add(dn, objectClass="groupOfNames", cn=name, member=list(members))
        return dn

    async def test_renamed_ldap_group_keeps_its_permanent_id_and_its_place_in_a_list(self) -> None:
        board, cy = self.add_group("board", self.add_person("ben")), self.add_person("cy")
        await self.attach(self.make_text("create_all = true", group_base=self.base))
        await self.sync()
        grants = self.store.grants
        id = await grants.read_group_id("$board@example.org")
        await self.accounts.set_forward(self.account, ForwardRow(targets=(ForwardTarget("$board@example.org"),)))
        self.slapd.admin.rename_s(board, "cn=old")
        self.add_group("board", cy)
        self.assertEqual([(await self.sync()).groups_changed for _ in range(2)], [2, 0])
        self.assertEqual(dict(await grants.list_groups()), {"$board@example.org": (CY,), "$old@example.org": (BEN,)})
        self.assertEqual(await grants.find_group(id), "$old@example.org")

    @long_test
    async def test_member_who_was_removed_in_sora_joins_again_as_soon_as_the_account_is_active(self) -> None:
        self.add_group("board", self.add_person("ben"))
        await self.attach(self.make_text("create_all = true", group_base=self.base))
        await self.sync()
        await self.store.grants.set_group_membership("$board@example.org", BEN, member=False)
        for status, members in ((AccountStatus.SUSPENDED, ()), (AccountStatus.ACTIVE, (BEN,))):
            await self.accounts.set_status((await self.accounts.read_account(BEN)).id, status)
            await self.sync()
            self.assertEqual(await self.store.grants.list_groups(), [("$board@example.org", members)])

    async def attach_two_domains(self, common: str = "create_all = true", **changed: Any) -> None:
        text = self.make_text(common, group_base=self.base, **changed)
        await self.attach(text.replace('["example.org"]', '["example.org", "example.net"]'))

    async def list_missed_members(self, *addresses: str) -> tuple[str, ...]:
        """Return whom a list misses that has the group of the staff and some addresses."""
        group = ForwardTarget("$staff@example.org", await self.store.grants.read_group_id("$staff@example.org"))
        reviewer = ForwardReviewer(self.accounts, ForwardRules(), lambda _: succeed([self.accounts]))
        review = await reviewer.review_forward(ForwardRow(targets=(group, *map(ForwardTarget, addresses))))
        return review.missed_members

    @long_test
    async def test_list_names_the_members_whom_it_misses_until_it_reaches_them(self) -> None:
        members = [
            self.add_person("ben"),
            self.add_person("cy", mail="cy@example.net"),
            self.add_person("di", mail="di@elsewhere.example"),
            self.add_person("ed", mail="ed@elsewhere.example", sn="contact"),
            self.add_person("flo", sn="contact", **DISABLED),
        ]
        self.add_group("staff", *members, f"cn=nobody,{self.base}")
        await self.attach_two_domains(filter="(&(objectClass=inetOrgPerson)(!(sn=contact)))")
        self.assertEqual([(await self.sync()).groups_changed for _ in range(2)], [2, 0])
        outside = ("di@elsewhere.example", "ed@elsewhere.example")
        self.assertEqual(await self.list_missed_members(), ("cy@example.net", *outside))
        self.assertEqual(await self.list_missed_members("$staff@example.net", *outside), ())
        await self.attached.domains.link_domains("example.org", "example.net")
        await self.sync()
        self.assertEqual(await self.list_missed_members(), outside)
        self.assertEqual({members for _, members in await self.store.grants.list_groups()}, {(BEN, "cy@example.net")})
        await self.attached.domains.unlink_domain("example.net")
        self.assertEqual((await self.sync()).held, 0)
        self.assertEqual(await self.list_missed_members(), ("cy@example.net", *outside))

    @long_test
    async def test_new_list_names_members_without_accounts_and_the_sync_creates_them_in_linked_domains(self) -> None:
        self.add_group("staff", self.add_person("ben"), self.add_person("cy", mail="cy@example.net"))
        await self.attach_two_domains("")
        await self.attached.domains.link_domains("example.org", "example.net")
        await self.accounts.find_recipients([BEN])
        await self.sync()
        self.assertEqual(await self.list_missed_members(), ("cy@example.net",))
        await self.accounts.set_forward(self.account, ForwardRow(targets=(ForwardTarget("$staff@example.org"),)))
        self.assertEqual(((await self.sync()).created, await self.list_missed_members()), (1, ()))

    @long_test
    async def test_account_follows_its_person_into_a_linked_domain_and_keeps_its_group(self) -> None:
        dn = self.add_person("ben")
        self.add_group("staff", dn)
        await self.attach_two_domains()
        await self.sync()
        self.slapd.change(dn, mail="ben@example.net")
        self.assertIn("domains link example.org example.net", (await self.sync()).problems[0])
        await self.attached.domains.link_domains("example.org", "example.net")
        self.assertEqual((await self.sync()).problems, [])
        row = await self.accounts.read_account("ben@example.net")
        self.assertEqual((row.address, row.aliases), ("ben@example.net", ()))
        self.assertIn("$staff@example.org", await self.store.grants.list_memberships(row.id))

    @long_test
    async def test_person_who_loses_the_address_in_an_unlinked_domain_leaves_it_without_rights(self) -> None:
        dn = self.add_person("ben")
        self.add_group("staff", dn)
        await self.attach_two_domains()
        await self.sync()
        self.slapd.change(dn, mail="ben@example.net")
        self.add_person("ben2", mail=BEN)
        self.assertIn("has lost its address, groups and rights", " ".join((await self.sync()).problems))
        row = await self.accounts.read_account("ben@example.net")
        self.assertEqual((row.address, row.aliases), ("ben@example.net", ()))
        self.assertEqual(await self.store.grants.list_memberships(row.id), ["$staff@example.net"])

    @long_test
    async def test_renamed_domain_may_stay_in_the_directory_and_the_parts_of_a_group_are_joined(self) -> None:
        self.add_group("staff", self.add_person("ben"), self.add_person("cy", mail="cy@example.net"))
        await self.attach_two_domains()
        await self.sync()
        grants, domains = self.attached.grants, self.attached.domains
        inbox = (await self.accounts.find_recipients([ANNA]))[ANNA].inbox
        await grants.change_rights(inbox, "$staff@example.org", RightsEdit.ADD, parse_rights("lr"), negative=False)
        await self.attached.sending_rights.grant_right(self.account, "$staff@example.org", as_member=False)
        group = ForwardTarget("$staff@example.org", await grants.read_group_id("$staff@example.org"))
        await self.accounts.set_forward(self.account, ForwardRow(targets=(group,)))
        await domains.link_domains("example.org", "example.net")
        await domains.rename_domain("example.org", "example.net")
        report, members = await self.sync(), ["ben@example.net", "cy@example.net"]
        self.assertEqual((report.problems, report.suspended, (await self.sync()).changed), ([], 0, 0))
        self.assertEqual([entry.identifier for entry in await grants.read_acl_entries(inbox)], ["$staff@example.net"])
        self.assertEqual(await self.accounts.list_senders(self.account), members)
        forward = (await self.accounts.find_recipients([ANNA]))[ANNA].forward
        self.assertEqual([target.address for target in forward.targets], ["$staff@example.net", *members])
        self.assertIsNotNone(await self.sign_in(BEN, "ben's wörd"))
        self.assertIsNotNone(await self.sign_in_with_token("ben@example.net", "token"))
        self.add_person("di")
        self.assertEqual(
            (await self.accounts.find_recipients(["di@example.org"]))["di@example.org"].address, "di@example.net"
        )

    @long_test
    async def test_first_sync_links_the_groups_of_an_older_program_and_leaves_doubt_to_the_operator(self) -> None:
        ben, cy = self.add_person("ben"), self.add_person("cy")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        grants, names = self.store.grants, ["$board@example.org", "$staff@example.org"]
        for name in names:
            await grants.create_group(name)
            for member in (ANNA, BEN):
                await grants.set_group_membership(name, member, member=True)
        link = await self.users.links.find_link((await self.users.find_person(BEN)).id)
        applied = json.dumps({"addresses": [BEN], "groups": names})
        self.sql("UPDATE directory_links SET applied = %s WHERE account_id = %s", (applied, link.account))
        await self.users.links.save_link(link.account, link.person_id, link.applied)
        self.add_group("board", cy)
        self.add_group("staff", ben, cy)
        await self.attach(self.make_text(group_base=self.base))
        self.assertEqual([names[0] in problem for problem in (await self.sync()).problems], [True])
        self.assertEqual([members for _, members in await grants.list_groups()], [(ANNA,), (ANNA, BEN, CY)])
        await self.assertFailure(aio.start(link_group(self.users, names[0], "Staff")), AccountExists)
        await link_group(self.users, names[0], None)
        self.assertEqual(await self.sync(), DirectorySyncReport(people=2))
        await unlink_group(self.users, names[0])
        self.assertEqual(len((await self.sync()).problems), 1)
        self.assertEqual((await grants.list_groups())[0], (names[0], (ANNA, CY)))

    @long_test
    async def test_disabled_person_is_suspended_although_the_filter_and_the_groups_are_wrong(self) -> None:
        ben, _ = self.add_person("ben"), self.add_person("cy")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        self.slapd.change(ben, **DISABLED)
        await self.attach(self.make_text(filter="(uid=nobody)", group_base=f"ou=missing,{SUFFIX}"))
        self.assertIn("groups", await self.assert_deferred(DirectorySyncJob(self.users).step()))
        statuses = [(await self.accounts.read_account(address)).status for address in (BEN, CY)]
        self.assertEqual(statuses, [AccountStatus.SUSPENDED, AccountStatus.ACTIVE])
        self.assertEqual(metrics.DIRECTORY_SYNC_PROBLEMS.labels("held")._value.get(), 1)
        self.assertGreater(metrics.LAST_DIRECTORY_SYNC._value.get(), 1.7e9)
        storage = SimpleNamespace(user_directory=self.users)
        caller: Any = SimpleNamespace(services=SimpleNamespace(storage=storage))
        status, detail = await health._check_user_directory(caller)
        self.assertEqual((status, "fails" in detail, "holds" in detail), (health.Status.DEGRADED, True, True))
        service: Any = SimpleNamespace(
            configuration=SimpleNamespace(directory=self.users.section), storage=storage, format_command=str
        )
        self.assertEqual([finding.text for finding in await check_user_directory(service)], [detail])
        await self.attach(self.make_text())
        await self.sync()
        self.assertIs((await health._check_user_directory(caller))[0], health.Status.HEALTHY)
        self.assertEqual(await check_user_directory(service), [])

    async def test_sync_job_runs_again_only_after_its_interval_or_a_failure(self) -> None:
        await self.attach(self.make_text('create_all = true\nsync_interval = "100s"'))
        job = DirectorySyncJob(self.users)
        await job.step()
        for uid, change in (("ben", "ended_at = now() - interval '100s'"), ("cy", """outcome = '{"failure": "x"}'""")):
            self.add_person(uid)
            await job.step()
            self.assertEqual(await self.users.links.find_holders([f"{uid}@example.org"]), {})
            self.sql(f"UPDATE directory_sync SET {change}")  # noqa: S608
            await job.step()
            self.assertEqual(len(await self.users.links.find_holders([f"{uid}@example.org"])), 1)

    @long_test
    async def test_person_who_is_disabled_before_the_first_mail_gets_no_account(self) -> None:
        dn = self.add_person("ben", **DISABLED)
        await self.attach(self.make_text())
        self.assertEqual(await self.accounts.find_recipients([BEN]), {})
        self.slapd.change(dn, shadowExpire=[])
        self.assertIsNotNone(await self.sign_in(BEN, "ben's wörd"))
        self.slapd.change(dn, shadowExpire="1")
        self.assertIsNone(await self.sign_in(BEN, "another"))
        self.assertIs((await self.accounts.read_account(BEN)).state, AccountState.SUSPENDED)

    async def add_phone(self, address: str) -> str:
        password, hash = generate_password()
        account = (await self.accounts.read_account(address)).id
        await self.store.credentials.add(account, NewCredential(hash=hash, name="phone"), count_max=9)
        return password

    @long_test
    async def test_disabled_person_leaves_and_returns_to_the_groups_without_the_old_passwords(self) -> None:
        dn = self.add_person("ben")
        self.add_group("board", dn)
        await self.attach(self.make_text("create_all = true", group_base=self.base))
        await self.sync()
        phone, (own, hash) = await self.add_phone(BEN), generate_password()
        await self.accounts.set_password((await self.accounts.read_account(BEN)).id, hash)
        self.assertEqual(await self.users.list_own_passwords(), [BEN])
        self.slapd.change(dn, **DISABLED)
        self.assertEqual([(await self.sync(is_dry=is_dry)).left for is_dry in (True, False, False)], [1, 1, 0])
        events = await self.attached.audit_trail.list_events(AuditQuery(email=BEN), limit=9)
        self.assertEqual([one.action for one in events if one.who == "user directory"], ["end rights", "leave account"])
        self.slapd.change(dn, shadowExpire=[])
        await self.sync()
        opened = [await self.sign_in(BEN, password) is not None for password in (phone, own, "ben's wörd")]
        self.assertEqual(opened, [False, False, True])
        self.assertEqual(await self.store.grants.list_groups(), [("$board@example.org", (BEN,))])

    async def test_removal_from_a_group_of_the_directory_warns_of_the_next_sync(self) -> None:
        board = "$board@example.org"
        self.add_group("board", self.add_person("ben"))
        await self.attach(self.make_text("create_all = true", group_base=self.base))
        await self.sync()
        services = SimpleNamespace(store=self.attached, storage=SimpleNamespace(user_directory=self.users))
        for group, member, count in ((board, BEN, 1), (board, ANNA, 0), (board, None, 1), ("$x@example.org", BEN, 0)):
            caller: Any = SimpleNamespace(services=services, notices=set())
            await warn_of_next_sync(caller, [group], member)
            self.assertEqual(len(caller.notices), count, (group, member))

    @long_test
    async def test_person_outside_the_filter_keeps_app_passwords_until_leave_after(self) -> None:
        self.add_person("ben")
        self.add_person("cy")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        phone = await self.add_phone(BEN)
        for wait, is_kept in (("7d", True), ("0s", False)):
            await self.attach(self.make_text(f'leave_after = "{wait}"', filter="(uid=cy)"))
            self.assertEqual([(await self.sync()).left for _ in range(2)], [0, not is_kept])
            await self.attach(self.make_text())
            await self.sync()
            self.assertEqual(await self.sign_in(BEN, phone) is not None, is_kept)

    async def test_person_whom_an_earlier_program_has_suspended_returns_without_app_passwords(self) -> None:
        self.add_person("ben")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        phone = await self.add_phone(BEN)
        await self.accounts.set_status((await self.accounts.read_account(BEN)).id, AccountStatus.SUSPENDED)
        self.sql("""UPDATE directory_links SET applied = '{"has_left": true}'""")
        await self.sync()
        self.assertEqual([await self.sign_in(BEN, one) is None for one in (phone, "ben's wörd")], [True, False])

    @long_test
    async def test_sync_changes_neither_a_team_nor_an_administrators_leaver(self) -> None:
        entries = self.add_person("ben"), self.add_person("cy")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        for dn in entries:
            self.slapd.change(dn, **DISABLED)
        await self.sync()
        for address, kind in ((BEN, AccountKind.TEAM), (CY, AccountKind.LEAVER)):
            await self.accounts.set_kind((await self.accounts.read_account(address)).id, kind)
        self.slapd.change(entries[0], mailLocalAddress="b@example.org")
        self.slapd.change(entries[1], shadowExpire=[])
        self.assertEqual([(await self.sync()).changed for _ in range(2)], [1, 0])
        states = [(await self.accounts.read_account(address)).state for address in ("b@example.org", CY)]
        self.assertEqual(states, [AccountState.TEAM, AccountState.LEFT])
        self.assertIsNone(await self.sign_in(BEN, "ben's wörd"))

    async def test_team_keeps_its_address_when_its_entry_is_made_anew(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        await self.accounts.set_kind((await self.accounts.read_account(BEN)).id, AccountKind.TEAM)
        self.slapd.admin.delete_s(dn)
        self.add_person("ben")
        for _ in range(2):
            self.assertIn(BEN, "".join((await self.sync()).problems))
            self.assertIs((await self.accounts.read_account(BEN)).state, AccountState.TEAM)
        self.assertIsNone(await self.sign_in(BEN, "ben's wörd"))

    async def test_local_account_is_suspended_once_when_its_person_is_disabled(self) -> None:
        dn = self.add_person("anna")
        await self.attach(self.make_text())
        await self.sync()
        self.slapd.change(dn, **DISABLED)
        for is_dry, status in ((True, AccountStatus.ACTIVE), (False, AccountStatus.SUSPENDED)):
            report = await self.sync(is_dry=is_dry, force=True)
            self.assertEqual((report.suspended, (await self.accounts.read_account(ANNA)).status), (1, status))
        await self.accounts.set_status(self.account, AccountStatus.ACTIVE)
        report = await self.sync()
        self.assertEqual((report.suspended, report.problems), (0, []))

    async def test_local_account_is_suspended_although_the_filter_hides_its_disabled_person(self) -> None:
        dn = self.add_person("anna")
        await self.attach(self.make_text(filter="(&(uid=*)(!(shadowExpire=1)))"))
        await self.sync()
        self.slapd.change(dn, **DISABLED)
        await self.sync()
        self.assertIs((await self.accounts.read_account(ANNA)).status, AccountStatus.SUSPENDED)

    async def test_local_account_of_a_missing_person_is_reported_until_a_forced_sync(self) -> None:
        dn = self.add_person("anna")
        await self.attach(self.make_text())
        await self.sync()
        self.slapd.admin.delete_s(dn)
        counts = [len((await self.sync(force=force)).problems) for force in (False, False, True, False)]
        self.assertEqual(counts, [1, 1, 0, 0])
        self.assertIs((await self.accounts.read_account(ANNA)).status, AccountStatus.ACTIVE)

    async def test_local_account_of_a_removed_person_is_suspended_if_other_people_are_still_there(self) -> None:
        dn = self.add_person("anna")
        self.add_person("ben")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        self.slapd.admin.delete_s(dn)
        report = await self.sync()
        self.assertEqual((report.suspended, report.problems), (1, []))
        self.assertIs((await self.accounts.read_account(ANNA)).status, AccountStatus.SUSPENDED)

    async def test_local_account_returns_with_its_person_unless_somebody_has_suspended_it_since(self) -> None:
        dn = self.add_person("anna")
        await self.attach(self.make_text())
        await self.sync()
        for is_secured, activated in ((False, [ANNA]), (True, [])):
            self.slapd.change(dn, **DISABLED)
            self.assertEqual((await self.sync()).suspended_local_accounts, [ANNA])
            if is_secured:
                await self.accounts.set_status(self.account, AccountStatus.SUSPENDED)
            self.slapd.change(dn, shadowExpire=[])
            self.assertEqual((await self.sync()).activated_local_accounts, activated)
            self.assertEqual((await self.accounts.read_account(ANNA)).status is AccountStatus.SUSPENDED, is_secured)
        events = await self.attached.audit_trail.list_events(AuditQuery(email=ANNA), limit=9)
        actions = [one.action for one in events if one.who == "user directory"]
        self.assertEqual(actions, ["suspend account", "activate account", "suspend account"])

    async def test_local_account_stays_suspended_for_a_new_person_with_its_address(self) -> None:
        dn = self.add_person("anna")
        self.add_person("ben")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        self.slapd.admin.delete_s(dn)
        await self.sync()
        self.add_person("anna")
        await self.sync()
        self.assertIs((await self.accounts.read_account(ANNA)).status, AccountStatus.SUSPENDED)

    async def test_last_administrator_is_suspended_if_disabled_but_only_reported_if_missing(self) -> None:
        dn = self.add_person("anna")
        self.add_person("ben")
        await self.store.administrators.set_rights(self.account, None)
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        self.slapd.admin.delete_s(dn)
        report = await self.sync()
        self.assertEqual((report.suspended, "last administrator" in report.problems[0]), (0, True))
        dn = self.add_person("anna")
        await self.sync()
        self.slapd.change(dn, **DISABLED)
        self.assertEqual((await self.sync()).suspended_local_accounts, [ANNA])

    async def test_unlinked_account_stays_open_when_its_entry_is_removed(self) -> None:
        dn = self.add_person("ben")
        self.add_person("cy")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        await self.users.links.remove_link((await self.accounts.read_account(BEN)).id)
        await self.sync()
        self.slapd.admin.delete_s(dn)
        self.assertIn("still open", "".join((await self.sync()).problems))
        self.assertIs((await self.accounts.read_account(BEN)).status, AccountStatus.ACTIVE)

    async def test_sync_undoes_neither_a_deletion_nor_an_unlink_during_its_listing(self) -> None:
        entries = [self.add_person(uid) for uid in ("ben", "cy")]
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        ben, cy = [(await self.accounts.read_account(address)).id for address in (BEN, CY)]
        for dn in entries:
            self.slapd.change(dn, **DISABLED)

        list_entries = type(self.users.client).list_entries

        async def delete_and_unlink(client: Any) -> Any:
            await self.accounts.set_status(ben, AccountStatus.DELETED)
            await self.users.links.remove_link(cy)
            return await list_entries(client)

        self.patch(type(self.users.client), "list_entries", delete_and_unlink)
        await self.sync()
        statuses = [(await self.store.accounts.read_account(address)).status for address in (BEN, CY)]
        self.assertEqual(statuses, [AccountStatus.DELETED, AccountStatus.ACTIVE])
        self.assertFalse(await self.users.is_linked(cy))

    async def test_lookup_gives_no_alias_to_an_account_that_is_deleted_meanwhile(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        ben, find_rivals = await self.accounts.read_account(BEN), type(self.users).find_rivals
        self.slapd.change(dn, mail=[BEN, CY])

        async def delete_and_find(*arguments: Any) -> Any:
            await self.accounts.set_status(ben.id, AccountStatus.DELETED)
            return await find_rivals(*arguments)

        self.patch(type(self.users), "find_rivals", delete_and_find)
        self.assertEqual(await self.accounts.find_recipients([CY]), {})
        self.assertEqual((await self.store.accounts.read_account(BEN)).aliases, ())

    async def test_leaving_by_the_directory_records_what_it_ends(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        await self.add_phone(BEN)
        await self.store.administrators.set_rights((await self.accounts.read_account(BEN)).id, None)
        self.slapd.change(dn, **DISABLED)
        await self.sync()
        [record] = self.sql("SELECT who, detail FROM audit_events WHERE action = 'end rights'")
        self.assertEqual(record, ("user directory", "app passwords (1); administration of everything"))

    async def test_sync_names_a_newcomer_whose_address_another_account_has(self) -> None:
        await self.attach(self.make_text())
        await self.accounts.add_alias(self.account, BEN)
        self.add_person("ben")
        self.add_person("cy", mailLocalAddress=ANNA)
        for is_dry in (True, False):
            problems = sorted((await self.sync(is_dry=is_dry)).problems)
            self.assertEqual([BEN in problems[0], ANNA in problems[1]], [True, True])

    async def test_dry_run_names_a_new_address_of_a_person_that_another_account_has(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        await self.accounts.find_recipients([BEN])
        await self.accounts.add_alias(self.account, "taken@example.org")
        self.slapd.change(dn, mailLocalAddress="taken@example.org")
        (problem,) = (await self.sync(is_dry=True)).problems
        self.assertIn("taken@example.org is an alias of", problem)

    async def test_sign_in_that_finds_a_new_password_ends_the_earlier_ones_but_not_itself(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        await self.sign_in(BEN, "ben's wörd")
        self.sql("UPDATE secrets SET hash = hash || '-earlier' WHERE starts_with(hash, '{DIRECTORY}')")
        before = await self.accounts.find_login_account(BEN)
        self.slapd.change(dn, userPassword="next")
        user = await self.authenticator.sign_in(BEN, "next", mechanism="PLAIN", protocol="imap", peer="")
        self.assertGreater(user.generation, before.generation)
        self.assertEqual(user.generation, (await self.accounts.find_login_account(BEN)).generation)

    @long_test
    async def test_log_says_why_the_directory_refuses_a_password(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        verdicts = [PasswordVerdict.EXPIRED, PasswordVerdict.REFUSED, PasswordVerdict.WRONG]
        self.patch(self.users.client, "check_password", lambda *_: succeed(verdicts.pop(0)))
        with capturedLogs() as events:
            self.assertEqual([await self.sign_in(BEN, "word") for _ in range(3)], [None] * 3)
            self.slapd.change(dn, **DISABLED)
            self.assertIsNone(await self.sign_in(BEN, "word"))
        reasons = [event["why"] for event in events if event.get("event") == "sign-in-refused"]
        for reason, words in zip(reasons, ("change the password", "lock-out", "wrong", "disabled"), strict=True):
            self.assertIn(words, reason)

    async def test_repeated_wrong_password_is_one_bind_until_the_password_changes(self) -> None:
        dn = self.add_person("ben")
        await self.attach(self.make_text())
        binds, check = [], self.users.client.check_password
        self.patch(self.users.client, "check_password", lambda *given: binds.append(given) or check(*given))
        self.assertEqual([await self.sign_in(BEN, "next") for _ in range(3)], [None] * 3)
        self.assertEqual(len(binds), 1)
        self.slapd.change(dn, userPassword="next")
        self.assertIsNotNone(await self.sign_in(BEN, "next"))

    @long_test
    async def test_subtree_that_becomes_a_referral_suspends_nobody_until_the_operator_agrees(self) -> None:
        ben, cy, _ = [self.add_person(uid) for uid in ("ben", "cy", "di")]
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        self.slapd.admin.delete_s(ben)
        far = f"ou=far,{self.base}"
        self.slapd.add(far, objectClass=["referral", "extensibleObject"], ou="far", ref=f"{NOWHERE}/{far}")
        self.assertEqual([(await self.sync(force=force)).held for force in (False, False, True)], [1, 1, 0])
        self.slapd.admin.delete_s(cy)
        self.assertEqual((await self.sync()).suspended, 1)

    @long_test
    async def test_account_stays_suspended_while_its_password_is_removed(self) -> None:
        dn, _ = self.add_person("ben", description="1"), self.add_person("cy")
        await self.attach(self.make_text("create_all = true"))
        await self.sync()
        self.slapd.change(dn, userPassword=[], description=[], mailLocalAddress="b@example.org")
        self.assertEqual((await self.sync()).suspended, 1)
        row = (await self.accounts.find_recipients(["b@example.org"]))["b@example.org"]
        self.assertIs(row.status, AccountStatus.SUSPENDED)
        self.slapd.change(dn, userPassword="new", description="2")
        await self.sync()
        self.assertIsNotNone(await self.sign_in(BEN, "new"))


# Covers P18 of docs/develop/test-cases.md.
class SqlDirectoryTests(DirectoryCase):
    """The documented query on tables like PostfixAdmin's."""

    @long_test
    async def test_documented_sql_query_for_postfixadmin_works_as_a_user_directory(self) -> None:
        password, hash = generate_password()
        self.addCleanup(self.sql, "DROP TABLE mailbox, alias, domain")
        self.sql(
            """
            CREATE TABLE domain AS SELECT text 'example.org' AS domain, true AS active;
            CREATE TABLE alias AS SELECT varchar 'B@example.org' AS address, varchar 'ben@example.org' AS goto,
                   true AS active;
            INSERT INTO alias VALUES ('cy@example.org', 'ben@example.org', true),
                   ('ben@example.org', 'ben@example.org', true), ('out@example.org', 'x@example.net', true),
                   ('loop@example.org', 'loop@example.org', true), ('bb@example.org', 'b@example.org', true);
            CREATE TABLE mailbox AS SELECT username::varchar, varchar %s AS password, text 'Ben' AS name,
                   5000000::bigint AS quota, text 'example.org' AS domain, now() AS created, true AS active
              FROM unnest(ARRAY['ben@example.org', 'cy@example.org']) AS username
            """,
            (hash,),
        )
        page = (Path(__file__).parents[3] / "docs/operate/ldap.md").read_text()
        left_out = self.sql(page[page.index("WITH RECURSIVE taken") :].partition("```")[0])
        self.assertEqual(sorted(address for address, _ in left_out), [CY, "out@example.org"])
        query = re.findall(r'(?s)query = """.*?"""', page)[0]
        await self.attach(
            f'[directory]\ndomains = ["example.org"]\ntimeout = "30s"\n[directory.sql]\nname = "{self.settings.name}"\n'
            f'hosts = ["{self.settings.socket_dir}"]\n{query}\n'
        )
        self.assertEqual((await self.accounts.find_recipients(["b@example.org"]))["b@example.org"].address, BEN)
        self.assertEqual((await self.accounts.read_account(BEN)).aliases, ("b@example.org", "bb@example.org"))
        self.assertIsNone(await self.sign_in("x'or'%s@example.org", password))
        self.assertIsNone(await self.sign_in(CY, "wrong"))
        self.assertIsNotNone(await self.sign_in(CY, password))
        self.sql("UPDATE mailbox SET active = false WHERE username = %s", (CY,))
        self.assertEqual(await self.sync(), DirectorySyncReport(people=1, suspended=1, left=1))
        self.assertIsNone(await self.sign_in(CY, password))

    async def test_sql_directory_has_group_ids_and_unicode_domains_and_names_an_unusable_hash(self) -> None:
        self.addCleanup(self.sql, "DROP TABLE people")
        self.sql(
            "CREATE TABLE people AS SELECT 1 AS id, text 'jörg@bücher.example' AS address, NULL::text[] AS aliases,"
            " text '{PLAIN}word' AS password_hash, ARRAY['Board'] AS groups, ARRAY[7] AS group_ids"
        )
        await self.attach(
            f'[directory]\ndomains = ["bücher.example"]\ntimeout = "30s"\n[directory.sql]\n'
            f'name = "{self.settings.name}"\nhosts = ["{self.settings.socket_dir}"]\nquery = "TABLE people"\n'
        )
        self.assertEqual(len(await self.accounts.find_recipients(["jörg@xn--bcher-kva.example"])), 1)
        self.assertIsNone(await self.sign_in("jörg@bücher.example", "word"))
        self.assertEqual(["hash cannot be used" in problem for problem in (await self.sync()).problems], [True])
        id = await self.store.grants.read_group_id("$board@xn--bcher-kva.example")
        self.sql("UPDATE people SET groups = ARRAY['Council']")
        await self.sync()
        self.assertEqual(await self.store.grants.find_group(id), "$council@xn--bcher-kva.example")

    async def test_sql_user_directory_treats_an_address_outside_the_database_charset_as_unknown(self) -> None:
        server, name = database.server(), f"{self.settings.name}_latin"
        server.execute("postgres", f"CREATE DATABASE {name} ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0")
        self.addCleanup(server.drop, name)
        await self.attach(
            f'[directory]\ndomains = ["example.org"]\ntimeout = "30s"\n[directory.sql]\nname = "{name}"\n'
            f'hosts = ["{server.directory}"]\n'
            """query = "SELECT 1 AS id, text 'zoë@example.org' AS address, NULL AS aliases, '' AS password_hash"\n"""
        )
        self.assertIsNone(await self.sign_in("日本@example.org", "word"))
        self.assertEqual(await self.accounts.find_recipients(["€@example.org"]), {})
        self.assertEqual(len(await self.users.client.find_by_addresses(["ж@example.org", "zoë@example.org"])), 1)


# Covers P18 of docs/develop/test-cases.md.
class OtherCellDirectoryTests(CellTests):
    """Postfix and verifying proxies sign in the accounts of all cells."""

    @long_test
    async def test_sql_user_directory_can_check_who_owns_an_address_even_across_cells(self) -> None:
        name = self.databases["directory"]
        self.sql("directory", f"CREATE TABLE people AS SELECT text '1' AS id, text '{BEN}' AS address")
        self.addCleanup(self.sql, "directory", "DROP TABLE people")
        query = "SELECT *, NULL::text[] AS aliases, '' AS password_hash FROM people"
        cells = await self.open_cells(
            f'[directory]\ndomains = ["example.org"]\ntimeout = "30s"\n[directory.sql]\nname = "{name}"\n'
            f'hosts = ["{database.server().directory}"]\nquery = "{query}"\n'
        )
        users = (await cells.open_cell("one")).user_directory
        own = CellQueries(cells.stores, "one", await cells.stores.reach_store("one"), reactor)
        self.assertEqual(
            [await AllCellsLookup(own, users).has_domain(name) for name in ("example.org", "b.example")], [True, False]
        )
        await cells.directory.place("two", domains=["example.org"])
        await cells.router.refresh()
        one, two = [(await cells.open_cell(cell)).store for cell in ("one", "two")]
        self.assertEqual((await one.accounts.locate_address(BEN)).cell, "two")
        await two.accounts.set_password((await two.accounts.find_login_account(BEN)).account, None)
        login = await two.accounts.find_login_account(BEN)
        self.assertTrue(await users.confirm_address(login, BEN, b"of the owner", accepts_alias=False))
        for change in ("id = '2'", f"id = '1', address = '{CY}'"):
            self.sql("directory", f"UPDATE people SET {change}")  # noqa: S608
            self.assertFalse(await users.confirm_address(login, BEN, b"of the next holder", accepts_alias=False))

    @long_test
    async def test_new_person_gets_an_account_in_the_home_although_another_cell_has_the_catch_all(self) -> None:
        self.sql("directory", f"CREATE TABLE people AS SELECT unnest(ARRAY['{BEN}', '{CY}']) AS address")
        self.addCleanup(self.sql, "directory", "DROP TABLE people")
        query = "SELECT address AS id, address, NULL::text[] AS aliases, '' AS password_hash FROM people"
        cells = await self.open_cells(
            f'[directory]\ndomains = ["example.org"]\ntimeout = "30s"\n[directory.sql]\nquery = "{query}"\n'
            f'name = "{self.databases["directory"]}"\nhosts = ["{database.server().directory}"]\n'
        )
        one, two = [(await cells.open_cell(cell)).store for cell in ("one", "two")]
        await one.accounts.create(ANNA, "hash", DEFAULT_MAILBOXES, aliases=["*@example.org"])
        await cells.directory.place("two", domains=["example.org"])
        await cells.router.refresh()
        self.assertTrue((await one.accounts.find_recipients([BEN, "*@example.org"]))[BEN].is_elsewhere)
        await self.assertFailure(one.accounts.find_login_account(CY), AccountMoved)
        for address in (BEN, CY):
            self.assertFalse((await two.accounts.find_recipients([address]))[address].is_elsewhere)

    @long_test
    async def test_parts_of_a_group_in_two_cells_have_one_permanent_id(self) -> None:
        name, group = self.databases["directory"], "$board@example.org"
        self.sql("directory", f"CREATE TABLE people AS SELECT unnest(ARRAY['{BEN}', '{CY}']) AS address")
        self.addCleanup(self.sql, "directory", "DROP TABLE people")
        columns = "NULL::text[] AS aliases, '' AS password_hash, ARRAY['board'] AS groups, ARRAY[7] AS group_ids"
        query = f"SELECT address AS id, address, {columns} FROM people"  # noqa: S608
        cells = await self.open_cells(
            f'[directory]\ndomains = ["example.org"]\ntimeout = "30s"\n[directory.sql]\nname = "{name}"\n'
            f'hosts = ["{database.server().directory}"]\n'
            f'query = "{query}"\n'
        )
        one, two = [(await cells.open_cell(cell)).store for cell in ("one", "two")]
        await cells.directory.place("one", domains=["example.org"])
        await cells.router.refresh()
        first, second = [(await cells.open_cell(cell)).user_directory for cell in ("one", "two")]
        await first.editor.create_account(await first.find_person(BEN))
        # An older program has made the first part.
        await one.grants.create_group(group)
        await one.grants.set_group_membership(group, BEN, member=True)
        self.sql("one", f"UPDATE directory_links SET applied = '{json.dumps({'groups': [group]})}'")  # noqa: S608
        await cells.directory.place("two", domains=["example.org"])
        await cells.router.refresh()
        await second.editor.create_account(await second.find_person(CY))
        reports = [await DirectorySync(users).run() for users in (second, first, second)]
        self.assertEqual(
            [(report.groups_changed, len(report.problems)) for report in reports], [(0, 1), (1, 0), (1, 0)]
        )
        self.assertEqual(await one.grants.read_group_id(group), await two.grants.read_group_id(group))
