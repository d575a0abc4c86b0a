"""Tests that the OpenAPI documents match the APIs."""

from collections.abc import Sequence
from typing import Any, get_args, get_type_hints

import attrs

from sora.administration.operations.table import OPERATIONS
from sora.rest.operation import Operation
from sora.servers.user_api.table import OPERATIONS as USER_OPERATIONS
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

    def test_integer_field_of_the_admin_api_accepts_a_float_without_a_fraction(self) -> None:
        self.call_ok("POST", "/uploader/resolve", {"limit": 7.0})
        self.refused(422, "POST", "/uploader/resolve", {"limit": 7.5})


class UserOpenApiTests(OpenApiChecks, UserApiTestCase):
    operations = USER_OPERATIONS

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
