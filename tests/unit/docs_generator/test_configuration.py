"""Tests of the generated example file and settings reference."""

import re
from importlib import resources
from pathlib import Path

from docs.generator.configuration import make_configuration_file, make_document
from twisted.trial import unittest

from sora.config.load import parse_configuration
from sora.config.model import Configuration
from sora.config.setting import NestedTable, Setting, list_settings

ROOT = Path(__file__).resolve().parents[3]
REFERENCES = ("env:", "file:")


def uncommented(text: str) -> str:
    return "\n".join(line[1:] if line[:1] == "#" and line[1:2] != " " else line for line in text.splitlines())


class ExampleFileTests(unittest.SynchronousTestCase):
    """`etc/sora.toml` can be used."""

    def test_example_config_file_equals_the_default_configuration(self) -> None:
        self.assertEqual(parse_configuration(make_configuration_file(), None, {}), Configuration())

    def test_example_config_file_is_valid_with_all_lines_uncommented(self) -> None:
        folder = Path(self.mktemp())
        folder.mkdir()
        (folder / "key").write_text("00" * 32)
        text = re.sub(r"file:/etc/sora/[\w.-]+", "file:key", uncommented(make_configuration_file()))
        for picture, example in (("icon.svg", "/etc/sora/logo.svg"), ("app-icon.png", "/etc/sora/icon.png")):
            text = text.replace(example, str(resources.files("sora") / "webmail" / picture))
        text = text.replace('sse = "AES256"', 'sse = "aws:kms"')
        names = ("DB_PASSWORD", "READ_PASSWORD", "S3_SECRET", "RELAY_PASSWORD", "RELAY_TOKEN", "CLUSTER_KEY")
        names += (
            "TLS_KEY_PASSWORD",
            "IMAP_KEY_PASSWORD",
            "TRAINING_TOKEN",
            "RSPAMD_PASSWORD",
            "OAUTH_SECRET",
            "API_KEY",
            "EAB_KEY",
        )
        environment = {f"SORA_{name}": "x" for name in names} | {"AWS_SESSION_TOKEN": "x"}
        # A directory has only one of its two drivers.
        for driver in ("ldap", "sql"):
            chosen = re.sub(rf"(?ms)^\[directory\.{driver}\].*?(?=^\[(?!directory\.{driver}))", "", text)
            configuration = parse_configuration(chosen, folder / "sora.toml", environment)
            self.assertEqual(list(configuration.servers), ["imap", "imaps", "lmtp", "managesieve", "http"])
            self.assertIsNot(configuration.database, None)

    def test_every_setting_is_explained_in_the_example_config_and_the_reference(self) -> None:
        texts = (make_configuration_file(), make_document())
        waiting: list[type] = [Configuration]
        seen = 0
        while waiting:
            for name, (description, _) in list_settings(waiting.pop()).items():
                if isinstance(description, NestedTable):
                    waiting.append(description.section)
                elif isinstance(description, Setting):
                    seen += 1
                    self.assertTrue(description.help.endswith((".", ":")), name)
                    self.assertIn(f"#{name} = ", texts[0])
                    self.assertRegex(texts[1], rf"(?m)^\| `{name}` \|")
        self.assertTrue(seen > 100)

    def test_documentation_shows_the_default_and_the_allowed_range_of_numeric_settings(self) -> None:
        text = make_document()
        self.assertIn("| `bcrypt_cost` | `12` | 10 to 14 |", text)
        self.assertIn('| `tls_handshake_timeout` | `"30s"` | duration, 1s to 5m |', text)
