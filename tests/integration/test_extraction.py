"""Tests of reading the files of a message, with real extraction processes."""

import io
import os
import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import office_oxide
from twisted.internet.defer import maybeDeferred, succeed
from twisted.trial import unittest

from sora.config.storage import AttachmentsSection
from sora.core.errors import Busy, TooCostly
from sora.extraction import process
from sora.extraction.documents import load_reader
from sora.extraction.launcher import ExtractionUnavailable, extract_document
from sora.extraction.outcome import ExtractionOutcome, FileSkipped
from sora.mail.reading.part_reader import run_at_once
from sora.mail.texts import attachment_reader
from sora.mail.texts.attachment_reader import AttachmentReader
from sora.mime import attached_files
from sora.protocols.jmap.file_snippets import show_file_matches
from sora.storage.attachment_texts import encode_attachment_texts, find_matching_parts
from tests.support.long import long_test
from tests.system.letters import write_docx
from tests.unit.extraction.samples import attach_files, make_open_document, make_pdf, make_zip

CONFINED = """
import os, socket
from sora.extraction.confinement import confine_process
confine_process()
for attempt in (lambda: open(os.devnull), socket.socketpair, os.fork, lambda: os.kill(os.getpid(), 0)):
    try:
        attempt()
    except PermissionError:
        os.write(1, b"refused ")
os._exit(0)
"""
CONFINED_THREAD = """
import os
from concurrent.futures import ThreadPoolExecutor
from sora.extraction.confinement import confine_process
thread = ThreadPoolExecutor(1)
thread.submit(int).result()
confine_process()
os.write(1, type(thread.submit(open, os.devnull).exception()).__name__.encode())
os._exit(0)
"""


async def read_files(raw: bytes, **settings: Any) -> tuple[list[str], list[int]]:
    """Return the outcomes, and the parts that contain "mooring"."""
    reader = AttachmentReader(
        AttachmentsSection(**{"max_time": 60.0, **settings}), run_parsing=run_at_once, run_in_thread=maybeDeferred
    )
    read = await reader.read_texts(raw, lambda: succeed(None))
    return [one.name.lower() for one in read.outcomes], list(find_matching_parts(read.texts, ["mooring"]))


class ExtractionTests(unittest.TestCase):
    async def test_formats_are_told_by_their_content(self) -> None:
        workbook, path = office_oxide.XlsxWriter(), Path(self.mktemp())
        workbook.set_cell(workbook.add_sheet("fees"), 0, 0, "Mooring")
        workbook.save(path)
        raw = attach_files(
            a=make_pdf("Mooring"),
            b=path.read_bytes(),
            c=make_open_document("<t:p>Moo<t:span>ring</t:span></t:p>"),
            d="fee;MOORING".encode("utf-16"),
            e=attach_files(inner=make_pdf("mooring")),
            f=b"{\\rtf1 moo{\\b ring}}",
            g=b"<!DOCTYPE html>m&#111;o<b>ring</b>",
        )
        self.assertEqual(await read_files(raw), (["extracted"] * 8, [2, 3, 4, 5, 6, 7, 8]))

    async def test_a_document_whose_xml_is_cut_off_is_damaged_and_keeps_its_text(self) -> None:
        raw = attach_files(a=make_open_document("<t:p>mooring</t:p><!-- "))
        self.assertEqual(await read_files(raw), (["damaged"], [2]))

    @long_test
    async def test_skipped_files_are_counted_and_cost_no_other_its_text(self) -> None:
        raw = attach_files(
            a=b"%PDF-1.4 torn",
            b=make_open_document("", manifest="<encryption-data/>"),
            c=make_open_document("<a>" * 2_000),
            d=make_open_document("<t:p>&e;</t:p>", prologue='<!DOCTYPE d [<!ENTITY e "mooring">]>'),
            e=b"\0\1\2",
            f=make_open_document("mooring is in no paragraph"),
            g=b"\x89PNG mooring",
            h=b"mooring\0;12",
        )
        outcomes = ["damaged", "encrypted", "too_large", "damaged", "unsupported", "empty", "extracted"]
        self.assertEqual(await read_files(raw), (outcomes, [9]))

    async def test_a_long_text_leaves_room_for_the_others(self) -> None:
        raw = attach_files(a=b"word " * 1_000 + b"mooring", b=b"mooring")
        self.assertEqual(await read_files(raw, max_text=1_000), (["cut", "extracted"], [3]))

    async def test_files_beyond_the_limits_of_depth_and_number_are_counted(self) -> None:
        raw = attach_files(a=attach_files(b=b"mooring"), c=b"mooring")
        self.assertEqual(await read_files(raw, max_depth=1), (["extracted", "extracted", "too_large"], [3]))
        self.assertEqual(await read_files(raw, max_files=1), (["extracted", "too_many", "too_many"], []))

    async def test_the_syntax_of_an_attached_card_is_stored_but_not_shown(self) -> None:
        card = b"BEGIN:VCARD\r\nFN:Moor\r\n ing\r\nPRODID:Acme\r\nEND:VCARD"
        reader = AttachmentReader(AttachmentsSection(), run_parsing=run_at_once, run_in_thread=maybeDeferred)
        texts = (await reader.read_texts(attach_files(a=card, b=b"quay"), lambda: succeed(None))).texts
        self.assertIn(b"begin:vcard fn:moor ing prodid:acme end:vcard", texts)
        shown = find_matching_parts(texts, ["mooring", "quay"])
        self.assertEqual(list(shown.values()), ["mooring", "quay"])

    def test_a_slow_document_is_ended(self) -> None:
        outcome, _, _ = extract_document(make_open_document("<a/>" * 2_000_000), 0.1, 2**29, 1_000)
        self.assertEqual(outcome.name, "TOO_SLOW")

    def test_a_damaged_page_costs_no_other_its_text(self) -> None:
        outcome, text, _ = extract_document(make_pdf("mooring", pages=(99, 3)), 60, 2**29, 99)
        self.assertEqual((outcome.name, text), ("DAMAGED", "mooring\n"))

    def test_a_pdf_yields_both_spellings_of_divided_words_and_what_is_filled_in(self) -> None:
        filled = "<</Subtype/Widget/V(Ann)>> null <</Subtype/Widget/V/Off>><</Subtype/FreeText/Contents(paid)>>"
        pdf = make_pdf("to Meier-) Tj 0 -9 Td (Schulze now", annotations=filled)
        outcome, text, _ = extract_document(pdf, 60, 2**29, 99)
        self.assertEqual((outcome.name, text), ("EXTRACTED", "to MeierSchulze now\nMeier-Schulze\nAnn\npaid\n"))

    def test_the_arabic_ligature_of_lam_and_alef_in_a_pdf_keeps_its_order(self) -> None:
        glyphs = ["\u0627", "\u0644", "\u0633", "\u0644\u0627", "\u0645"]
        _, text, _ = extract_document(make_pdf("EDCBA", glyphs=glyphs), 60, 2**29, 99)
        self.assertEqual(text.strip(), "".join(glyphs))

    def test_comments_and_footnotes_of_an_open_document_follow_their_paragraph(self) -> None:
        comment = '<annotation xmlns="urn:oasis:names:tc:opendocument:xmlns:office:1.0"><t:p>why</t:p></annotation>'
        content = f"<t:p>moo{comment}ring<t:note><t:p>yearly</t:p></t:note> fee</t:p>{comment}"
        _, text, _ = extract_document(make_open_document(content), 60, 2**29, 99)
        self.assertEqual(text.split(), ["mooring", "fee", "why", "yearly", "why"])

    async def test_headers_notes_and_text_boxes_of_an_rtf_file_are_read_and_divide_no_word(self) -> None:
        raw = attach_files(
            a=rb"{\rtf1{\header mooring}}",
            b=rb"{\rtf1{\footer mooring}}",
            c=rb"{\rtf1{\*\footnote mooring}}",
            d=rb"{\rtf1{\*\annotation mooring}}",
            e=rb"{\rtf1{\shp{\*\shpinst{\shptxt mooring}}}}",
            f=rb"{\rtf1 moo{\*\annotation why}ring}",
            g=rb"{\rtf1{\header moo}{\footer ring}{\*\shpinst{\sn mooring}}}",
        )
        self.assertEqual((await read_files(raw))[1], [2, 3, 4, 5, 6, 7])

    def test_text_below_furigana_is_read_in_its_sentence(self) -> None:
        ruby = "<w:rt><w:r><w:t>やまだ</w:t></w:r></w:rt><w:rubyBase><w:r><w:t>山田</w:t></w:r></w:rubyBase>"
        _, text, _ = extract_document(write_docx(f"</w:t><w:ruby>{ruby}</w:ruby><w:t>様"), 60, 2**29, 99)
        self.assertIn("says 山田様", text)

    def test_a_long_document_is_cut(self) -> None:
        outcome, text, _ = extract_document(make_open_document("<t:p>word</t:p>" * 9), 60, 2**29, 7)
        self.assertEqual((outcome.name, text), ("CUT", "word\nwo"))

    def test_an_archive_that_expands_beyond_the_memory_is_refused_unread(self) -> None:
        with self.assertRaisesRegex(FileSkipped, "too_large"):
            next(load_reader(make_open_document(" " * 2_000), 1_000, 0)())

    def test_a_process_that_fails_before_it_is_confined_is_no_fault_of_the_file(self) -> None:
        self.patch(process, "__name__", "sora.extraction.missing")
        self.assertRaises(ExtractionUnavailable, extract_document, make_pdf("a"), 60, 2**29, 7)

    async def test_files_get_less_time_after_three_slow_ones(self) -> None:
        times: list[float] = []

        def time_out(data: bytes, seconds: float, *_: int) -> tuple[ExtractionOutcome, str, list[bytes]]:
            times.append(seconds)
            return ExtractionOutcome.TOO_SLOW, "", []

        self.patch(attachment_reader, "extract_document", time_out)
        await read_files(attach_files(**dict.fromkeys("abcd", b"%PDF-")), max_time=10.0)
        self.assertEqual(times, [10, 10, 10, 1])

    async def test_files_get_less_time_after_others_that_were_nearly_too_slow(self) -> None:
        times: list[float] = []

        def finish(data: bytes, seconds: float, *_: int) -> tuple[ExtractionOutcome, str, list[bytes]]:
            times.append(seconds)
            return ExtractionOutcome.EXTRACTED, "mooring", []

        self.patch(attachment_reader, "extract_document", finish)
        self.patch(attachment_reader, "read_children_time", lambda: 9.0 * len(times))
        await read_files(attach_files(**dict.fromkeys("abcde", b"%PDF-")), max_time=10.0)
        self.assertEqual(times, [10, 10, 10, 10, 1])

    async def test_a_fault_of_a_parser_costs_no_other_file_its_text(self) -> None:
        for error, outcome in ((IndexError(), "damaged"), (TooCostly("slow"), "too_slow")):
            self.patch(attached_files, "read_rtf", Mock(side_effect=error))
            read = await read_files(attach_files(a=b"{\\rtf1}", b=b"mooring"))
            self.assertEqual(read, ([outcome, "extracted"], [3]))

    async def test_a_file_is_not_given_up_while_no_parsing_process_is_free(self) -> None:
        self.patch(attached_files, "read_rtf", Mock(side_effect=Busy("later")))
        with self.assertRaises(Busy):
            await read_files(attach_files(a=b"{\\rtf1}"))

    @long_test
    def test_a_file_as_large_as_the_memory_does_not_stop_extraction(self) -> None:
        self.assertEqual(extract_document(b"%PDF-".ljust(2**27), 60, 2**27, 7)[0].name, "DAMAGED")

    def test_a_process_gets_neither_the_environment_nor_the_descriptors_of_the_server(self) -> None:
        call, probe = subprocess.call, "import os; print('+', *os.environ, *os.listdir('/proc/self/fd'))"
        self.patch(subprocess, "call", lambda _, **options: call([sys.executable, "-I", "-c", probe], **options))
        with open(os.devnull) as file:
            os.set_inheritable(file.fileno(), True)
            _, text, _ = extract_document(b"%PDF-", 60, 2**29, 10_000)
        # Python sets LC_CTYPE itself, and the listing takes a descriptor.
        self.assertEqual(set(text.split()) - {"LC_CTYPE"}, {"MALLOC_ARENA_MAX", "0", "1", "2", "3"})

    def test_threads_that_were_started_earlier_are_confined_too(self) -> None:
        self.assertEqual(subprocess.check_output([sys.executable, "-c", CONFINED_THREAD]), b"PermissionError")

    def test_a_confined_process_reaches_no_file_socket_or_process(self) -> None:
        self.assertEqual(subprocess.check_output([sys.executable, "-c", CONFINED]), b"refused " * 4)

    def test_a_preview_shows_the_words_around_the_matches_in_two_files_within_its_size(self) -> None:
        raw = attach_files(**{"a<b_pdf": b"x", "c" * 200: b"x", "d": b"x"})
        texts = {9: "fee", 2: "the <fee> is due", 3: "far " * 99 + "fee" + " on" * 99, 4: "fee"}
        first, second = (preview := show_file_matches(raw, texts, frozenset(["fee"])) or "").split(" · ")
        self.assertEqual(first, "a&lt;b.pdf: the &lt;<mark>fee</mark>&gt; is due")
        self.assertRegex(second, r"\Ac+…: …(far )+<mark>fee</mark> on")
        self.assertLessEqual(len(preview.encode()), 255)

    @long_test
    async def test_names_and_documents_in_a_zip_file_are_read_also_in_a_nested_one(self) -> None:
        raw = attach_files(
            a=make_zip({"Mooring/photo.png": b"\x89PNG\0"}),
            b=make_zip({"inner.zip": make_zip({"fees.pdf": make_pdf("mooring")})}),
            c=make_zip({"mimetype": b"-", "META-INF/container.xml": b"-", "one.xhtml": b"<html>moo<b>ring"}),
            d=make_zip({"mimetype": b"-", "META-INF/container.xml": b"-", "mooring.css": b"mooring"}),
        )
        self.assertEqual((await read_files(raw))[1], [2, 3, 4])

    async def test_members_of_a_zip_file_count_as_files_and_as_a_level(self) -> None:
        raw = attach_files(a=make_zip({"a": b"anchor", "b": b"mooring"}))
        self.assertEqual(await read_files(raw, max_files=2), (["extracted", "extracted", "too_many"], []))
        self.assertEqual(await read_files(raw, max_depth=1), (["extracted", "too_large", "too_large"], []))

    async def test_zip_files_of_a_message_share_one_limit_for_unpacked_octets(self) -> None:
        self.patch(attachment_reader, "UNPACKED_SHARE", 2**29 // 1_000)
        raw = attach_files(a=make_zip({"a": b"a" * 600}), b=make_zip({"b": b"b" * 600, "c": b"mooring"}))
        self.assertEqual(await read_files(raw), (["extracted", "too_large", "extracted", "extracted"], [3]))

    def test_an_encrypted_or_damaged_member_costs_no_other_its_text(self) -> None:
        data = make_zip({"first": b"secret", "second": b"mooring"})
        entry = data.index(b"PK\1\2")
        # The flags, the checksum and the unpacked size of the first member.
        for offset, value, outcome in ((8, 1, "ENCRYPTED"), (16, 0, "DAMAGED"), (24, 2, "DAMAGED")):
            changed = data[: entry + offset] + bytes([value]) + data[entry + offset + 1 :]
            read = extract_document(changed, 60, 2**29, 99, 99)
            self.assertEqual(read, (ExtractionOutcome[outcome], "first\nsecond", [b"mooring"]))

    def test_file_with_the_most_terms_is_shown_first(self) -> None:
        texts = encode_attachment_texts({2: "anchor", 3: "anchor mooring"})
        self.assertEqual(list(find_matching_parts(texts, ["anchor", "mooring"])), [3, 2])

    def test_a_damaged_lzma_member_costs_no_other_its_text(self) -> None:
        with zipfile.ZipFile(file := io.BytesIO(), "w", zipfile.ZIP_LZMA) as archive:
            archive.writestr("first", "secret")
            archive.writestr("second", "mooring")
        data = bytearray(file.getvalue())
        # The first octet of the properties of the compression.
        data[data.index(b"first") + len("first") + 4] = 0xFF
        read = extract_document(bytes(data), 60, 2**29, 99, 99)
        self.assertEqual(read, (ExtractionOutcome.DAMAGED, "first\nsecond", [b"mooring"]))

    def test_names_of_streams_are_recognised_in_capitals(self) -> None:
        data = bytes.fromhex("d0cf11e0a1b11ae1") + "ENCRYPTEDPACKAGE\0".encode("utf-16-le")
        with self.assertRaisesRegex(FileSkipped, "encrypted"):
            next(load_reader(data, 1_000, 0)())

    def test_the_code_page_of_a_table_without_a_charset_is_guessed(self) -> None:
        tables = {
            "cp1251": "Наименование;Количество\nДоговор аренды помещения;12\nСчёт на оплату услуг;3\n",
            "cp932": "品名,数量,単価\n見積書の作成について,1,500\n東京都の倉庫,2,800\n",
            "cp1252": "Größe;Maße;Straße\nMüller;créé;ação\n",
        }
        for codec, table in tables.items():
            self.assertEqual(attached_files.read_file(table.encode(codec), "text/csv", None, False, 999), (table, []))
