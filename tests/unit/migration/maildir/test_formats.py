"""Tests of reading and writing Dovecot's Maildir file names and metadata files."""

import bz2
import gzip
import lzma
import struct

from twisted.trial.unittest import SynchronousTestCase

from sora.core.mailbox.flags import ANSWERED, DELETED, DRAFT, FLAGGED, SEEN
from sora.core.mailbox.rights import RightsGrant
from sora.migration.maildir import (
    acl_file,
    compressed,
    file_names,
    keyword_letters,
    subscriptions_file,
    uidlist,
    unique_ids,
)
from sora.migration.maildir.folder_names import FolderLayout, decode_folder, encode_mailbox
from sora.migration.safe_files import PathUnreadable
from sora.storage.interfaces.grants import AclEntry
from tests.support.needs import require

FILE = "1700000000.M123456P99.host,S=12,W=13"


class FileNameTests(SynchronousTestCase):
    """Flags, sizes and order in file names."""

    def test_maildir_flag_letters_map_to_flags_and_keywords(self) -> None:
        letters = file_names.read_letters(f"{FILE}:2,DFRSTab")
        bits, words = file_names.parse_letters(letters, {"a": "$Forwarded"})
        self.assertEqual((bits, words), (DRAFT | FLAGGED | ANSWERED | SEEN | DELETED, ("$Forwarded",)))
        self.assertEqual(file_names.format_flags(bits, "ba"), ":2,DFRSTab")
        self.assertEqual((file_names.read_letters(FILE), file_names.read_letters(f"{FILE}:1,S")), ("", ""))

    def test_flags_and_sizes_are_stripped_from_maildir_file_names(self) -> None:
        self.assertEqual(file_names.strip_flags(f"{FILE}:2,S"), FILE)
        self.assertEqual(file_names.strip_sizes(f"{FILE}:2,S"), "1700000000.M123456P99.host")
        self.assertEqual(file_names.strip_flags("b\udcff:2,"), "b\\xff")

    def test_maildir_file_names_sort_by_arrival_time(self) -> None:
        names = ["9.M9P1.h", "10.M2P1.h", "10.M10P1.h:2,S", "10.b.h", "no number"]
        expected = ["no number", "9.M9P1.h", "10.b.h", "10.M2P1.h", "10.M10P1.h:2,S"]
        self.assertEqual(sorted(names, key=file_names.make_arrival_key), expected)


class UidListTests(SynchronousTestCase):
    """`dovecot-uidlist`, whole and broken."""

    def test_dovecot_uidlist_of_version_3_is_parsed(self) -> None:
        found = uidlist.parse_uidlist(
            f"3 V1700000000 N9 Gabc\n2 W13 S12 :{FILE}\n7 Pold-7 O3 :b:2,S\n8 P :c,S=1\n".encode()
        )
        self.assertEqual((found.uid_validity, found.uid_next, found.complaints), (1_700_000_000, 9, []))
        self.assertEqual(found.find_entry(f"{FILE}:2,SF"), uidlist.UidListEntry(2, None, "W13 S12 "))
        self.assertEqual(found.find_entry("b"), uidlist.UidListEntry(7, "old-7", "O3 "))
        self.assertEqual(found.find_entry("c"), uidlist.UidListEntry(8, "c,S=1"))
        self.assertIsNone(found.find_entry("d"))

    def test_dovecot_uidlist_of_version_1_is_parsed(self) -> None:
        found = uidlist.parse_uidlist(b"1 1700000000 5\n3 a\n4 b\n")
        self.assertEqual(
            (found.uid_validity, found.uid_next, found.find_entry("b")), (1_700_000_000, 5, uidlist.UidListEntry(4))
        )

    def test_later_entries_in_a_dovecot_uidlist_override_earlier_ones(self) -> None:
        found = uidlist.parse_uidlist(b"3 V7 N2 Gabc\n1 :a\n2 :b\n3 :a\n")
        self.assertEqual((found.uid_next, found.find_entry("a"), found.complaints), (4, uidlist.UidListEntry(3), []))

    def test_import_of_a_truncated_dovecot_uidlist_never_reuses_a_uid(self) -> None:
        found = uidlist.parse_uidlist(b"3 V7 N2 Gabc\n1 :a\n2 :b\n3 :c")
        self.assertEqual((found.find_entry("a"), found.find_entry("c")), (uidlist.UidListEntry(1), None))
        self.assertEqual(found.uid_next, 3 + uidlist.LOST_UIDS_MAX)
        self.assertEqual(found.complaints, ["its last line is cut off"])

    def test_dovecot_uidlist_is_accepted_if_only_the_final_newline_is_missing(self) -> None:
        for name in ("c", "c\udcf6"):
            data = f"3 V7 N2 Gabc\r\n1 :a\r\n3 :{name}".encode("utf-8", "surrogateescape")
            found = uidlist.parse_uidlist(data, {"a", file_names.strip_flags(name)})
            self.assertEqual(
                (found.find_entry(name), found.uid_next, found.complaints), (uidlist.UidListEntry(3), 4, [])
            )

    def test_duplicate_and_invalid_lines_in_a_dovecot_uidlist_are_skipped(self) -> None:
        found = uidlist.parse_uidlist(b"3 V7 N2 Gabc\n1 :a\n1 :b\n2 :a/b\nx :c\n4294967295 :d\n5 :e\n")
        self.assertEqual(
            [found.find_entry(name) for name in "abcde"],
            [uidlist.UidListEntry(1), None, None, None, uidlist.UidListEntry(5)],
        )
        self.assertEqual(len(found.complaints), 4)
        self.assertIn("line 3 gives UID 1 once more", found.complaints[0])

    def test_invalid_first_line_in_a_dovecot_uidlist_file_gives_uidvalidity_0(self) -> None:
        for data in (b"\n1 :a\n", b"3 V0 N1\n1 :a\n", b"3 V99999999999 N1\n1 :a\n", b"garbage\n", b"2 7 7\n"):
            self.assertEqual(uidlist.parse_uidlist(data).uid_validity, 0, data)
        self.assertEqual(uidlist.parse_uidlist(b""), uidlist.UidList())

    def test_dovecot_uidlist_is_unchanged_after_writing_and_parsing(self) -> None:
        entries = [(uidlist.UidListEntry(1), "a,S=1"), (uidlist.UidListEntry(5, "x.1", "Gcd "), "b")]
        found = uidlist.parse_uidlist(uidlist.format_uidlist(7, 9, "ab" * 16, entries))
        self.assertEqual((found.uid_validity, found.uid_next, found.complaints), (7, 9, []))
        self.assertEqual(
            (found.find_entry("a,S=1"), found.find_entry("b")),
            (uidlist.UidListEntry(1), uidlist.UidListEntry(5, "x.1", "Gcd ")),
        )


class KeywordTests(SynchronousTestCase):
    """`dovecot-keywords`."""

    def test_maildir_keywords_map_to_at_most_26_letters(self) -> None:
        found, complaints = keyword_letters.parse_keywords(b"0 $Forwarded\n25 Work\n26 Too\nx y\n3 b\\ad\n")
        self.assertEqual((found, len(complaints)), ({"a": "$Forwarded", "z": "Work"}, 1))
        self.assertEqual(keyword_letters.format_keywords(found), b"0 $Forwarded\n25 Work\n")
        self.assertEqual(
            keyword_letters.assign_letters(["work", "New"], found), {"$forwarded": "a", "work": "z", "new": "b"}
        )
        self.assertEqual(len(keyword_letters.assign_letters([f"k{number}" for number in range(40)], {})), 26)


class FolderNameTests(SynchronousTestCase):
    """Mailboxes are folders."""

    def test_mailbox_name_is_unchanged_after_conversion_to_a_maildir_folder_name_and_back(self) -> None:
        for name in (
            "Work",
            "A/B/C",
            "Entwürfe/Größe & Maß",
            "50% *off*",
            "a.b/c.d",
            "日本語",
            "..",
            "cur",
            "~x",
            "\\2e",
            " x",
        ):
            for layout in FolderLayout:
                folder, _ = encode_mailbox(name, layout)
                self.assertEqual(decode_folder(folder, layout), name, (folder, layout))
                self.assertFalse({"..", "cur"} & set(folder.split("/")))

    def test_maildir_folder_names_are_encoded_as_in_dovecot(self) -> None:
        self.assertEqual(encode_mailbox("Entwürfe/2026", FolderLayout.DOTS), (".Entw&APw-rfe.2026", False))
        self.assertEqual(encode_mailbox("Entwürfe/2026", FolderLayout.FOLDERS), ("Entw&APw-rfe/2026", False))
        self.assertEqual(encode_mailbox("v1.2", FolderLayout.DOTS), (".v1\\2e2", True))

    def test_maildir_import_decodes_nonstandard_folder_names(self) -> None:
        for folder, name in (
            (".Entw\u00fcrfe", "Entwürfe"),
            (".R&D", "R&D"),
            (".Entw\udcfcrfe", "Entwürfe"),
            (".a\\2fb", "a_b"),
        ):
            self.assertEqual(decode_folder(folder, FolderLayout.DOTS), name)


class SubscriptionTests(SynchronousTestCase):
    """`subscriptions`."""

    def test_dovecot_subscriptions_file_is_parsed_in_versions_1_and_2(self) -> None:
        self.assertEqual(
            subscriptions_file.parse_subscriptions(b"V\t2\n\nINBOX\nA\tB.c\tEntw&APw-rfe\n", FolderLayout.DOTS),
            ["INBOX", "A/B.c/Entwürfe"],
        )
        self.assertEqual(subscriptions_file.parse_subscriptions(b"INBOX\nA.B\n", FolderLayout.DOTS), ["INBOX", "A/B"])
        self.assertEqual(subscriptions_file.parse_subscriptions(b"A/B\n", FolderLayout.FOLDERS), ["A/B"])

    def test_dovecot_subscriptions_file_is_read_back_as_it_was_written(self) -> None:
        names = ["INBOX", "A/B.c", "Entwürfe"]
        for layout in FolderLayout:
            self.assertEqual(
                subscriptions_file.parse_subscriptions(subscriptions_file.format_subscriptions(names, layout), layout),
                names,
            )


class AccessTests(SynchronousTestCase):
    """`dovecot-acl`."""

    def test_dovecot_acl_file_is_parsed_and_written(self) -> None:
        data = (
            b"owner lrwstipekxa\nuser=bob lr\n-user=eve@example.org w\ngroup=team lri:post\nanyone l\n"
            b'"user=a b" l\nmoon l\nuser=x q\n'
        )
        lines, complaints = acl_file.parse_acl(data, "example.org")
        entries = [AclEntry(line.identifier, RightsGrant(line.rights, line.negative)) for line in lines]
        self.assertEqual(
            acl_file.format_acl(entries),
            b"user=bob@example.org lr\n-user=eve@example.org w\ngroup=team@example.org lrip\nanyone l\n",
        )
        self.assertEqual(len(complaints), 3)

    def test_level_read_survives_in_a_comment_unless_its_line_is_edited(self) -> None:
        text = acl_file.format_acl([AclEntry("bob@example.org", RightsGrant(frozenset("lrm")))])
        for data, letters in ((text, "lrm"), (text.removesuffix(b"\n") + b"s\n", "lrs")):
            self.assertEqual([line.rights for line in acl_file.parse_acl(data, "example.org")[0]], [set(letters)])


class CompressionTests(SynchronousTestCase):
    """Messages that Dovecot has compressed."""

    text = b"Subject: x\r\n\r\n" + b"text " * 1000

    def test_maildir_import_decompresses_gzip_and_bzip2_and_xz(self) -> None:
        for data in (gzip.compress(self.text), bz2.compress(self.text), lzma.compress(self.text), self.text):
            self.assertEqual(compressed.unpack_message(data, 10_000), self.text)

    def test_maildir_import_refuses_a_message_that_decompresses_beyond_the_size_limit(self) -> None:
        for pack in (gzip.compress, bz2.compress):
            with self.assertRaisesRegex(PathUnreadable, "more than 1000 octets"):
                compressed.unpack_message(pack(self.text), 1000)

    def test_maildir_import_refuses_a_truncated_compressed_message(self) -> None:
        for pack in (gzip.compress, bz2.compress, lzma.compress):
            with self.assertRaises(PathUnreadable):
                compressed.unpack_message(pack(self.text)[:-20], 10_000)

    def test_zstandard_compressed_message_is_decompressed(self) -> None:
        import zstandard

        packed = zstandard.compress(self.text)
        self.assertEqual(compressed.unpack_message(packed, 10_000), self.text)
        for data, most in ((packed, 1000), (packed[:-4], 10_000)):
            with self.assertRaises(PathUnreadable):
                compressed.unpack_message(data, most)

    def test_dovecot_lz4_message_is_decompressed(self) -> None:
        require("lz4")
        from lz4 import block

        chunks = [block.compress(part, store_size=False) for part in (self.text[:3000], self.text[3000:])]
        packed = (
            compressed.LZ4_START + struct.pack("!I", 65_536) + b"".join(struct.pack("!I", len(c)) + c for c in chunks)
        )
        self.assertEqual(compressed.unpack_message(packed, 10_000), self.text)
        for data, most in ((packed, 1000), (packed[:-4], 10_000)):
            with self.assertRaises(PathUnreadable):
                compressed.unpack_message(data, most)


class UniqueIdTests(SynchronousTestCase):
    """POP3 UIDL formats."""

    def test_maildir_import_expands_the_placeholders_in_dovecots_format_for_pop3_uidls(self) -> None:
        for text, expected in (
            ("%08Xu%08Xv", "000000ff6553f100"),
            ("%{uid | hex(8)}%{uidvalidity | hex(8)}", "000000ff6553f100"),
            ("%v.%u", "1700000000.255"),
            ("UID%u-%v", "UID255-1700000000"),
            ("%f", "a.b"),
        ):
            self.assertEqual(unique_ids.make_unique_id_maker(text)(255, 1_700_000_000, "a.b"), expected)
        for text in ("%m", "%{guid128}", "100%"):
            with self.assertRaises(ValueError):
                unique_ids.make_unique_id_maker(text)
