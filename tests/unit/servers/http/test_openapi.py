"""Tests that the OpenAPI documents match the APIs."""

from collections.abc import Sequence
from typing import Any, get_args, get_type_hints

import attrs

from sora.administration.operations.table import OPERATIONS
from sora.rest.operation import Operation, ValuePlace, find_values
from sora.servers.user_api.table import OPERATIONS as USER_OPERATIONS
from tests.openapi.schemas import forbid_undocumented_fields, list_json_objects
from tests.unit.servers.admin_api.api_case import ApiTestCase
from tests.unit.servers.user_api.user_api_case import UserApiTestCase


class OpenApiChecks:
    """Checks for the documents of both APIs; the test case provides `call_ok`."""

    operations: Sequence[Operation[Any]]

    def test_openapi_document_describes_every_operation(self: Any) -> None:
        told = self.call_ok("GET", "/openapi.json")
        self.assertEqual(told["openapi"], "3.1.0")
        described = [one for path in told["paths"].values() for one in path.values()]
        self.assertEqual(len(described), len(self.operations))
        self.assertEqual(len({one["operationId"] for one in described}), len(self.operations))
        for one in described:
            self.assertTrue(one["summary"].endswith("."), one)

    def test_response_classes_of_the_openapi_document_have_unique_names(self: Any) -> None:
        found: dict[str, set[type]] = {}
        waiting: list[Any] = [operation.answer for operation in self.operations]
        while waiting:
            kind = waiting.pop()
            waiting += get_args(kind)
            if isinstance(kind, type) and attrs.has(kind) and kind not in found.setdefault(kind.__name__, set()):
                found[kind.__name__].add(kind)
                waiting += get_type_hints(kind).values()
        self.assertGreater(len(found), 20)
        self.assertEqual({name: kinds for name, kinds in found.items() if len(kinds) > 1}, {})

    def list_schemas(self: Any, value: Any, json_type: str) -> list[dict[str, Any]]:
        schemas = [one for one in list_json_objects(value) if one.get("type") == json_type]
        self.assertGreater(len(schemas), 20)
        return schemas

    def test_no_text_has_a_choice_that_generators_take_for_a_choice_of_types(self: Any) -> None:
        texts = self.list_schemas(self.call_ok("GET", "/openapi.json"), "string")
        self.assertEqual([one for one in texts if one.keys() & {"anyOf", "oneOf"}], [])

    def test_all_integers_are_declared_with_64_bits(self: Any) -> None:
        integers = self.list_schemas(self.call_ok("GET", "/openapi.json"), "integer")
        self.assertEqual([one for one in integers if one.get("format") != "int64"], [])

    def test_answers_allow_new_fields_except_in_the_document_for_schemathesis(self: Any) -> None:
        components = self.call_ok("GET", "/openapi.json")["components"]
        answers = [one for one in self.list_schemas(components, "object") if "properties" in one]
        self.assertEqual([one for one in answers if one.get("additionalProperties") is not True], [])
        forbid_undocumented_fields(components)
        self.assertEqual({one["additionalProperties"] for one in answers}, {False})

    def test_optional_list_that_a_java_client_sends_empty_means_the_same_as_a_missing_one(self: Any) -> None:
        commands = [operation.command for operation in self.operations]
        while commands:
            for name, (value, default) in find_values(command := commands.pop()).items():
                commands += filter(None, [value.kind.members])
                is_optional = value.place is ValuePlace.BODY and default is not attrs.NOTHING
                if is_optional and value.kind.schema.get("type") == "array":
                    self.assertEqual(value.kind.parse([]), default, f"{command.__name__}.{name} must be nullable")


class OpenApiTests(OpenApiChecks, ApiTestCase):
    operations = OPERATIONS

    def test_api_responses_have_the_fields_of_their_openapi_schemas(self) -> None:
        told = self.call_ok("GET", "/openapi.json")
        schemas = told["components"]["schemas"]
        made = self.call_ok("POST", "/accounts", {"email": "ann@example.org"})
        self.assertEqual(set(made), set(schemas["Account"]["properties"]))
        self.assertEqual(schemas["Account"]["properties"]["status"]["enum"], ["active", "suspended", "deleted"])
        body = told["paths"]["/accounts"]["post"]["requestBody"]["content"]["application/json"]["schema"]
        self.assertEqual(body["required"], ["email"])

    def test_admin_api_requires_either_a_password_or_a_password_hash_but_not_both(self) -> None:
        paths = self.call_ok("GET", "/openapi.json")["paths"]
        taken = paths["/accounts/{email}"]["put"]["requestBody"]["content"]["application/json"]["schema"]
        one, other = {"required": ["password"]}, {"required": ["password_hash"]}
        both = {"required": ["password", "password_hash"]}
        self.assertEqual(taken["allOf"], [{"not": both}, {"anyOf": [one, other]}])
        self.assertTrue(paths["/connections/kick"]["post"]["requestBody"]["required"])
        self.call_ok("POST", "/accounts", {"email": "ann@example.org"})
        for body in ({}, {"password": "a", "password_hash": "b"}):
            self.refused(422, "PUT", "/accounts/ann@example.org", body)

    def test_profile_change_keeps_the_forward_if_targets_is_null_and_ends_it_if_empty(self) -> None:
        for name in ("ann", "bob"):
            self.call_ok("POST", "/accounts", {"email": f"{name}@example.org"})
        self.call_ok("PATCH", "/profiles/ann@example.org", {"targets": ["bob@example.org"]})
        self.call_ok("PATCH", "/profiles/ann@example.org", {"name": "Ann", "targets": None})
        self.assertEqual(self.call_ok("GET", "/forwards/ann@example.org")["targets"], ["bob@example.org"])
        self.call_ok("PATCH", "/profiles/ann@example.org", {"targets": []})
        self.refused(404, "GET", "/forwards/ann@example.org")

    def test_suspension_with_null_for_the_left_lists_and_groups_is_no_leaving(self) -> None:
        self.call_ok("POST", "/accounts", {"email": "ann@example.org"})
        change = {"status": "suspended", "left_lists": None, "left_groups": None}
        self.call_ok("PATCH", "/profiles/ann@example.org", change)
        self.assertEqual(self.call_ok("GET", "/accounts/ann@example.org")["state"], "suspended")

    def test_integer_field_of_the_admin_api_accepts_a_float_without_a_fraction(self) -> None:
        self.call_ok("POST", "/uploader/resolve", {"limit": 7.0})
        self.refused(422, "POST", "/uploader/resolve", {"limit": 7.5})


class UserOpenApiTests(OpenApiChecks, UserApiTestCase):
    operations = USER_OPERATIONS

    def test_download_is_declared_as_binary_so_that_generated_clients_return_it(self) -> None:
        answer = self.call_ok("GET", "/openapi.json")["paths"]["/messages/{id}/raw"]["get"]["responses"]["200"]
        self.assertEqual(answer["content"], {"message/rfc822": {"schema": {"type": "string", "format": "binary"}}})

    def test_api_responses_have_the_fields_of_their_openapi_schemas(self) -> None:
        told = self.call_ok("GET", "/openapi.json", token=None)
        schemas = told["components"]["schemas"]
        self.upload(b"Subject: a\n\n.\n")
        [shown] = self.call_ok("GET", "/mailboxes/INBOX/messages")["messages"]
        self.assertEqual(set(shown), set(schemas["Summary"]["properties"]))
        self.assertIn("from", shown)
        self.assertEqual(told["paths"]["/auth/login"]["post"]["security"], [])
        self.assertNotIn("security", told["paths"]["/mailboxes"]["get"])
        names = {one["name"] for one in told["paths"]["/mailboxes"]["post"]["parameters"]}
        self.assertEqual(names, {"Idempotency-Key"})
