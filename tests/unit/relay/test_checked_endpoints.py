"""Tests of the address checks that keep user-supplied URLs away from internal networks."""

import unittest

from sora.relay.checked_endpoints import is_own_address, is_public

INSIDE = """
0.0.0.0 127.0.0.1 10.1.2.3 172.16.0.1 192.168.1.1 198.18.0.1 100.64.0.1 224.0.0.1 255.255.255.255
:: ::1 fe80::1 fd00::1 ff02::1 ::ffff:10.0.0.1 ::ffff:8.8.8.8 64:ff9b::a00:1 2002:a00:1::1 2001:0:a00:1::1
fec0::1 64:ff9b:1::a00:1 ::10.0.0.1 ::8.8.8.8 ::ffff:0:a00:1 4000::1
"""


class AddressTests(unittest.TestCase):
    def test_ssrf_protection_distinguishes_public_ip_addresses_from_internal_ones(self) -> None:
        for address in INSIDE.split():
            self.assertFalse(is_public(address), address)
        for address in ("8.8.8.8", "2606:4700::1111"):
            self.assertTrue(is_public(address), address)

    def test_ssrf_protection_recognises_an_ip_address_of_the_local_host(self) -> None:
        # The second is answered from 127.0.0.1, as another host would be.
        self.assertEqual([is_own_address("127.0.0.1"), is_own_address("127.0.0.2")], [True, False])
