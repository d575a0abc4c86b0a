"""Tests of the files in etc/cluster, and of the comparison with which the faults of a cell are judged."""

import shutil
import tempfile
import tomllib
from pathlib import Path
from typing import Any

from etc.cluster.generate import TEMPLATES, generate_files
from twisted.trial import unittest

from sora.config.load import parse_configuration
from tests.cluster.mail_load import AccountRecord, StoredLetter
from tests.cluster.programs import list_missing_programs
from tests.support.needs import require


class ClusterFileTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.output = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.output)
        self.values: dict[str, Any] = tomllib.loads((TEMPLATES / "cluster.toml").read_text())

    def test_generated_cluster_configuration_is_valid_and_does_not_change_in_a_second_run(self) -> None:
        require("openssl")
        generate_files(self.values, self.output)
        node, proxy = ((self.output / host / "sora.toml").read_text() for host in ("node2", "proxy1"))
        database = parse_configuration(node).database
        assert database is not None
        self.assertEqual((database.hosts, database.require_standby), (("10.0.0.11", "10.0.0.12", "10.0.0.13"), True))
        self.assertEqual(parse_configuration(proxy).servers["imap_proxy"].remote_addrs, ("10.0.0.21", "10.0.0.22"))
        self.assertIn('mode: "required"', (self.output / "db3/patroni.yml").read_text())
        self.assertEqual([path for path in self.output.glob("*") if path.stat().st_mode & 0o077], [])
        authority = (self.output / "db1/ca.pem").read_text()
        generate_files(self.values, self.output)
        self.assertEqual((self.output / "node2/sora.toml").read_text(), node)
        self.assertEqual((self.output / "db1/ca.pem").read_text(), authority)

    def test_further_cell_shares_the_authority_and_the_proxies_of_the_first(self) -> None:
        require("openssl")
        first, second = self.output / "first", self.output / "second"
        generate_files(self.values, first)
        generate_files(self.values, second, first)
        self.assertEqual((second / "node1/ca.pem").read_text(), (first / "proxy1/ca.pem").read_text())
        self.assertFalse((second / "proxy1").exists())

    def test_patroni_template_sets_wal_keep_size_to_the_documented_20_gb(self) -> None:
        self.assertIn(" wal_keep_size: 20GB\n", (TEMPLATES / "database/patroni.yml").read_text())

    def test_generator_of_cluster_config_files_writes_nothing_if_a_host_is_invalid(self) -> None:
        for changed, complaint in (
            ({"database": {"db1": "10.0.0.11", "db2": "10.0.0.12"}}, "needs three hosts"),
            ({"node": {"node1": "10.0.0.11"}}, "used twice"),
            ({"node": {"node1": "10.0.1.21"}}, "not in the network"),
            ({"node": {"../node1": "10.0.0.21"}}, "cannot be the name"),
        ):
            with self.assertRaisesRegex(ValueError, complaint):
                generate_files(self.values | {"hosts": self.values["hosts"] | changed}, self.output)
        self.assertEqual(list(self.output.iterdir()), [])

    def test_cluster_setup_script_shows_the_apt_command_if_etcd_is_missing(self) -> None:
        self.patch(shutil, "which", lambda name: None if name == "etcd" else f"/usr/bin/{name}")
        self.assertEqual(list_missing_programs(), ["etcd is missing: apt-get install etcd-server"])

    def test_crash_test_for_clusters_detects_lost_or_duplicated_or_altered_mail(self) -> None:
        record = AccountRecord(digests={1: b"a", 2: b"b"}, acknowledged={1}, uids={(1, 7)}, uid_validities={5})
        first, unacknowledged = StoredLetter(7, 1, b"a"), StoredLetter(8, 2, b"b")
        for inbox, problems in (
            ([first], []),
            ([first, unacknowledged], []),
            ([unacknowledged], ["message 1 is lost"]),
            ([first, unacknowledged, StoredLetter(9, 2, b"b")], ["message 2 is there 2 times"]),
            ([StoredLetter(9, 1, b"a")], ["message 1 had UID 7, and now has 9"]),
            ([StoredLetter(7, 1, b"b")], ["message 1 has other octets"]),
        ):
            self.assertEqual(record.compare(inbox), problems)
        record.uid_validities.add(6)
        self.assertEqual(record.compare([first]), ["UIDVALIDITY has changed: [5, 6]"])
