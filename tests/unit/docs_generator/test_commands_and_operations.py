"""The pages about commands and HTTP operations are generated from the program as it is."""

from docs.generator.commands_and_operations import make_command_line_page, make_operations_page
from twisted.trial import unittest


class ReferencePagesTests(unittest.SynchronousTestCase):
    def test_cli_reference_summarizes_each_command(self) -> None:
        text = make_command_line_page()
        self.assertIn("\n| `accounts show` | Show one account, found by any of its addresses. | `--", text)

    def test_api_reference_summarizes_each_operation(self) -> None:
        self.assertIn("| `PATCH /accounts/{email}` | Change an account. Other fields", make_operations_page())

    def test_reference_docs_describe_every_admin_command_and_api_operation(self) -> None:
        self.assertNotRegex(make_command_line_page() + make_operations_page(), r"(?m)^\| `[^`]+` \|  \|")
