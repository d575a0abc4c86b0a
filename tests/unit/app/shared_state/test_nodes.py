"""Tests of building a cluster node from the `[cluster]` section."""

import base64
from typing import Any

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.app.shared_state.nodes import ClusterNodes, make_cluster_settings
from sora.config.load import parse_configuration
from sora.config.model import Configuration
from sora.core.errors import ConfigurationInvalid
from sora.host.configuration_check import check_configuration

KEY = bytes(range(32))
TEXT = f"""
[cluster]
enabled = true
bind_addr = "192.0.2.1"
bind_port = 7000
node_id = "node-1"
peers = ["node-2", "node-3:7947", "[2001:db8::4]", "[2001:db8::5]:7948"]
secret_key = "{base64.b64encode(KEY).decode()}"
other_keys = ["{bytes(32).hex()}"]
"""


async def run_in_no_process(request: dict[str, Any]) -> list[Any]:
    """Answer for a server without child processes."""
    return []


def nodes(configuration: Configuration) -> ClusterNodes:
    return ClusterNodes(
        configuration,
        Clock(),
        run_in_processes=run_in_no_process,
        forward_fact=lambda *_: None,
    )


class NodesTests(unittest.SynchronousTestCase):
    """The section of the configuration."""

    def test_cluster_settings_such_as_node_id_and_peers_are_read_from_the_config(self) -> None:
        settings = make_cluster_settings(parse_configuration(TEXT, None, {}).cluster, "host.example.org")
        self.assertEqual((settings.node_id, settings.bind_addr, settings.bind_port), ("node-1", "192.0.2.1", 7000))
        self.assertEqual(
            settings.peers, (("node-2", 7000), ("node-3", 7947), ("2001:db8::4", 7000), ("2001:db8::5", 7948))
        )
        self.assertEqual(list(settings.keys), [KEY, bytes(32)])

    def test_node_id_defaults_to_the_hostname(self) -> None:
        text = TEXT.replace('node_id = "node-1"\n', "")
        self.assertEqual(
            make_cluster_settings(parse_configuration(text, None, {}).cluster, "host.example.org").node_id,
            "host.example.org",
        )

    def test_startup_and_config_check_report_an_invalid_cluster_key(self) -> None:
        configuration = parse_configuration(TEXT.replace(bytes(32).hex(), "hunter2"), None, {})
        with self.assertRaisesRegex(ConfigurationInvalid, "cluster.other_keys: is not a key of 32 bytes"):
            nodes(configuration)
        found = [f"{one.where}: {one.text}" for one in check_configuration(configuration)]
        self.assertIn("cluster.other_keys: is not a key of 32 bytes in hex or base64", found)

    def test_invalid_cluster_settings_are_reported_by_name(self) -> None:
        for line, told in (
            ('bind_addr = "node-1"', "cluster.bind_addr: must be an IP address"),
            ("enabled = true", "cluster: needs secret_key"),
        ):
            with self.assertRaisesRegex(ConfigurationInvalid, told):
                parse_configuration(f"[cluster]\n{line}\n", None, {})

    def test_cluster_status_request_fails_on_a_server_that_is_in_no_cluster(self) -> None:
        alone = nodes(parse_configuration("", None, {}))
        alone.start()
        with self.assertRaisesRegex(ValueError, "not in a cluster"):
            alone.describe_status()
