"""SPF records as RFC 7208 evaluates them."""

from ipaddress import ip_address

from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.dns_records.sender_policy import evaluate_sender_policy

RECORDS = {
    ("mail.example", "A"): ["192.0.2.1"],
    ("mail.example", "AAAA"): ["2001:db8::1"],
    ("a.example", "MX"): ["10 mail.example"],
    ("_spf.example", "TXT"): ["v=spf1 ip4:198.51.100.0/24 -all"],
    ("loop.example", "TXT"): ["v=spf1 include:loop.example -all"],
}


class SenderPolicyTests(unittest.SynchronousTestCase):
    def evaluate(self, record: str | None, address: str = "192.0.2.1") -> str:
        records = {**RECORDS, **({} if record is None else {("a.example", "TXT"): [record]})}

        async def query(name: str, type: str) -> list[str]:
            return records.get((name, type), [])

        work = evaluate_sender_policy(query, "a.example", ip_address(address))
        return self.successResultOf(Deferred.fromCoroutine(work)).value

    def test_first_matching_spf_mechanism_decides_the_result(self) -> None:
        for record, result in (
            ("v=spf1 mx -all", "pass"),
            ("v=spf1 MX/24 -ALL", "pass"),
            ("v=spf1 a:mail.example ~all", "pass"),
            ("v=spf1 -a:mail.example/24//64 +all", "fail"),
            ("v=spf1 ip4:192.0.2.0/28 -all", "pass"),
            ("v=spf1 ip6:2001:db8::/32 ?all", "neutral"),
            ("v=spf1 a ~all", "softfail"),
            ("v=spf1 include:_spf.example -all", "fail"),
            ("v=spf1 redirect=_spf.example", "fail"),
            ("v=spf1 exp=why.example", "neutral"),
            (None, "none"),
        ):
            with self.subTest(record=record):
                self.assertEqual(self.evaluate(record), result)
        self.assertEqual(self.evaluate("v=spf1 mx -all", "2001:db8::1"), "pass")
        self.assertEqual(self.evaluate("v=spf1 include:_spf.example -all", "198.51.100.7"), "pass")

    def test_spf_check_gives_permerror_for_an_invalid_record(self) -> None:
        for record, result in (
            ("v=spf1 ip4:mail.example -all", "permerror"),
            ("v=spf1 mailserver -all", "permerror"),
            ("v=spf1 mx include:_spf..example.net -all", "permerror"),
            (f"v=spf1 a:{'x' * 64}.example -all", "permerror"),
            ("v=spf1 include:none.example -all", "permerror"),
            ("v=spf1 include:loop.example -all", "permerror"),
            ("v=spf1 mx include _spf.example ~all", "permerror"),
            ("v=spf1 mx ip4:2001:db8::1 ~all", "permerror"),
            ("v=spf1 mx a/33 ~all", "permerror"),
            ("v=spf1 mx a:192.0.2.1 ~all", "permerror"),
            ("v=spf1 mx include:_spf.example, ~all", "permerror"),
            ("v=spf1 mx redirect=_spf.example redirect=_spf.example", "permerror"),
            ("v=spf1 redirect=none.example", "permerror"),
            ("v=spf1 a:1.example mx:2.example a:3.example mx", "permerror"),
            ("v=spf1 a:1.example mx:2.example mx other=%{d}  exists:%{i}.%{d}", "pass"),
            ("v=spf1 exists:%{i}.example -all", "unknown"),
            ("v=spf1 redirect=%{d}.example", "unknown"),
            ("v=spf1 exp=why.%{d} -all", "fail"),
            ("v=spf1 redirect=%{d}.example mx", "pass"),
        ):
            with self.subTest(record=record):
                self.assertEqual(self.evaluate(record), result)
