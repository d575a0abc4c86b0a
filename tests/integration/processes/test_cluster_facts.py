"""Tests of complete servers in a cluster: a change on one node takes effect on the others."""

import json
import urllib.request
from typing import Any

from sora.app import control_requests
from sora.app.single_process import SingleProcessServer
from sora.servers.proxy.backend import Backend
from sora.servers.proxy.backend_connection import BackendUnavailable
from tests.integration.admin.admin_case import KEY as API_KEY
from tests.integration.admin.admin_case import TABLE as API
from tests.integration.proxy.conversations import try_sign_in
from tests.integration.proxy.proxying import ProxyTests
from tests.integration.serving import ANNA, HOST, TIMEOUT, RunningServer, ServiceTests, in_thread
from tests.support import warm
from tests.support.long import long_test
from tests.support.programs import free_ports

KEY = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
MEMBERS = [("node-1", "alive", True), ("node-2", "alive", False)]
RULES = """
[servers.narrow]
type = "imap"
addr = "127.0.0.1:0"
max_connections_per_user = 3

[servers.imap.auth_rate_limit]
exempt_networks = []
delay_start_threshold = 0
max_attempts_per_ip_username = 3
"""


def cluster(name: str, port: int, first: int) -> str:
    """Return the `[cluster]` section of a node with the first node as its peer."""
    text = f'[cluster]\nenabled = true\nbind_addr = "{HOST}"\nbind_port = {port}\nnode_id = "{name}"\n'
    return text + f'peers = ["{HOST}:{first}"]\nsecret_key = "{KEY}"\n'


class ClusterFactTests(ServiceTests):
    """Two servers with one database."""

    reuses_connections = True

    async def _set_up(self) -> None:
        await super()._set_up()
        self.first = free_ports(1, HOST)[0]
        self.one, self.at_one = await self.node("node-1", self.first)
        self.two, self.at_two = await self.node("node-2", free_ports(1, HOST)[0])
        await self.until(lambda: self.one.nodes.other_node_count == self.two.nodes.other_node_count == 1)

    async def node(self, name: str, port: int) -> tuple[SingleProcessServer, RunningServer]:
        """Start a server that joins the cluster."""
        return await self.serve(cluster(name, port, self.first), RULES, API, state=self.state / name)

    async def ask(self, sora: SingleProcessServer, command: str, **details: str) -> list[object]:
        """Send a server a control request, as `sora-admin` does."""
        return await sora.handle_request({"errand": command, **details})

    @long_test
    async def test_all_nodes_block_a_client_after_failed_logins_until_an_admin_clears_the_block(self) -> None:
        for number in range(3):
            client = await in_thread(try_sign_in, self.at_one.ports["imap"], f"LOGIN {ANNA} wrong{number}".encode())
            client.close()
        await self.until(
            lambda: any(one.blocked for one in self.two.roles.servers.authenticator.throttle.list_entries())
        )  # type: ignore[union-attr]
        refused = await in_thread(try_sign_in, self.at_two.ports["imap"])
        self.addCleanup(refused.close)
        self.assertTrue(refused.greeting.startswith(b"a NO "), refused.greeting)
        await self.ask(self.two, "throttle clear", name=ANNA)
        await self.until(lambda: not list(self.one.roles.servers.authenticator.throttle.list_entries()))  # type: ignore[union-attr]
        good = await in_thread(try_sign_in, self.at_one.ports["imap"])
        self.addCleanup(good.close)
        self.assertTrue(good.greeting.startswith(b"a OK"), good.greeting)

    @long_test
    async def test_api_and_command_line_list_cluster_members(self) -> None:
        assert self.one.roles.apis is not None
        bound = self.one.roles.apis.listeners["http_api"].bound_address

        def ask(path: str, method: str = "GET") -> Any:
            """Ask the first node."""
            wanted = urllib.request.Request(f"http://{bound}/api/v1/cluster/{path}", method=method)
            wanted.add_header("Authorization", f"Bearer {API_KEY}")
            with urllib.request.urlopen(wanted, timeout=TIMEOUT) as answer:  # noqa: S310  http, to ourselves
                return json.loads(answer.read() or "null")

        members = (await in_thread(ask, "members"))["members"]
        self.assertEqual([(one["node"], one["state"], one["leads"]) for one in members], MEMBERS)
        status = await in_thread(ask, "status")
        self.assertEqual((status["node"], status["leader"], status["others"]), ("node-1", "node-1", 1))
        await in_thread(ask, "leave", "POST")
        await self.until(lambda: self.two.nodes.other_node_count == 0)
        self.assertEqual((await in_thread(ask, "status"))["leader"], "")
        command = ["sora-admin", "--state", str(self.state / "node-2"), "cluster", "members"]
        done = await in_thread(warm.run, *command)
        rows = [line.split()[::2] for line in done.stdout.splitlines()[1:]]
        self.assertEqual([row[:2] for row in rows], [["node-1", "left"], ["node-2", "alive"]], done.stderr)

    @long_test
    async def test_connection_limit_counts_all_nodes_together(self) -> None:
        clients = []
        for at in (self.at_one, self.at_two, self.at_one):
            clients.append(await in_thread(try_sign_in, at.ports["narrow"]))
            self.addCleanup(clients[-1].close)
        await self.until(
            lambda: self.count_remote_connections(self.one) == 1 and self.count_remote_connections(self.two) == 2
        )
        refused = await in_thread(try_sign_in, self.at_two.ports["narrow"])
        self.assertTrue(refused.greeting.startswith(b"a NO [LIMIT]"), refused.greeting)
        refused.close()
        clients[0].close()
        await self.until(lambda: self.count_remote_connections(self.two) == 1)
        clients.append(await in_thread(try_sign_in, self.at_two.ports["narrow"]))
        self.assertTrue(clients[-1].greeting.startswith(b"a OK"), clients[-1].greeting)
        clients[-1].close()
        await self.one.nodes.stop()
        await self.until(lambda: self.count_remote_connections(self.two) == 0)

    def count_remote_connections(self, sora: SingleProcessServer) -> int:
        """Return how many connections on other nodes this node knows of."""
        assert sora.roles.servers is not None
        return sora.roles.servers.remote_counts.count_for_account("narrow", self.account)

    @long_test
    async def test_kicking_a_user_closes_connections_on_all_nodes_but_allows_a_new_login(self) -> None:
        clients = [await in_thread(try_sign_in, at.ports["imap"]) for at in (self.at_one, self.at_two)]
        for client in clients:
            self.addCleanup(client.close)
        self.assertEqual(await self.ask(self.one, "connections kick", protocol="imap", name=ANNA), [1])
        for client in clients:
            self.assertTrue((await in_thread(client.rest)).startswith(b"* BYE "))
        again = await in_thread(try_sign_in, self.at_two.ports["imap"])
        self.addCleanup(again.close)
        await self.ask(self.one, "connections kick", protocol="pop3")
        await self.until(lambda: self.two.nodes.node is not None and len(self.two.nodes.node.ledger) > 1)
        self.assertTrue((await in_thread(again.ask, b"a NOOP")).startswith(b"a OK"))


class ProxyFactTests(ProxyTests):
    """Two nodes that have only proxies, and the same servers behind."""

    async def nodes(self, *backends: int) -> list[SingleProcessServer]:
        """Start two proxy nodes and wait until they have joined."""
        first = free_ports(1, HOST)[0]
        places = ", ".join(f'"{HOST}:{port}"' for port in backends)
        found = []
        for name, port in (("node-1", first), ("node-2", free_ports(1, HOST)[0])):
            text = f'[process]\nhostname = "localhost"\n[embedded]\nstate = "{self.state / name}"\n'
            text += f'[servers.imap_proxy]\naddr = "{HOST}:0"\nremote_addrs = [{places}]\n'
            # A regular check must not pass for one that a report has caused.
            text += "remote_health_checks = false\n"
            sora, _ = await self.start(text + cluster(name, port, first))
            found.append(sora)
        await self.until(lambda: found[0].nodes.other_node_count == found[1].nodes.other_node_count == 1)
        return found

    def states(self, sora: SingleProcessServer) -> dict[str, str]:
        """Return the state of each backend as a node sees it."""
        assert sora.roles.servers is not None
        rows = control_requests.run_request(sora.roles.servers, {"errand": "backends list"})
        return {row["backend"].rpartition(":")[2]: row["state"] for row in rows}

    @long_test
    async def test_proxy_tells_other_nodes_about_drained_backends_and_backend_affinities(self) -> None:
        ports = [self.start_scripted_server(b"* OK ready\r\n")[0] for _ in range(2)]
        one, two = await self.nodes(*ports)
        await one.handle_request({"errand": "backends drain", "backend": f"{HOST}:{ports[0]}"})
        await self.until(lambda: self.states(two)[str(ports[0])] == "drained")
        await two.handle_request({"errand": "affinity set", "user": ANNA, "backend": f"{HOST}:{ports[1]}"})
        assert one.roles.servers is not None
        homes = one.roles.servers.affinities
        await self.until(lambda: homes.get(ANNA) == f"{HOST}:{ports[1]}")
        await one.handle_request({"errand": "backends undrain", "backend": HOST})
        await self.until(lambda: self.states(two)[str(ports[0])] == "serves")

    @long_test
    async def test_proxy_node_checks_a_backend_itself_when_another_node_reports_it_down(self) -> None:
        (port,) = [self.start_scripted_server(b"* OK ready\r\n")[0]]
        one, two = await self.nodes(port)
        assert one.roles.servers is not None and two.roles.servers is not None
        looked: list[str] = []
        (watched,) = two.roles.servers.pools.values()
        call = watched.connect_backend

        async def record_probe(backend: Backend, *rest: object, **details: bool) -> object:
            looked.append(str(backend))
            return await call(backend, *rest, **details)  # type: ignore[arg-type]

        self.patch(watched, "connect_backend", record_probe)
        (pool,) = one.roles.servers.pools.values()
        for _ in range(3):
            pool.record_failure(pool.backends[0], BackendUnavailable("it is cut off from here", proven=True))
        await self.until(lambda: f"{HOST}:{port}" in looked)
        self.assertEqual(self.states(two), {str(port): "serves"})
