"""Tests of result references (RFC 8620 3.7)."""

from typing import Any

from twisted.trial import unittest

from sora.protocols.jmap.errors import MethodError
from sora.protocols.jmap.references import ReferenceResolver, evaluate_path
from sora.protocols.jmap.requests import MethodCall


class ReferenceTests(unittest.SynchronousTestCase):
    """Paths and their limits."""

    def test_jmap_expands_an_asterisk_in_a_result_reference_to_a_flat_list_of_values(self) -> None:
        value = {"list": [{"ids": ["a", "b"], "id": "x"}, {"ids": [], "id": "y"}], "a/b": {"~": 1}}
        for path, found in (
            ("/list/*/id", ["x", "y"]),
            ("/list/*/ids", ["a", "b"]),
            ("/list/1/id", "y"),
            ("/list/1/ids", []),
            ("/list/1/ids/*", []),
            ("/a~1b/~0", 1),
        ):
            self.assertEqual(evaluate_path(value, path), found, path)

    def resolve(self, result: dict[str, Any], path: str, count: int) -> dict[str, Any]:
        """Return the arguments of a call with so many references to one result."""
        arguments = {f"#{number}": {"resultOf": "0", "name": "Core/echo", "path": path} for number in range(count)}
        resolver = ReferenceResolver([MethodCall("Core/echo", arguments, "1")], 10_000)
        resolver.add_response(MethodCall("Core/echo", result, "0"))
        return resolver.resolve(arguments)

    def test_jmap_answers_requesttoolarge_if_result_references_copy_too_much_data(self) -> None:
        for result in ({"a": "x" * 1_000}, {"a": [0] * 30}):
            self.assertEqual(self.resolve(result, "", 2), {"0": result, "1": result})
            self.assertEqual(self.assertRaises(MethodError, self.resolve, result, "", 20).type, "requestTooLarge")

    def test_jmap_counts_even_empty_lists_towards_the_size_limit_of_result_references(self) -> None:
        result: dict[str, Any] = {"a": [[]] * 100}
        self.assertEqual(self.resolve(result, "/a/*/*", 1), {"0": []})
        self.assertEqual(self.assertRaises(MethodError, self.resolve, result, "/a/*/*", 9).type, "requestTooLarge")

    def test_jmap_result_reference_with_too_deep_a_path_is_refused(self) -> None:
        error = self.assertRaises(MethodError, self.resolve, {"a": []}, "/a" + "/*" * 200, 1)
        self.assertEqual(error.type, "invalidResultReference")
