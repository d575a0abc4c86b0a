"""Tests of the admin API for addresses, groups, masters, keys, proxy backends and storage checks."""

from sora.core.ids import BodyId
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN = "ann@example.org"
LETTER = b"Subject: kept\r\n\r\nwords\r\n"
BACKEND = {"proxy": "imap_proxy", "backend": "one:143", "state": "serves", "connections": 2, "trouble": ""}


class OperatorsApiTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok("POST", "/accounts", {"email": ANN, "aliases": ["a@example.org"]})

    def deliver(self) -> str:
        """Deliver a message, and return the hash of its body."""
        [told] = self.call_ok("POST", "/mail/deliver", {"message": LETTER.decode(), "recipients": [ANN]})["recipients"]
        self.assertEqual((told["uid"], told["uid_validity"] > 0), (1, True))
        [ref] = self.successResultOf(self.store.checks.list_bodies(after=BodyId(0), limit=9))
        return str(ref.hash.hex())

    def test_admin_api_finds_the_account_of_an_alias_and_removes_the_alias(self) -> None:
        self.call_ok("POST", f"/accounts/{ANN}/credentials", {"name": "a@example.org"})
        told = self.call_ok("GET", "/credentials/a@example.org")
        self.assertEqual((told["role"], told["account"]["email"]), ("alias", ANN))
        self.assertEqual(self.call_ok("GET", f"/credentials/{ANN}")["role"], "primary")
        self.refused(409, "DELETE", f"/credentials/{ANN}")
        self.assertEqual(self.call_ok("DELETE", "/credentials/a@example.org")["aliases"], [])
        self.assertEqual(self.call_ok("GET", f"/accounts/{ANN}/credentials")["credentials"], [])
        self.refused(404, "GET", "/credentials/a@example.org")

    def test_admin_api_reports_the_server_configuration_and_database_schema_version(self) -> None:
        told = self.call_ok("GET", "/config")
        self.assertEqual(told["servers"], [{"name": "imap", "type": "imap", "addr": "127.0.0.1:143", "tls": False}])
        self.assertEqual(told["features"], {"auth_cache": True})
        self.assertEqual(self.call_ok("GET", "/schema"), {"version": 3, "newest": 3, "needed": 1, "missing": []})

    def test_admin_api_adds_and_removes_groups_and_their_members(self) -> None:
        self.assertEqual(
            self.call_ok("PUT", "/groups/$sales@example.org"), {"group": "$sales@example.org", "members": []}
        )
        self.refused(409, "PUT", "/groups/sales@example.org")
        self.assertEqual(self.call_ok("PUT", f"/groups/$sales@example.org/members/{ANN}")["members"], [ANN])
        self.refused(404, "PUT", "/groups/$sales@example.org/members/x@example.org")
        self.assertEqual(self.call_ok("GET", "/groups", key=self.key("other", domain="example.net")), {"groups": []})
        self.assertEqual(self.call_ok("GET", "/groups?domain=example.org")["groups"][0]["members"], [ANN])
        self.assertEqual(self.call_ok("DELETE", f"/groups/$sales@example.org/members/{ANN}")["members"], [])
        self.call_ok("DELETE", "/groups/$sales@example.org")
        self.refused(404, "DELETE", "/groups/$sales@example.org")

    def test_admin_api_creates_a_shared_mailbox_in_a_domain_and_grants_a_user_read_access(self) -> None:
        made = self.call_ok("POST", "/domains/example.org/mailboxes", {"name": "Sales", "email": ANN, "rights": "read"})
        self.assertEqual(made["name"], "Sales")
        entries = self.call_ok("GET", "/accounts/(shared)@example.org/mailboxes/Sales/acl")["entries"]
        self.assertEqual([(one["identifier"], one["rights"]) for one in entries], [(ANN, "lr")])
        self.refused(409, "POST", "/domains/example.net/mailboxes", {"name": "Sales", "email": ANN})

    def test_admin_api_adds_and_removes_master_users(self) -> None:
        made = self.call_ok("POST", "/masters", {"name": "Support", "networks": ["192.0.2.0/24"]})
        self.assertEqual((made["name"], len(made["password"]) > 10), ("support", True))
        self.refused(409, "POST", "/masters", {"name": "support"})
        self.refused(422, "POST", "/masters", {"name": "x", "password": "a", "password_hash": "b"})
        self.assertEqual(self.call_ok("GET", "/masters")["masters"][0]["networks"], ["192.0.2.0/24"])
        self.assertEqual(self.call_ok("GET", "/masters/uses?name=support"), {"uses": []})
        self.call_ok("DELETE", "/masters/support")
        self.refused(404, "DELETE", "/masters/support")

    def test_created_api_key_works_until_it_is_revoked(self) -> None:
        made = self.call_ok("POST", "/api-keys", {"name": "panel", "read_only": True})
        self.assertEqual(self.call_ok("GET", "/api-keys", key=made["key"])["keys"][0]["access"], "read")
        rights = {"name": "panel", "access": "read", "domain": None, "domains": None, "password_min_length": 8}
        self.assertEqual(self.call_ok("GET", "/api-keys/current", key=made["key"]), rights)
        self.refused(403, "POST", "/api-keys", {"name": "more"}, key=made["key"])
        self.refused(422, "POST", "/api-keys", {"name": "late", "expires_at": "2001-01-01T00:00:00Z"})
        self.call_ok("DELETE", "/api-keys/panel")
        self.refused(401, "GET", "/api-keys", key=made["key"])

    def test_admin_api_merges_the_state_of_proxy_backends_from_all_processes(self) -> None:
        away = {**BACKEND, "state": "away", "trouble": "no answer"}
        self.worker_replies["backends list"] = [[BACKEND | {"pools": []}], None, [away | {"pools": []}]]
        self.assertEqual(self.call_ok("GET", "/proxy/backends"), {"backends": [{**away, "connections": 4}]})
        self.worker_replies["backends maintenance"] = [3, None]
        drained = self.call_ok("POST", "/proxy/backends/one%3A143/maintenance")
        self.assertEqual(drained, {"connections": 3, "unserved_proxies": []})
        self.assertIn(("backends maintenance", {"backend": "one:143"}), self.commands)

    def test_admin_api_can_set_and_delete_the_backend_affinity_of_a_user(self) -> None:
        self.worker_replies["affinity list"] = [{ANN: "one:143"}, None]
        self.assertEqual(self.call_ok("GET", "/affinity/list")["affinities"], [{"user": ANN, "backend": "one:143"}])
        self.assertEqual(self.call_ok("GET", f"/affinity?user={ANN}")["backend"], "one:143")
        self.assertFalse(self.call_ok("GET", "/affinity?user=b@example.org")["found"])
        self.call_ok("POST", "/affinity", {"user": ANN, "backend": "two"})
        self.call_ok("DELETE", f"/affinity?user={ANN}")
        self.assertEqual(
            self.commands[-2:],
            [("affinity set", {"user": ANN, "backend": "two"}), ("affinity delete", {"user": ANN})],
        )

    def test_admin_api_reports_the_size_and_hit_rate_of_the_login_cache(self) -> None:
        self.worker_replies["sign-ins"] = [{"entries": 2, "hits": 3, "misses": 1}, None]
        told = self.call_ok("GET", "/auth-cache/stats")
        self.assertEqual((told["enabled"], told["total_entries"], told["hit_rate"]), (True, 2, 0.75))

    def test_admin_api_paginates_the_results_of_the_storage_consistency_check(self) -> None:
        self.deliver()
        after: str | None = ""
        bodies = 0
        while after is not None:
            part = self.call_ok("GET", f"/check?after={after}")
            self.assertEqual(part["findings"], [])
            bodies, after = bodies + part["bodies"], part["next_after"]
        self.assertEqual(bodies, 1)
        for wrong in ("x", "mailboxes:1-x", "people:1-2"):
            self.refused(409, "GET", f"/check?after={wrong}")

    def test_admin_api_reports_that_a_message_body_is_missing_or_damaged(self) -> None:
        hash = self.deliver()
        path = f"/accounts/{ANN}/bodies/{hash}"
        [kept] = self.call_ok("GET", path)["bodies"]
        self.assertEqual((kept["whereabouts"], kept["messages"], kept["trouble"]), ("database", 1, None))
        self.assertEqual(self.call("GET", f"{path}/content").body, LETTER)
        self.successResultOf(self.store.bodies.record_uploads([BodyId(kept["id"])]))
        [lost] = self.call_ok("GET", path)["bodies"]
        self.assertEqual(lost["whereabouts"], "nowhere")
        self.successResultOf(self.services.storage.objects.put(kept["object_key"], LETTER.replace(b"words", b"other")))
        self.assertEqual(self.call_ok("GET", path)["bodies"][0]["whereabouts"], "damaged")
        self.refused(404, "GET", f"/accounts/{ANN}/bodies/{'0' * 64}")

    def test_admin_api_marks_a_failed_upload_as_done_if_the_object_is_already_in_s3(self) -> None:
        self.deliver()
        [ref] = self.successResultOf(self.store.checks.list_bodies(after=BodyId(0), limit=9))
        self.successResultOf(self.store.bodies.record_upload_failure([ref.id], "no answer", 60.0))
        self.assertEqual(self.call_ok("POST", "/uploader/resolve", {"dry_run": True}), {"stored": 0, "retried": 1})
        self.successResultOf(self.services.storage.objects.put(ref.object_key, LETTER))
        self.assertEqual(self.call_ok("POST", "/uploader/resolve"), {"stored": 1, "retried": 0})
        self.assertEqual(self.successResultOf(self.store.bodies.read_staged([ref.id])), {})

    def test_admin_api_finds_nothing_to_reparse_in_newly_delivered_mail(self) -> None:
        self.deliver()
        self.assertEqual(self.call_ok("GET", "/describe"), {"bodies": 0})
        self.assertEqual(self.call_ok("POST", "/describe")["described"], 0)
