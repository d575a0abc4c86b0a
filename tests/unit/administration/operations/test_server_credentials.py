"""Tests of API keys, masters, administrators and webhooks in the list of access, and when an account is secured."""

import json
from typing import Any
from urllib.parse import unquote

from sora.administration.caller import EnabledFeatures
from tests.unit.administration.operations.access_case import ANN, BOB, BOSS, AccessCase

HOOK = {"url": "http://127.0.0.1:9/events"}
SECURE = f"/accounts/{BOB}/secure"


def list_ids(entries: list[Any]) -> list[str]:
    return sorted(one["id"] for one in entries if one["kind"] == "credential")


class ReachingCredentialTests(AccessCase):
    def test_list_has_the_credentials_of_the_accounts_domain_and_only_for_the_provider(self) -> None:
        self.call_ok("POST", "/accounts", {"email": "zoe@two.example"})
        for name, domain in (("here", "one.example"), ("there", "two.example")):
            self.call_ok("POST", "/api-keys", {"name": name, "domain": domain})
            self.call_ok("POST", "/webhooks", {"name": name, "domains": [domain], **HOOK})
        self.call_ok("PUT", f"/administrators/{ANN}", {"domains": ["one.example"]})
        self.call_ok("PUT", f"/administrators/{BOSS}", {"domains": ["two.example"]})
        for kind, name in (("api_key", "here"), ("webhook", "here"), ("administrator", ANN)):
            [entry] = self.list_entries(kind)
            self.assertEqual((entry["name"], entry["made_by"]["name"]), (name, "(configured)"))
            self.assertEqual(self.list_entries(kind, **self.sign_as(ANN)), [])


class OwnCredentialTests(AccessCase):
    """Bob administers everything, and has made a key long ago. The operator has made a webhook."""

    def setUp(self) -> None:
        super().setUp()
        for address in (BOB, BOSS):
            self.call_ok("PUT", f"/administrators/{address}", {"everything": True})
        self.as_bob = self.sign_as(BOB)
        self.old_key = self.call_ok("POST", "/api-keys", {"name": "old"}, **self.as_bob)["key"]
        self.call_ok("POST", "/webhooks", {"name": "crm", **HOOK})
        self.clock.advance(3_600)

    def act_as_thief(self) -> str:
        """Make one credential of each kind, two of them with a key that is then revoked. Returns when that began."""
        key = self.call_ok("POST", "/api-keys", {"name": "first"}, **self.as_bob)["key"]
        began = next(one for one in self.list_entries("credential") if one["name"] == "first")["made_by"]["at"]
        self.call_ok("POST", "/api-keys", {"name": "second"}, key=key)
        self.call_ok("POST", "/masters", {"name": "spy"}, key=key)
        self.call_ok("DELETE", "/api-keys/first", **self.as_bob)
        self.call_ok("PUT", f"/administrators/{ANN}", {"domains": ["one.example"]}, **self.as_bob)
        self.call_ok("PATCH", "/webhooks/crm", {"url": "http://127.0.0.1:9/thief"}, **self.as_bob)
        return str(began)

    def test_securing_names_what_goes_back_to_the_account_also_through_a_revoked_key_and_ends_none(self) -> None:
        self.act_as_thief()
        done = self.call_ok("POST", SECURE)
        ids = [f"administrator:{ANN}", "api_key:old", "api_key:second", "master:spy", "webhook:crm"]
        self.assertEqual((list_ids(done["to_review"]), list_ids(done["ended"]), done["credentials_left"]), (ids, [], 5))
        maker = next(one for one in done["to_review"] if one["name"] == "spy")["made_by"]
        self.assertEqual((maker["name"], maker["key"]), (BOB, "first"))
        self.call_ok("GET", "/accounts", key=self.old_key)

    def test_made_since_ends_what_was_made_or_changed_since_and_spares_older_and_unknown_ones(self) -> None:
        self.key("unknown")
        self.call_ok("POST", "/api-keys", {"name": "of-unknown"}, key="unknown")
        done = self.call_ok("POST", SECURE, {"made_since": self.act_as_thief()})
        self.assertEqual(
            list_ids(done["ended"]), [f"administrator:{ANN}", "api_key:second", "master:spy", "webhook:crm"]
        )
        left = ["api_key:of-unknown", "api_key:old", "api_key:unknown"]
        self.assertEqual((list_ids(done["to_review"]), done["credentials_left"]), (left, 1))
        self.assertEqual(list_ids(self.list_entries("credential")), left)

    def test_securing_ends_the_named_credentials_but_none_of_somebody_else(self) -> None:
        self.act_as_thief()
        self.call_ok("POST", "/api-keys", {"name": "ours"})
        answer = self.call("POST", SECURE, {"credentials": ["api_key:old", "master:spy", "api_key:ours"]})
        done, left = json.loads(answer.body), [f"administrator:{ANN}", "api_key:second", "webhook:crm"]
        self.assertEqual(list_ids(done["ended"]), ["api_key:old", "master:spy"])
        self.assertEqual((list_ids(done["to_review"]), done["credentials_left"]), (left, 3))
        self.assertIn("lacks it: api_key:ours", unquote(answer.headers["sora-notice"]))
        self.refused(401, "GET", "/accounts", key=self.old_key)
        self.assertIn("ours", str(self.call_ok("GET", "/api-keys")))

    def test_refused_securing_ends_no_credential(self) -> None:
        self.refused(409, "POST", SECURE, {"credentials": ["api_key:old"]}, **self.as_bob)
        self.call_ok("GET", "/accounts", key=self.old_key)

    def test_domain_administrator_learns_only_the_number_and_ends_none(self) -> None:
        began = self.act_as_thief()
        self.call_ok("DELETE", f"/administrators/{BOB}")
        done = self.call_ok("POST", SECURE, {"made_since": began, "credentials": ["api_key:old"]}, **self.sign_as(ANN))
        self.assertEqual((list_ids(done["to_review"] + done["ended"]), done["credentials_left"]), ([], 5))
        entry = {"kind": "credential", "id": "api_key:old"}
        self.refused(404, "POST", f"/accounts/{BOB}/access/end", entry, **self.sign_as(ANN))

    def test_one_credential_ends_as_an_entry_but_not_one_of_somebody_else(self) -> None:
        self.end("credential", "api_key:old")
        self.refused(401, "GET", "/accounts", key=self.old_key)
        self.refused(404, "POST", f"/accounts/{BOB}/access/end", {"kind": "credential", "id": "webhook:crm"})

    def test_setting_the_same_rights_again_is_no_change(self) -> None:
        path = f"/administrators/{BOSS}"
        self.assertIsNone(self.call_ok("PUT", path, {"everything": True}, **self.as_bob)["changed_by"])
        changed = self.call_ok("PUT", path, {"domains": ["one.example"]}, **self.as_bob)
        self.assertEqual((changed["made_by"]["name"], changed["changed_by"]["name"]), ("(configured)", BOB))


class MembershipTests(AccessCase):
    def test_share_of_a_member_ends_only_with_the_membership(self) -> None:
        team = "team@one.example"
        self.change_services(configured=EnabledFeatures((), {"shared_mailboxes": True}))
        self.call_ok("POST", "/teams", {"email": team, "members": [ANN, BOB]})
        path = f"/accounts/{team}/access"
        self.assertIn("membership", self.refused(409, "POST", f"{path}/end", {"kind": "share", "id": BOB})["detail"])
        answer = self.call("POST", f"{path}/end", {"kind": "sender", "id": BOB})
        self.assertIn("no longer a member", answer.headers["sora-notice"])
        self.assertNotIn(BOB, [one["name"] for one in self.call_ok("GET", path)["entries"]])
        self.call_ok("DELETE", f"/accounts/{team}/mailboxes/INBOX/acl/{ANN}")
