"""The lock files, from which the Debian package and the container image are built."""

import re
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from requirements.from_setup import list_requirements
from twisted.trial import unittest

ROOT = Path(__file__).resolve().parents[2]
LOCKED = re.compile(r"(?m)^([\w.-]+)==(\S+)[^\n]*\n +--hash=sha256:")


class LockFileTests(unittest.SynchronousTestCase):
    def test_every_dependency_is_pinned_to_an_allowed_version_with_hashes(self) -> None:
        text = "".join((ROOT / "requirements" / name).read_text() for name in ("run.txt", "txpostgres.txt"))
        pins = LOCKED.findall(text)
        for requirement in map(Requirement, list_requirements()):
            # A package has several pins if versions of Python need different ones.
            versions = [version for name, version in pins if name == canonicalize_name(requirement.name)]
            self.assertTrue(list(requirement.specifier.filter(versions)), f"{requirement}: run `make lock`")
