"""The host of organisation.md grows by the words of more-nodes.md."""

import re
import tomllib
from contextlib import closing
from functools import reduce
from pathlib import Path
from typing import Any

from twisted.internet.threads import deferToThread

from sora.host.setup.answers import MailSite
from sora.host.setup.configuration import make_text
from tests.cluster.alerts import list_active_alerts
from tests.documentation.pages import ROOT, list_blocks
from tests.integration.processes.operated_case import PASSWORD, OperatedCase, OperatedNode, merge_settings
from tests.integration.servers import ldap_server
from tests.support.blocking_clients import BlockingImapClient
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import free_ports

GUIDE = (ROOT / "docs/operate/more-nodes.md").read_text()
DORA = "dora@example.org"
KEY = "5a" * 32
LOOPBACK = ["127.0.0.1"]


def parse_settings(text: str) -> dict[str, Any]:
    """Return settings with a key in place of each file of a secret."""
    return tomllib.loads(re.sub(r'"file:.*"', f'"{KEY}"', text))


def read_settings(page: str) -> list[dict[str, Any]]:
    return [parse_settings(block.text) for block in list_blocks(page) if block.language == "toml"]


@long_test
class AddedNodeTests(OperatedCase):
    def setUp(self) -> None:
        super().setUp()
        self.cluster_ports = free_ports(3)

    def join_cluster(self, node: OperatedNode, number: int) -> None:
        own = {"node_id": f"node-{number}", "bind_addr": "127.0.0.1", "bind_port": self.cluster_ports[number - 1]}
        peers = {"peers": [f"127.0.0.1:{self.cluster_ports[0]}"]}
        node.change_settings(cluster=read_settings(GUIDE)[-1]["cluster"] | own | peers)

    def make_first_node(self) -> OperatedNode:
        """Follow quickstart and organisation.md, with the addresses of the test's servers, and with encryption."""
        slapd, base = ldap_server.get_slapd(), f"ou=growing,{ldap_server.SUFFIX}"
        slapd.add(base, objectClass="organizationalUnit", ou="growing")
        slapd.add(f"cn=dora,{base}", objectClass="inetOrgPerson", cn="dora", sn="Klein", mail=DORA)
        ldap = {"urls": [slapd.url], "bind_password": ldap_server.SECRET, "base": base, "group_base": base}
        site = MailSite(domain="example.org", hostname="mail.example.org", email=DORA, config=Path(), state=Path())
        quickstart = parse_settings(make_text(site, self.folder))
        # These need a public address.
        del quickstart["tls"], quickstart["autoconfig"], quickstart["servers"]["autoconfig"]
        own = {
            "directory": {"ldap": ldap},
            "backup": {"place": "s3://mail/sora", "s3": self.add_bucket()[1]},
            "storage": {"staging_max": 0, "sealing": {"enabled": True, "active": "k1", "keys": {"k1": KEY}}},
        }
        organisation = read_settings((ROOT / "docs/start/organisation.md").read_text())
        return self.add_node("first", reduce(merge_settings, [quickstart, *organisation, self.stores, own]))

    def copy_node(self, first: OperatedNode) -> OperatedNode:
        self.assertRegex(GUIDE, r"Copy the whole of\s`/etc/sora.toml`")
        settings = tomllib.loads(first.config.read_text())
        for name in re.findall(r"`\[servers\.(\w+)]`", GUIDE):
            del settings["servers"][name]
        addresses = GUIDE.replace("10.0.0.11:25", f"localhost:{self.relay.port}").replace("10.0.0.11", "127.0.0.1")
        return self.add_node("second", merge_settings(settings, read_settings(addresses)[0]))

    def trace_messages(self, node: OperatedNode, subject: str) -> tuple[Any, ...]:
        """Deliver to a person and to a list. Return the mailboxes, the outside recipients and the objects' starts."""
        [(last,)] = self.sql("SELECT coalesce(max(id), 0) FROM bodies")
        self.relay.received.clear()
        for recipient in (DORA, "info@example.org"):
            self.assertRegex(node.deliver(recipient, f"{subject} to {recipient}"), "^250 ")
        node.wait_for(lambda: not self.sql("SELECT FROM outbox"), "the forwards")
        rows = self.sql("""
            SELECT b.id, a.address || ' ' || x.name, b.object_key
              FROM bodies AS b JOIN messages AS m ON m.body_id = b.id JOIN mailboxes AS x ON x.id = m.mailbox_id
              JOIN addresses AS a ON a.account_id = x.account_id AND a.is_primary""")
        return (
            sorted(mailbox for id, mailbox, _ in rows if id > last),
            sorted(recipient for mail in self.relay.received for recipient in mail.recipients),
            {self.bucket.objects[key][0][:8] for id, _, key in rows if id > last},
        )

    async def test_both_nodes_treat_mail_alike_and_a_third_with_half_the_file_is_named(self) -> None:
        first = self.make_first_node()
        second = self.copy_node(first)
        third = self.add_node("third", self.stores | {"servers": {"lmtp": {}}, "relay": {}})

        def operate() -> None:
            for number, node in enumerate((first, second, third), 1):
                self.join_cluster(node, number)
            first.start()
            first.run_command(f"forwards add info@example.org {DORA} partner@example.com")
            self.assertNotIn("differs", second.run_command("config check --connect"))
            second.start()
            for node in (first, second):
                places = self.trace_messages(node, node.config.parent.name)
                self.assertEqual(places, ([f"{DORA} INBOX"] * 2, ["partner@example.com"], {b"\x89sora-S1"}))
            self.assertIn("differs; nodes compared: 2", first.run_command("health --detailed", expect=None))

            texts = [third.run_command("config check --connect")]
            third.start()
            texts += [str(first.list_findings("settings")), first.run_command("health --detailed", expect=1)]
            for text in texts:
                for name in ("relay.type", "grace_period", "sealing.enabled", "shared_mailboxes.enabled", "directory"):
                    self.assertRegex(text, f"{name}:? differs [^)]*on node-3")
                self.assertNotIn(KEY, text)
            third.stop()
            self.assertNotIn("differs", str(first.list_findings("settings")))

        await deferToThread(operate)

    async def test_healthy_proxy_raises_no_alert_and_its_commands_tell_their_results(self) -> None:
        require("prometheus")
        node = self.add_node("node", self.stores | {"servers": {"imap": {"trusted_networks": LOOPBACK}, "metrics": {}}})
        imap = {"type": "imap_proxy", "remote_addrs": [f"127.0.0.1:{node.ports['imap']}"]}
        proxy = self.add_node("proxy", {"servers": {"imap": imap, "metrics": {}}})
        proxy.change_settings(process={"workers": 1})

        def operate() -> None:
            for number, host in enumerate((node, proxy), 1):
                self.join_cluster(host, number)
                host.start()
            node.run_command(f"accounts create --email {DORA} --password-stdin")
            alerts = list_active_alerts([f"127.0.0.1:{host.ports['metrics']}" for host in (node, proxy)], rounds=1)
            # These depend on the machine's disk and load.
            unrelated = (
                "SoraDiskFull",
                "SoraReactorBlocked",
                "SoraProcessesSilent",
                "SoraNotReady",
                "SoraDown",
                "SoraDatabaseBusy",
            )
            self.assertEqual([alert for alert in alerts if not alert.startswith(unrelated)], [])

            with closing(BlockingImapClient(("127.0.0.1", node.ports["imap"]))) as client:
                client.run(f'LOGIN {DORA} "{PASSWORD}"')
                proxy.wait_for(lambda: DORA in proxy.run_command("connections list"), "the other node's list")
                self.assertIn(
                    "1 connections are being ended", proxy.run_command("connections kick --address 127.0.0.1")
                )
            self.assertIn("no backend is left for imap", proxy.run_command("backends drain 127.0.0.1"))

        await deferToThread(operate)

    async def test_proxy_with_a_master_does_not_count_the_connections_of_its_backend(self) -> None:
        imap = {"max_connections_per_user": 4}
        node = self.add_node("node", self.stores | {"servers": {"imap": imap | {"trusted_networks": LOOPBACK}}})
        imap |= {"type": "imap_proxy", "remote_addrs": [f"127.0.0.1:{node.ports['imap']}"]}
        imap |= {"master_sasl_username": "front", "master_sasl_password": PASSWORD}
        proxy = self.add_node("proxy", {"database": self.stores["database"], "servers": {"imap": imap}})

        def operate() -> None:
            for number, host in enumerate((node, proxy), 1):
                self.join_cluster(host, number)
                host.start()
            node.run_command(f"accounts create --email {DORA} --password-stdin")
            node.run_command("masters add front --password-stdin")
            for _ in range(4):
                proxy.wait_for(lambda: "node-1" in proxy.run_command("cluster members"), "the other node")
                client = self.enterContext(closing(BlockingImapClient(("127.0.0.1", proxy.ports["imap"]))))
                self.assertTrue(client.ask_imap(f'LOGIN {DORA} "{PASSWORD}"').ok)
            self.assertNotIn("differs", str(node.list_findings("settings")))

        await deferToThread(operate)
