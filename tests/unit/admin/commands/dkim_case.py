"""The base of tests of the commands for DKIM keys."""

from functools import cache

from sora.certificates import pair
from sora.certificates.pair import make_private_key
from sora.config import location
from sora.host.setup import dkim_keys, host, spam_filter
from tests.unit.admin.cli_case import CliTestCase

_make_numbered_key = cache(lambda _: make_private_key("rsa-2048"))


class DkimCase(CliTestCase):
    """A host whose Rspamd has a key for example.org."""

    def setUp(self) -> None:
        super().setUp()
        self.keys = self.folder / "keys"
        self.keys.mkdir()
        self.patch(spam_filter, "KEY_FOLDER", self.keys)
        self.patch(spam_filter, "_SETTINGS_FOLDER", self.folder / "rspamd")
        self.patch(location, "DKIM_RECORD_FOLDER", self.folder / "records")
        self.patch(host, "is_root", lambda: True)
        self.patch(host, "make_folder", lambda *_, **__: None)
        self.patch(host, "write_secret", lambda path, text, group: path.write_text(text))
        numbers = iter(range(9))
        self.patch(pair, "make_private_key", lambda _: _make_numbered_key(next(numbers) % 2))
        for file in spam_filter.make_files():
            file.write_file()
        dkim_keys.make_first_key("example.org")

    def read_selectors(self) -> str:
        return (self.keys / spam_filter.SELECTOR_TABLE).read_text()

    def list_key_files(self) -> list[str]:
        return sorted(path.name for path in self.keys.glob("*.key"))
