"""The installation refuses a system without wheels in one sentence, and no other."""

import platform

from scripts.check_system import find_obstacle
from twisted.trial import unittest


class SystemCheckTests(unittest.SynchronousTestCase):
    def check_library(self, name: str, version: str) -> str | None:
        self.patch(platform, "libc_ver", lambda: (name, version))
        return find_obstacle()

    def test_current_glibc_is_accepted(self) -> None:
        for version in ("2.34", "2.42.9000", "2.100", "3.0"):
            self.assertIsNone(self.check_library("glibc", version))

    def test_musl_is_refused_whether_or_not_python_recognises_it(self) -> None:
        for name, version in (("", ""), ("musl", "1.2.5")):
            self.assertIn("musl", self.check_library(name, version))

    def test_old_glibc_is_refused_with_its_version(self) -> None:
        self.assertIn("has glibc 2.31", self.check_library("glibc", "2.31"))
