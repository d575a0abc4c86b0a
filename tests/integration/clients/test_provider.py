"""Takes customers through docs/start/provider.md with its own settings and commands, on one node with Postfix."""

import http.client
import imaplib
import itertools
import json
import shlex
import smtplib
import ssl
import tempfile
import tomllib
from contextlib import closing
from pathlib import Path
from typing import Any

import toml
from twisted.trial import unittest

from tests.documentation.pages import ROOT, list_blocks
from tests.integration.clients import oracle
from tests.integration.clients.postfix import Postfix
from tests.support.lab import Account, Lab
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import free_ports

LIMIT = 60.0
PASSWORD = "a long password"
OWNER = "owner@customer.example"
RENAMED = "owner@firm.example"
NEIGHBOUR = "owner@neighbour.example"
OUTSIDE = "another-provider"
MAIN = """
relay_domains =
smtpd_relay_restrictions = reject_unauth_destination
smtpd_peername_lookup = no
default_transport = discard:{outside}
smtpd_tls_cert_file = {certificate}
smtpd_tls_key_file = {key}
"""
"""The test's clients stand for the internet, and mail for other providers is only logged."""


def read_blocks(heading: str, language: str) -> list[str]:
    """Return the code blocks of one section of the guide."""
    guide = (ROOT / "docs/start/provider.md").read_text("utf-8")
    section = guide.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    return [block.text for block in list_blocks(section) if block.language == language]


@long_test
class ProviderGuideTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        require("postfix", "root")
        made = tempfile.TemporaryDirectory(prefix="sora-client-", ignore_cleanup_errors=True)
        self.addCleanup(made.cleanup)
        self.folder = Path(made.name)
        self.numbers = itertools.count()
        guide_ports = (25, 465, 9443, 12345, 12346, 12347, 12348)
        self.ports = dict(zip(guide_ports, free_ports(len(guide_ports)), strict=True))
        self.start_node()
        self.start_postfix()
        self.tls = ssl.create_default_context(cafile=self.lab.certificate)
        self.tls.check_hostname = False

    def start_node(self) -> None:
        settings = tomllib.loads(read_blocks("The configuration", "toml")[0])
        settings["relay"] |= {"smtp_host": f"127.0.0.1:{self.ports[25]}", "smtp_hosts": []}
        for server in settings["servers"].values():
            server["addr"] = f"127.0.0.1:{self.ports[int(server['addr'].lstrip(':'))]}"
            server["allowed_hosts"] = [host.replace("10.0.0.25", "127.0.0.1") for host in server["allowed_hosts"]]
        # The lab has these already.
        del settings["shared_mailboxes"]
        del settings["servers"]["dashboard"]["tls_cert_file"], settings["servers"]["dashboard"]["tls_key_file"]
        self.lab = Lab(toml.dumps(settings))
        self.addCleanup(self.lab.remove)
        self.lab.start(*(port for guide_port, port in self.ports.items() if guide_port not in (25, 465)))

    def start_postfix(self) -> None:
        main, master, _ = read_blocks("The mail servers", "ini")
        replacements = {f"nodes.internal:{shown}": f"127.0.0.1:{port}" for shown, port in self.ports.items()} | {
            "proxies.internal:24": f"127.0.0.1:{self.lab.lmtp}",
            ", inet:127.0.0.1:11332": "",
            "submissions inet n - y": f"127.0.0.1:{self.ports[465]} inet n - n",
        }
        for shown, used in replacements.items():
            main = main.replace(shown, used)
            master = master.replace(shown, used)
        self.assertNotIn(".internal", main + master)
        key = next(self.lab.state.rglob("tls-key.pem"))
        main += MAIN.format(outside=OUTSIDE, certificate=self.lab.certificate, key=key)
        self.postfix = Postfix(self.folder, self.lab.lmtp, self.ports[25], main=main, master=master)
        self.addCleanup(self.postfix.stop)
        self.postfix.start()

    def run_admin(self, *words: str, stdin: str = "") -> str:
        return self.lab.admin(*words, "--config", str(self.lab.config), stdin=stdin)

    def follow_section(self, heading: str, domain: str = "customer.example") -> None:
        """Run the commands of a section, with options in place of the answers at a terminal."""
        (block,) = read_blocks(heading, "sh")
        for line in block.replace("customer.example", domain).splitlines():
            words = [word.replace("/srv", str(self.folder)) for word in shlex.split(line)[1:]]
            answers = {"create": ["--password-stdin"], "purge-domain": ["--yes"]}.get(words[1], [])
            self.run_admin(*words, *answers, stdin=f"{PASSWORD}\n")

    def make_key(self, name: str) -> str:
        return self.run_admin("api-keys", "create", name, "--domain", "customer.example").strip()

    def call_api(self, key: str, method: str, path: str, body: Any = None) -> tuple[int, str]:
        """Return the status and the body of an answer of the server for customers."""
        headers = {"Authorization": f"Bearer {key}", "Content-Type": "application/json"}
        connection = http.client.HTTPSConnection("127.0.0.1", self.ports[9443], timeout=LIMIT, context=self.tls)
        with closing(connection):
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def send(self, client: smtplib.SMTP, sender: str, recipient: str) -> str | int:
        """Return where Postfix has taken a message, `here` or `OUTSIDE`, or the code of its refusal."""
        number = next(self.numbers)
        count = len(self.postfix.outcomes("sent"))
        message = f"From: {sender}\r\nTo: {recipient}\r\nSubject: {number}\r\n\r\nHello\r\n"
        try:
            # Postfix remembers the route for each pair of sender and recipient.
            client.sendmail(sender.replace("@", f"+{number}@"), [recipient], message)
        except smtplib.SMTPRecipientsRefused as error:
            return error.recipients[recipient][0]
        return OUTSIDE if OUTSIDE in self.postfix.wait_for("sent", count + 1, LIMIT)[-1] else "here"

    def submit(self, sender: str, recipient: str) -> str | int:
        with smtplib.SMTP_SSL(
            "127.0.0.1", self.ports[465], "client.example", timeout=LIMIT, context=self.tls
        ) as client:
            try:
                client.login(sender, PASSWORD)
            except smtplib.SMTPAuthenticationError as error:
                return error.smtp_code
            return self.send(client, sender, recipient)

    def receive(self, recipient: str) -> str | int:
        with smtplib.SMTP("127.0.0.1", self.ports[25], "outside.example", timeout=LIMIT) as client:
            return self.send(client, "stranger@outside.example", recipient)

    def count_messages(self, address: str) -> int:
        return len(oracle.fetch_messages(self.lab, Account(address, PASSWORD)))

    def test_customers_go_from_the_order_to_the_erasure_and_the_next_owner_inherits_nothing(self) -> None:
        self.follow_section("Add a customer", "neighbour.example")
        self.follow_section("Move the customer in", "neighbour.example")
        key = self.check_order()
        self.check_moving_in()
        self.check_lock(key)
        self.check_rename(key)
        self.check_cancelling()
        self.check_next_owner(key)
        self.assertEqual(self.count_messages(NEIGHBOUR), 3)
        self.run_admin("quota", "set", "--domain", "neighbour.example", "--messages", "3")
        self.assertEqual(self.receive(NEIGHBOUR), 452)
        self.assertEqual(self.postfix.outcomes("bounced"), [])

    def check_order(self) -> str:
        """Return the key of the new customer."""
        self.follow_section("Add a customer")
        key = self.make_key("first")
        self.assertIn("https://www.example.org/help/password", self.call_api("", "GET", "/dashboard")[1])
        records = self.call_api(key, "GET", "/api/v1/domains/customer.example/dns")[1]
        for value in ("10 mx1.example.org.", "10 mx2.example.org.", "key1._domainkey.example.org."):
            self.assertIn(f'"{value}"', records)
        self.assertEqual(self.call_api(key, "GET", f"/api/v1/accounts/{NEIGHBOUR}")[0], 404)
        self.assertEqual(self.submit(NEIGHBOUR, OWNER), OUTSIDE)
        self.assertEqual(self.submit(NEIGHBOUR, "not-yet@customer.example"), OUTSIDE)
        return key

    def check_moving_in(self) -> None:
        old_mail = self.folder / "old.eml"
        old_mail.write_text("From: friend@outside.example\nSubject: old\n\nHello\n")
        self.run_admin("import-files", "--email", OWNER, "--path", str(old_mail), "--into", "INBOX")
        self.follow_section("Move the customer in")
        self.assertEqual(self.receive(OWNER), "here")
        self.assertEqual(self.receive("nobody@customer.example"), 550)
        self.assertEqual(self.submit(NEIGHBOUR, OWNER), "here")
        self.assertEqual(self.submit(OWNER, "friend@outside.example"), OUTSIDE)
        self.assertEqual(self.count_messages(OWNER), 3)

    def check_lock(self, key: str) -> None:
        away = "away@customer.example"
        self.assertEqual(self.call_api(key, "POST", "/api/v1/accounts", {"email": away, "password": PASSWORD})[0], 201)
        self.assertEqual(self.call_api(key, "PATCH", f"/api/v1/accounts/{away}", {"status": "suspended"})[0], 200)
        self.follow_section("Lock a customer who does not pay")
        self.assertEqual(self.submit(NEIGHBOUR, OWNER), "here")
        refusal = self.assertRaises(imaplib.IMAP4.error, self.count_messages, OWNER)
        self.assertIn("ask billing@example.org", str(refusal))
        self.assertEqual(self.submit(OWNER, NEIGHBOUR), 535)
        self.assertEqual(self.call_api(key, "POST", "/api/v1/accounts", {"email": "new@customer.example"})[0], 403)
        self.run_admin("organisations", "set", "customer.example", "--status", "active")
        self.assertEqual(self.submit(OWNER, NEIGHBOUR), "here")
        self.assertEqual(self.count_messages(OWNER), 4)
        self.assertRaises(imaplib.IMAP4.error, self.count_messages, away)

    def check_rename(self, key: str) -> None:
        self.follow_section("Rename a customer")
        self.assertEqual([self.receive(OWNER), self.receive(RENAMED)], ["here", "here"])
        self.assertEqual(self.submit(RENAMED, NEIGHBOUR), "here")
        self.assertEqual(self.count_messages(RENAMED), 6)
        self.assertIn("away@", self.call_api(key, "GET", "/api/v1/audit")[1])

    def check_cancelling(self) -> None:
        self.follow_section("Cancel a customer")
        self.assertEqual(len(list(self.folder.glob("export/owner/Maildir/*/*,S=*"))), 6)
        for address in (OWNER, RENAMED):
            self.assertEqual(self.submit(NEIGHBOUR, address), OUTSIDE)
            self.assertEqual(self.receive(address), 554)
        self.follow_section("Erase a customer")
        self.assertNotIn("firm.example", self.run_admin("organisations", "list"))

    def check_next_owner(self, former_key: str) -> None:
        for domain in ("customer.example", "firm.example"):
            self.follow_section("Add a customer", domain)
            self.follow_section("Move the customer in", domain)
            self.assertEqual(self.count_messages(f"owner@{domain}"), 0)
        key = self.make_key("third")
        self.assertEqual(json.loads(self.call_api(key, "GET", "/api/v1/audit")[1])["events"], [])
        self.assertEqual(self.call_api(former_key, "PUT", f"/api/v1/accounts/{OWNER}", {"password": PASSWORD})[0], 401)
        self.assertEqual(self.receive("away@customer.example"), 550)
        self.assertEqual(self.receive(OWNER), "here")
        self.assertEqual(self.submit(OWNER, NEIGHBOUR), "here")
        self.assertEqual([self.count_messages(OWNER), self.count_messages(RENAMED)], [1, 0])
