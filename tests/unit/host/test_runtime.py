"""Tests of what sora says about its Python and its copies of OpenSSL."""

import platform
import ssl
import sys
import tempfile
from datetime import date
from pathlib import Path

from scripts import fetch_python
from twisted.trial import unittest

from sora.host import runtime


class RuntimeTests(unittest.SynchronousTestCase):
    def read_dates(self, name: str, *, is_fetched: bool, openssl: str) -> dict[str, date]:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()), name)
        folder.mkdir()
        if is_fetched:
            (folder / fetch_python.RECORD).touch()
        self.patch(sys, "base_prefix", str(folder))
        self.patch(platform, "python_version", lambda: "3.14.8")
        self.patch(platform, "python_build", lambda: ("main", "Oct  9 2026 12:00:00"))
        self.patch(ssl, "OPENSSL_VERSION", "OpenSSL 3.5.6 7 Apr 2026")
        self.patch(runtime, "_list_loaded", lambda _: [folder / openssl])
        return runtime.read_own_dates()

    def test_only_what_was_fetched_for_a_server_has_its_date_judged(self) -> None:
        python, own = {"Python 3.14.8": date(2026, 10, 9)}, "lib/libcrypto.so.3"
        both = python | {"OpenSSL 3.5.6": date(2026, 4, 7)}
        self.assertEqual(self.read_dates("python", is_fetched=True, openssl=own), both)
        self.assertEqual(self.read_dates("python", is_fetched=True, openssl=f"/usr/{own}"), python)
        self.assertEqual(self.read_dates("python", is_fetched=False, openssl=own), {})
        self.assertEqual(self.read_dates(".python", is_fetched=True, openssl=own), {})

    def test_update_of_a_library_depends_on_its_place(self) -> None:
        self.read_dates("python", is_fetched=True, openssl="lib")
        for folder, update in (
            (sys.base_prefix, "a rebuild"),
            ("/usr/lib", "the system's"),
            ("/opt/other", "whatever"),
        ):
            self.assertIn(update, runtime._describe_update(Path(folder, "libcrypto.so.3")))

    def test_each_openssl_is_named_with_what_updates_it(self) -> None:
        text = "\n".join(runtime.describe_openssls())
        self.assertIn(f"{ssl.OPENSSL_VERSION} for the TLS ports: ", text)
        for library in ("psycopg2_binary", "cryptography"):
            self.assertRegex(text, rf"(?m)^OpenSSL \d.* in {library}: only a newer {library} updates it$")
