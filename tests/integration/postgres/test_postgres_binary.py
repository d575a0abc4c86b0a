"""Statements whose parameters travel in binary: the same rows and errors as by text, and connections that die."""

import psycopg2
from twisted.internet.defer import CancelledError, gatherResults

from sora.aio import start
from sora.core.errors import CommitUnknown
from sora.storage.postgres.connection.adapter import Rows
from sora.storage.postgres.connection.binary import (
    BinaryStatement,
    OctetStatement,
    make_octet_array,
    make_text_array,
)
from tests.integration.database import DatabaseTests
from tests.support.long import long_test

ECHO = BinaryStatement(
    "SELECT u.n::text, encode(u.o, 'hex'), u.t, u.o IS NULL FROM unnest(%(octets)s::bytea[], %(texts)s::text[])"
    " WITH ORDINALITY AS u (o, t, n)"
)
COUNT = BinaryStatement(
    "SELECT count(*)::text, coalesce(sum(length(o)), 0)::text FROM unnest(%(octets)s::bytea[]) AS u (o)"
)
DIVIDE = BinaryStatement("SELECT (1 / %(number)s::integer)::text")
LEAVE = BinaryStatement("SELECT pg_terminate_backend(pg_backend_pid()) WHERE %(number)s::integer = 1")
BACK = OctetStatement(
    "SELECT o, int4send(n::integer), NULL::bytea FROM unnest(%(octets)s::bytea[]) WITH ORDINALITY AS u (o, n)"
)
WAIT = BinaryStatement("SELECT pg_sleep(%(seconds)s::float8)::text")


class BinaryTests(DatabaseTests):
    """One pool of one connection, so that what is prepared stays prepared."""

    pool_max = 1

    async def fetch_as_text_and_binary(self, statement: BinaryStatement, **parameters: object) -> list[Rows]:
        """Run a statement twice and return both results: first with text parameters, then with binary ones."""
        database = self.store.database
        return [await database.fetch(statement, parameters) for _ in range(2)]

    async def test_binary_and_text_parameters_reach_postgresql_unchanged(self) -> None:
        every = bytes(range(256))
        words = ["", "a'b\"c\\d{e},f", "ü\n\t€", None, "NULL"]
        sent = {"octets": make_octet_array([every, b"", None, b"'\\", b"\0"]), "texts": make_text_array(words)}
        text, binary = await self.fetch_as_text_and_binary(ECHO, **sent)
        self.assertEqual([row[2] for row in binary], words)
        self.assertEqual([row[1] for row in binary], [every.hex(), "", None, "275c", "00"])
        self.assertEqual([row[:3] for row in text], [row[:3] for row in binary])

    async def test_arrays_reach_postgresql_unchanged_whether_standard_conforming_strings_is_on_or_off(self) -> None:
        words = ["\\'); SELECT 1; --", "\\", '"', "{a,b}", "%(texts)s", "$do$", " NULL ", "NULL", None, "Grüße 😀"]
        octets = [None if word is None else word.encode() + b"\0\xff" for word in words]
        expected = [(None if one is None else one.hex(), word) for one, word in zip(octets, words, strict=True)]
        sent = {"octets": make_octet_array(octets), "texts": make_text_array(words)}
        for setting in ("off", "on"):
            await self.store.database.fetch(f"SET standard_conforming_strings = {setting}")
            rows = await self.store.database.fetch(ECHO.text, sent)
            self.assertEqual([row[1:3] for row in rows], expected, setting)

    async def test_bytea_results_are_returned_unchanged(self) -> None:
        every = [bytes(range(256)) * 5_000, b"", b"\0", b"a\0"]
        expected = [(one, n.to_bytes(4, "big"), None) for n, one in enumerate(every, 1)]
        for rows in await self.fetch_as_text_and_binary(BACK, octets=make_octet_array(every)):
            self.assertEqual([(bytes(one), bytes(n), none) for one, n, none in rows], expected)
        text, binary = await self.fetch_as_text_and_binary(COUNT, octets=make_octet_array([b"x"]))
        self.assertEqual((text, binary), ([("1", "1")], [("1", "1")]))

    async def test_sql_text_arrays_are_cleaned_of_nul_and_lone_surrogates(self) -> None:
        _, binary = await self.fetch_as_text_and_binary(
            ECHO, octets=make_octet_array([b""]), texts=make_text_array(["a\0b\ud800"])
        )
        self.assertEqual(binary[0][2], "ab?")

    async def test_prepared_statement_does_not_keep_the_parameter_values_of_its_first_call(self) -> None:
        await self.fetch_as_text_and_binary(COUNT, octets=make_octet_array([b"x" * 1_000]))
        kept = "SELECT length(statement) < 300 FROM pg_prepared_statements WHERE name = %(name)s"
        self.assertEqual(await self.store.database.fetch(kept, {"name": COUNT.name}), [(True,)])

    async def test_empty_array_is_accepted_as_an_sql_parameter(self) -> None:
        text, binary = await self.fetch_as_text_and_binary(COUNT, octets=make_octet_array([]))
        self.assertEqual((text, binary), ([("0", "0")], [("0", "0")]))

    @long_test
    async def test_sql_parameter_larger_than_the_socket_buffer_is_sent_completely(self) -> None:
        text, binary = await self.fetch_as_text_and_binary(COUNT, octets=make_octet_array([b"x" * 1_000_000] * 8))
        self.assertEqual((text, binary), ([("8", "8000000")], [("8", "8000000")]))

    async def test_database_connection_stays_usable_after_a_query_with_binary_parameters_fails(self) -> None:
        await self.fetch_as_text_and_binary(DIVIDE, number="1")
        with self.assertRaises(psycopg2.errors.DivisionByZero) as raised:
            await self.store.database.fetch(DIVIDE, {"number": "0"})
        self.assertEqual(raised.exception.pgcode, "22012")
        self.assertEqual(await self.store.database.fetch(DIVIDE, {"number": "1"}), [("1",)])
        self.assertEqual(await self.store.database.fetch("SELECT 1"), [(1,)])
        self.assertEqual(self.store.pool.counters.lost, 0)

    # Covers D1 of docs/develop/test-cases.md.
    async def test_database_write_has_an_unknown_outcome_if_postgresql_exits_before_replying(self) -> None:
        await self.fetch_as_text_and_binary(LEAVE, number="0")
        with self.assertRaises(CommitUnknown):
            await self.store.database.change(LEAVE, {"number": "1"})
        self.assertEqual(await self.store.database.fetch("SELECT 1"), [(1,)])

    async def test_query_with_binary_parameters_still_works_after_postgresql_drops_prepared_statements(self) -> None:
        await self.fetch_as_text_and_binary(DIVIDE, number="1")
        await self.store.database.fetch("DEALLOCATE ALL")
        self.assertEqual(await self.store.database.fetch(DIVIDE, {"number": "1"}), [("1",)])

    async def test_cancelled_sql_statement_returns_its_connection_to_the_pool(self) -> None:
        await self.fetch_as_text_and_binary(WAIT, seconds="0")
        waits = start(self.store.database.fetch(WAIT, {"seconds": "0.2"}))
        after = start(self.store.database.fetch("SELECT 2"))
        waits.cancel()
        with self.assertRaises(CancelledError):
            await waits
        self.assertEqual(await after, [(2,)])

    async def test_concurrent_sql_statements_on_one_connection_each_get_their_own_result(self) -> None:
        await self.fetch_as_text_and_binary(DIVIDE, number="1")
        rows = await gatherResults([start(self.store.database.fetch(DIVIDE, {"number": n})) for n in ("1", "-1", "2")])
        self.assertEqual(rows, [[("1",)], [("-1",)], [("0",)]])
