"""Filters and entries of LDAP, as Active Directory has them."""

from typing import Any

from twisted.trial import unittest

from sora.config.directory import DirectorySection, LdapSection
from sora.directory.ldap_entries import (
    LdapEntry,
    find_groups,
    make_address_filter,
    make_group,
    make_id_filter,
    make_person,
    read_generalized_time,
    select_referrals,
)
from sora.directory.people import read_quota
from tests.support.needs import require

SECTION = LdapSection(preset="active-directory", filter="(a=b)").apply_preset()


def make_entry(dn: str = "cn=ann", **attributes: list[bytes]) -> LdapEntry:
    return LdapEntry(dn, {name.lower(): values for name, values in attributes.items()})


def read_person(**attributes: list[bytes]) -> Any:
    return make_person(make_entry(**attributes), SECTION, ["example.org"], 1.8e9)


class LdapEntryTests(unittest.SynchronousTestCase):
    """Without a server."""

    def test_ldap_filter_values_are_escaped(self) -> None:
        filter = make_address_filter(SECTION, ["*)(\\@x"])
        self.assertEqual(filter, r"(&(a=b)(|(mail=\2a\29\28\5c@x)(proxyAddresses=smtp:\2a\29\28\5c@x)))")
        person = read_person(objectGUID=[b"\0 *\xff%"])
        self.assertEqual(make_id_filter(SECTION, person.id), r"(&(a=b)(objectGUID=\00\20\2a\ff\25))")

    def test_ldap_directory_ignores_malformed_aliases_and_aliases_in_another_domain(self) -> None:
        values = [b"smtp:a@example.org", b"sip:s@example.org", b"SMTP:Z@example.org", b"smtp:*@example.org"]
        person = read_person(proxyAddresses=[*values, b"smtp:a@example.net", b"smtp:@example.org", b"smtp:\xff"])
        self.assertEqual(person.addresses, ("z@example.org", "a@example.org"))

    def test_ldap_quota_value_may_have_a_fraction_and_a_unit(self) -> None:
        texts = ("1.5G", "0.5 GiB", "2", "2.5", "7b", "5g", "0", "-1", "1e3", "1,5G", "9" * 50, "")
        quotas = [3 << 29, 1 << 29, 2000, 2500, 7, 5 << 30, *[None] * 6]
        self.assertEqual([read_quota(text, 1000) for text in texts], quotas)

    def test_expired_or_permanently_locked_ldap_user_is_disabled(self) -> None:
        for name, value, is_enabled in (
            ("userAccountControl", b"512", True),
            ("userAccountControl", b"66050", False),
            ("accountExpires", b"0", True),
            ("accountExpires", b"9223372036854775807", True),
            ("accountExpires", b"132000000000000000", False),
            ("krbPrincipalExpiration", b"20260101000000Z", False),
            ("krbPrincipalExpiration", b"20380101000000Z", True),
            ("pwdEndTime", b"20260101000000.5Z", False),
            ("shadowExpire", b"18000", False),
            ("shadowExpire", b"99999", True),
            ("shadowExpire", b"0", True),
            ("shadowExpire", b"-1", True),
            ("nsAccountLock", b"TRUE", False),
            ("pwdAccountLockedTime", b"000001010000Z", False),
            ("pwdAccountLockedTime", b"00000101000000Z", False),
            ("pwdAccountLockedTime", b"20260101000000Z", True),
            ("ak-active", b"FALSE", False),
            ("ak-active", b"TRUE", True),
        ):
            self.assertEqual(read_person(**{name: [value]}).is_enabled, is_enabled, (name, value))

    def test_ldap_sync_accepts_posix_groups_and_unique_members_with_a_uid(self) -> None:
        groups = [
            make_entry("cn=staff,ou=a", cn=[b"Staff"], member=[b"CN=Ann"]),
            make_entry("cn=staff,ou=b", cn=[b"staff"]),
            make_entry("cn=unique", cn=[b"another", b"unique"], uniqueMember=[b"cn=ann#'0101'B"]),
            make_entry("cn=unix", cn=[b"unix"], memberUid=[b"ann"]),
            make_entry("cn=all", cn=[b"all"], member=[b"cn=staff, ou=a"]),
        ]
        [found] = find_groups([make_entry(uid=[b"ann"])], [(one, make_group(one, SECTION)) for one in groups])
        self.assertEqual([group.name for group in found], ["all", "staff", "unique", "unix"])

    def test_person_is_a_member_of_the_primary_group_in_its_own_domain_of_active_directory(self) -> None:
        groups = [
            make_entry(f"cn=g{number}", cn=[b"g%d" % number], objectSid=[bytes(24) + number.to_bytes(4, "little")])
            for number in (513, 1105)
        ]
        pairs = [(one, make_group(one, SECTION)) for one in groups]
        own_domain, other_domain = bytes(24), bytes(23) + b"\1"
        people = [make_entry(primaryGroupID=[b"1105"], objectSid=[one + b"0123"]) for one in (own_domain, other_domain)]
        self.assertEqual([[group.name for group in found] for found in find_groups(people, pairs)], [["g1105"], []])

    def test_person_with_a_similar_name_is_no_member(self) -> None:
        for member, similar in (("cn=Doe\\, Jo,ou=a", "cn=Doe\\,Jo,ou=a"), ("cn=Strauß,ou=a", "cn=Strauss,ou=a")):
            group = make_entry("cn=board", cn=[b"board"], member=[member.encode()])
            found = find_groups([make_entry(member), make_entry(similar)], [(group, make_group(group, SECTION))])
            self.assertEqual([len(groups) for groups in found], [1, 0], member)

    def test_generalized_time_may_have_an_offset_and_a_fraction(self) -> None:
        texts = ("19700101020000+0200", "19700101000000-0130", "1970010101Z", "1970010100.5Z", "197001010001,5Z")
        self.assertEqual([read_generalized_time(text) for text in texts], [0, 5400, 3600, 1800, 90])
        self.assertEqual([read_generalized_time(text) for text in ("", "19701301000000Z")], [None, None])

    def test_address_is_also_searched_with_its_domain_in_unicode(self) -> None:
        self.assertIn(r"(mail=a@b\c3\bccher.example)", make_address_filter(SECTION, ["a@xn--bcher-kva.example"]))

    def test_only_values_of_mail_or_the_marked_proxy_address_can_be_primary(self) -> None:
        proxies, mail = [b"smtp:a@example.org", b"SMTP:z@example.org"], [b"m@example.org", b"n@example.org"]
        self.assertEqual(read_person(proxyAddresses=proxies).primary_addresses, ("z@example.org",))
        person = read_person(proxyAddresses=proxies, mail=mail)
        self.assertEqual(person.primary_addresses, ("m@example.org", "n@example.org"))

    def test_system_partitions_of_active_directory_are_not_referrals(self) -> None:
        urls = ["ldap://a/CN=Configuration,DC=a", "ldap://a/DC=DomainDnsZones,DC=a", "ldap://b/ou=Far%20Away,dc=a??sub"]
        self.assertEqual(select_referrals(urls), {"ou=far away,dc=a"})

    def test_ldap_driver_reads_all_ranges_of_a_large_member_attribute(self) -> None:
        require("python-ldap")
        from sora.directory.ldap_driver import LdapConnection

        ranges = {"member;range=1-*": {"member;range=1-1": [b"b"]}, "member;range=2-*": {"member;range=2-*": [b"c"]}}

        class Handle:
            def search_ext_s(self, dn: str, scope: int, attrlist: list[str], timeout: float) -> Any:
                return [(dn, ranges[attrlist[0]])]

        connection = LdapConnection(DirectorySection(), SECTION, [])
        connection._handle = Handle()
        found = connection._read_ranges("cn=all", {"member": [], "member;range=0-0": [b"a"]})
        self.assertEqual(found, {"member": [b"a", b"b", b"c"]})
