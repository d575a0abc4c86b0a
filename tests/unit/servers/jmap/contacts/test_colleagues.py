"""Colleague/search finds active people of the own organisation, and only if it is turned on."""

import attrs

from sora.config.sharing import AddressSuggestionsSection
from sora.core.accounts.account_states import AccountKind
from sora.core.ids import AccountId
from sora.servers.jmap.calls.context import ACCOUNT
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.identities import IdentitySettings, make_address_id
from tests.unit.servers.jmap.jmap_case import JmapTestCase


class ColleagueTests(JmapTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.configure(enabled=True)

    def configure(self, *, enabled: bool) -> None:
        self.jmap = attrs.evolve(self.jmap, suggestions=AddressSuggestionsSection(enabled=enabled, max_results=3))
        self.make_responder()

    def add(self, address: str, name: str) -> AccountId:
        account: AccountId = self.successResultOf(self.store.accounts.create(address, "x", []))
        settings = IdentitySettings(name=name, text_signature="Secret")
        self.successResultOf(self.store.identities.set_identity(account, make_address_id(address), settings))
        return account

    def search(self, text: str) -> list[str]:
        return [one["email"] for one in self.method("Colleague/search", text=text)["list"]]

    def test_name_is_found_by_the_beginnings_of_its_words_without_case_and_accents(self) -> None:
        for number, (name, texts) in enumerate(
            {
                "Jörg Müller": ("muller", "MÜLL", "mül jo", "Müller, Jörg"),
                "Zoe\u0308 O\u2019Neil-Straße": ("zoe", "o'neil", "neil", "stras", "strasse", "straße"),
                "Łukasz Żółć": ("lukasz", "zolc"),
                "Ольга Ёлкина": ("ольга", "ЕЛКИНА"),
                "山田太郎": ("山田", "太郎"),
                'Nul\0 "Ted" (IT)': ("ted", "it"),
            }.items()
        ):
            address = f"p{number}@example.org"
            self.add(address, name)
            for text in texts:
                self.assertEqual(
                    self.method("Colleague/search", text=text)["list"], [{"name": name, "email": address}], text
                )

    def test_domain_with_an_umlaut_is_found_in_both_spellings_while_it_is_typed(self) -> None:
        address = "jo@xn--bcher-kva.example"
        self.add(address, "Jo")
        seeker = self.add("al@xn--bcher-kva.example", "Al")
        for text, count in (("jo@bü", 1), ("jo@Bücher.example", 1), (address, 1), ("jo@müller.example", 0)):
            found = self.successResultOf(self.store.identities.find_colleagues(seeker, [text], limit=3))
            self.assertEqual([one.address for one in found], [address] * count, text)

    def test_address_is_found_by_its_beginning_and_by_its_parts(self) -> None:
        self.add("kim.stone@example.org", "")
        for text in ("kim", "Stone", "kim.stone@exa"):
            self.assertEqual(self.search(text), ["kim.stone@example.org"], text)

    def test_search_for_other_texts_returns_no_colleague(self) -> None:
        self.add("kim@example.org", "Kim Müller")
        for text in ("", " ", "\u0301", "\0", "ller", "example", "secret", ".*", "\\", "(", "[a", "ann", "a" * 100):
            self.assertEqual(self.search(text), [], text)
        self.assertEqual(self.error("Colleague/search", text="a" * 101)["type"], "invalidArguments")

    def test_other_domain_is_searched_only_after_it_is_linked(self) -> None:
        self.add("kim@other.example", "Kim")
        self.assertEqual(self.search("kim"), [])
        self.successResultOf(self.store.domains.link_domains("example.org", "other.example"))
        self.assertEqual(self.search("kim"), ["kim@other.example"])

    def test_leavers_and_deleted_accounts_are_left_out(self) -> None:
        leaver, deleted = self.add("kim1@example.org", "Kim"), self.add("kim2@example.org", "Kim")
        self.successResultOf(self.store.accounts.set_status(leaver, AccountStatus.SUSPENDED))
        self.successResultOf(self.store.accounts.set_kind(leaver, AccountKind.LEAVER))
        self.successResultOf(self.store.accounts.set_status(deleted, AccountStatus.DELETED))
        self.assertEqual(self.search("kim"), [])

    def test_answer_has_at_most_the_configured_number_of_colleagues(self) -> None:
        for number in range(5):
            self.add(f"kim{number}@example.org", "Kim")
        self.assertEqual(self.search("kim"), [f"kim{number}@example.org" for number in range(3)])

    def test_search_is_refused_and_not_offered_if_it_is_turned_off(self) -> None:
        self.configure(enabled=False)
        self.assertEqual(self.error("Colleague/search", text="bob")["type"], "forbidden")
        account = self.http("GET", "/.well-known/jmap").json["accounts"][self.account_id]
        self.assertFalse(account["accountCapabilities"][ACCOUNT]["maySearchColleagues"])

    def test_administrators_find_a_name_without_its_accents(self) -> None:
        self.add("kim@example.org", "Kim Müller")
        for text in ("muller", "üll", "kim mu"):
            rows = self.successResultOf(self.store.accounts.list_accounts(address_part=text, searches_names=True))
            self.assertEqual([row.address for row in rows], ["kim@example.org"], text)
