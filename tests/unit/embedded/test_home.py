"""The probe of the directories that PostgreSQL's account can enter."""

import os

from twisted.trial import unittest

from sora.embedded import home


class ProbeTests(unittest.SynchronousTestCase):
    def test_probe_is_outside_the_process_group_that_gets_ctrl_c(self) -> None:
        self.patch(home, "_PROBE_SCRIPT", f"import os, sys; sys.exit(os.getpgrp() == {os.getpgrp()})")
        self.assertTrue(home.SystemAccount("", os.getuid(), os.getgid()).can_reach())
