"""Tests for which hosts the certificate of another server is valid."""

from ipaddress import ip_address, ip_network

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtensionOID, NameOID
from twisted.trial.unittest import SynchronousTestCase

from sora.certificate_names import is_valid_for_host
from tests.unit.net.authorities import ROOT

EMPTY_LIST = b"\x30\x00"


def make_certificate(common_name: str, *extensions: x509.ExtensionType) -> bytes:
    builder = x509.CertificateBuilder(
        issuer_name=ROOT.name,
        subject_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)]),
        public_key=ROOT.key.public_key(),
        serial_number=1,
        not_valid_before=ROOT.certificate.not_valid_before_utc,
        not_valid_after=ROOT.certificate.not_valid_after_utc,
    )
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(ROOT.key, hashes.SHA256()).public_bytes(Encoding.DER)


def name_hosts(*hosts: str) -> x509.SubjectAlternativeName:
    return x509.SubjectAlternativeName(map(x509.DNSName, hosts))


class CertificateNameTests(SynchronousTestCase):
    def assert_hosts(self, certificate: bytes, valid: str, invalid: str, *, is_pinned: bool = False) -> None:
        hosts = [*valid.split(), *invalid.split()]
        found = [host for host in hosts if is_valid_for_host(certificate, host, is_pinned=is_pinned)]
        self.assertEqual(found, valid.split())

    def test_alternative_names_count_instead_of_the_common_name(self) -> None:
        certificate = make_certificate("c.example", name_hosts("a.example", "B.example"))
        for is_pinned in (False, True):
            self.assert_hosts(certificate, "A.example b.example", "c.example x.a.example example", is_pinned=is_pinned)

    def test_wildcard_stands_for_exactly_the_first_label_of_a_name(self) -> None:
        certificate = make_certificate("x", name_hosts("*.example.org", "*.local", "*.0.0.1", "*.", "*", "a.*.net"))
        self.assert_hosts(certificate, "a.example.org a.local", "example.org a.b.example.org 127.0.0.1 relay a.b.net")

    def test_host_is_found_in_each_of_its_spellings(self) -> None:
        names = [
            x509.DNSName("xn--mller-kva.example"),
            *(x509.IPAddress(ip_address(one)) for one in ("::1", "10.0.0.1")),
        ]
        certificate = make_certificate("x", x509.SubjectAlternativeName(names))
        valid = "müller.example xn--mller-kva.example. ::1 0:0:0:0:0:0:0:1 10.0.0.1"
        self.assert_hosts(certificate, valid, "muller.example ::2 10.0.0.2")

    def test_common_name_counts_without_alternative_hosts(self) -> None:
        only_address = x509.SubjectAlternativeName([x509.RFC822Name("ann@example.org")])
        empty = x509.UnrecognizedExtension(ExtensionOID.SUBJECT_ALTERNATIVE_NAME, EMPTY_LIST)
        for extensions in ((), (only_address,), (empty,)):
            for name in ("relay", "10.0.0.1", "müller.example"):
                self.assert_hosts(make_certificate(name, *extensions), name, "other example.org")

    def test_pinned_certificate_without_alternative_hosts_is_valid_for_any_host(self) -> None:
        self.assert_hosts(make_certificate("relay"), "relay 127.0.0.1", "", is_pinned=True)

    def test_irregular_extension_of_another_kind_changes_nothing(self) -> None:
        # OpenSSL writes this for `issuerAltName = issuer:copy` if the authority has no such names.
        empty = x509.UnrecognizedExtension(ExtensionOID.ISSUER_ALTERNATIVE_NAME, EMPTY_LIST)
        self.assert_hosts(make_certificate("other", empty, name_hosts("relay")), "relay", "other")

    def test_name_with_a_raw_umlaut_does_not_spoil_the_others(self) -> None:
        certificate = make_certificate("other", name_hosts("mXXller.example", "relay")).replace(
            b"XXller", "üller".encode()
        )
        self.assert_hosts(certificate, "relay müller.example", "other")

    def test_network_matches_no_host_and_does_not_spoil_the_other_names(self) -> None:
        network = x509.IPAddress(ip_network("10.0.0.0/8"))
        for names, valid in (([network, x509.DNSName("relay")], "relay"), ([network], "")):
            certificate = make_certificate("other", x509.SubjectAlternativeName(names))
            self.assert_hosts(certificate, valid, "10.0.0.0 10.0.0.1 other", is_pinned=True)

    def test_certificate_with_unreadable_alternative_names_is_valid_for_no_host(self) -> None:
        damaged = x509.UnrecognizedExtension(ExtensionOID.SUBJECT_ALTERNATIVE_NAME, b"\x30\x05\x82")
        self.assert_hosts(make_certificate("relay", damaged), "", "relay", is_pinned=True)
