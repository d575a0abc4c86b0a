"""The command that secures an account."""

from click import testing
from twisted.internet.defer import succeed

from sora import aio
from tests.unit.admin.cli_case import CliTestCase

ANN = "ann@example.org"


class SecureCommandTests(CliTestCase):
    def test_question_at_a_terminal_decides_and_needs_no_second_reactor(self) -> None:
        self.create(ANN)
        self.patch(testing._NamedTextIOWrapper, "isatty", lambda _: True)
        self.patch(aio, "sleep", lambda *_: succeed(None))
        declined = self.admin("accounts", "secure", ANN, "-c", str(self.config), stdin="n\n")
        self.assertEqual((declined.exit_code, "will be suspended" in declined.stdout), (1, True))
        self.assertIn("active", self.run_ok("accounts", "list"))
        agreed = self.admin("accounts", "secure", ANN, "-c", str(self.config), stdin="y\n")
        self.assertIn(f"{ANN} is suspended", agreed.stdout)
        self.assertEqual(self.reactor_runs, 1)
