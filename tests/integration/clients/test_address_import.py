"""Generated maps of addresses: a real Postfix and sora deliver to the same people, or the import names the entry."""

import json
import random
import re
import smtplib
import tempfile
from collections import defaultdict
from itertools import batched
from pathlib import Path

import attrs
from twisted.trial import unittest

from tests.integration.clients.postfix import Postfix
from tests.support import warm
from tests.support.blocking_clients import send_by_lmtp
from tests.support.lab import Lab
from tests.support.long import choose_size, long_test
from tests.support.needs import require
from tests.support.smtp_sink import SmtpSink
from tests.support.waiting import wait_until

SENDER = "sender@outside.example"
MAIN = """
virtual_alias_maps = texthash:{folder}/virtual, texthash:{folder}/accounts
virtual_alias_domains =
virtual_alias_recursion_limit = 50
recipient_delimiter = +
default_transport = discard
smtpd_hard_error_limit = 100000
smtpd_soft_error_limit = 100000
in_flow_delay = 0
"""
type Deliveries = dict[str, set[str]]


@attrs.frozen
class OldHost:
    """The accounts and the map of one seed. Each seed has its own domains."""

    accounts: list[str]
    locked: str
    brand: str
    entries: dict[str, list[str]]
    addresses: list[str]
    """Those to which mail is sent."""


def make_host(seed: int) -> OldHost:
    chance = random.Random(seed)  # noqa: S311
    main, second, brand = (f"{name}{seed}.example" for name in ("main", "second", "brand"))
    accounts = [f"ann@{main}", f"bob@{main}", f"cy@{main}", f"dan@{second}"]
    others = [*(f"{name}@{main}" for name in ("info", "sales", "team", "all")), f"info@{second}"]
    rare = [f"ann+tag@{main}", f"nobody@{main}", f"bob@{brand}", f"info@{brand}"]
    outside = ["one@outside.example", "two@outside.example"]
    entries: dict[str, list[str]] = {}
    for name in chance.sample(others, len(others)) + chance.sample(accounts, chance.randint(0, 3)):
        usual = [*accounts, *accounts, *entries, *outside]
        targets = [
            chance.choice(usual if chance.random() < 0.9 else others + rare) for _ in range(chance.choice((1, 1, 2, 3)))
        ]
        entries[name] = targets + [name] * (chance.random() < (0.6 if name in accounts else 0.03))
    for name, targets, share in (
        (f"@{main}", chance.sample(accounts + others + outside, chance.randint(1, 2)), 0.5),
        (f"@{second}", [chance.choice([*accounts, f"@{main}"])], 0.3),
        (f"@{brand}", [f"@{main}"], 0.6),
        (f"info@{brand}", [chance.choice([*accounts, f"info@{main}", f"@{main}"])], 0.2),
    ):
        if chance.random() < share:
            entries[name] = targets
    addresses = [*accounts, *others, *rare, f"nobody@{second}", f"nobody@{brand}"]
    return OldHost(accounts, chance.choice(accounts), brand, entries, addresses)


def write_map(hosts: list[OldHost]) -> str:
    """Return the entries in any order, with capitals, comments and continued lines."""
    chance, lines = random.Random(0), []  # noqa: S311
    for name, targets in (entry for host in hosts for entry in host.entries.items()):
        words = [chance.choice((word, word, word.upper(), word.title())) for word in (name, *targets)]
        between = chance.choice((", ", ",", " ", ",\n\t", "\n# more\n\n  "))
        lines.append(words[0] + chance.choice((" ", "\t\t", "\n ")) + between.join(words[1:]) + "\n")
    return "".join(chance.sample(lines, len(lines)))


def make_message(address: str) -> bytes:
    return f"From: {SENDER}\r\nSubject: {address}\r\n\r\nHello\r\n".encode()


def remove_detail(address: str) -> str:
    return re.sub(r"\+.*@", "@", address.lower())


@long_test
class AddressImportTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        require("postfix", "root")
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.hosts = [make_host(seed) for seed in range(choose_size(usual=6, full=200))]
        self.accounts = [account for host in self.hosts for account in host.accounts]
        self.addresses = [address for host in self.hosts for address in host.addresses]
        (self.folder / "virtual").write_text(write_map(self.hosts))

    def deliver_by_postfix(self) -> Deliveries:
        # With this second map, accounts keep their mail beside a catch-all, which is the intended difference.
        (self.folder / "accounts").write_text("".join(f"{one} {one}\n" for one in self.accounts))
        postfix = Postfix(self.folder, 1, main=MAIN.format(folder=self.folder))
        self.addCleanup(postfix.stop)
        postfix.start()
        by_queue_id = {}
        with smtplib.SMTP("127.0.0.1", postfix.port, "client.example") as client:
            for address in self.addresses:
                client.mail(SENDER)
                client.rcpt(address)
                # Postfix refuses a message whose address leads in a circle.
                code, text = client.data(make_message(address))
                if code == 250:
                    by_queue_id[text.split()[-1].decode()] = address
        wait_until(lambda: postfix.log.read_text().count(": removed\n") >= len(by_queue_id), "the end of the queue")
        reached, accounts = defaultdict(set), set(self.accounts)
        for queue_id, recipient in re.findall(r" (\w+): to=<(.*?)>.* status=sent ", postfix.log.read_text()):
            if (person := remove_detail(recipient)) in accounts or person.endswith("@outside.example"):
                reached[by_queue_id[queue_id]].add(person)
        return reached

    def import_map(self, lab: Lab) -> dict[str, str]:
        """Return the kind of each entry."""
        locked = {host.locked for host in self.hosts}
        users = "".join(f"{one}:{'!' * (one in locked)}{{PLAIN}}secret\n" for one in self.accounts)
        lab.admin("accounts", "import-passwd", "-", f"--config={lab.config}", stdin=users)
        words = (
            "forwards",
            "import",
            str(self.folder / "virtual"),
            "--json",
            f"--config={lab.config}",
            *(f"--new-domain={one.brand}" for one in self.hosts),
        )
        planned, done = (
            json.loads(warm.run("sora-admin", *words, *more, expect=1, timeout=600).stdout)
            for more in (["--dry-run"], [])
        )
        self.assertEqual(planned["entries"], done["entries"])
        return {entry["address"]: entry["kind"] for entry in done["entries"]}

    def deliver_by_sora(self, lab: Lab, relay: SmtpSink) -> Deliveries:
        for address in self.addresses:
            send_by_lmtp(("127.0.0.1", lab.lmtp), SENDER, address, make_message(address))
        wait_until(
            lambda: not lab.admin("relay", "list", f"--config={lab.config}"),
            "the end of the queue",
            timeout=120,
        )
        reached = defaultdict(set)
        for mail in relay.received:
            reached[mail.message["Subject"]].update(map(remove_detail, mail.recipients))
        for some in batched(self.accounts, 80):
            lab.admin(
                "export-maildir",
                f"--config={lab.config}",
                "--users",
                "-",
                stdin="".join(f"{one} {self.folder}/mail/{one}\n" for one in some),
            )
        for file in self.folder.glob("mail/*/[cn][ue][rw]/*"):
            reached[re.findall(r"(?m)^Subject: (\S+)", file.read_text())[0]].add(file.parent.parent.name)
        return reached

    def test_mail_reaches_the_same_people_unless_the_import_names_its_entry(self) -> None:
        expected = self.deliver_by_postfix()
        relay = self.enterContext(SmtpSink())
        lab = self.enterContext(
            Lab(f'[relay]\ntype = "smtp"\nsmtp_host = "127.0.0.1:{relay.port}"\nsmtp_tls = false\n')
        )
        kinds = self.import_map(lab)
        reached, compared = self.deliver_by_sora(lab, relay), 0
        for address in self.addresses:
            name = remove_detail(address)
            if kinds.get(f"*@{name.partition('@')[2]}") == "alias domain":
                name = name.replace("@brand", "@main")
            if (
                kinds.get(name if name in kinds or name in self.accounts else f"*@{name.partition('@')[2]}")
                == "left out"
            ):
                # Nobody else may get the mail of an entry that is left out.
                self.assertLessEqual(reached[address], {name}, address)
            else:
                self.assertEqual(reached[address], expected[address], address)
                compared += bool(expected[address])
        self.assertGreater(compared, len(self.addresses) / 2)
        self.assertLessEqual({"alias", "list", "forward", "alias domain", "left out"}, set(kinds.values()))
