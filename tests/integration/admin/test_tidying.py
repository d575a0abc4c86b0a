"""`messages move`, `delete` and `undo` beside a real server, compared with IMAP's SEARCH and MOVE."""

# ruff: noqa: S311  a seed repeats the test

import imaplib
import json
import random
import re
from datetime import UTC, datetime, timedelta

from twisted.trial import unittest

from tests.support import warm
from tests.support.lab import Account, Lab
from tests.support.long import choose_size, long_test

SENDERS = ("ann@shop.example", "bob@bank.example", "carl@shop.example")
WORDS = ("invoice", "holiday", "budget")
FLAGS = ("\\Seen", "\\Flagged", "\\Deleted", "work")
FOLDERS = ("INBOX", "Archive", "Trash")
FIRST_DAY = datetime(2025, 1, 1, tzinfo=UTC)


def draw_conditions(dice: random.Random) -> tuple[list[str], str]:
    """Return the options of a command, and the same conditions for IMAP."""
    days = sorted(FIRST_DAY + timedelta(days=dice.randrange(10)) for _ in range(2))
    part, word = dice.choice(("shop", "bob@", "example")), dice.choice(WORDS)
    conditions = (
        (["--from", part], f"FROM {part}"),
        (["--subject", word], f"SUBJECT {word}"),
        ([f"{word}s"], f"TEXT {word}s"),
        (["--since", f"{days[0]:%F}"], f"SINCE {days[0]:%d-%b-%Y}"),
        (["--until", f"{days[1]:%F}"], f"BEFORE {days[1]:%d-%b-%Y}"),
        (["--saved-until", "2100-01-01"], "SAVEDBEFORE 01-Jan-2100"),
    )
    chosen = dice.sample(conditions, dice.randint(0, 3))
    return [word for options, _ in chosen for word in options], " ".join(["ALL", *(keys for _, keys in chosen)])


@long_test
class TidyingTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.lab = self.enterContext(Lab())

    def run_command(self, *words: str, expect: int = 0) -> str:
        done = warm.run("sora-admin", "--config", str(self.lab.config), "messages", *words, expect=expect)
        return done.stdout + done.stderr

    def fill_account(self, seed: int) -> tuple[Account, imaplib.IMAP4]:
        account, dice = self.lab.account(), random.Random(seed)
        client = self.enterContext(imaplib.IMAP4("127.0.0.1", self.lab.imap))
        client.login(account.address, account.password)
        for number in range(60):
            text = f"From: {dice.choice(SENDERS)}\r\nSubject: {dice.choice(WORDS)} {number}\r\n"
            text += f"\r\n{dice.choice(WORDS)}s\r\n"
            flags, time = dice.sample(FLAGS, dice.randint(0, 2)), FIRST_DAY + timedelta(hours=dice.randrange(240))
            client.append(dice.choice(FOLDERS), f"({' '.join(flags)})", imaplib.Time2Internaldate(time), text.encode())
        return account, client

    def read_folders(self, client: imaplib.IMAP4) -> dict[str, list[object]]:
        """Return the subject and the flags of each message."""
        folders = {}
        for name in FOLDERS:
            client.select(name)
            parts = [one for one in client.uid("FETCH", "1:*", "(FLAGS BODY.PEEK[HEADER])")[1] if type(one) is tuple]
            folders[name] = sorted(
                (header, sorted({*imaplib.ParseFlags(line)} - {b"\\Recent"})) for line, header in parts
            )
        return folders

    def test_commands_do_what_search_and_move_do_and_their_undo_leads_back(self) -> None:
        (account, client), (_, twin) = self.fill_account(1), self.fill_account(1)
        dice, changed = random.Random(1), 0
        twin.create("Gone")
        for _ in range(choose_size(usual=15, full=200)):
            (options, keys), (source, target) = draw_conditions(dice), dice.sample(FOLDERS, 2)
            is_move = dice.random() < 0.75
            words = [*(["move", "--into", target] if is_move else ["delete"]), account.address, "--mailbox", source]
            before, output = self.read_folders(client), self.run_command(*words, *options, "--yes")
            twin.select(source)
            uids = twin.uid("SEARCH", keys)[1][0].decode().replace(" ", ",")
            if uids:
                changed += 1
                self.run_command("undo", re.findall(r"run-\w+", output)[0], account.address)
                self.assertEqual(self.read_folders(client), before, (words, options))
                self.run_command(*words, *options, "--yes")
                twin.uid("MOVE", uids, target if is_move else "Gone")
            self.assertEqual(self.read_folders(client), self.read_folders(twin), (words, options))
        self.assertGreater(changed, 7)

    def test_domain_has_one_run_for_all_accounts_with_the_mailbox_and_asks_first(self) -> None:
        (first, client), (second, _) = self.fill_account(1), self.fill_account(2)
        self.run_command("move", first.address, "--mailbox", "INBOX", "--into", "Old", "--yes")
        self.assertIn(
            "lack the mailbox", self.run_command("delete", "--domain=example.org", "--mailbox=Old", "--dry-run")
        )
        emptying = "delete", "--domain=example.org", "--mailbox=\\Trash"
        before = self.read_folders(client)
        self.assertIn("Delete ", self.run_command(*emptying, expect=1))
        for mistake in ([first.address], ["--saved-until=6M"], ["--subject=a", "--subject=b"]):
            self.run_command(*emptying, *mistake, "--yes", expect=2)
        self.assertEqual(self.read_folders(client), before)
        done = [
            json.loads(line) for line in self.run_command(*emptying, "--yes", "--json").splitlines() if line[0] == "{"
        ]
        self.assertEqual(sorted(one["email"] for one in done), sorted([first.address, second.address]))
        self.assertEqual(self.read_folders(client)["Trash"], [])
        self.assertIn("no message was found", self.run_command(*emptying, "--yes"))
        for code in (0, 1):
            self.run_command("undo", done[0]["run"], "--domain=example.org", expect=code)
        self.assertEqual(self.read_folders(client), before)
