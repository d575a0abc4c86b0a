"""Random filters must file, flag, redirect and answer mail as they do in Dovecot.

`SORA_FILTER_SEEDS=20` runs more seeds.
"""

import os
import re
from base64 import b64encode
from collections import defaultdict
from contextlib import closing
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import NamedTuple

from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.imap import mailbox_name
from tests.integration.clients.dovecot_server import PASSWORD, SERVICES, start
from tests.integration.clients.random_filters import FOLDERS, REQUIRE, TrialMessage, make_message, make_script
from tests.support.blocking_clients import BlockingImapClient, LineClient, send_by_lmtp
from tests.support.lab import Account, Lab
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import free_ports
from tests.support.smtp_sink import SmtpSink
from tests.support.waiting import wait_until

HOST = "127.0.0.1"
SCRIPTS, MESSAGES_PER_SCRIPT = 16, 5
SETTINGS = """
mail_fsync = never
postmaster_address = postmaster@example.org
submission_host = 127.0.0.1:{relay}
protocol lmtp {{
  mail_plugins = sieve
}}
plugin {{
  sieve_extensions = +editheader
}}
namespace inbox {{
  inbox = yes
  separator = /
}}
"""
Effects = dict[str, list[str]]
"""What has happened to each message, by its Message-ID."""
KIM, KEPT = "kim@example.net", "stored in INBOX"
REFUSED, REPORTED, UNTRACED = "refused with 550", "refused by mail", " without Delivered-To"


class AcceptedDifference(NamedTuple):
    """What sora does otherwise on purpose, in the words of the manual, and an example with its effects."""

    reason: str
    script: str
    in_sora: list[str]
    in_dovecot: list[str]
    field: str = "Subject: a question"
    count: int = 1
    """How often the message is delivered."""


ACCEPTED = (
    AcceptedDifference(
        "Marked spam that no rule files goes into Junk, so that a server needs no script for this.",
        "",
        ["stored in Junk"],
        [KEPT],
        field="X-Spam-Flag: YES",
    ),
    AcceptedDifference(
        "`reject` refuses the message in LMTP, so that sora sends no mail to a forged sender.",
        'reject "no";',
        [REFUSED],
        [REPORTED],
    ),
    AcceptedDifference(
        "The stored message keeps Delivered-To after `deleteheader`, because sora recognises a retry by it.",
        'deleteheader "Delivered-To";',
        [KEPT],
        [KEPT + UNTRACED],
    ),
    AcceptedDifference(
        "A retried delivery is stored once, because the sender may only have missed the answer.",
        "",
        [KEPT],
        [KEPT, KEPT],
        count=2,
    ),
    AcceptedDifference(
        "If INBOX replaces a missing mailbox, the message keeps its flags, because the rule has asked for them.",
        'fileinto :flags "work" "Missing";',
        [f"{KEPT} work"],
        [KEPT],
    ),
    AcceptedDifference(
        'After `fileinto "INBOX"`, the flags of a later `keep` count, as RFC 5232 says of the last action.',
        'fileinto :flags "early" "INBOX"; keep :flags "late";',
        [f"{KEPT} late"],
        [f"{KEPT} early"],
    ),
    AcceptedDifference(
        "`vacation` answers mail whose header names any address of the account, because sora knows them all.",
        'vacation :subject "Away" "Back in May.";',
        [f"answered to {KIM}: Away", KEPT],
        [KEPT],
    ),
    AcceptedDifference(
        "An action without `:copy` ends the implicit keep even after the same one with `:copy`, as RFC 5228 says.",
        'fileinto :copy "Work"; fileinto "Work";',
        ["stored in Work"],
        [KEPT, "stored in Work"],
    ),
    AcceptedDifference(
        "A second `keep` stores no later edits, because the first version counts in every mailbox.",
        'keep; addheader "X-Sorted" "1"; keep;',
        [KEPT],
        [f"{KEPT} X-Sorted: 1"],
    ),
)


def _translate_effects(in_dovecot: list[str], in_sora: list[str], trial: str) -> list[str]:
    """Return the effects that sora must have. Dovecot rejects automatic mail without telling anybody."""
    if in_dovecot == [REPORTED] or (not in_dovecot and in_sora == [REFUSED] and "Auto-Submitted:" in trial):
        return [REFUSED]
    return sorted(effect.removesuffix(UNTRACED) for effect in in_dovecot)


class FilteringServer(NamedTuple):
    """How clients reach a server, and where its outgoing mail arrives."""

    imap: int
    lmtp: int
    sieve: int
    relay: SmtpSink

    def run_filter(self, user: str, password: str, script: str, messages: list[TrialMessage]) -> Effects:
        """Deliver messages through a script, and return the refusals and the stored copies."""
        effects: Effects = defaultdict(list)
        self._activate_script(user, password, script)
        with closing(BlockingImapClient((HOST, self.imap))) as client:
            client.run(f'LOGIN {user} "{password}"')
            for name in FOLDERS:
                client.run(f'CREATE "{mailbox_name.encode(name).decode()}"')
            for message in messages:
                reply = send_by_lmtp((HOST, self.lmtp), message.sender, message.recipient, message.raw)
                if not reply.startswith("250"):
                    effects[_find_id(message.raw)].append(f"refused with {reply[:3]}")
            for line in client.run('LIST "" * RETURN (STATUS (MESSAGES))'):
                if match := re.match(rb'\* STATUS "?(.*?)"? \(MESSAGES [1-9]', line):
                    client.run(f'EXAMINE "{match[1].decode()}"')
                    for copy in client.run("FETCH 1:* (FLAGS BODY.PEEK[HEADER])"):
                        flags = {*re.findall(r"FLAGS \((.*?)\)", copy.decode())[0].split()} - {"\\Recent"}
                        place = " ".join([mailbox_name.decode(match[1]), *sorted(flags), *_list_edits(copy)])
                        effects[_find_id(copy)].append(f"stored in {place}{UNTRACED * (b'Delivered-To:' not in copy)}")
        return effects

    def add_sent_mail(self, effects: Effects) -> None:
        """Add the redirects and replies that the relay has got."""
        for mail in self.relay.received:
            answered = mail.message["In-Reply-To"] or mail.message["References"]
            for to in map(str.lower, mail.recipients):
                if mail.message.get_content_type() == "multipart/report":
                    effects[_find_id(mail.data.partition(b"message/rfc822")[2])].append(REPORTED)
                elif answered:
                    effects[answered.strip()].append(f"answered to {to}: {mail.message['Subject']}")
                else:
                    words = " ".join([to, "from", mail.sender, *_list_edits(mail.data)])
                    effects[_find_id(mail.data)].append(f"redirected to {words}")

    def _activate_script(self, user: str, password: str, script: str) -> None:
        secret = b64encode(f"\0{user}\0{password}".encode()).decode()
        put = f'PUTSCRIPT "main" {{{len(script.encode())}+}}\r\n{script}'
        with closing(LineClient((HOST, self.sieve))) as client:
            client.read_until(b"OK")
            for command in (f'AUTHENTICATE "PLAIN" "{secret}"', put, 'SETACTIVE "main"'):
                answer = client.ask(command, b"OK|NO")
                assert answer.startswith("OK"), f"{answer}\n{script}"


def _find_id(header: bytes) -> str:
    return str(re.findall(rb"(?im)^Message-ID: (<.*>)", header)[0].decode())


def _list_edits(header: bytes) -> list[str]:
    """Return the fields that scripts add or delete, in their order."""
    return [field.decode() for field in re.findall(rb"(?m)^X-(?:Sorted|Priority): \d", header)]


@long_test
class RandomFilterTests(SynchronousTestCase):
    """Both servers get the same scripts and messages."""

    def setUp(self) -> None:
        require("dovecot", "root", "sieve-test")
        folder = Path(self.enterContext(TemporaryDirectory(prefix="sora-filters-", ignore_cleanup_errors=True)))
        theirs, ours = self.enterContext(SmtpSink()), self.enterContext(SmtpSink())
        self.lab = self.enterContext(
            Lab(f'[relay]\ntype = "smtp"\nsmtp_host = "{HOST}:{ours.port}"\nsmtp_tls = false\n')
        )
        ports = dict(zip(SERVICES, free_ports(len(SERVICES)), strict=True))
        start(self, folder / "dovecot", ports, HOST, SETTINGS.format(relay=theirs.port), mail="sdbox:~/mail")
        self.dovecot = FilteringServer(ports["imap"], ports["lmtp"], ports["managesieve"], theirs)
        self.sora = FilteringServer(self.lab.imap, self.lab.lmtp, self.lab.sieve, ours)
        self.expected: Effects = defaultdict(list)
        self.found: Effects = defaultdict(list)

    def run_on_both(self, account: Account, script: str, messages: list[TrialMessage]) -> None:
        self.expected |= self.dovecot.run_filter(account.address, PASSWORD, script, messages)
        self.found |= self.sora.run_filter(account.address, account.password, script, messages)

    def add_sent_mail(self) -> None:
        """Wait for the end of sora's queue. Dovecot has none."""
        config = str(self.lab.config)
        wait_until(lambda: "@" not in self.lab.admin("relay", "list", "--config", config), "an empty queue")
        self.dovecot.add_sent_mail(self.expected)
        self.sora.add_sent_mail(self.found)

    def run_seed(self, seed: int) -> dict[str, str]:
        """Run the scripts of a seed, and return a description of each trial by its Message-ID."""
        chance, trials = Random(seed), {}  # noqa: S311
        for _ in range(SCRIPTS):
            account = self.lab.account()
            messages = [make_message(chance, account.address, number) for number in range(MESSAGES_PER_SCRIPT)]
            script = make_script(chance, messages)
            self.run_on_both(account, script, messages)
            trials |= {_find_id(one.raw): f"seed {seed}\n{script}\n{one.raw[:500].decode()}" for one in messages}
        return trials

    def run_example(self, example: AcceptedDifference) -> str:
        """Run the example of a difference, and return its Message-ID."""
        account = self.lab.account()
        id, recipient = f"<example.{account.address}>", account.address.replace("@", "+shop@")
        raw = f"From: {KIM}\r\nTo: {account.address}\r\nMessage-ID: {id}\r\n{example.field}\r\n\r\ntext\r\n"
        self.run_on_both(
            account, REQUIRE + example.script, [TrialMessage(KIM, recipient, raw.encode())] * example.count
        )
        return id

    def test_filters_do_what_they_do_in_dovecot_except_for_the_accepted_differences(self) -> None:
        examples = {self.run_example(example): example for example in ACCEPTED}
        trials: dict[str, str] = {}
        for seed in range(int(os.environ.get("SORA_FILTER_SEEDS", "2"))):
            trials |= self.run_seed(seed)
        self.add_sent_mail()
        differences = [
            f"sora:    {sorted(self.found[id])}\nDovecot: {sorted(self.expected[id])}\n{trial}"
            for id, trial in trials.items()
            if sorted(self.found[id]) != _translate_effects(self.expected[id], self.found[id], trial)
        ]
        differences += [
            f"sora:    {sorted(self.found[id])}\nDovecot: {sorted(self.expected[id])}\n{example}"
            for id, example in examples.items()
            if (sorted(self.found[id]), sorted(self.expected[id])) != (example.in_sora, example.in_dovecot)
        ]
        if differences:
            self.fail("\n\n".join([f"{len(differences)} of {len(trials | examples)} messages differ", *differences]))
        kinds = {effect.split()[0] for id in trials for effect in self.found[id]}
        self.assertEqual(kinds, {"stored", "redirected", "answered", "refused"})


class AcceptedDifferenceTests(SynchronousTestCase):
    def test_manual_has_each_accepted_difference_once(self) -> None:
        manual = (Path(__file__).parents[3] / "docs/reference/sieve.md").read_text()
        section = manual.partition("## Differences from Dovecot")[2].partition("\n## ")[0]
        items = [" ".join(item.split()) for item in section.split("\n* ")[1:]]
        self.assertEqual(items, [example.reason for example in ACCEPTED])
