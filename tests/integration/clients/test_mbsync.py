"""mbsync synchronizes a Maildir and an account in both directions."""

from typing import ClassVar

from tests.integration.clients import corpus, maildirs, oracle
from tests.integration.clients.client_programs import CONFIGURATION, LIMIT, MARK
from tests.support.lab import ClientTestCase, messages_wanted
from tests.support.long import long_test


@long_test
class MbsyncTests(ClientTestCase):
    programs: ClassVar = ("mbsync",)

    def setUp(self) -> None:
        super().setUp()
        self.inbox = self.directory / "mail" / "INBOX"
        (self.directory / "mail").mkdir()
        (self.directory / "mbsyncrc").write_text(
            CONFIGURATION.format(
                port=self.lab.imaps,
                user=self.account.address,
                password=self.account.password,
                certificate=self.lab.certificate,
                directory=self.directory,
            )
        )

    def mbsync(self) -> str:
        return self.run_program("mbsync", "--config", "mbsyncrc", "both", timeout=LIMIT).stdout

    def assert_same(self, count: int) -> dict[str, frozenset[str]]:
        far = oracle.by_content(oracle.fetch_messages(self.lab, self.account), strip=MARK)
        near = maildirs.by_content(self.inbox, strip=MARK)
        self.assertEqual(len(far), count)
        self.assertEqual(near, far)
        return far

    # Covers P4 of docs/develop/test-cases.md.
    def test_mbsync_synchronizes_messages_and_their_flags_in_both_directions(self) -> None:
        wanted = messages_wanted(40)
        half = wanted // 2
        there, here = corpus.messages(half), corpus.messages(wanted - half, first=half)
        oracle.append(self.lab, self.account, there)
        maildirs.make(self.inbox)
        maildirs.write_messages(self.inbox, here, "first", "S")
        self.mbsync()
        table = self.assert_same(wanted)
        self.assertEqual(set(table), {oracle.digest(data) for data in there + here})
        self.assertEqual(sum(flags == {"\\Seen"} for flags in table.values()), len(here))
        self.change_both_sides(wanted)
        before = oracle.fetch_messages(self.lab, self.account)
        self.mbsync()
        self.assertEqual(oracle.fetch_messages(self.lab, self.account), before, "a run without news changes nothing")

    def change_both_sides(self, count: int) -> None:
        """Change flags, delete and add mail on both sides, then sync once; each change affects a tenth of the mail."""
        part = count // 10
        far = oracle.fetch_messages(self.lab, self.account)
        uids = [one.uid for one in far]
        oracle.change_flags(self.lab, self.account, uids[:part], "+FLAGS (\\Flagged \\Seen)")
        oracle.change_flags(self.lab, self.account, uids[part : 2 * part], "+FLAGS (\\Answered)")
        gone_there = {one.content(MARK) for one in far[2 * part : 3 * part]}
        oracle.expunge(self.lab, self.account, uids[2 * part : 3 * part])
        later = {one.content(MARK) for one in far[3 * part :]}
        near = [one for one in maildirs.read_messages(self.inbox) if one.content(MARK) in later]
        for one in near[:part]:
            maildirs.reflag(one.path, "FRS")
        gone_here = {one.content(MARK) for one in near[part : 2 * part]}
        for one in near[part : 2 * part]:
            maildirs.remove(one.path)
        oracle.deliver(self.lab, self.account, corpus.messages(part, first=100_000))
        maildirs.write_messages(self.inbox, corpus.messages(part, first=200_000), "second", "F")
        self.mbsync()
        table = self.assert_same(count)
        self.assertFalse(set(table) & (gone_here | gone_there))
        self.assertEqual(sum(flags == {"\\Flagged", "\\Answered", "\\Seen"} for flags in table.values()), part)

    def test_mbsync_uses_compress_deflate(self) -> None:
        """isync supports neither CONDSTORE nor QRESYNC; COMPRESS is its only extension that changes the stream."""
        oracle.append(self.lab, self.account, corpus.messages(7))
        maildirs.make(self.inbox)
        # The debug output contains raw message bodies.
        said = self.run_program("mbsync", "-Dn", "--config", "mbsyncrc", "both", timeout=LIMIT)
        self.assertRegex(said.stdout + said.stderr, r"COMPRESS DEFLATE\r?\n(?s:.)*OK DEFLATE active")
        self.assert_same(7)

    def test_mbsync_creates_new_mailboxes_in_both_directions(self) -> None:
        sent = corpus.messages(3)
        with oracle.signed_in(self.lab, self.account) as connection:
            oracle.checked(connection.create('"Far away"'))
        oracle.append(self.lab, self.account, sent, "Far away")
        maildirs.make(self.directory / "mail" / "Near by")
        maildirs.write_messages(self.directory / "mail" / "Near by", sent, "near")
        self.mbsync()
        self.assertIn("Near by", oracle.mailboxes(self.lab, self.account))
        found = {one.content(MARK) for one in oracle.fetch_messages(self.lab, self.account, "Near by")}
        self.assertEqual(found, set(map(oracle.digest, sent)))
        self.assertEqual(set(maildirs.by_content(self.directory / "mail" / "Far away", strip=MARK)), found)
