"""Each way into an account meets each event of the manual's table. Commands run on one node, clients on another."""

import json
import math
import signal
import time
from collections import Counter
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from typing import Final

from docs.generator.access import EVENTS, WayIn
from twisted.internet.threads import deferToThread

from tests.integration.processes.operated_case import PASSWORD, OperatedCase, OperatedNode
from tests.integration.processes.signed_in_clients import PROTOCOLS, SignedInAccount
from tests.integration.servers.issuer_server import IssuerServer
from tests.support.blocking_clients import BlockingImapClient, request
from tests.support.long import long_test
from tests.support.programs import free_ports
from tests.support.waiting import WaitTimedOut, wait_until
from tests.unit.auth.issuer import AUDIENCE
from tests.unit.net.authorities import ROOT, Authority

LIFETIME: Final = 20
"""Seconds until the credentials of the event `expiry` expire."""
COMMANDS: Final = {
    "new_password": "accounts update --email {ann} --password another-password",
    "revocation": "credentials revoke {ann} phone",
    "suspension": "accounts update --email {ann} --status suspended",
    "securing": "accounts secure {ann}",
    "leaving": "accounts leave --email {ann} --yes",
    "deletion": "accounts delete --email {ann} --yes",
    "kick": "connections kick --user {ann}",
    "factor_reset": "second-factor reset {ann} --yes",
    "provider_release": "providers release --email {ann} --yes",
    "factor_required": "second-factor require {domain}",
    "passwords_off": "providers main-passwords {domain} off",
    "master_removal": "masters remove {master}",
    "share_end": "acl revoke --email {ann} --mailbox INBOX --identifier {ben}",
}
NEW_ADDRESSES: Final = {
    "rename": "anna@{domain}",
    "rename_from_master": "ann@other.{domain}",
    "rename_to_factor": "ann@other.{domain}",
}
KINDS: Final = {WayIn.SESSION: "session", WayIn.SHARE: "share", WayIn.MASTER: "master"}
"""The entries of the list that exist exactly as long as their way in."""


def make_names(event: str) -> dict[str, str]:
    """Each event has a domain of its own. The colleague is in a linked one, whose rules stay as they are."""
    domain = f"{event.replace('_', '-')}.example.org"
    return {"domain": domain, "ann": f"ann@{domain}", "ben": f"ben@colleagues.{domain}", "master": event}


@long_test
class SignInEndingTests(OperatedCase):
    def setUp(self) -> None:
        super().setUp()
        self.issuer = self.enterContext(IssuerServer())
        self.clients = self.enterContext(ExitStack())
        (self.folder / "ca.pem").write_bytes(ROOT.pem)
        unguarded = {"auth_rate_limit": {"enabled": False}, "max_connections_per_user": 100}
        tls = unguarded | {"tls": True, "tls_verify": "optional", "tls_ca_file": str(self.folder / "ca.pem")}
        strict = {"max_attempts_per_ip_username": 2, "delay_start_threshold": 5}
        self.settings = self.stores | {
            "shared_mailboxes": {"enabled": True},
            "oauth": {"issuer": self.issuer.url, "audience": [AUDIENCE], "clock_skew": "0s"},
            "servers": {
                **{protocol: {"type": protocol, **tls} for protocol in ("imap", "pop3", "managesieve")},
                "web": {"type": "http_user_api", **unguarded},
                "guarded": {"type": "http_user_api", "auth_rate_limit": strict},
                "limited": {"type": "imap", "max_connections_per_user": 1},
            },
        }
        self.first, self.second = (self.add_node(name, self.settings) for name in ("first", "second"))

    def write_certificate(self, address: str, lifetime: int = 3_600) -> str:
        certificate = Authority("ann.example", ROOT, hosts=[], email=address, left=timedelta(seconds=lifetime))
        (file := self.folder / f"{address}.pem").write_bytes(certificate.pem + certificate.private())
        return str(file)

    def sign_in_everywhere(self, event: str) -> SignedInAccount:
        names, run = make_names(event), self.first.run_command
        domain, ann, ben = names["domain"], names["ann"], names["ben"]
        for address in (ann, ben):
            run(f"accounts create --email {address} --password-stdin")
        run(f"domains link {domain} colleagues.{domain} --yes")
        run(f"acl grant --email {ann} --mailbox INBOX --identifier {ben} --rights read")
        domains = f"--domain {domain}"
        if event in NEW_ADDRESSES:
            run(f"domains link {domain} other.{domain} --yes")
            run(f"accounts update --email {ann} --new-domain --add-alias {NEW_ADDRESSES[event].format(**names)}")
        if event == "rename_to_factor":
            run(f"second-factor require other.{domain}")
            domains += f" --domain other.{domain}"
        protocols = " ".join(f"--protocol {protocol}" for protocol in PROTOCOLS[WayIn.MASTER])
        run(f"masters add {event} --password-stdin {domains} {protocols}")

        lifetime = LIFETIME if event == "expiry" else 3_600
        ends = datetime.now(UTC) + timedelta(seconds=lifetime)
        added = run(f"credentials add {ann} --name phone --expires {ends:%Y-%m-%dT%H:%M:%S} --json")
        secrets = {
            WayIn.APP_PASSWORD: json.loads(added)["password"],
            WayIn.TOKEN: self.issuer.token(ann, sub=event, exp=math.floor(ends.timestamp()), email_verified=True),
            WayIn.CERTIFICATE: self.write_certificate(ann, lifetime),
        }
        next_second = math.floor(time.time()) + 1
        if event == "expiry":
            self.expiry = time.time() + lifetime
        account = self.clients.enter_context(closing(SignedInAccount(self.second, ann, secrets, event, ben)))
        if event == "sign_out_others":
            self.other_session = account.open_session()
        # A token's time has whole seconds. In its own second, it counts as younger than the event.
        wait_until(lambda: time.time() >= next_second, "the second after the token's")
        return account

    def bring_about(self, event: str, account: SignedInAccount) -> None:
        names = make_names(event)
        if event in COMMANDS:
            self.first.run_command(COMMANDS[event].format(**names))
        elif event in NEW_ADDRESSES:
            address = NEW_ADDRESSES[event].format(**names)
            account.follow_rename(address, self.write_certificate(address))
            self.first.run_command(f"accounts update --email {account.address} --make-primary")
        elif event == "sign_out_others":
            web, header = ("127.0.0.1", self.first.ports["web"]), {"Authorization": f"Bearer {self.other_session}"}
            id = next(iter(request(web, "GET", "/.well-known/jmap", header)[1]["accounts"]))
            call = ["SignIn/set", {"accountId": id, "destroyOthers": True}, "a"]
            body = {"using": ["urn:ietf:params:jmap:core", "urn:sora:params:jmap:account"], "methodCalls": [call]}
            self.assertEqual(
                len(request(web, "POST", "/jmap/api", header, body)[1]["methodResponses"][0][1]["destroyed"]), 1
            )
            self.assertEqual(request(web, "POST", "/user/v1/auth/logout", header)[0], 204)
        elif event == "throttling":
            guarded = "127.0.0.1", self.second.ports["guarded"]
            for password in ("one", "two", PASSWORD):
                body = {"email": account.address, "password": password}
                self.assertIn(request(guarded, "POST", "/user/v1/auth/login", {}, body)[0], (401, 429))
            self.second.run_command("throttle clear")
        elif event == "limit":
            with ExitStack() as stack:
                limited = "127.0.0.1", self.second.ports["limited"]
                clients = [stack.enter_context(closing(BlockingImapClient(limited))) for _ in range(2)]
                answers = [client.ask_imap(f'LOGIN {account.address} "{PASSWORD}"') for client in clients]
                self.assertIn(b"too many connections", answers[1].text)

    def check_list(
        self, event: str, account: SignedInAccount, node: OperatedNode, kept: set[tuple[WayIn, str]]
    ) -> None:
        """Wait until the list has exactly the connections that are kept. No client has sent anything yet."""
        expected = Counter(protocol for way, protocol in kept if way is not WayIn.SHARE and protocol != "jmap")
        # The WebSockets of clients without a session are one entry.
        expected["http"] = int(any(protocol == "jmap" and way is not WayIn.SESSION for way, protocol in kept))
        seen: list[dict[str, str]] = []

        def agrees() -> bool:
            seen[:] = json.loads(node.run_command(f"accounts access {account.address} --json"))["entries"]
            return Counter(one["traits"][0] for one in seen if one["kind"] == "connection") == +expected

        try:
            wait_until(agrees, event, timeout=30)
        except WaitTimedOut:
            self.fail(f"{event}: expected {expected}, but the list has {seen}")
        kinds, ends = {one["kind"] for one in seen}, EVENTS[event].ends
        if event not in ("suspension", "securing", "leaving", "deletion"):
            self.assertEqual({way for way in KINDS if KINDS[way] not in kinds}, set(ends) & set(KINDS), event)
            self.assertEqual("app_password" in kinds, WayIn.APP_PASSWORD not in ends, event)

    def check_outcome(self, event: str, account: SignedInAccount, node: OperatedNode) -> None:
        rules = EVENTS[event]
        accepted = {(way, protocol) for way, protocol in account.clients if way not in rules.ends}
        kept = {(way, protocol) for way, protocol in accepted if way not in rules.closes}
        if event == "expiry":
            wait_until(lambda: time.time() > self.expiry, "the expiry", timeout=2 * LIFETIME)
        self.check_list(event, account, node, kept)
        self.second.wait_for(lambda: account.list_open_ways() <= kept, f"the end of the connections after {event}")
        self.assertEqual(account.list_open_ways(), kept, event)
        self.assertEqual(account.list_accepted_ways(), accepted, event)

    async def test_each_event_ends_exactly_its_ways_in_on_another_node(self) -> None:
        ports = free_ports(2)
        for number, node in enumerate((self.first, self.second)):
            own = {"node_id": f"node-{number}", "bind_addr": "127.0.0.1", "bind_port": ports[number]}
            node.change_settings(
                cluster={"enabled": True, "secret_key": "5a" * 32, "peers": [f"127.0.0.1:{ports[0]}"]} | own
            )

        def operate() -> None:
            self.first.start()
            self.second.start()
            for event in EVENTS:
                account = self.sign_in_everywhere(event)
                self.bring_about(event, account)
                self.check_outcome(event, account, self.first)

        await deferToThread(operate)

    async def test_a_node_that_has_lost_the_database_ends_the_same_and_no_others(self) -> None:
        accounts: dict[str, SignedInAccount] = {}

        def keep_alive() -> None:
            for account in accounts.values():
                account.keep_alive()

        def operate() -> None:
            self.first.start()
            self.second.start()
            for event in (one for one in EVENTS if one not in ("expiry", "throttling", "limit")):
                accounts[event] = self.sign_in_everywhere(event)
                keep_alive()
            self.second.send_signal(signal.SIGSTOP)
            try:
                self.sql(
                    "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity "
                    "WHERE datname = current_database() AND pid <> pg_backend_pid()"
                )
                self.first.wait_for(lambda: self.first.run_command("health", expect=None).startswith("ok"), "the node")
                for event, account in accounts.items():
                    self.bring_about(event, account)
            finally:
                self.second.send_signal(signal.SIGCONT)
            for event, account in accounts.items():
                keep_alive()
                self.check_outcome(event, account, self.second)

        await deferToThread(operate)
