"""Tests of tenant isolation: a key for one domain can neither read nor change another domain."""

import json
from datetime import UTC, datetime
from typing import Any

from sora.administration.operations.table import OPERATIONS
from sora.rest.operation import Operation, find_values
from sora.storage.interfaces.deliveries import Delivery, DeliveryFate
from tests.contract.outbox import outgoing
from tests.unit.administration.operations.organisation_case import PeopleTestCase
from tests.unit.administration.operations.sample_calls import CREATIONS, VALUES, make_call
from tests.unit.servers.admin_api.api_case import ApiTestCase, HttpResponse

ACCOUNT_PARAMETERS = ("email", "user_email", "owner", "recipient")
UNSCOPED_OPERATIONS = frozenset(
    {"get_description", "check_script", "has_account", "list_usage", "get_connection_stats", "show_current_key"}
    | {"list_waiting_messages", "parse_account_table", "list_removals"}
)
"""Operations that name no account or only test existence; they answer for the key's own domain."""


class RestoredAccountTests(ApiTestCase):
    def test_restored_account_does_not_move_into_the_domain_of_an_alias(self) -> None:
        self.call_ok("POST", "/accounts", {"email": "ann@one.example", "aliases": ["ann@two.example"]})
        key = self.key("tenant", domain="one.example")
        self.call_ok("DELETE", "/accounts/ann@one.example", key=key)
        (former,) = self.call_ok("POST", "/accounts", {"email": "ann@one.example"}, key=key)["released"]
        self.refused(409, "POST", f"/accounts/{former}/restore", key=key)


class TenantTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok(
            "POST", "/accounts", {"email": "victim@one.example", "aliases": ["alias@one.example", "v@two.example"]}
        )
        self.call_ok("POST", "/accounts", {"email": "own@two.example"})
        self.call_ok("PUT", "/accounts/victim@one.example/scripts/main", b"keep;")
        self.key("tenant", domain="two.example")

    def test_names_in_a_table_get_the_domain_of_the_key_and_create_nothing(self) -> None:
        table = self.call_ok("POST", "/account-tables", {"table": "email\nnew"}, key="tenant")
        self.assertEqual([row["email"] for row in table["accounts"]], ["new@two.example"])
        self.refused(404, "GET", "/accounts/new@two.example")

    def read_victim_state(self) -> Any:
        kinds = ("credentials", "quota", "scripts", "scripts/main", "mailboxes", "mailboxes/INBOX/acl")
        return [
            self.call("GET", path).body
            for path in ("/accounts", *(f"/accounts/victim@one.example/{what}" for what in kinds))
        ]

    # Covers Z2 of docs/develop/test-cases.md.
    def test_api_key_limited_to_a_domain_can_neither_read_nor_change_another_domain(self) -> None:
        before = self.read_victim_state()
        self.assertFalse(self.call_ok("GET", "/accounts/v@two.example/exists", key="tenant")["exists"])
        for operation in OPERATIONS:
            for email in ("victim@one.example", "v@two.example"):
                with self.subTest(operation=operation.name, email=email):
                    self.attempt(operation, {**VALUES, **dict.fromkeys(ACCOUNT_PARAMETERS, email)})
        self.assertEqual(self.read_victim_state(), before)

    def attempt(self, operation: Operation[Any], named: dict[str, Any]) -> None:
        path, body = make_call(operation, named)
        answer = self.call(operation.method, path, body, key="tenant")
        if operation.name in UNSCOPED_OPERATIONS:
            self.assertNotIn(b"one.example", answer.body.replace(named["email"].encode(), b""))
            return
        refusals = (400,) if operation.name == "deliver_mail" else (403, 404)
        self.assertIn(answer.status, refusals, (operation.name, answer.body))
        self.assertNotIn(b"victim", answer.body.replace(named["email"].encode(), b""))

    # Covers Z2 of docs/develop/test-cases.md.
    def test_api_key_limited_to_a_domain_lists_only_the_accounts_of_that_domain(self) -> None:
        self.assertEqual(
            [row["email"] for row in self.call_ok("GET", "/accounts", key="tenant")["accounts"]], ["own@two.example"]
        )
        self.assertEqual(self.call_ok("GET", "/accounts?search=victim", key="tenant")["accounts"], [])
        self.refused(403, "GET", "/accounts?domain=one.example", key="tenant")

    # Covers Z5 of docs/develop/test-cases.md.
    def test_uppercase_address_does_not_bypass_the_domain_restriction_of_an_api_key(self) -> None:
        for email in ("Victim@ONE.example", "VICTIM%40One.Example"):
            self.refused(404, "GET", f"/accounts/{email}", key="tenant")
        self.refused(403, "GET", "/accounts?domain=ONE.example", key="tenant")
        self.refused(403, "POST", "/accounts", {"email": "New@ONE.Example"}, key="tenant")
        self.assertEqual(self.call_ok("GET", "/accounts/OWN@Two.EXAMPLE", key="tenant")["email"], "own@two.example")

    def test_api_key_limited_to_a_domain_cannot_add_an_alias_in_another_domain(self) -> None:
        body = {"email": "b@two.example", "aliases": ["b@one.example"]}
        self.refused(403, "POST", "/accounts", body, key="tenant")
        self.refused(403, "PUT", "/accounts/own@two.example/aliases/b@one.example", key="tenant")
        self.call_ok("PUT", "/accounts/own@two.example/aliases/b@two.example", key="tenant")
        self.assertNotIn("b@one.example", json.dumps(self.call_ok("GET", "/accounts")))

    def test_api_key_limited_to_a_domain_cannot_remove_an_alias_in_another_domain(self) -> None:
        self.add_alias("own@two.example", "own@one.example")
        self.refused(403, "DELETE", "/accounts/own@two.example/aliases/own@one.example", key="tenant")
        self.refused(403, "DELETE", "/credentials/own@one.example", key="tenant")

    def test_refusal_of_a_taken_address_does_not_name_its_owner_in_another_domain(self) -> None:
        for method, path, body in (
            ("POST", "/accounts", {"email": "v@two.example"}),
            ("POST", "/accounts", {"email": "new@two.example", "aliases": ["v@two.example"]}),
            ("PUT", "/accounts/own@two.example/aliases/v@two.example", None),
        ):
            self.assertEqual(self.refused(409, method, path, body, key="tenant")["detail"], "v@two.example is taken")

    def test_every_parameter_with_an_address_or_a_domain_is_checked_before_its_operation(self) -> None:
        # The store and the list editor keep these within the domain of the account. The last one has a role inside.
        known = {"identifier", "targets", "shares", "received_shares"}
        # `check_new_senders` keeps these within the caller's domain.
        known |= {"members", "added_members", "removed_members", "added_senders", "removed_senders"}
        for operation in OPERATIONS:
            for name, (value, _) in find_values(operation.command).items():
                if operation.in_domain and "example.org" in json.dumps(value.kind.schema):
                    self.assertTrue(value.kind.role or name in known, (operation.name, name))


class SuperiorTests(ApiTestCase):
    """A key for a domain, and an account of that domain that administers everything."""

    def setUp(self) -> None:
        super().setUp()
        for email in ("boss@one.example", "ann@one.example"):
            self.call_ok("POST", "/accounts", {"email": email})
            self.call_ok("PUT", f"/forwards/{email}", {"targets": ["private@example.net"]})
        self.call_ok("PUT", "/accounts/boss@one.example/aliases/alias@one.example")
        self.call_ok("PUT", "/groups/$sales@one.example")
        self.call_ok("PUT", "/administrators/boss@one.example", {"everything": True})
        self.key("tenant", domain="one.example")

    def test_every_operation_that_names_the_superior_is_refused_unless_it_shows_a_summary(self) -> None:
        for operation in OPERATIONS:
            if find_values(operation.command).keys() & set(ACCOUNT_PARAMETERS) and operation.name not in CREATIONS:
                named = {**VALUES, "targets": ["ann@one.example"], "until": "2100-01-01T00:00:00Z"}
                path, body = make_call(operation, named | dict.fromkeys(ACCOUNT_PARAMETERS, "boss@one.example"))
                answer = self.call(operation.method, path, body, key="tenant")
                self.assertEqual(answer.status, 200 if operation.shows_summary else 403, (operation.name, answer.body))

    def test_list_of_forwards_leaves_out_the_superior(self) -> None:
        forwards = self.call_ok("GET", "/forwards", key="tenant")["forwards"]
        self.assertEqual([forward["email"] for forward in forwards], ["ann@one.example"])

    def test_connections_of_the_superior_are_neither_listed_nor_ended(self) -> None:
        self.call_ok("GET", "/connections", key="tenant")
        self.call_ok("POST", "/connections/kick", {"address": "192.0.2.7"}, key="tenant")
        self.assertEqual([details["except"] for _, details in self.commands], ["boss@one.example"] * 2)

    def test_message_cannot_be_put_into_a_chosen_mailbox_of_the_superior(self) -> None:
        body = {"recipients": ["alias@one.example", "ann@one.example"], "message": "x", "mailbox": "Sent"}
        answer = self.call_ok("POST", "/mail/deliver", body, key="tenant")
        self.assertEqual([recipient["accepted"] for recipient in answer["recipients"]], [False, True])

    def test_search_in_the_queue_finds_neither_the_superior_nor_other_domains(self) -> None:
        self.call_ok("POST", "/accounts", {"email": "zoe@two.example"})
        for email in ("boss@one.example", "ann@one.example", "zoe@two.example"):
            account = self.call_ok("GET", f"/accounts/{email}")["account_id"]
            self.store.outbox.add([outgoing(f"for-{email}", account=account)])
        for query, found in (("sender=a@example.org", 1), ("to=Ann@one.example", 1), ("to=zoe@two.example", 0)):
            waiting = self.call_ok("GET", f"/messages/waiting?{query}", key="tenant")["messages"]
            self.assertEqual([message["recipient"] for message in waiting], ["for-ann@one.example"] * found)
        self.assertTrue(self.call_ok("GET", "/messages/waiting?sender=a@example.org&limit=2")["more"])

    def test_trace_leaves_out_the_superior_also_under_a_former_address(self) -> None:
        accounts = [self.call_ok("GET", f"/accounts/{name}@one.example")["account_id"] for name in ("boss", "ann")]
        fields = {"at": datetime.now(UTC), "fate": DeliveryFate.REFUSED, "message_id": "7@example.net"}
        fields |= dict.fromkeys(("queue_id", "sender", "recipient", "peer", "protocol"), "")
        self.store.deliveries.add([Delivery(account=id, address=f"{id}@one.example", **fields) for id in accounts])
        traced = self.call_ok("GET", "/messages/trace?message_id=7@example.net", key="tenant")["messages"]
        self.assertEqual([message["email"] for message in traced], [f"{accounts[1]}@one.example"])


class PersonalTenantTests(PeopleTestCase, TenantTests):
    """An administrator of a domain passes all tests of a key for that domain."""

    def setUp(self) -> None:
        super().setUp()
        self.call_ok("PUT", "/administrators/own@two.example", {"domains": ["two.example"]})

    def call(self, method: str, path: str, body: Any = None, **given: Any) -> HttpResponse:
        is_tenant = given.get("key") == "tenant"
        return super().call(method, path, body, **(self.sign_as("own@two.example") if is_tenant else given))
