"""`sora-admin dkim`: a new key signs only once the DNS has its record."""

from typing import Any

from sora.host.setup import dkim_keys, spam_filter
from sora.net import dns_client
from tests.support.long import long_test
from tests.unit.admin.commands.dkim_case import DkimCase


class DkimTests(DkimCase):
    def setUp(self) -> None:
        super().setUp()
        self.published: dict[str, list[str]] = {}

        async def query(name: str, _: str) -> list[str]:
            return self.published.get(name, [])

        self.patch(dns_client, "DnsClient", lambda *_: query)

    def activate(self) -> Any:
        return self.admin("dkim", "activate", "example.org")

    def replace_key(self) -> None:
        self.run_ok("dkim", "prepare", "example.org")
        self.published = {record.name: [record.text] for record in dkim_keys.list_records("example.org")}
        self.assertEqual(self.activate().exit_code, 0)

    @long_test
    def test_new_key_does_not_sign_while_the_dns_lacks_it_or_has_another_one(self) -> None:
        shown = self.run_ok("dkim", "prepare", "example.org")
        self.assertEqual(self.run_ok("dkim", "prepare", "example.org"), shown)
        old, new = dkim_keys.list_records("example.org")
        self.assertIn(new.format_line(), shown)
        self.assertIn("is missing in the DNS", self.activate().stderr)
        self.published[new.name] = [old.text]
        self.assertIn("another key", self.activate().stderr)
        self.assertEqual(self.read_selectors(), "example.org sora\n")

    @long_test
    def test_published_key_signs_and_its_predecessor_stays_until_the_next_change(self) -> None:
        self.replace_key()
        self.assertEqual(self.read_selectors(), "example.org sora2\n")
        self.assertEqual(self.list_key_files(), ["example.org.sora.key", "example.org.sora2.key"])
        self.assertRegex(self.run_ok("dns", "-c", str(self.config), "example.org"), r"(?m)^sora2\._domainkey\.")
        self.assertIn("there is no new key", self.activate().stderr)
        self.replace_key()
        self.assertEqual(self.list_key_files(), ["example.org.sora2.key", "example.org.sora3.key"])

    @long_test
    def test_quickstart_after_a_restore_derives_the_selector_from_the_keys(self) -> None:
        self.replace_key()
        for name in ("example.org.sora.key", spam_filter.SELECTOR_TABLE):
            (self.keys / name).unlink()
        dkim_keys.make_first_key("example.org")
        self.assertEqual(
            (self.read_selectors(), self.list_key_files()), ("example.org sora2\n", ["example.org.sora2.key"])
        )

    @long_test
    def test_account_that_cannot_read_the_keys_gets_the_same_records(self) -> None:
        self.run_ok("dkim", "prepare", "example.org")
        records = dkim_keys.list_records("example.org")

        def refuse(*_: object) -> None:
            raise PermissionError

        self.patch(dkim_keys, "read_file_safely", refuse)
        self.assertEqual(dkim_keys.list_records("example.org"), records)

    def test_key_is_not_replaced_without_a_first_one_or_if_rspamd_would_ignore_it(self) -> None:
        self.assertIn("has no DKIM key", self.admin("dkim", "prepare", "example.net").stderr)
        (self.folder / "rspamd/local.d/arc.conf").write_text('selector = "sora";\n')
        self.assertIn("selector_map", self.admin("dkim", "prepare", "example.org").stderr)
        self.assertEqual(self.list_key_files(), ["example.org.sora.key"])
