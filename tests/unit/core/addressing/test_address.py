"""Tests of parsing and normalizing mail addresses."""

from twisted.trial.unittest import SynchronousTestCase

from sora.core.addressing.address import ADDRESS_MAX, _parse_recipient_cached, parse_account_address, parse_recipient
from sora.core.errors import AddressInvalid
from tests.cost.work import limit_work


class SpellingTests(SynchronousTestCase):
    def test_different_spellings_of_an_address_give_the_same_account_name(self) -> None:
        for text, name in (
            ("Ann@Example.ORG", "ann@example.org"),
            ("ann@example.org.", "ann@example.org"),
            ('"ann"@example.org', "ann@example.org"),
            ('"a\\nn"@example.org', "ann@example.org"),
            ("jo\u0308rg@example.org", "jörg@example.org"),
            ("ann@BÜCHER.example", "ann@xn--bcher-kva.example"),
            ("ann@XN--BCHER-KVA.example", "ann@xn--bcher-kva.example"),
            ("ann@bücher。example", "ann@xn--bcher-kva.example"),
            ("ann@i❤\ufe0f.example", "ann@xn--i-7iq.example"),
        ):
            self.assertEqual(str(parse_account_address(text)), name, text)

    def test_subaddress_detail_may_contain_any_text(self) -> None:
        for local, detail, full in (
            ("ann+Shop", "shop", "ann+shop@b.c"),
            ("ann+", "", "ann+@b.c"),
            ("ann+a+b", "a+b", "ann+a+b@b.c"),
            ("ann+a/b=c", "a/b=c", "ann+a/b=c@b.c"),
            ('"ann+shop."', "shop.", '"ann+shop."@b.c'),
            ('"ann+.a..b"', ".a..b", '"ann+.a..b"@b.c'),
            ('"ann+two words"', "two words", '"ann+two words"@b.c'),
            ("ann+two words", "two words", '"ann+two words"@b.c'),
            ('"ann+a\\"b\\\\c"', 'a"b\\c', '"ann+a\\"b\\\\c"@b.c'),
            ('ann+"a@b"', "a@b", '"ann+a@b"@b.c'),
            ("ann+<x>", "<x>", '"ann+<x>"@b.c'),
            ("ann+" + "x" * 5_000, "x" * 5_000, f"ann+{'x' * 5_000}@b.c"),
        ):
            address = parse_account_address(f"{local}@b.c")
            self.assertEqual(
                (str(address), address.detail, address.full_address), ("ann@b.c", detail, full), local[:50]
            )
            self.assertEqual(parse_recipient(address.full_address), address)

    def test_invalid_account_address_is_refused_with_the_reason(self) -> None:
        for text, reason in (
            ("ann", "expected the form local@domain"),
            ("@example.org", "expected the form local@domain"),
            ("ann@", "expected the form local@domain"),
            ("+x@example.org", "nothing before its"),
            ("a..b@example.org", "local part"),
            ('"two words"@example.org', "local part"),
            ('"ann@example.org"@example.org', "local part"),
            ('o"brien@example.org', "local part"),
            ("a\0b@example.org", "local part"),
            ("a\udcffb@example.org", "local part"),
            ("x" * ADDRESS_MAX + "@example.org", "local part"),
            ("ann@[192.0.2.1]", "domain"),
            ("ann@example..org", "domain"),
            ("ann@exa mple.org", "domain"),
            ("ann@-example.org", "domain"),
            ("ann@bücher\u202e.example", "internationalized"),
            ("ann@" + "ü" * 300, "more than"),
        ):
            with self.assertRaises(AddressInvalid, msg=text) as caught:
                parse_account_address(text)
            self.assertIn(reason, str(caught.exception), ascii(text))


class RecipientTests(SynchronousTestCase):
    def test_recipient_lookup_tries_the_exact_address_before_the_catch_all(self) -> None:
        self.assertEqual(parse_recipient("Ann+x@Example.org").account_candidates, ("ann@example.org", "*@example.org"))

    def test_only_the_catch_all_can_match_a_recipient_whose_local_part_is_invalid(self) -> None:
        for text in ('"(shared)"@example.org', '"two words"@example.org', "a..b@example.org", "+x@example.org"):
            self.assertEqual(parse_recipient(text).account_candidates, ("*@example.org",), text)


class CostTests(SynchronousTestCase):
    def test_address_parser_does_not_cache_overlong_addresses(self) -> None:
        before = _parse_recipient_cached.cache_info().currsize
        for number in range(3):
            parse_recipient(f"ann+{number}{'x' * ADDRESS_MAX}@example.org")
        self.assertEqual(_parse_recipient_cached.cache_info().currsize, before)

    def test_address_with_thousands_of_quotes_or_backslashes_is_parsed_quickly(self) -> None:
        for text in (
            '"' * 4_000,
            '"\\' * 2_000,
            '"' + '\\"' * 2_000,
            "\\" * 4_000,
            "a." * 2_000,
            '""' * 2_000,
            "@" * 4_000,
            "ü" * 4_000,
        ):
            with limit_work(text[:10], lines=10_000, seconds=0.1):
                for one in (text + "@b.c", "a@" + text, text):
                    try:
                        parse_account_address(one)
                    except AddressInvalid:
                        continue
