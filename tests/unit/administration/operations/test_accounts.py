"""Accounts, passwords, quotas and domains over HTTP."""

from datetime import UTC, datetime, timedelta

from twisted.internet.defer import succeed

from sora.administration.operations.health import Component
from sora.auth.new_password import PasswordHasher
from sora.protocols.sasl.passwords import verify_password
from sora.storage.interfaces.accounts import LoginAccount
from sora.storage.interfaces.backups import BackupRecord
from sora.storage.interfaces.certificates import CertificateRow
from sora.storage.interfaces.replication import DatabaseHostState, ReplicationState, StandbyState
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN = "/accounts/ann@example.org"

OPTIONAL_COMPONENTS = {Component.USER_DIRECTORY, Component.CELLS, Component.SETTINGS, Component.CLUSTER}


class AccountsApiTests(ApiTestCase):
    def create(self, email: str = "ann@example.org", **more: object) -> object:
        return self.call_ok("POST", "/accounts", {"email": email, "password": "geheim", **more})

    def login(self, address: str = "ann@example.org") -> LoginAccount:
        found = self.successResultOf(self.store.accounts.find_login_account(address))
        assert found is not None
        return found

    def test_admin_api_creates_an_account_with_aliases_and_default_mailboxes(self) -> None:
        made = self.create("Ann@Example.org", aliases=["a@example.org", "@example.net"])
        self.assertEqual(made, self.call_ok("GET", "/accounts/a%40example.org"))
        assert isinstance(made, dict)
        self.assertEqual((made["email"], made["aliases"]), ("ann@example.org", ["*@example.net", "a@example.org"]))
        self.assertEqual((made["status"], made["mailboxes"], made["messages"]), ("active", 6, 0))
        self.assertTrue(verify_password(b"geheim", self.login().credentials[0].hash))
        self.assertEqual(self.refused(409, "POST", "/accounts", {"email": "a@example.org"})["code"], "AccountExists")

    def test_admin_api_creates_an_account_with_a_password_hash_or_without_a_password(self) -> None:
        hash = "{SHA512-CRYPT}$6$abc$" + "x" * 86
        self.call_ok("POST", "/accounts", {"email": "bob@example.org", "password_hash": hash})
        self.assertEqual(self.login("bob@example.org").credentials[0].hash, hash)
        self.call_ok("POST", "/accounts", {"email": "eve@example.org"})
        self.assertEqual(self.login("eve@example.org").credentials, ())
        for wrong in ({"password_hash": "$9$x"}, {"password": "a", "password_hash": hash}):
            problem = self.refused(422, "POST", "/accounts", {"email": "x@example.org", **wrong})
            self.assertEqual([one["field"] for one in problem["errors"]], ["password_hash"])

    def test_admin_api_lists_accounts_page_by_page(self) -> None:
        for name in "cabd":
            self.create(f"{name}@example.org")
        self.create("z@example.com", aliases=["bea@example.org"])
        seen, after = [], ""
        while after is not None:
            page = self.call_ok("GET", f"/accounts?limit=2&after={after}")
            seen.append([row["email"][0] for row in page["accounts"]])
            after = page["next_after"]
        self.assertEqual(seen, [["a", "b"], ["c", "d"], ["z"]])
        self.assertEqual(len(self.call_ok("GET", "/accounts?domain=Example.COM")["accounts"]), 1)
        found = self.call_ok("GET", "/accounts?search=BE")["accounts"]
        self.assertEqual([row["email"] for row in found], ["z@example.com"])
        self.assertEqual(
            self.call_ok("GET", "/domains")["domains"],
            [{"domain": "example.com", "accounts": 1}, {"domain": "example.org", "accounts": 4}],
        )
        self.assertEqual(self.call_ok("GET", "/domains?with_storage=true")["storage"], [0, 0])
        self.assertEqual(self.call_ok("GET", "/domains?limit=1")["next_after"], "example.com")

    def test_admin_api_patch_changes_only_the_given_account_fields(self) -> None:
        self.create()
        self.assertEqual(self.call_ok("PATCH", ANN, {"status": "suspended"})["status"], "suspended")
        self.assertTrue(verify_password(b"geheim", self.login().credentials[0].hash))
        self.call_ok("PATCH", ANN, {"password": "new"})
        self.assertTrue(verify_password(b"new", self.login().credentials[0].hash))
        self.assertEqual(self.login().status.value, "suspended")
        self.refused(422, "PATCH", ANN, {"no_password": True, "password": "x"})
        self.call_ok("PATCH", ANN, {"no_password": True, "status": "active"})
        self.assertEqual((self.login().credentials, self.login().status.value), ((), "active"))
        self.refused(422, "PATCH", ANN, {"status": "deleted"})
        self.refused(404, "PATCH", "/accounts/nobody@example.org", {})
        self.call_ok("PUT", ANN, {"password": "by PUT"})
        self.assertTrue(verify_password(b"by PUT", self.login().credentials[0].hash))
        self.refused(422, "PUT", ANN, {})

    def test_admin_api_assigns_an_account_only_to_a_known_proxy_backend(self) -> None:
        self.create()
        self.assertEqual(self.call_ok("PATCH", ANN, {"backend": "Mail2:143"})["backend"], "mail2:143")
        self.refused(422, "PATCH", ANN, {"backend": "mail2 mail3"})
        self.change_services(backend_names=frozenset(("mail1", "mail2")))
        problem = self.refused(422, "PATCH", ANN, {"backend": "mail3"})
        self.assertEqual(
            problem["errors"][0]["detail"], "no proxy has a backend mail3; known backends are mail1, mail2"
        )
        self.assertEqual(self.call_ok("PATCH", ANN, {"backend": "mail1"})["backend"], "mail1")
        self.assertEqual(self.call_ok("PATCH", ANN, {"backend": ""})["backend"], "")

    def test_undeleted_account_gets_its_alias_as_primary_address_if_the_old_address_is_taken(self) -> None:
        self.create(aliases=["a@example.org"])
        self.refused(409, "DELETE", "/accounts/a@example.org")
        self.assertEqual(self.call_ok("DELETE", ANN)["status"], "deleted")
        self.assertEqual(self.call_ok("POST", f"{ANN}/restore")["status"], "active")
        self.refused(409, "POST", f"{ANN}/restore")
        self.call_ok("DELETE", ANN)
        self.create()
        [deleted] = self.call_ok("GET", "/accounts?search=(deleted")["accounts"]
        self.assertEqual(self.call_ok("POST", f"/accounts/{deleted['email']}/restore")["email"], "a@example.org")
        freed = self.call_ok("DELETE", f"{ANN}?free_address=true")
        self.assertTrue(freed["email"].startswith("(deleted-"))
        self.assertEqual(self.call_ok("POST", f"/accounts/{freed['email']}/restore")["email"], "ann@example.org")

    def test_admin_api_adds_and_removes_aliases(self) -> None:
        self.create()
        for _ in range(2):
            self.assertEqual(self.call_ok("PUT", f"{ANN}/aliases/a@example.org")["aliases"], ["a@example.org"])
        self.refused(409, "DELETE", f"{ANN}/aliases/ann@example.org")
        self.assertEqual(self.call_ok("DELETE", f"{ANN}/aliases/a@example.org")["aliases"], [])
        self.refused(404, "DELETE", f"{ANN}/aliases/a@example.org")

    def test_new_password_must_have_the_configured_minimum_length(self) -> None:
        self.call_ok("POST", "/accounts", {"email": "ann@example.org", "password": "short"})
        self.change_services(hashing=PasswordHasher(4, None, 12))
        for method, path, more in (
            ("PATCH", ANN, {}),
            ("POST", "/accounts", {"email": "bob@example.org"}),
            ("POST", ANN + "/credentials", {"name": "phone"}),
        ):
            problem = self.refused(422, method, path, {**more, "password": "eleven char"})
            self.assertIn("needs at least 12", str(problem["errors"]))
            self.call_ok(method, path, {**more, "password": "twelve chars"})

    def test_admin_api_can_create_and_list_and_revoke_app_passwords(self) -> None:
        self.create()
        path = f"{ANN}/credentials"
        ends = datetime.fromtimestamp(self.clock.seconds(), UTC) + timedelta(days=1)
        wanted = {"name": "phone", "protocols": ["imap"], "networks": ["192.0.2.7/24"], "expires_at": ends.isoformat()}
        made = self.call_ok("POST", path, wanted)
        main, phone = self.call_ok("GET", path)["credentials"]
        self.assertEqual((main["kind"], phone["name"], phone["networks"]), ("main", "phone", ["192.0.2.0/24"]))
        self.assertTrue(verify_password(made["password"].encode(), self.login().credentials[1].hash))
        self.assertNotIn("hash", phone)
        self.refused(409, "POST", path, {"name": "phone"})
        self.refused(422, "POST", path, {"name": "x", "expires_at": "2020-01-01"})
        for wrong in ({"name": "1"}, {"name": "x", "protocols": ["smtps"]}, {"name": "x", "networks": ["x.y"]}):
            self.refused(422, "POST", path, wrong)
        self.assertIsNone(self.call_ok("DELETE", f"{path}/{made['id']}"))
        self.refused(404, "DELETE", f"{path}/{made['id']}")

    def test_admin_api_patch_changes_only_the_given_quota_limits(self) -> None:
        self.create()
        self.assertEqual(self.call_ok("PATCH", f"{ANN}/quota", {"storage": 1000})["limits"]["storage"], 1000)
        limits = self.call_ok("PATCH", f"{ANN}/quota", {"messages": 5})["limits"]
        self.assertEqual(limits, {"storage": 1000, "messages": 5, "mailboxes": None})
        self.assertIsNone(self.call_ok("PATCH", f"{ANN}/quota", {"storage": None})["limits"]["storage"])
        self.assertEqual(self.call_ok("PATCH", f"{ANN}/quota", {})["limits"]["messages"], 5)
        for wrong in ({"storage": 0}, {"storage": "1gb"}, {"storage": True}):
            self.refused(422, "PATCH", f"{ANN}/quota", wrong)
        self.assertEqual(self.call_ok("PUT", f"{ANN}/quota", {"storage_quota": 7})["limits"]["storage"], 7)
        self.assertIsNone(self.call_ok("PUT", f"{ANN}/quota", {"storage_quota": None})["limits"]["storage"])
        self.assertIsNone(self.call_ok("DELETE", f"{ANN}/quota")["limits"]["messages"])
        path = "/domains/example.org/quota"
        self.call_ok("PATCH", path, {"storage": 9})
        self.assertEqual(self.call_ok("GET", path)["limits"]["storage"], 9)
        self.assertIsNone(self.call_ok("DELETE", path)["limits"]["storage"])

    def test_admin_api_lists_the_storage_usage_per_account_for_one_domain_or_all_domains(self) -> None:
        for name in "ab":
            self.create(f"{name}@example.org", aliases=[f"{name}@example.net"])
        self.create("z@example.com")
        page = self.call_ok("GET", "/domains/example.org/accounts?limit=1")
        self.assertEqual((page["total"], page["next_after"]), (2, "a@example.org"))
        [first] = page["accounts"]
        told = (first["primary_email"], first["credential_count"], first["mailbox_count"], first["storage_used"])
        self.assertEqual(told, ("a@example.org", 2, 6, 0))
        everyone = self.call_ok("GET", "/usage/accounts?limit=2")
        self.assertEqual((everyone["accounts"][0], everyone["next_after"]), (first, "b@example.org"))
        rest = self.call_ok("GET", "/usage/accounts?after=b@example.org")
        self.assertEqual([row["primary_email"] for row in rest["accounts"]], ["z@example.com"])
        reseller = self.key("reseller", domain="example.com")
        self.assertEqual(self.call_ok("GET", "/usage/accounts", key=reseller)["accounts"], rest["accounts"])
        self.refused(403, "GET", "/domains/example.org/accounts", key=reseller)

    def test_admin_api_reports_whether_an_address_is_active_or_deleted_or_unknown(self) -> None:
        self.create()
        there = {"email": "ann@example.org", "exists": True, "deleted": False, "status": "active"}
        self.assertEqual(self.call_ok("GET", f"{ANN}/exists"), there)
        self.call_ok("DELETE", ANN)
        self.assertEqual(self.call_ok("GET", f"{ANN}/exists"), {**there, "deleted": True, "status": "deleted"})
        nobody = {"email": "x@example.org", "exists": False, "deleted": False, "status": None}
        self.assertEqual(self.call_ok("GET", "/accounts/x@example.org/exists"), nobody)

    def test_admin_api_reports_the_server_as_unhealthy_if_the_object_store_is_unreachable(self) -> None:
        self.store.mark_as_checked()
        told = self.call_ok("GET", "/health/overview")
        self.assertEqual(
            (told["healthy"], told["overall_status"], told["healthy_count"]),
            (True, "healthy", len(set(Component) - OPTIONAL_COMPONENTS)),
        )
        self.services.storage.objects.is_unavailable = True  # type: ignore[attr-defined]
        told = self.call_ok("GET", "/health/overview")
        self.assertFalse(told["healthy"])
        self.assertEqual([part["name"] for part in told["parts"] if not part["healthy"]], ["objects"])
        self.assertEqual((told["overall_status"], told["unreachable_count"]), ("unreachable", 1))

    def test_object_store_that_answers_after_six_seconds_is_slow_and_not_unreachable(self) -> None:
        def answer_late(key: str) -> object:
            self.clock.advance(6)
            return succeed(None)

        self.patch(self.services.storage.objects, "read_size", answer_late)
        told = self.call_ok("GET", "/health/servers/localhost/components/objects")
        self.assertEqual((told["status"], told["detail"][:24]), ("degraded", "the object store is slow"))

    def test_health_overview_reports_backups_as_degraded_if_the_last_one_is_old(self) -> None:
        self.store.mark_as_checked()
        now = datetime.fromtimestamp(self.clock.seconds(), UTC)
        self.store.backups.record(BackupRecord(now - timedelta(days=3), "/backup", 1))
        told = {part["name"]: part["status"] for part in self.call_ok("GET", "/health/overview")["parts"]}
        self.assertEqual({name for name, status in told.items() if status == "degraded"}, {"backups"})

    def test_health_overview_has_a_code_for_the_lack_of_backups(self) -> None:
        parts = self.call_ok("GET", "/health/overview")["parts"]
        self.assertEqual({part["name"]: part["risk"] for part in parts if part["risk"]}, {"backups": "no-backup"})

    def test_health_overview_shows_why_a_host_has_no_certificate_yet(self) -> None:
        self.store.mark_as_checked()
        self.store.certificates.replace_certificate(CertificateRow(name="mx.example.org", trouble="no route"))
        [part] = [part for part in self.call_ok("GET", "/health/overview")["parts"] if part["status"] != "healthy"]
        self.assertEqual((part["detail"], part["healthy"]), ("mx.example.org has no certificate yet: no route", True))

    def test_health_overview_names_the_stuck_item_of_a_job(self) -> None:
        self.store.mark_as_checked()
        self.store.stuck_items.delay("collect", ["pack/ab"], "403 AccessDenied", shown=60)
        [part] = [part for part in self.call_ok("GET", "/health/overview")["parts"] if part["name"] == "jobs"]
        self.assertEqual((part["status"], part["healthy"]), ("degraded", True))
        self.assertRegex(part["detail"], "^collect: 1 stuck, such as pack/ab since .*: 403 AccessDenied$")

    def test_health_overview_reports_asynchronous_replication_as_degraded(self) -> None:
        self.store.mark_as_checked()
        primary = DatabaseHostState("db1", is_primary=True, standbys=(StandbyState("db2", False, 0, 0.0),))
        self.patch(self.store.replication, "read_state", lambda: succeed(ReplicationState((primary,))))
        [part] = [part for part in self.call_ok("GET", "/health/overview")["parts"] if part["status"] != "healthy"]
        self.assertEqual((part["name"], part["status"], part["healthy"]), ("replication", "degraded", True))
        self.assertIn("can lose acknowledged mail; primary db1; asynchronous standby db2", part["detail"])

    def test_admin_api_reports_the_health_of_each_component_of_a_server(self) -> None:
        told = self.call_ok("GET", "/health/servers/MX.example.org")
        self.assertEqual(
            (told["hostname"], told["count"]),
            ("mx.example.org", len(set(Component) - OPTIONAL_COMPONENTS)),
        )
        self.services.storage.objects.is_unavailable = True  # type: ignore[attr-defined]
        one = self.call_ok("GET", "/health/servers/localhost/components/objects")
        self.assertEqual((one["status"], one["last_error"]), ("unreachable", "the object store is away"))
        self.refused(404, "GET", "/health/servers/other.example.org")
        self.refused(422, "GET", "/health/servers/localhost/components/moon")
