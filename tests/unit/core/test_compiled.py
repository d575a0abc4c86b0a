"""Compiled functions return what their Python references return."""

import importlib
import os
import subprocess
import sys

from twisted.trial import unittest

import sora.core.mailbox.threads
import sora.core.signatures
import sora.mail.reading.part_reader
import sora.mime.describe
import sora.protocols.lmtp.framer  # noqa: F401  the modules with compiled functions
from sora.core.compiled import REFERENCES
from sora.mime.headers import split_lines
from tests.faults import octets
from tests.support.long import long_test
from tests.support.needs import require


class CompiledTests(unittest.SynchronousTestCase):
    """The module that was built, if there is a compiler."""

    def setUp(self) -> None:
        require("compiled module")

    def test_c_functions_match_their_python_equivalents(self) -> None:
        module = importlib.import_module("sora.core._octets")
        self.assertEqual({name for name in vars(module) if not name.startswith("_")}, set(REFERENCES))
        for seed in range(40):
            octets.compare(module, seed)

    @long_test
    def test_c_functions_match_their_python_equivalents_on_more_inputs(self) -> None:
        module = importlib.import_module("sora.core._octets")
        for seed in range(40, 400):
            octets.compare(module, seed)

    def test_c_extension_splits_words_at_the_same_white_space_as_python(self) -> None:
        module = importlib.import_module("sora.core._octets")
        for code in range(0x10000):
            text = f"a{chr(code)}b"
            self.assertEqual(module.join_words(text), " ".join(text.split()))

    def test_compiled_line_splitter_does_not_corrupt_the_one_byte_strings_that_python_caches(self) -> None:
        for code in range(256):
            split_lines(bytes([code]) + b": x", 1)
            self.assertEqual(bytes([code])[0], code)

    def test_c_functions_refuse_arguments_of_a_wrong_type(self) -> None:
        module = importlib.import_module("sora.core._octets")
        for name in REFERENCES:
            self.assertRaises(TypeError, getattr(module, name), 1)

    def test_environment_variable_disables_the_c_extension(self) -> None:
        done = subprocess.run(
            [sys.executable, "-c", "from sora.core.compiled import IS_COMPILED; print(IS_COMPILED)"],
            env={**os.environ, "SORA_COMPILED": "no"},
            capture_output=True,
            text=True,
            check=True,
        )
        self.assertEqual(done.stdout, "False\n")
