"""Names of mailboxes in scripts keep their meaning."""

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.maildir.script_translation import ForeignNaming

MAILBOXES = {name: name for name in ("INBOX", "A", "A/B", "Büro/Post", "amazon.de", "ebay_de")} | {"Old": "New"}
DOTS, SLASHES, COURIER = ForeignNaming(".", ("",)), ForeignNaming("/", ("",)), ForeignNaming(".", ("INBOX.",))


class TranslationTests(SynchronousTestCase):
    """`ForeignNaming`."""

    def test_foreign_name_leads_to_the_same_mailbox_here(self) -> None:
        for naming, names in (
            (DOTS, {"A.B": "A/B", "X.Y": "X/Y", "INBOX.A": "INBOX/A", "A.${global.x}": "A/${global.x}", "Old": "New"}),
            (SLASHES, {"A.B": "A.B", "amazon.de": "amazon.de", "ebay.de": "ebay_de", "B&APw-ro/Post": "B&APw-ro/Post"}),
            (COURIER, {"inbox": "inbox", "Inbox.A.B": "A/B", "INBOX.B&APw-ro.Post": "Büro/Post"}),
            (ForeignNaming(), {"INBOX.A.B": "A/B", "amazon.de": "amazon.de", "A.New": "A/New", "otto.de": "otto.de"}),
        ):
            self.assertEqual({name: naming.find_local_name(name, MAILBOXES, "") for name in names}, names)

    def test_local_name_gets_the_prefix_and_the_separator_of_the_other_server(self) -> None:
        names = {"INBOX": "INBOX", "A/B": "INBOX.A.B", "amazon.de": "INBOX.amazon\\2ede"}
        self.assertEqual({name: COURIER.find_foreign_name(name, names.values()) for name in names}, names)

    def test_rules_that_may_lead_nowhere_are_named(self) -> None:
        text = b'fileinto "A";\nfileinto "X";\nfileinto :create "Y";\nfileinto "${1}"; fileinto "inbox";'
        remarks = DOTS.translate_script(text, str, MAILBOXES)[1]
        self.assertEqual([remark.split()[1:4] for remark in remarks], [["2:", "'X'", "leads"], ["4:", "'${1}'", "has"]])

    def test_future_mailbox_with_dots_is_named_only_if_the_separator_is_unknown(self) -> None:
        text = b'fileinto :create "Lists.New"; fileinto :create "amazon.de"; fileinto :create "Y";'
        [remark] = ForeignNaming().translate_script(text, str, MAILBOXES)[1]
        self.assertRegex(remark, "Lists.New.*--sieve-separator")
        self.assertEqual(SLASHES.translate_script(text, str, MAILBOXES)[1], [])
