"""An administrator's frequent duties, by the commands, for a domain whose accounts are in two cells."""

import csv
import json
import re
from contextlib import closing
from typing import Any, Final

from twisted.internet.threads import deferToThread

from tests.integration import database
from tests.integration.processes.operated_case import PASSWORD, OperatedCase, OperatedNode
from tests.support.blocking_clients import BlockingImapClient, make_basic_header, request, send_by_lmtp
from tests.support.long import long_test

ANN, BOB, CARL, TEAM = (f"{name}@example.org" for name in ("ann", "bob", "carl", "sales"))
PARTNER, FORGER, HOME = "billing@partner.example", "x@forger.example", "bob@home.example"
USING: Final = [f"urn:ietf:params:jmap:{name}" for name in ("core", "mail", "submission")]


@long_test
class DomainInTwoCellsTests(OperatedCase):
    """Ann and the team stay in the first cell. Bob and Carl move to the second one."""

    def setUp(self) -> None:
        super().setUp()
        names = self.postgres.create(database.TEMPLATE), self.postgres.create()
        for name in names:
            self.addCleanup(self.postgres.drop, name)
        second, directory = (self.stores["database"] | {"name": name} for name in names)
        stores = {"one": self.stores, "two": self.stores | {"database": second, "s3": self.add_bucket()[1]}}
        pools = [
            {"name": cell, "backends": [f"127.0.0.{number}"], "database": own["database"], "s3": own["s3"]}
            for number, (cell, own) in enumerate(stores.items(), 1)
        ]
        servers = {"imap": {}, "lmtp": {}, "web": {"type": "http_user_api"}}
        common = {"cells": {"directory": directory}, "pool": pools, "servers": servers}
        common["shared_mailboxes"] = {"enabled": True}
        self.one, self.two = (self.add_node(cell, own | common) for cell, own in stores.items())
        self.run_command, self.message_count = self.one.run_command, 0

    def find_node(self, address: str) -> OperatedNode:
        return self.two if address in (BOB, CARL) else self.one

    def deliver(self, sender: str, *recipients: str) -> None:
        self.message_count += 1
        message = f"From: {PARTNER}\r\nSubject: Invoice\r\nMessage-ID: <{self.message_count}@x>\r\n\r\nPay\r\n".encode()
        for recipient in recipients:
            door = "127.0.0.1", self.find_node(recipient).ports["lmtp"]
            self.assertRegex(send_by_lmtp(door, sender, recipient, message), "^250")

    def count(self, mailbox: str, *addresses: str) -> list[int]:
        counts = []
        for address in addresses:
            with closing(BlockingImapClient(("127.0.0.1", self.find_node(address).ports["imap"]))) as client:
                client.run(f'LOGIN "{address}" "{PASSWORD}"')
                counts.append(int(re.findall(r"MESSAGES (\d+)", str(client.run(f"STATUS {mailbox} (MESSAGES)")))[0]))
        return counts

    def preview(self) -> Any:
        output = self.run_command(f"messages remove --sender {PARTNER} --json", expect=None)
        return json.loads(output.splitlines()[0])

    def wait_for_copies(self, *counts: int) -> Any:
        self.one.wait_for(lambda: tuple(len(one["copies"]) for one in self.preview()["groups"]) == counts, "the trace")
        return self.preview()["groups"]

    def set_up_accounts(self) -> None:
        for words in ("cells init one", "cells add two"):
            self.run_command(words)
        for node in (self.one, self.two):
            node.start()
        for address in (ANN, BOB, CARL):
            self.run_command(f"accounts create --email {address} --password-stdin")
        self.run_command("senders block early.example --domain example.org")
        for address in (BOB, CARL):
            self.run_command(f"accounts move --email {address} --to two")
        self.assertIn("early.example", self.two.run_command("senders list --domain example.org"))

    def remove_and_undo(self) -> None:
        self.run_command(f"forwards add {BOB} {HOME}")
        self.deliver(FORGER, ANN, BOB)
        self.deliver(PARTNER, ANN)
        forged, _ = self.wait_for_copies(2, 1)
        self.one.wait_for(lambda: [one["to"] for one in self.preview()["passed_on"]] == [[HOME]], "the forward")
        self.assertIn(f"sender={PARTNER}", self.run_command("audit --action remove"))
        self.deliver(FORGER, CARL)
        self.wait_for_copies(3, 1)
        self.run_command(f"messages remove --sender partner.example --group {forged['id']} --yes", expect=1)
        output = self.run_command(f"messages remove --sender {PARTNER} --group {forged['id']} --yes")
        self.assertIn("removed 2 copies from 2 accounts", output)
        self.assertEqual(self.count("INBOX", ANN, BOB, CARL), [1, 0, 1])
        [removal] = map(json.loads, self.run_command("messages removals --json").splitlines())
        self.run_command(f"messages undo-removal {removal['id']} --email {BOB}")
        self.assertEqual(self.count("INBOX", ANN, BOB), [1, 1])
        self.assertIn("restored 1 copy", self.two.run_command(f"messages undo-removal {removal['id']}"))

    def block_sender(self) -> None:
        # From the second delivery on, a node has the recipient in its cache.
        self.deliver(FORGER, ANN, CARL)
        self.run_command("senders block partner.example --domain example.org")
        self.deliver(FORGER, ANN, CARL)
        self.assertEqual(self.count("Junk", ANN, CARL), [1, 1])
        trace = f"messages trace --recipient {CARL}"
        self.one.wait_for(lambda: "blocked sender partner.example" in self.run_command(trace), "the entry")
        self.run_command("senders unblock partner.example --domain example.org")

    def forbid_forwards(self) -> None:
        self.assertRegex(self.run_command("forwards forbid-outside example.org"), f"{BOB} +{HOME}")
        web = "127.0.0.1", self.two.ports["web"]
        session = request(web, "POST", "/user/v1/auth/login", {}, {"email": CARL, "password": PASSWORD})[1]
        token = {"Authorization": f"Bearer {session['token']}"}
        self.assertEqual(request(web, "PUT", "/user/v1/forward", token, {"targets": [HOME]})[0], 403)
        request(web, "PUT", "/user/v1/filters/main", token, {"script": f'redirect "{HOME}";', "activate": True})
        self.deliver(PARTNER, CARL)
        self.assertEqual(self.count("INBOX", CARL), [3])
        trace = f"messages trace --recipient {CARL}"
        self.one.wait_for(lambda: "forbids forwards outside" in self.run_command(trace), "the reason")

    def read_overview(self) -> dict[str, tuple[bool, str]]:
        rows = csv.DictReader(self.run_command("accounts list --csv").removeprefix("\ufeff").splitlines())
        return {row["email"]: (bool(row["last_sign_in"]), row["mail_leaves"]) for row in rows if row["email"][0] != "("}

    def give_signature(self) -> None:
        self.run_command(f"teams create {TEAM} {ANN}")
        web, header = ("127.0.0.1", self.one.ports["web"]), make_basic_header(ANN, PASSWORD)
        account = next(iter(request(web, "GET", "/.well-known/jmap", header)[1]["accounts"]))
        body = {"using": USING, "methodCalls": [["Identity/get", {"accountId": account}, "a"]]}
        for text in ("First", "Second"):
            self.two.run_command(f"teams signature {TEAM} --set {text}")
            self.one.wait_for(lambda text=text: text in str(request(web, "POST", "/jmap/api", header, body)[1]), text)

    async def test_all_duties_reach_both_cells(self) -> None:
        def operate() -> None:
            self.set_up_accounts()
            self.remove_and_undo()
            self.block_sender()
            self.forbid_forwards()
            expected = {ANN: (True, "no"), BOB: (True, "forward"), CARL: (True, "no")}
            self.one.wait_for(lambda: self.read_overview() == expected, "the sign-ins")
            self.run_command(f"forwards end-outside {BOB}")
            self.assertEqual(self.read_overview()[BOB], (True, "no"))
            self.give_signature()

        await deferToThread(operate)
