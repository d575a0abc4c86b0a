"""Support's tickets on real servers: the tally, the log of commands, protocols that are off, floods and purges."""

import base64
import contextlib
import imaplib
import json
import re
import ssl
from collections.abc import Callable
from contextlib import ExitStack, closing
from typing import Any, Final

from twisted.internet.defer import Deferred
from twisted.internet.threads import deferToThread

from sora.protocols.pop3.commands import FORMS
from sora.servers.imap.table import COMMANDS
from sora.servers.jmap.table import CAPABILITIES, METHODS
from sora.servers.managesieve import _ARGUMENTS
from tests.integration.processes.operated_case import PASSWORD, OperatedCase, OperatedNode
from tests.support import warm
from tests.support.blocking_clients import (
    BlockingImapClient,
    BlockingJmapClient,
    JmapSocket,
    LineClient,
    make_basic_header,
    request,
)
from tests.support.long import long_test
from tests.support.programs import free_ports

ANN, BOB = "ann@example.org", "bob@example.org"
PROXIED: Final = "imap", "pop3", "managesieve"
MARK: Final = "xyzzy"
"""In every password, text, script and search word, and in nothing else."""
MESSAGE: Final = f"From: {MARK}@example.net\r\nSubject: {MARK}\r\n\r\n{MARK}\r\n".encode()
SIEVE_END: Final = rb"OK|NO|BYE"
IMAP_ARGUMENTS: Final = {
    "LOGIN": f"{MARK} {MARK}",
    "AUTHENTICATE": f"PLAIN {MARK}",
    "LIST": f'"" {MARK}',
    "LSUB": f'"" {MARK}',
    "SEARCH": f"TEXT {MARK}",
    "ESEARCH": f"IN (personal) TEXT {MARK}",
    "SORT": f"(DATE) UTF-8 SUBJECT {MARK}",
    "THREAD": f"REFERENCES UTF-8 FROM {MARK}",
    "FETCH": f"1 (ENVELOPE BODY.PEEK[] BODY.PEEK[HEADER.FIELDS ({MARK})])",
    "APPEND": f'INBOX CATENATE (URL "/INBOX/;UID=9/;SECTION={MARK}")',
    "SETMETADATA": f'INBOX (/private/{MARK} "{MARK}")',
    "GETMETADATA": f"INBOX /private/{MARK}",
    "SETACL": f"INBOX {MARK} lr",
}
SIEVE_ARGUMENTS: Final = {
    "PUTSCRIPT": f'"{MARK}" "# {MARK}"',
    "CHECKSCRIPT": f'"{MARK};"',
    "HAVESPACE": f'"{MARK}" 1',
    "RENAMESCRIPT": f'"{MARK}" "{MARK}2"',
}
JMAP_ARGUMENTS: Final[list[dict[str, Any]]] = [
    {},
    {"ids": [MARK]},
    {"filter": {"text": MARK, "inMailbox": MARK}},
    {"filter": {"name": MARK}},
    {"create": {MARK: {"subject": MARK, "content": MARK, "password": MARK}}, "destroy": [MARK]},
    {"update": {MARK: {f"keywords/{MARK}": True, "password": MARK}}},
    {"notCreated": {MARK: {"type": MARK}}, MARK: MARK},
]


def in_thread(test: Callable[[Any], None]) -> Callable[[Any], Deferred[None]]:
    """Let a test block, with started servers and a stack for its clients."""

    def run(case: Any) -> None:
        case.start()
        with case.clients:
            test(case)

    return lambda case: deferToThread(run, case)


@long_test
class ClientActivityTests(OperatedCase):
    """A backend with two workers, and in the same cluster a node with proxies, on which the commands run."""

    def setUp(self) -> None:
        super().setUp()
        self.clients = ExitStack()
        ports, key = free_ports(2), base64.b64encode(b"k" * 32).decode()
        peers = [f"127.0.0.1:{port}" for port in ports]
        cluster = {"enabled": True, "bind_addr": "127.0.0.1", "secret_key": key, "peers": peers}
        servers: dict[str, Any] = {name: {"trusted_networks": ["127.0.0.0/8"]} for name in PROXIED}
        servers |= {"lmtp": {}, "metrics": {}, "web": {"type": "http_user_api"}, "imaps": {"type": "imap", "tls": True}}
        own = {"servers": servers, "cluster": cluster | {"node_id": "back", "bind_port": ports[0]}}
        self.back = self.add_node("back", self.stores | own | {"shared_mailboxes": {"enabled": True}})
        self.back.change_settings(process={"workers": 2})
        proxies = {
            name: {"type": f"{name}_proxy", "remote_addrs": [f"127.0.0.1:{self.back.ports[name]}"]} for name in PROXIED
        }
        own = {"servers": proxies | {"lmtp": {}}, "cluster": cluster | {"node_id": "front", "bind_port": ports[1]}}
        self.front = self.add_node("front", self.stores | own | {"shared_mailboxes": {"enabled": True}})
        self.run_command, self.web = self.front.run_command, ("127.0.0.1", self.back.ports["web"])

    def start(self) -> None:
        self.back.start()
        self.front.start()
        self.front.wait_for(lambda: "back" in self.run_command("cluster members"), "the cluster")
        for address in (ANN, BOB):
            self.run_command(f"accounts create --email {address} --password-stdin")

    def connect(self, protocol: str, node: OperatedNode | None = None) -> BlockingImapClient:
        client = BlockingImapClient(("127.0.0.1", (node or self.back).ports[protocol]))
        self.clients.enter_context(closing(client)).read_until(SIEVE_END if protocol == "managesieve" else b"")
        return client

    def sign_in(self, client: LineClient, protocol: str, address: str = BOB, password: str = PASSWORD) -> str:
        if protocol == "imap":
            return client.ask(f'a LOGIN "{address}" "{password}"', b"a ")
        plain = base64.b64encode(f"\0{address}\0{password}".encode()).decode()
        if protocol == "pop3":
            return client.ask(f"AUTH PLAIN {plain}")
        return client.ask(f'AUTHENTICATE "PLAIN" "{plain}"', SIEVE_END)

    def open(self, protocol: str, address: str = BOB, node: OperatedNode | None = None) -> BlockingImapClient:
        client = self.connect(protocol, node)
        self.assertIn("OK", self.sign_in(client, protocol, address))
        return client

    def read_json(self, words: str) -> list[Any]:
        return [json.loads(line) for line in self.run_command(f"{words} --json").splitlines() if line.startswith("{")]

    def wait_for_line(self, pattern: str, node: OperatedNode | None = None) -> None:
        node = node or self.back
        node.wait_for(lambda: re.search(pattern, node.log.read_text()), pattern)

    def wait_until_logged(self, act: Callable[[], object], pattern: str) -> None:
        """Act until the worker of a client has heard that the commands are logged."""
        self.back.wait_for(lambda: (act(), re.search(pattern, self.back.log.read_text()))[1], pattern)

    @in_thread
    def test_tally_is_listed_by_another_node_and_logged_at_each_end(self) -> None:
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        outlook = imaplib.IMAP4_SSL("127.0.0.1", self.back.ports["imaps"], ssl_context=context)
        outlook.xatom("ID", '("name" "Outlook" "version" "16")')
        outlook.login(BOB, PASSWORD)
        for _ in range(3):
            outlook.append("INBOX", "", "", MESSAGE)
        outlook.select("Gone")
        outlook.select()
        for items in ("BODY.PEEK[]", "(FLAGS BODY.PEEK[HEADER] BODY.PEEK[1.MIME])", "BINARY.PEEK[1]"):
            outlook.fetch("1:2", items)
        pop3, proxied = self.open("pop3"), self.open("imap", ANN, self.front)
        for line in ("RETR 1", "TOP 2 0"):
            pop3.ask(line, rb"\.\r")
        self.assertIn("-ERR", pop3.ask("RETR 9"))
        for _ in range(4):
            jmap = BlockingJmapClient(self.web, make_basic_header(BOB, PASSWORD))
            emails = jmap.call("Email/get", ids=jmap.call("Email/query")["ids"], fetchTextBodyValues=True)["list"]
        for fetches in (False, True):
            jmap.call("Email/parse", blobIds=[emails[0]["blobId"]], fetchAllBodyValues=fetches)

        rows = self.read_json("connections list --busiest")
        tallies = {row["protocol"]: row["tally"] for row in rows if row["email"] == BOB}
        self.assertEqual(
            {name: (one["bodies"], one["last_refusal"], one["tls"], one["client"]) for name, one in tallies.items()},
            {
                "imap": (4, "SELECT NO NONEXISTENT", "1.3", "Outlook 16"),
                "pop3": (1, "RETR -ERR", "", ""),
                "http": (13, "", "", ""),
            },
        )
        self.assertEqual((len(rows), tallies["http"]["commands"], tallies["pop3"]["commands"]), (4, 14, 4))
        self.assertTrue(all(one["sent"] > len(MESSAGE) and one["received"] for one in tallies.values()))
        seconds = [row["tally"]["recent_seconds"] for row in rows]
        self.assertEqual(seconds, sorted(seconds, reverse=True))
        self.assertRegex(self.run_command("connections list"), rf"{BOB} +imap +127.0.0.1 +\w+ +back .* 4 bodies")
        metrics = "127.0.0.1", self.back.ports["metrics"]
        for sample in (
            b'sora_tls_handshakes_total{protocol="imap",version="1.3"} 1',
            b'sora_commands_total{command="Email/query",protocol="jmap",status="success"} 4',
        ):
            self.back.wait_for(lambda: sample in request(metrics, "GET", "/metrics", {})[1], "metrics")  # noqa: B023

        outlook.logout()
        self.wait_for_line(rf"the client has signed out; .* 4 bodies, .*TLS 1.3, client 'Outlook 16' .*account={BOB}")
        pop3.close()
        self.wait_for_line(rf"the connection was lost; 4 commands .*protocol=pop3 .*account={BOB} event=signed-out")
        self.run_command(f"connections kick --user {ANN} --protocol imap")
        self.assertIn(b"BYE", proxied.read_line())
        self.wait_for_line(rf"signed out of the proxy after .*account={ANN}", self.front)
        self.open("managesieve")
        self.back.stop()
        for protocol in ("http", "managesieve"):
            self.wait_for_line(rf"the server is stopping.* protocol={protocol} .*account={BOB}")

    @in_thread
    def test_debug_reaches_open_connections_and_ends(self) -> None:
        imap, other = self.open("imap"), self.open("imap", ANN)
        socket = self.clients.enter_context(closing(JmapSocket(self.web, make_basic_header(BOB, PASSWORD))))
        for _ in range(2):
            imap.run("APPEND INBOX", MESSAGE)
        imap.run("SELECT INBOX")
        self.run_command(f"accounts debug {BOB} --for 2d", expect=2)
        self.assertIn("are logged until", self.run_command(f"accounts debug {BOB} --for 1h"))
        self.wait_until_logged(lambda: imap.run("NOOP"), "NOOP: OK")
        self.wait_until_logged(socket.is_answered, "Core/echo: ok")
        words = "sora-admin", "--config", str(self.front.config), "accounts", "debug", BOB, "--follow"
        with (self.folder / "followed").open("wb") as output:
            follower = warm.Program(*words, stdout=output, stderr=output)
        self.clients.callback(follower.kill)
        other.run('LIST "" *')
        for command in ("STORE 1 +FLAGS (\\Deleted $Junk)", "EXPUNGE", "FETCH 1 BODY[]", "UID COPY 1:* Gone"):
            imap.ask_imap(command)
        jmap = BlockingJmapClient(self.web, make_basic_header(BOB, PASSWORD))
        [id] = jmap.call("Email/query")["ids"]
        jmap.call("Email/set", update={id: {"keywords/$seen": None}})
        pop3 = self.open("pop3", node=self.front)
        for line in ("DELE 1", "QUIT"):
            pop3.ask(line)
        expected = (
            r"STORE mailbox='INBOX' uids=1 flags=+\Deleted,$Junk: OK",
            r"FETCH mailbox='INBOX' uids=2 flags=+\Seen: OK",
            "UID COPY mailbox='INBOX' uids=2 into='Gone': NO TRYCREATE",
            f"Email/set ids={id} flags=-$seen: ok",
            "DELE uids=2: +OK",
            "XSIGNOUT deleted=2: +OK",
        )
        for line in expected:
            self.wait_for_line(re.escape(line) + f" in .*account={BOB} event=command")
            self.back.wait_for(lambda: line in (self.folder / "followed").read_text(), line)  # noqa: B023
        self.run_command(f"accounts debug {BOB} --off")
        self.assertEqual(follower.wait(120), 0)
        self.assertEqual((self.folder / "followed").read_text().count("STORE"), 1)
        self.assertNotRegex(self.back.log.read_text(), f"account={ANN} event=command")
        self.assertRegex(self.run_command(f"audit --account {BOB}"), "accounts debug.*3600")

        def is_silent() -> bool:
            before = self.run_command(f"accounts debug {BOB}").count("CAPABILITY")
            imap.run("CAPABILITY")
            return self.run_command(f"accounts debug {BOB}").count("CAPABILITY") == before

        self.back.wait_for(is_silent, "the end")

    def send_marked_imap(self) -> set[str]:
        imap = self.open("imap")
        self.wait_until_logged(lambda: imap.run("NOOP"), "NOOP: OK")
        imap.run("APPEND INBOX", MESSAGE)
        imap.ask_imap("SELECT", b"One\r\nsign-in refused: two")
        # A line feed, and Unicode's line separator.
        for name in ("One&AAo-two", "One&ICg-two"):
            imap.ask_imap(f"SELECT {name}")
        for row in COMMANDS.rows:
            name = row.name.decode()
            # A command that cannot be parsed, and one whose answer quotes it.
            for arguments in filter(None, (f"[{MARK}] ( {MARK}", IMAP_ARGUMENTS.get(name))):
                imap.run("SELECT INBOX")
                imap.ask_imap(f"{name} {arguments}")
        imap.ask_imap("REPLACE 1 INBOX", MESSAGE)
        imap.ask(f"{MARK} {MARK}", MARK.encode())
        imap.ask(f"a APPEND INBOX {MARK} {{4000000000}}", b"a ")
        return {row.name.decode() for row in COMMANDS.rows}

    def send_marked_lines(self) -> set[str]:
        for name in (*FORMS, MARK):
            with closing(self.open("pop3")) as pop3:
                for line in (f"{name} {MARK}", f"{name} 1", f"{name} 1 1", name, "QUIT"):
                    pop3.send(line)
                with contextlib.suppress(ConnectionError):
                    pop3.read_until(b"never")
        for name in (*_ARGUMENTS, MARK):
            with closing(self.open("managesieve")) as sieve:
                sieve.ask(f"{name} " + SIEVE_ARGUMENTS.get(name, f'"{MARK}"'), SIEVE_END)
        return {*FORMS, *_ARGUMENTS}

    @in_thread
    def test_no_password_text_script_or_search_word_is_logged(self) -> None:
        self.run_command(f"accounts debug {BOB} --for 1h")
        # The limits of lines would hide some of the commands, so they go to several accounts.
        names = self.send_marked_imap()
        for address in (f"user{number}@example.org" for number in range(len(JMAP_ARGUMENTS))):
            self.run_command(f"accounts create --email {address} --password-stdin")
            self.run_command(f"accounts debug {address} --for 1h")
        for number, arguments in enumerate(JMAP_ARGUMENTS):
            address = f"user{number}@example.org"
            jmap = BlockingJmapClient(self.web, make_basic_header(address, PASSWORD))
            for name in (*METHODS, MARK):
                call = [name, {"accountId": jmap.account, **arguments}, MARK]
                jmap.fetch("POST", "/jmap/api", {"using": sorted(CAPABILITIES), "methodCalls": [call]})
            for path in (f"/jmap/{MARK}", f"/jmap/download/{jmap.account}/{MARK}/{MARK}", "/jmap/api"):
                request(self.web, "POST", path, make_basic_header(address, PASSWORD), {MARK: MARK})
        tallies = self.run_command("connections list")
        self.back.stop()
        self.back.start()
        names |= self.send_marked_lines()
        shown = self.run_command(f"accounts debug {BOB}")
        self.back.stop()
        log = self.back.log.read_text()
        for text in (log, shown, tallies):
            self.assertEqual([line for line in text.splitlines() if MARK in line.lower() or PASSWORD in line], [])
        logged = set(re.findall(r"^\S+ info +([\w/]+)[ :].* event=command$", log, re.MULTILINE))
        self.assertEqual({*names, *METHODS} - logged, set())
        self.assertRegex(log, r"SELECT: NO CANNOT in .* event=command")
        self.assertNotIn("\u2028", log)
        self.assertNotRegex(log, "(?m)^(sign-in|two)")
        self.assertRegex(log, r"APPEND: NO TOOBIG")
        self.assertEqual(re.findall(r"(?m)^\S+ error.*", log), [])

    def assert_told_and_not_counted(self, codes: dict[str, str], notice: str, event: str) -> None:
        """Sign in often with the right password, also through the proxy. `notice` has a place for the protocol."""
        for node in (self.back, self.front):
            for protocol, code in codes.items():
                text = notice.format(protocol)
                for _ in range(8):
                    with closing(self.connect(protocol, node)) as client:
                        if protocol == "imap":
                            self.assertEqual(client.ask(f'a LOGIN "{BOB}" "{PASSWORD}"'), f"* NO [ALERT] {text}")
                            answer = client.read_line().decode().strip()
                        else:
                            answer = self.sign_in(client, protocol).replace('"', "")
                    self.assertEqual(answer, f"{code} {text}")
            self.wait_for_line(f"event={event}", node)
            self.assertNotIn("sign-in refused", node.log.read_text())
            self.assertNotIn(BOB, node.run_command("throttle list"))

    @in_thread
    def test_lock_is_told_to_the_right_password_and_is_no_failed_sign_in(self) -> None:
        self.run_command("organisations set example.org --status locked --contact billing@example.net")
        for node in (self.back, self.front):
            node.wait_for(lambda: "locked" in self.sign_in(self.connect("pop3", node), "pop3"), "the lock")  # noqa: B023
        codes = {"imap": "a NO [AUTHENTICATIONFAILED]", "pop3": "-ERR [AUTH]", "managesieve": "NO"}
        self.assert_told_and_not_counted(codes, "this account is locked: ask billing@example.net", "account-locked")
        answer = self.connect("imap", self.front).ask(f"a LOGIN {BOB} wrong")
        self.assertEqual(answer, "a NO [AUTHENTICATIONFAILED] the name or the password is wrong")
        for node in (self.back, self.front):
            self.wait_for_line("sign-in refused", node)

    @in_thread
    def test_protocol_that_is_off_ends_its_connections_and_is_no_failed_sign_in(self) -> None:
        self.run_command("masters add helper --password-stdin")
        imap, pop3, other = self.open("imap"), self.open("pop3"), self.open("pop3", ANN)
        helper = self.connect("pop3")
        self.assertIn("+OK", self.sign_in(helper, "pop3", f"{BOB}*helper"))
        self.run_command(f"accounts update --email {BOB} --without-protocol pop3")
        self.assertRaises(ConnectionError, pop3.read_until, b"never")
        imap.run("NOOP")
        self.assertEqual((other.ask("NOOP")[:3], helper.ask("NOOP")[:3]), ("+OK", "+OK"))
        self.assertRegex(self.run_command(f"accounts access {BOB}"), r"protocol +pop3 +OFF")

        login = {"email": BOB, "password": PASSWORD}
        bearer = {"Authorization": "Bearer " + request(self.web, "POST", "/user/v1/auth/login", {}, login)[1]["token"]}
        socket = self.clients.enter_context(closing(JmapSocket(self.web, make_basic_header(BOB, PASSWORD))))
        others = " ".join(f"--without-protocol {name}" for name in ("imap", "managesieve", "http"))
        self.run_command(f"accounts update --email {BOB} {others}")
        self.assertIn(b"BYE", imap.read_line())
        with contextlib.suppress(ConnectionError):
            self.back.wait_for(lambda: not socket.is_answered(), "the end of the WebSocket")
        self.back.wait_for(lambda: request(self.web, "GET", "/jmap/session", bearer)[0] >= 401, "the session's end")
        codes = {"imap": "a NO [CONTACTADMIN]", "pop3": "-ERR [SYS/PERM]", "managesieve": "NO (CONTACTADMIN)"}
        self.assert_told_and_not_counted(codes, "{} is switched off for this account", "protocol-off")
        status, problem, _ = request(self.web, "GET", "/.well-known/jmap", make_basic_header(BOB, PASSWORD))
        self.assertEqual((status, problem["code"]), (403, "ProtocolOff"))
        self.assertIn("AUTHENTICATIONFAILED", self.sign_in(self.connect("imap"), "imap", BOB, "a wrong password"))
        self.assertRegex(self.back.deliver(BOB, "Still"), "^250")
        self.run_command(f"accounts update --email {BOB} --with-protocol imap")
        self.back.wait_for(lambda: "a OK" in self.sign_in(self.connect("imap"), "imap"), "IMAP")
        self.assertIn("all except http, managesieve, pop3", self.run_command(f"accounts show --email {BOB}"))

    @in_thread
    def test_flood_is_moved_then_deleted_and_purged(self) -> None:
        for number in range(2):
            self.back.deliver(BOB, f"Welcome {number}")
        self.back.deliver(BOB, "Your transfer")
        self.back.deliver(ANN, "Welcome 0")
        self.assertIn("messages move", self.run_command(f"messages remove --recipient {BOB} --since 1h", expect=2))
        moving = f"messages move {BOB} --mailbox INBOX --since 1h --subject Welcome --into Flood --yes"
        self.assertIn("moved 2 messages", self.run_command(moving))
        self.assertIn("deleted 2 messages", self.run_command(f"messages delete {BOB} --mailbox Flood --yes"))
        size = self.read_json(f"accounts show --email {BOB}")[0]["deleted_size"]
        self.assertEqual([one["details"]["deleted_size"] for one in self.read_json("accounts list")], [0, size])
        self.assertRegex(self.run_command(f"messages purge {BOB}"), rf"Flood +2 messages +{size} bytes")
        purge = f"messages purge {BOB} --mailbox Flood"
        self.assertIn("Only a backup", self.run_command(purge, expect=1))
        self.run_command(f"accounts hold --email {BOB} --reason case")
        self.assertIn("on hold", self.run_command(f"{purge} --yes", expect=1))
        self.run_command(f"accounts unhold --email {BOB}")
        self.assertRegex(self.run_command(f"{purge} --yes"), "purged 2 messages.*\nthe space is free at about")
        self.assertEqual(self.read_json(f"accounts show --email {BOB}")[0]["deleted_size"], 0)
        self.assertRegex(self.run_command(f"audit --account {BOB} --action purge"), "messages purge.*Flood")
