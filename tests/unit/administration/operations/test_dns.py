"""Tests of the check of a domain's DNS records."""

from twisted.internet.defer import succeed

from sora.net.dns_client import DnsUnavailable
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN, BEN, STRANGER = "ann@example.org", "ben@example.org", "zoe@example.net"
MX_ADDRESS = {("mx.example.org", "A"): ["192.0.2.1"]}


class DnsCheckTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        for address in (ANN, BEN, STRANGER):
            self.call_ok("POST", "/accounts", {"email": address})

    def test_dns_check_compares_each_record_with_the_published_ones(self) -> None:
        zone = {"MX": ["5 mx.example.org"], "TXT": ["verification=1", "v=spf1 mx ~all"]}

        async def query(name: str, type: str) -> list[str]:
            if name.startswith("_dmarc"):
                raise DnsUnavailable("no answer")
            return zone.get(type, []) if name == "example.org" else MX_ADDRESS.get((name, type), [])

        def list_states() -> list[str]:
            return [one["state"] for one in self.call_ok("GET", "/domains/example.org/dns?check=true")["records"]]

        self.change_services(load_resolver=lambda: query)
        self.assertEqual(list_states(), ["set", "set", "unknown"])
        zone = {"MX": ["10 old.example.net"], "TXT": ["verification=1"]}
        self.assertEqual(list_states(), ["different", "missing", "unknown"])

    def test_dns_check_judges_records_by_their_effect(self) -> None:
        mx, spf, dmarc = places = [("example.org", "MX"), ("example.org", "TXT"), ("_dmarc.example.org", "TXT")]
        cases = [
            (dmarc, ["v=DMARC1; p=reject; rua=mailto:reports@example.net"], "set"),
            (dmarc, ["v=DMARC1; p=rejekt"], "different"),
            (dmarc, ["v=DMARC1; p=none", "v=DMARC1; p=reject"], "different"),
            (dmarc, ["verification=1"], "missing"),
            (spf, ["v=spf1 include:relay.example.net mx -all"], "set"),
            (spf, ["v=spf1 ip4:192.0.2.0/24 ?all"], "set"),
            (spf, ["v=spf1 include:gone.example.net mx ~all"], "different"),
            (spf, ["v=spf1 mx ip4:192.0.2 ~all"], "different"),
            (spf, ["v=spf1 mx~all"], "different"),
            (spf, ["v=spf1 -all mx"], "different"),
            (spf, ["v=spf1 mx ~all", "v=spf1 a ~all"], "different"),
            (mx, ["10 mx.example.org", "5 old.example.net"], "different"),
            (mx, ["10 mx.example.org", "10 old.example.net"], "different"),
            (mx, ["5 mx.example.org", "20 backup.example.net"], "set"),
        ]
        zone = MX_ADDRESS | {mx: ["10 mx.example.org"], ("relay.example.net", "TXT"): ["v=spf1 -all"]}

        async def query(name: str, type: str) -> list[str]:
            return zone.get((name, type), [])

        self.change_services(load_resolver=lambda: query)
        results = []
        for place, values, _ in cases:
            zone[place] = values
            records = self.call_ok("GET", "/domains/example.org/dns?check=true")["records"]
            results.append((place, values, records[places.index(place)]["state"]))
        self.assertEqual([one for one in results if one not in cases], [])

    def check_zone(self, zone: dict[tuple[str, str], list[str]], domain: str = "example.org") -> list[str]:
        """Return the state of each suggested record."""
        self.change_services(load_resolver=lambda: lambda name, type: succeed(zone.get((name, type), [])))
        return [one["state"] for one in self.call_ok("GET", f"/domains/{domain}/dns?check=true")["records"]]

    def test_dns_check_approves_no_mx_or_spf_record_while_the_host_has_no_address(self) -> None:
        zone = {("example.org", "MX"): ["10 mx.example.org"], ("example.org", "TXT"): ["v=spf1 mx ~all"]}
        self.assertEqual(self.check_zone(zone)[:2], ["different", "different"])

    def test_dns_check_accepts_the_dmarc_record_of_a_parent_domain(self) -> None:
        zone = {("_dmarc.example.org", "TXT"): ["v=DMARC1; p=none"]}
        self.assertEqual(self.check_zone(zone, "shop.example.org")[2], "set")

    def test_dns_check_refuses_a_dkim_key_with_pasted_quotes(self) -> None:
        name = "one._domainkey.example.org"
        self.change_services(make_host_records=lambda _: [f'{name}. 3600 IN TXT "v=DKIM1; k=rsa; p=AA" "BB"'])
        for text, state in (("v=DKIM1; t=y; p=AABB", "set"), ('v=DKIM1; k=rsa; p=AA" "BB', "different")):
            self.assertEqual(self.check_zone({(name, "TXT"): [text]})[-1], state)
