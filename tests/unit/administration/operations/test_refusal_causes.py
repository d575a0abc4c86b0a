"""A common refusal names its cause, and the admin page has a text for each cause."""

import ast
from typing import Any

import attrs

from sora.storage.interfaces.api_keys import ApiKeyAccess
from tests.unit.servers.admin_api.api_case import ApiTestCase
from tests.unit.webmail.script_reading import OWN_FOLDER, read_texts
from tests.unit.webmail.translations import list_placeholders

ANN, BEN, INFO = "ann@one.example", "ben@two.example", "info@one.example"


def make_cause(name: str, /, **values: object) -> dict[str, Any]:
    return {"name": name, "values": values}


class RefusalCauseTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok("POST", "/accounts", {"email": ANN, "aliases": [INFO, "ann@two.example"]})
        self.call_ok("POST", "/accounts", {"email": BEN})

    def test_taken_address_keeps_its_code_and_detail_and_names_its_owner(self) -> None:
        problem = self.refused(409, "POST", "/accounts", {"email": INFO})
        self.assertEqual((problem["code"], problem["detail"]), ("AccountExists", f"{INFO} is taken by {ANN}"))
        self.assertEqual(problem["cause"], make_cause("addressTakenBy", address=INFO, owner=ANN))

    def test_invalid_address_names_its_cause_beside_its_field(self) -> None:
        for text, cause in (
            ("ann.example", make_cause("invalidAddress", text="ann.example")),
            ("a+b@one.example", make_cause("addressWithDetail", address="a+b@one.example")),
            ("a*@one.example", make_cause("wildcard", domain="one.example")),
        ):
            [invalid] = self.refused(422, "POST", "/accounts", {"email": text})["errors"]
            self.assertEqual((invalid["field"], invalid["cause"]), ("email", cause))

    def test_invalid_domain_is_not_called_an_address(self) -> None:
        [invalid] = self.refused(422, "GET", "/domains/a..b/quota")["errors"]
        self.assertEqual(invalid["cause"], make_cause("invalidDomain", text="a..b"))

    def test_short_password_names_the_minimum_and_not_the_password(self) -> None:
        self.change_services(hashing=attrs.evolve(self.services.hashing, min_length=12))
        [invalid] = self.refused(422, "POST", "/accounts", {"email": "eve@one.example", "password": "short"})["errors"]
        self.assertEqual(invalid["cause"], make_cause("shortPassword", minimum=12))

    def test_missing_right_names_its_cause(self) -> None:
        reader, tenant = self.key("reader", ApiKeyAccess.READ), self.key("tenant", domain="two.example")
        self.assertEqual(self.refused(403, "DELETE", f"/accounts/{BEN}", key=reader)["cause"]["name"], "readOnlyKey")
        problem = self.refused(403, "POST", "/accounts", {"email": "eve@one.example"}, key=tenant)
        self.assertEqual(problem["cause"], make_cause("otherDomain", domain="two.example", name="eve@one.example"))

    def test_cause_does_not_reveal_an_account_of_another_domain(self) -> None:
        key = self.key("tenant", domain="two.example")
        hidden, missing = (self.refused(404, "GET", f"/accounts/{one}", key=key) for one in (ANN, "no@one.example"))
        self.assertEqual((hidden, hidden["cause"]), (missing, make_cause("unknownAddress")))
        problem = self.refused(409, "POST", "/accounts", {"email": "ann@two.example"}, key=key)
        self.assertEqual(problem["cause"], make_cause("addressTaken", address="ann@two.example"))

    def test_unknown_member_of_a_group_and_one_of_another_domain_have_the_same_cause(self) -> None:
        self.call_ok("PUT", "/groups/$staff@one.example")
        for address in ("no@one.example", BEN):
            problem = self.refused(404, "PATCH", "/groups/$staff@one.example", {"added_members": [address]})
            self.assertEqual(problem["cause"], make_cause("unknownInDomain", address=address, domain="one.example"))

    def test_admin_page_has_a_text_with_all_values_for_each_cause_and_for_no_other(self) -> None:
        sources = (path.read_text() for path in OWN_FOLDER.parent.rglob("*.py"))
        named = {
            (f"refusal.{ast.literal_eval(node.args[0])}", frozenset(one.arg for one in node.keywords))
            for source in sources
            if ".with_cause(" in source
            for node in ast.walk(ast.parse(source))
            if isinstance(node, ast.Call) and getattr(node.func, "attr", "") == "with_cause"
        }
        # The texts for codes begin with a capital.
        written = {
            (key, frozenset(list_placeholders(str(text))))
            for key, text in read_texts(OWN_FOLDER.with_name("admin_page") / "texts/en.js")
            if key.startswith("refusal.") and key.removeprefix("refusal.")[0].islower()
        }
        self.assertEqual(named ^ written, set())
