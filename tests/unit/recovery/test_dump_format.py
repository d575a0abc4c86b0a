"""Tests of the dump parser: it reads only rows and sequences, however the input is split."""

from twisted.trial import unittest

from sora.recovery.backup.dump_format import DumpedRows, DumpedSequence, DumpParser, format_rows_start, format_sequence

DUMP = rb"""\restrict abc
CREATE SCHEMA public;
\! touch /tmp/x
COPY public.texts (id, "text") FROM stdin;
1	SELECT pg_catalog.setval('a', 1, true);
2	a\tb\\.
3	\N
\.
COPY public.empty (id) FROM stdin;
\.
COPY public.texts (id) FROM PROGRAM 'id';
SELECT pg_catalog.setval('public.ids', 7, false);
"""


class DumpParserTests(unittest.SynchronousTestCase):
    def test_pg_dump_output_is_parsed_into_table_rows_and_sequence_values(self) -> None:
        lines = DUMP.splitlines(keepends=True)
        for size in (1, 2, 3, 99):
            parser, found = DumpParser(), list[object]()
            for start in range(0, len(lines), size):
                for part in parser.parse_chunk(b"".join(lines[start : start + size])):
                    found += part.read_values("text") if isinstance(part, DumpedRows) else [part]
            rows = [["SELECT pg_catalog.setval('a', 1, true);"], ["a\tb\\."], [None]]
            self.assertEqual(found, [*rows, DumpedSequence("ids", 7, is_called=False)])

    def test_rows_and_sequences_are_read_back_unchanged_from_a_database_dump(self) -> None:
        sequence, columns = DumpedSequence("Ids", 9, is_called=True), ("a, b", 'c"')
        text = format_rows_start("T.1", columns) + b"1\t2\n\\.\n" + format_sequence(sequence)
        self.assertEqual(list(DumpParser().parse_chunk(text)), [DumpedRows("T.1", columns, b"1\t2\n"), sequence])
