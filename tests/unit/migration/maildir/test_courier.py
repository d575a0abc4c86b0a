"""Tests of reading Courier's metadata files in a Maildir."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.maildir import courier, reading
from sora.migration.maildir.reading import MaildirFile, MaildirFileList
from sora.migration.safe_files import open_folder

ONE, TWO, THREE = "1767600000.M1P1.mail,S=60", "1767600100.M2P2.mail,S=61", "1767600200.M3P3.mail,S=62"


class Pop3NameTests(SynchronousTestCase):
    """`courierpop3dsizelist`."""

    def test_import_reads_pop3_uidls_from_every_version_of_the_courierpop3dsizelist_file(self) -> None:
        for data, expected in (
            (b"/3 9 1400000000\n%b:2,S 60 7:1400000000:0\n", "UID7-1400000000"),
            (b"/2 9 1400000000\n%b 60 7:1400000000\n", "UID7-1400000000"),
            (b"/2 9 1400000000\r\n%b 60 7:0\r\n", "UID7"),
            (b"/1 9\n%b 60 7\n", "UID7"),
            (b"%b 60\n", ONE),
        ):
            self.assertEqual(courier.read_pop3_names(data % ONE.encode()), {ONE: expected}, data)

    def test_import_from_courier_escapes_special_characters_in_a_pop3_uidl(self) -> None:
        self.assertEqual(courier.read_pop3_names(b"1.a+b'c 60\n"), {"1.a+b'c": "1.a+2Bb+27c"})

    def test_malformed_lines_in_a_courier_uid_list_are_skipped(self) -> None:
        self.assertEqual(courier.read_pop3_names(b"/3 x\nname\n\nname x\n"), {})


class MailboxTests(SynchronousTestCase):
    """A whole mailbox."""

    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        for name in ("cur", "new", "tmp", "courierimapkeywords"):
            (self.path / name).mkdir(parents=True)
        for name in (ONE, TWO, THREE):
            (self.path / "cur" / f"{name}:2,S").write_bytes(b"A: b\n")
        (self.path / "courierimapuiddb").write_text(f"1 1400000000 1041\n17 {ONE}\n1040 {TWO}\n")

    def list_files(self) -> MaildirFileList:
        with open_folder(str(self.path)) as root:
            return reading.list_mailbox(root, "")

    def by_name(self) -> dict[str, MaildirFile]:
        return {file.name.partition(":")[0]: file for file in self.list_files().files}

    def test_maildir_import_reads_uids_from_courierimapuiddb(self) -> None:
        found = self.list_files()
        self.assertEqual((found.uid_list.uid_validity, found.uid_list.uid_next), (1_400_000_000, 1041))
        self.assertEqual([file.uid for file in found.files], [17, 1040, None])

    def test_maildir_import_prefers_the_uids_of_dovecot_to_those_of_courier(self) -> None:
        (self.path / "dovecot-uidlist").write_text(f"3 V1500000000 N9 Gabc\n4 :{ONE}\n")
        found = self.list_files()
        self.assertEqual((found.uid_list.uid_validity, found.files[0].uid), (1_500_000_000, 4))

    def test_courier_import_keeps_pop3_uidls_even_for_messages_without_an_imap_uid(self) -> None:
        (self.path / "courierpop3dsizelist").write_text(f"/2 9 7\n{ONE} 60 3:7\n{THREE} 60 4:7\n")
        found = self.by_name()
        self.assertEqual([found[name].pop3 for name in (ONE, TWO, THREE)], ["UID3-7", None, "UID4-7"])

    def test_courier_import_uses_the_latest_keyword_update_of_each_message(self) -> None:
        keywords = self.path / "courierimapkeywords"
        (keywords / ":list").write_text(f"$Forwarded\nWork\n\n{ONE}:0 1\n{TWO}:1\n{THREE}:1 7\n")
        (keywords / f".5.{TWO}").write_text("Older\n")
        (keywords / f".12.{TWO}").write_text("Later\nn(t\n")
        (keywords / THREE).write_text("")
        (keywords / f".99.{THREE}").write_text("Older\n")
        (keywords / "gone").write_text("Work\n")
        found = self.by_name()
        self.assertEqual([found[name].keywords for name in (ONE, TWO, THREE)], [("$Forwarded", "Work"), ("Later",), ()])

    def test_courier_import_reports_a_symlinked_uid_list_and_does_not_follow_it(self) -> None:
        (self.path / "courierimapuiddb").unlink()
        (self.path / "courierimapuiddb").symlink_to("/etc/passwd")
        found = self.list_files()
        self.assertEqual([file.uid for file in found.files], [None] * 3)
        self.assertEqual([name for name, _ in found.complaints], ["courierimapuiddb"])
