"""The option `--host` of `sora-admin pull`."""

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from sora.admin.migration.pull_command import pull


class HostOptionTests(SynchronousTestCase):
    def test_host_with_a_password_is_a_usage_error_that_does_not_repeat_it(self) -> None:
        result = CliRunner().invoke(pull, ["--host", "ann:secret@localhost"])
        self.assertEqual(result.exit_code, 2)
        self.assertIn("only the name", result.output)
        self.assertNotIn("secret", result.output)
