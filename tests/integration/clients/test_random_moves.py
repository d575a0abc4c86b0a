"""Users change mail and settings at random between the rounds of a move. Afterwards sora must behave like Dovecot.

sora also gets mail of its own before the switch. A client's cache of UIDs must never name a wrong message, and after no
round may anybody read more than in Dovecot.
"""

import random
import re
import shutil
from base64 import b64encode
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from twisted.trial.unittest import SynchronousTestCase

from tests.integration.clients.dovecot_server import PASSWORD, SERVICES, start
from tests.support.blocking_clients import BlockingImapClient, LineClient, send_by_lmtp
from tests.support.lab import Lab
from tests.support.long import choose_size, long_test
from tests.support.needs import require
from tests.support.programs import free_ports, run
from tests.support.smtp_sink import SmtpSink
from tests.support.waiting import wait_until

HOST = "127.0.0.1"
ROUNDS, CHANGES_PER_ROUND = 4, 16
TOPICS = ("order", "invoice", "letter", "offer")
FOLDERS = ("Work", "Work/Acme", "Work/Acme/Old", "News", "Lists/Debian", "Lists/Two words", "B&APw-ro/Post")
QUIET = "Quiet"
"""A folder in which only the rights change. Dovecot's own copy of an mdbox can miss that."""
OWN = b"own"
"""The subject of the mail that only sora gets."""
SETTINGS = """
mail_plugins = acl
mail_fsync = never
mail_shared_explicit_inbox = yes
postmaster_address = postmaster@example.org
submission_host = 127.0.0.1:{relay}
protocol imap {{
  mail_plugins = acl imap_acl
}}
protocol lmtp {{
  mail_plugins = acl sieve
}}
plugin {{
  acl = vfile
}}
namespace inbox {{
  inbox = yes
  separator = {separator}
  prefix = {prefix}
  mailbox Sent {{
    auto = subscribe
    special_use = \\Sent
  }}
}}
namespace others {{
  type = shared
  separator = {separator}
  prefix = Other Users{separator}%%n{separator}
  location = {location}
  list = children
}}
"""


class ServerAccess(NamedTuple):
    """How clients reach a server, and name its mailboxes."""

    imap: int
    lmtp: int
    relay: SmtpSink
    passwords: dict[str, str]
    separator: str = "/"
    prefix: str = ""

    def sign_in(self, user: str) -> closing[BlockingImapClient]:
        client = BlockingImapClient((HOST, self.imap))
        client.run(f'LOGIN {user} "{self.passwords[user]}"')
        return closing(client)

    def quote_name(self, name: str) -> str:
        prefix = "" if name == "INBOX" or name.startswith("Other Users/") else self.prefix
        return f'"{prefix}{name.replace("/", self.separator)}"'

    def list_names(self, client: BlockingImapClient, command: str = "LIST") -> list[str]:
        lines = [line.decode() for line in client.run(f'{command} "" *') if line.startswith(b"* L")]
        names = [line.split('" ', 1)[1].strip('"') for line in lines if "\\Noselect" not in line]
        if command == "LIST":
            # Dovecot can list a parent that does not exist.
            names = [name for name in names if client.ask_imap(f'STATUS "{name}" (MESSAGES)').ok]
        return sorted(
            name.removeprefix(self.prefix).replace(self.separator, "/") for name in names if "Other" not in name
        )

    def read_mail(self, client: BlockingImapClient, name: str) -> list[tuple[bytes, bool]] | None:
        """Return the subject of each message, and whether it is flagged; None if the mailbox cannot be opened."""
        if not client.ask_imap(f"EXAMINE {self.quote_name(name)}").ok:
            return None
        lines = client.run("UID FETCH 1:* (FLAGS BODY.PEEK[HEADER.FIELDS (SUBJECT)])")
        return sorted(
            (match[1], b"\\Flagged" in line)
            for line in lines
            if (match := re.search(rb"Subject: (.*)\r", line)) and match[1] != OWN
        )

    def read_uids(self, client: BlockingImapClient) -> dict[tuple[str, int, int], bytes]:
        """Return the subjects by mailbox, UIDVALIDITY and UID, as a client keeps them."""
        subjects = {}
        for name in self.list_names(client):
            [validity] = re.findall(rb"UIDVALIDITY (\d+)", b"".join(client.run(f"EXAMINE {self.quote_name(name)}")))
            answer = b"".join(client.run("UID FETCH 1:* (BODY.PEEK[HEADER.FIELDS (SUBJECT)])"))
            for uid, subject in re.findall(rb"(?s)UID (\d+).*?Subject: (.*?)\r", answer):
                subjects[name, int(validity), int(uid)] = subject
            client.run("CLOSE")
        return subjects

    def list_readable(self, user: str, other: str) -> set[str]:
        """Return the mailboxes of a user that the other user can open."""
        with self.sign_in(user) as client, self.sign_in(other) as guest:
            prefix = f"Other Users/{user.partition('@')[0]}/"
            return {name for name in self.list_names(client) if self.read_mail(guest, prefix + name) is not None}

    def describe_user(self, user: str, other: str, folders: list[str]) -> dict[str, object]:
        """Return what a user sees in the own account, and what the other user sees of it."""
        seen: dict[str, object] = {}
        with self.sign_in(user) as client, self.sign_in(other) as guest:
            seen["subscribed"] = [name for name in self.list_names(client, "LSUB") if name in folders]
            for name in self.list_names(client):
                mail = self.read_mail(client, name)
                shared = self.read_mail(guest, f"Other Users/{user.partition('@')[0]}/{name}")
                acl = b"".join(client.run(f"GETACL {self.quote_name(name)}")).decode().replace('"', "")
                rights = sorted("".join(re.findall(rf"{other} (\w+)", acl)))
                # Only sora has these mailboxes by default, and a real mailbox for each parent.
                is_implied = name in ("Archive", "Drafts", "Junk", "Trash") or any(
                    one.startswith(f"{name}/") for one in folders
                )
                if mail or rights or not is_implied:
                    seen[name] = mail, shared, rights
        return seen

    def list_forwarded(self) -> list[tuple[str, str]]:
        return sorted((to, mail.message["Subject"]) for mail in self.relay.received for to in mail.recipients)


@long_test
class RandomMoveTests(SynchronousTestCase):
    """Two users move from a Dovecot whose separator, prefix and format depend on the seed."""

    def start_servers(self, seed: int, path: str = "mail") -> None:
        require("dovecot", "root")
        self.folder = Path(self.enterContext(TemporaryDirectory(prefix="sora-move-", ignore_cleanup_errors=True)))
        old_relay, new_relay = self.enterContext(SmtpSink()), self.enterContext(SmtpSink())
        self.lab = self.enterContext(
            Lab(f'[relay]\ntype = "smtp"\nsmtp_host = "{HOST}:{new_relay.port}"\nsmtp_tls = false\n')
        )
        passwords = {account.address: account.password for account in (self.lab.account(), self.lab.account())}
        self.others = dict(zip(passwords, reversed(passwords), strict=True))
        separator, driver = "./"[seed % 2], "mdbox" if seed % 5 == 1 else "maildir"
        prefix = "" if seed % 3 else f"INBOX{separator}"
        ports = dict(zip(SERVICES, free_ports(len(SERVICES)), strict=True))
        more = SETTINGS.format(
            relay=old_relay.port, separator=separator, prefix=prefix, location=f"{driver}:%%h/{path}"
        )
        self.config = str(start(self, self.folder / "dovecot", ports, HOST, more, mail=f"{driver}:~/{path}"))
        (self.folder / "staging").mkdir()
        shutil.chown(self.folder / "staging", "mail")
        self.old = ServerAccess(
            ports["imap"], ports["lmtp"], old_relay, dict.fromkeys(passwords, PASSWORD), separator, prefix
        )
        self.new = ServerAccess(self.lab.imap, self.lab.lmtp, new_relay, passwords)

    def migrate(self, *options: str) -> str:
        users = [f"--user={user}" for user in self.others]
        paths = ("--config", str(self.lab.config), "--dovecot-config", self.config, f"--staging={self.folder}/staging")
        return self.lab.admin("migrate-dovecot", *paths, *users, "--jobs=2", *options)

    def change_filters(self, user: str, folders: list[str]) -> None:
        choose, name = self.random.choice, self.random.choice(("roundcube", "sogo"))
        text = 'require ["fileinto", "mailbox", "copy"];\r\n'
        for topic in TOPICS:
            present, any_name = (
                self.old.quote_name(choose(names)).replace("&APw-", "ü") for names in (folders, FOLDERS)
            )
            actions = (f"fileinto {present}", f"fileinto :copy {present}", f"fileinto :create {any_name}")
            forward = f'redirect {choose(("", ":copy"))} "deputy{self.random.randrange(9)}@example.net"'
            text += f'if header :contains "subject" "{topic}" {{ {choose((*actions, forward))}; }}\r\n'
        verb, *words = choose(
            [("put", "-a", name)] * 3 + [("put", name), ("activate", name), ("deactivate",), ("delete", "-a", name)]
        )
        command = ("doveadm", "-c", self.config, "sieve", verb, "-u", user, *words)
        run(*command, home=self.folder, stdin=text, expect=0 if verb == "put" else None)

    def change_account(self, user: str, client: BlockingImapClient) -> None:
        """Make one change in Dovecot, which may refuse it."""
        choose, other = self.random.choice, self.others[user]
        folders = [name for name in self.old.list_names(client) if name != QUIET]
        present, new = self.old.quote_name(choose(folders)), self.old.quote_name(choose(FOLDERS))
        match choose(("append", "append", "edit", "create", "folder", "filter", "right", "right", "subscription")):
            case "append":
                client.run(f"APPEND {present}", b"Subject: old %d\r\n\r\ntext\r\n" % self.random.getrandbits(32))
                self.caches[user] |= self.old.read_uids(client)
            case "edit":
                client.run(f"SELECT {present}")
                target = self.old.quote_name(choose(folders))
                client.ask_imap(
                    choose(("STORE 1 +FLAGS (\\Flagged)", "STORE 1 +FLAGS (\\Deleted)", f"MOVE 1 {target}"))
                )
                client.run("CLOSE")
            case "create":
                client.ask_imap(f"CREATE {new}")
                client.ask_imap(f"SUBSCRIBE {new}")
            case "folder" if not present.endswith(('"INBOX"', 'Sent"')):
                client.ask_imap(choose((f"RENAME {present} {new}", f"DELETE {present}")))
            case "filter":
                self.change_filters(user, folders)
            case "right":
                client.run(
                    choose((f"SETACL {present} {other} {choose(('lr', 'lrsw', 'l'))}", f"DELETEACL {present} {other}"))
                )
            case "subscription":
                client.ask_imap(f"{choose(('', 'UN'))}SUBSCRIBE {present}")

    def assert_users_see_the_same(self, *, compares_subscriptions: bool) -> None:
        for user, other in self.others.items():
            with self.old.sign_in(user) as client:
                folders = self.old.list_names(client)
            old, new = (server.describe_user(user, other, folders) for server in (self.old, self.new))
            if not compares_subscriptions:
                del old["subscribed"], new["subscribed"]
            self.assertEqual(
                {key: (old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)}, {}
            )

    def use_dovecot(self, user: str, round_number: int) -> None:
        """Make the changes of one round."""
        quiet, other = self.old.quote_name(QUIET), self.others[user]
        with self.old.sign_in(user) as client:
            client.run("SUBSCRIBE INBOX")
            if round_number == 1:
                client.run(f"CREATE {quiet}")
                client.run(f"APPEND {quiet}", b"Subject: secret\r\n\r\ntext\r\n")
            client.run(f"SETACL {quiet} {other} lr" if round_number % 2 else f"DELETEACL {quiet} {other}")
            for _ in range(self.random.randint(1, 2)):
                client.run("APPEND INBOX", b"Subject: old %d\r\n\r\ntext\r\n" % self.random.getrandbits(32))
            self.caches[user] |= self.old.read_uids(client)
            for _ in range(CHANGES_PER_ROUND):
                self.change_account(user, client)
            self.caches[user] |= self.old.read_uids(client)

    def deliver_to_sora(self, user: str) -> None:
        # sora would store equal messages only once.
        message = b"Subject: %s\r\n\r\nnumber %d\r\n" % (OWN, self.own_counts[user])
        self.assertRegex(send_by_lmtp((HOST, self.lab.lmtp), "shop@example.com", user, message), "^250")
        self.own_counts[user] += 1

    def assert_uids_and_rights_hold(self) -> None:
        for user, other in self.others.items():
            with self.new.sign_in(user) as client:
                subjects, cache = self.new.read_uids(client), self.caches[user]
            known = subjects.keys() & cache.keys()
            self.assertEqual({key: (cache[key], subjects[key]) for key in known if cache[key] != subjects[key]}, {})
            self.assertIn(QUIET, [name for name, _, _ in known])
            self.assertEqual(list(subjects.values()).count(OWN), self.own_counts[user])
            self.assertEqual(self.new.list_readable(user, other) - self.old.list_readable(user, other), set())

    def check_move(self, seed: int) -> None:
        self.random = random.Random(seed)  # noqa: S311
        self.start_servers(seed)
        self.caches: dict[str, dict[tuple[str, int, int], bytes]] = {user: {} for user in self.others}
        self.own_counts = dict.fromkeys(self.others, 0)
        for number in range(1, ROUNDS + 1):
            for user in self.others:
                self.use_dovecot(user, number)
                if number > 1 and (number == ROUNDS or self.random.random() < 0.5):
                    self.deliver_to_sora(user)
            self.migrate(*["--switch-to="] * (number == ROUNDS))
            self.assert_uids_and_rights_hold()
        self.assert_users_see_the_same(compares_subscriptions=True)
        for user in self.others:
            for topic in TOPICS:
                message = (
                    f"From: shop@example.com\r\nMessage-ID: <{topic}.{user}>\r\nSubject: {topic} {user}\r\n\r\ntext\r\n"
                )
                for server in (self.old, self.new):
                    self.assertRegex(
                        send_by_lmtp((HOST, server.lmtp), "shop@example.com", user, message.encode()), "^250"
                    )
        # sora also subscribes to a mailbox that a filter creates.
        self.assert_users_see_the_same(compares_subscriptions=False)
        self.assert_uids_and_rights_hold()
        wait_until(
            lambda: "deputy" not in self.lab.admin("relay", "list", "--config", str(self.lab.config)), "an empty queue"
        )
        self.assertEqual(self.new.list_forwarded(), self.old.list_forwarded())

    def manage_scripts(self, user: str, *commands: str) -> None:
        with closing(LineClient((HOST, self.lab.sieve))) as scripts:
            scripts.read_until(b"OK")
            secret = b64encode(f"\0{user}\0{self.new.passwords[user]}".encode()).decode()
            for command in (f'AUTHENTICATE "PLAIN" "{secret}"', *commands):
                self.assertRegex(scripts.ask(command, b"OK|NO"), "^OK")

    def test_move_back_to_an_mdbox_changes_rights_and_keeps_the_uids_of_renumbered_mail(self) -> None:
        self.start_servers(1)
        ann, bob = self.others
        with self.old.sign_in(ann) as client:
            client.run("APPEND INBOX", b"Subject: first\r\n\r\ntext\r\n")
            for name in ("Ended", "Denied", "Kept", "New"):
                client.run(f"CREATE {name}")
                client.run(f"SETACL {name} {bob} {'l' if name == 'New' else 'lr'}")
        self.migrate()
        for server, subject in ((self.old, b"second"), (self.new, OWN)):
            send_by_lmtp((HOST, server.lmtp), "shop@example.com", ann, b"Subject: %s\r\n\r\ntext\r\n" % subject)
        self.migrate("--switch-to=")
        with self.new.sign_in(ann) as client:
            for command in (f"DELETEACL Ended {bob}", f"SETACL New {bob} lr", f"SETACL Denied -{bob} r"):
                client.run(command)
            cache = self.new.read_uids(client)
        self.migrate("--back", "--switch-to=")
        self.assertEqual(self.old.list_readable(ann, bob), {"Kept", "New"})
        with self.old.sign_in(ann) as client:
            self.assertEqual(self.old.read_uids(client), cache)

    def test_home_as_maildir_moves_both_ways_and_what_stays_behind_is_named(self) -> None:
        self.start_servers(0, path="")
        ann, _ = self.others
        run("doveadm", "-c", self.config, "sieve", "put", "-u", ann, "-a", "main", home=self.folder, stdin="discard;")
        with self.old.sign_in(ann) as client:
            client.run("CREATE INBOX.Bills")
        self.migrate("--switch-to=")
        refused, by_id = (rf'"require \"{name}\"; keep;"' for name in ("enclose", "mailboxid"))
        self.manage_scripts(ann, f'PUTSCRIPT "main" {by_id}', f'PUTSCRIPT "spare" {refused}')
        output = self.migrate("--back", "--switch-to=", "--despite-lost-settings")
        self.assertRegex(output, f"{ann}: note: filter spare: it stays behind.*enclose")
        send_by_lmtp((HOST, self.old.lmtp), "shop@example.com", ann, b"Subject: new\r\n\r\ntext\r\n")
        with self.old.sign_in(ann) as client:
            self.assertEqual(self.old.read_mail(client, "INBOX"), [(b"new", False)])

    def test_move_back_translates_filters_and_ends_what_was_ended_here(self) -> None:
        self.start_servers(0)
        ann, bob = self.others
        for user, text in ((ann, 'require "fileinto"; fileinto "INBOX.A.B";'), (bob, 'redirect "deputy@example.net";')):
            run("doveadm", "-c", self.config, "sieve", "put", "-u", user, "-a", "main", home=self.folder, stdin=text)
        with self.old.sign_in(ann) as client:
            client.run("CREATE INBOX.A.B")
            client.run(f"SETACL INBOX.A.B {bob} lr")
        self.migrate("--switch-to=")
        with self.new.sign_in(ann) as client:
            client.run(f"DELETEACL A/B {bob}")
        self.manage_scripts(bob, 'SETACTIVE ""', 'DELETESCRIPT "main"')
        self.migrate("--back", "--switch-to=")
        for user in self.others:
            send_by_lmtp((HOST, self.old.lmtp), "shop@example.com", user, b"Subject: new\r\n\r\ntext\r\n")
        self.assertEqual(self.old.describe_user(ann, bob, [])["A/B"], ([(b"new", False)], None, []))
        self.assertEqual(self.old.list_forwarded(), [])


for _seed in range(choose_size(usual=2, full=20)):
    setattr(
        RandomMoveTests,
        f"test_new_mail_goes_where_dovecot_puts_it_with_seed_{_seed}",
        lambda self, seed=_seed: self.check_move(seed),
    )
