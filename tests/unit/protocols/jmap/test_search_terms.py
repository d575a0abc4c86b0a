"""Which texts the terms of a search match."""

from types import SimpleNamespace
from typing import Any

from twisted.trial import unittest

from sora.core.language.text import fold_text
from sora.core.search.criteria import SearchField
from sora.mail.searching.in_view import compute_masks
from sora.protocols.jmap.email_filters import parse_email_filter
from sora.protocols.jmap.errors import MethodError
from sora.protocols.jmap.limits import JmapLimits
from sora.protocols.jmap.search_terms import make_term_criteria, split_terms
from sora.storage.text_matching import make_text_test
from sora.storage.text_packs import BodyTexts, TextTable, encode_text


def is_found(typed: str, text: str, *, is_excluded: bool = False) -> bool:
    criteria = make_term_criteria(SearchField.BODY, split_terms(typed), is_excluded=is_excluded)
    table = TextTable.from_texts({0: BodyTexts(None, b"", b"", encode_text(fold_text(text)), is_complete=True)})
    one_message: Any = SimpleNamespace(uids=[1])

    def decide(step: Any) -> tuple[int, int]:
        is_match = make_text_test(step)(table, 0)
        return is_match, is_match

    return bool(compute_masks(criteria, one_message, decide)[0])


class SearchTermTests(unittest.SynchronousTestCase):
    def assert_matches(self, *cases: tuple[str, str, str]) -> None:
        """Each case has a search, the texts that it finds and those that it does not, with `|` between texts."""
        wrong = [
            (typed, text)
            for typed, found, missed in cases
            for texts, expected in ((found, True), (missed, False))
            for text in texts.split("|")
            if is_found(typed, text) is not expected
        ]
        self.assertEqual(wrong, [])

    def test_quoted_words_match_only_themselves_in_their_order(self) -> None:
        self.assert_matches(
            ('"tax"', "(Tax)|tax.pdf|tax@example.org", "syntax|taxes|taxi"),
            ('"the car"', "the\r\n> car?", "breathe carefully|car the|the red car|the cars"),
            ('"hi all i am"', "Hi all,\r\n\r\nI am new", "hi all i amend"),
            ('"192.168.1.11"', "at 192.168.1.11.", "192.168.11.1|192.168.1.110"),
        )

    def test_other_words_match_at_the_start_of_a_word(self) -> None:
        self.assert_matches(
            ("art", "Article|modern-art", "start|Martin|restart.sh|the restart"),
            ("rma", "RMA-17", "the information"),
            ("format", "formatting", "the information"),
            ("port", "ports", "the support|the report"),
            ("ping", "pinged|ping6", "the shipping|the mappings"),
            ("tax", "taxes|tax2024|tax2024q1|tax2024q1returns1.pdf", "?id=tAXLcUM5WkwZQN1bu|37tAxi76nWUth2C"),
        )

    def test_punctuation_does_not_count(self) -> None:
        self.assert_matches(
            ("calibration?", "the calibration", "call"),
            ("Braun, Martin", "Martin Braun", "Martin"),
            ("Re: (x310) - std::vector", "re x310 std::vectors", "re x310 vector std"),
            ("c++", "C++11", "c|cat"),
            ("->", "a->b", "a b"),
            ("ok 👍", "ok👍", "ok"),
        )

    def test_parts_of_compounds_and_addresses_are_found(self) -> None:
        self.assert_matches(
            ("Rechnung", "Stromrechnung|Rechnungsnummer|Stromrechnungen", "Rechen"),
            ("Verträge", "Mietvertrag", "Mietvertreter"),
            ("steuer", "Einkommensteuererklärung", "Steg"),
            ("plan", "Zeitplan", "explanation"),
            ("haus", "Rathaus|Rathausplatz|Krankenhaus", "Schaustück"),
            ("Zeit", "Uhrzeit", "verzeiht"),
            ("Amt", "Finanzamt|das Bauamt", "Finanzbeamter"),
            ("Zug", "Nachtzug", "Bezug"),
            ("age", "ages", "the message"),
            ("smith", "jsmith@example.org", "jsmith"),
            ("doe", "jdoe@example.org", "jdoe"),
            ("bank", "info@mybank.example", "mybank"),
            ("smith@example.o", "jsmith@example.org", "smithy@example.org|smith@examples.org"),
            (".pdf", "a.pdf", "apdf"),
        )

    def test_compounds_and_stems_follow_the_language_of_the_message(self) -> None:
        self.assert_matches(
            (
                "rent",
                "the rents",
                "the current one|it is different|the current one is not that. Sitz der Firma ist das Haus",
            ),
            ("rate", "die Monatsrate|Monatsrate", "the corporate box|die and separate it by the"),
            ("party", "the parties", "the last part"),
            ("Müller", "thanks to Muller", "it mulls the plan"),
            ("version", "die Testversion", "the conversion"),
            ("hyra", "din månadshyra och", "the manadshyra"),
            ("plan", "der Zeitplan ist nicht da > the, and that this with you your have are", "le biplan"),
        )

    def test_word_that_two_languages_have_hides_no_compound_in_a_short_message(self) -> None:
        self.assert_matches(
            ("Arzt", "Zahnarzt um 10|Papa will Zahnarzt werden|gibt es da Zahnarzttermine", "Arznei"),
            ("kaart", "je treinkaartje is er al|pas na de les per postkaart", "kaars"),
        )

    def test_compound_may_end_with_another_form_of_the_word(self) -> None:
        self.assert_matches(
            ("facturen", "uw energiefactuur", "the artifactual"),
            ("afspraak", "uw tandartsafspraken", "uw uitspraken"),
            ("Karten", "die Fahrkarte", "das Preiskartell"),
        )

    def test_long_parts_and_abbreviations_are_found_in_any_language(self) -> None:
        self.assert_matches(
            ("Rechnung", "please pay the Stromrechnung", "the Rechen"),
            ("sql", "the MySQL server|the PostgreSQL15", "the squall|the xysqlj7"),
        )

    def test_words_are_found_with_and_without_a_hyphen(self) -> None:
        self.assert_matches(
            ("email", "E-Mail|E-Mails|email", "mail|the mail"),
            ("E-Mail", "emails|e-mail", "mail"),
            ("Kfzsteuer", "Kfz-Steuer", "Steuer"),
            ("Kfz-Steuer?", "Kfzsteuer|KFZ Steuer", "Steuer"),
            ("therapist", "therapists", "the rapist"),
            ('"email"', "email", "e-mail"),
        )

    def test_amounts_are_found_with_and_without_separators_of_thousands(self) -> None:
        self.assert_matches(
            ("1234,56", "1.234,56 €|1 234,56|$1,234.56|1234,56", "1.234,57|234,56"),
            ("1.234,56€", "1234,56|1.234,56", "1234"),
            ("$1,234,567.00", "1234567.00", "234567.00"),
        )

    def test_parts_of_scripts_without_spaces_are_found(self) -> None:
        self.assert_matches(
            ('"請求"', "御請求書です|請\r\n求", "求請"),
            ("ภาษา", "พูดภาษาไทย", "ภา"),
            ("청구서", "전기청구서를", "청구"),
            ("iphone", "新しいiPhoneです", "phone"),
            ("ספר", "הספר", "ספ"),
            ('"काम"', "यह काम है", "कामना"),
        )

    def test_numbers_are_found_in_parts_and_in_any_spacing(self) -> None:
        iban = "DE89 3704 0044 0532 0130 00|DE89370400440532013000"
        phone = "030 1234567|(030) 123 45 67|030/1234-567|0301234567"
        self.assert_matches(
            ("4711", "RE004711|A-4711", "47 11"),
            ("1.2.3", "v1.2.3|1.2.3", "11.2.3|v11.2.3"),
            ("12.50", "EUR12.50|$12.50", "112.50"),
            ("mhz", "100MHz", "amhz"),
            *[(typed, iban, "DE89 3704") for typed in (*iban.split("|"), '"DE89 3704 0044 0532 0130 00"')],
            *[(typed, phone, "030 1234568") for typed in phone.split("|")],
            ("GB29NWBK60161331926819", "GB29 NWBK 6016 1331 9268 19", "GB29"),
            ("GB29 NWBK 6016 1331 9268 19", "GB29NWBK60161331926819", "GB29"),
            ("0123456789", "01.23.45.67.89", "0.1234.56789"),
            ("2023 2024", "2024 and 2023", "2024"),
        )

    def test_other_forms_are_found_in_each_language_of_the_webmail(self) -> None:
        pairs = (
            "batteries battery, cancelled cancel, tries try, running run, Häuser Haus, Rechnungen Rechnung, "
            "facturen factuur, chevaux cheval, envoyées envoyer, canciones canción, casas casa, fatture fattura, "
            "reuniões reunião, informações informação, fakturami faktury, dokumentów dokumenty, счетов счета"
        )
        for one, other in map(str.split, pairs.split(", ")):
            self.assert_matches((one, other, "unrelated"), (other, one, "unrelated"))
        self.assert_matches(("cars", "car", "the care|card"), ("time", "timing", "thanks Tim"))

    def test_phrase_is_found_in_a_text_that_is_too_long_to_be_split_at_once(self) -> None:
        filler = "x" * 100_000
        self.assert_matches(('"red car"', f"{filler} red car", f"red {filler} car"))

    def test_filter_with_too_many_words_in_all_its_conditions_is_refused(self) -> None:
        conditions = [{"text": "a " * 50}] * 40
        self.assertEqual(len(parse_email_filter({"operator": "OR", "conditions": conditions})), 41)
        with self.assertRaisesRegex(MethodError, "unsupportedFilter|more than 2000 words"):
            parse_email_filter({"operator": "OR", "conditions": [*conditions, {"from": "b"}]})

    def test_more_steps_in_a_request_allow_more_words_in_a_filter(self) -> None:
        fewer, more = (JmapLimits(max_steps_in_request=steps).max_terms_in_filter for steps in (1_000, 400_000_000))
        self.assertEqual((fewer, more), (2_000, 4_000))
        filter = {"operator": "OR", "conditions": [{"text": "a " * 50}] * 41}
        self.assertEqual(len(parse_email_filter(filter, more)), 42)

    def test_excluded_word_matches_only_itself_unless_it_has_an_asterisk(self) -> None:
        cases = [("car", "a car"), ("car", "cars"), ("car", "card"), ("car*", "card")]
        self.assertEqual([is_found(*case, is_excluded=True) for case in cases], [True, False, False, True])
