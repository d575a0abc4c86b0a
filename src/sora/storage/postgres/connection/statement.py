"""SQL statements with named parameters, which connections prepare at the first use."""

# ruff: noqa: S608  the pieces are constants of this folder

import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise, starmap
from typing import Any, Final

from sora.core.mailbox.uidset import find_runs

_PARAMETER: Final = re.compile(r"%\((\w+)\)s|%%")
_CALL: Final = re.compile(r"\s*SELECT [^()]* FROM (\w+)\(")
_WORDS: Final = re.compile(r"(?s)\b(INSERT|UPDATE|DELETE|SELECT)\b(?:.*?\b(?:INTO|FROM))? +(?:ONLY +)?([a-z_]\w*)")
"""Matches the verb and the first table of a statement."""

Parameters = Mapping[str, Any]


class SqlStatement:
    """A constant SQL text with parameters as `%(name)s`, which each connection prepares at its first use.

    Values must be passed as parameters. Statements whose text varies must be passed as `str` instead.
    """

    __slots__ = ("execute", "is_impatient", "name", "names", "operation", "plain", "preparation", "prepare", "text")
    # text: the original text; names: its parameters in order; prepare: prepares and executes it in one round trip;
    # preparation: only prepares it; execute: executes it once prepared; operation: its name in metrics

    def __init__(self, text: str, *, plain: SqlStatement | None = None, is_impatient: bool = False) -> None:
        """`plain` is the same query without its side effects, for a read-only database.

        `is_impatient`: it gives up a lock early, and its caller then asks again. That counts as no lock timeout.
        """
        self.is_impatient = is_impatient
        self.text = text
        self.plain = plain
        names: list[str] = []

        def numbered(match: re.Match[str]) -> str:
            name = match.group(1)
            if name is None:
                return "%%"
            if name not in names:
                names.append(name)
            return f"${names.index(name) + 1}"

        body = _PARAMETER.sub(numbered, text)
        self.names = tuple(names)
        self.operation = describe_operation(text)
        self.name = "sora_" + hashlib.blake2s(text.encode(), digest_size=8).hexdigest()
        values = ", ".join(f"%({name})s" for name in names)
        self.execute = f"EXECUTE {self.name}({values})" if names else f"EXECUTE {self.name}"
        # PostgreSQL keeps the whole text that contains a PREPARE, and copies it for each execution. Without DO, that
        # text would include the values of the first execution, such as a message.
        self.preparation = f"DO $do$BEGIN EXECUTE $text$PREPARE {self.name} AS {body}$text$; END$do$"
        self.prepare = f"{self.preparation}; {self.execute}"


class NamedRowStatement[Row: tuple[Any, ...]](SqlStatement):
    """A statement whose wide rows are read by name.

    `row` is a NamedTuple with a field for each column. A test compares the fields with the names in PostgreSQL.
    """

    __slots__ = ("row",)

    def __init__(self, text: str, *, row: type[Row]) -> None:
        super().__init__(text)
        self.row = row

    def name_rows(self, rows: Iterable[tuple[Any, ...]]) -> list[Row]:
        """Return the statement's rows with names for their columns."""
        return list(starmap(self.row, rows))


def describe_operation(text: str) -> str:
    """Return the name of a statement in metrics: the SQL function that it calls, or its verb and table."""
    called = _CALL.match(text)
    if called is not None:
        return called[1]
    plain = _WORDS.search(text)
    return "other" if plain is None else f"{plain[1]}_{plain[2]}".lower()


def quote_identifier(name: str) -> str:
    """Return a name as a quoted identifier, for SQL that is written without a connection."""
    return '"' + name.replace('"', '""') + '"'


def format_integers(values: Iterable[int | None]) -> str:
    """Return integers as an array literal, which is faster than a list of parameters."""
    return "{" + ",".join(["NULL" if value is None else str(value) for value in values]) + "}"


def format_runs(uids: Sequence[int]) -> str:
    """Return UIDs as an array literal with the first and last UID of each run. Duplicates are removed."""
    if len(uids) == 1:
        return f"{{{uids[0]},{uids[0]}}}"
    runs = find_runs(uids)
    if any(low <= before for (_, before), (low, _) in pairwise(runs)):
        runs = find_runs(sorted(set(uids)))
    return "{" + ",".join([f"{low},{high}" for low, high in runs]) + "}"


def join_statements(statements: Sequence[tuple[str, Parameters]]) -> tuple[str, dict[str, Any]]:
    """Return statements and their parameters as one text, which PostgreSQL runs in one transaction."""
    texts, joined = [], dict[str, Any]()
    for number, (text, params) in enumerate(statements):
        texts.append(re.sub(r"%\((\w+)\)s", rf"%(\1_{number})s", text))
        joined |= {f"{name}_{number}": value for name, value in params.items()}
    return "; ".join(texts), joined


def make_call_statement(name: str, parameters: Sequence[str]) -> SqlStatement:
    """Return the statement that calls an SQL function with the named parameters."""
    return SqlStatement(f"SELECT * FROM {name}({', '.join(f'%({p})s' for p in parameters)})")
