"""The base of tests that run scripts on an isolated host."""

import subprocess
import tempfile
from pathlib import Path

from twisted.trial import unittest

from tests.integration.clients.bare_host import make_isolated_command
from tests.support.needs import require
from tests.support.programs import environment

LIMIT = 600.0


class BareHostTestCase(unittest.SynchronousTestCase):
    """A test with an isolated host."""

    def setUp(self) -> None:
        require("postfix", "postsrsd", "mount", "root")
        made = tempfile.TemporaryDirectory(prefix="sora-host-", ignore_cleanup_errors=True)
        self.addCleanup(made.cleanup)
        self.folder = Path(made.name)
        self.folder.chmod(0o755)
        probe = self.folder / "probe"
        probe.mkdir()
        tried = subprocess.run(
            make_isolated_command(probe, "true"), capture_output=True, text=True, check=False, env=environment()
        )
        if tried.returncode != 0:
            raise unittest.SkipTest(f"no isolated host can be made here: {' '.join(tried.stderr.split())[-200:]}")
