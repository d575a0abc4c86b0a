"""SQL functions from `functions/*.sql`, which are applied to the database when they change.

Each function has a unique name. The table `schema_functions` records the applied functions, so that a start applies
only changed ones. A function that was removed from the files stays in the database as long as a running program may
call it.
"""

import hashlib
import re
from collections.abc import Iterable, Sequence
from functools import cache
from importlib import resources
from itertools import zip_longest
from typing import Any, Final

from sora.core.toolkit.value import value
from sora.storage.postgres.connection.own_schema import OWN_SCHEMA

_BEGIN: Final = re.compile(r"^CREATE (?:OR REPLACE )?FUNCTION (\w+)", re.MULTILINE)
_DECLARED: Final = re.compile(r"\sLANGUAGE\s")
_COMMENTS: Final = re.compile(r"(?:--[^\n]*|\s)*")
_FIRST_RELEASE: Final = 14
"""The newest delta of the first release, which did not have the table `schema_functions`."""
_REMOVED: Final = frozenset(
    (
        *("arrivals_from", "bears", "bury", "came_before", "commons_account", "commons_of", "entomb"),
        *("expunge_messages", "forget_seen", "grants_for", "insert_bodies", "insert_messages", "keywords_changed"),
        *("keywords_spelled", "lock_mailboxes_of", "mailbox_now", "messages_as", "named_as", "parents_of"),
        *("places_of", "quota_admits_mailboxes", "quota_room", "quotas_over", "refuse", "runs_of", "seen_as"),
        *("thousandths", "transfer_messages", "transfer_messages_as", "visible_to", "modseqs_secured", "claim_uploads"),
    )
)
"""Functions of the first release that this program does not have, or not under this name."""

CREATE: Final = """
CREATE TABLE IF NOT EXISTS schema_functions (
    name         text COLLATE "C" PRIMARY KEY,
    declaration  text NOT NULL,
    digest       text NOT NULL,
    version      integer NOT NULL
);
COMMENT ON TABLE schema_functions IS 'A function that was applied, and the newest delta that a program with it knew.'
"""
APPLIED: Final = "SELECT name, declaration, digest, version FROM schema_functions"
EXISTING: Final = f"SELECT proname::text FROM pg_proc WHERE pronamespace = {OWN_SCHEMA}"  # noqa: S608  a constant
RECORD: Final = """
WITH gone AS (DELETE FROM schema_functions WHERE name = ANY (%(gone)s))
INSERT INTO schema_functions (name, declaration, digest, version)
SELECT u.*, %(version)s FROM unnest(%(names)s::text[], %(declarations)s::text[], %(digests)s::text[]) AS u
    ON CONFLICT (name) DO UPDATE
   SET declaration = excluded.declaration, digest = excluded.digest, version = excluded.version
"""


@value
class SqlFunction:
    """An SQL function as a file defines it."""

    name: str
    declaration: str
    """The function's parameters and result. If they change, the old function must be dropped first."""
    sql: str

    @property
    def digest(self) -> str:
        """The hash of the function's text."""
        return hashlib.blake2s(self.sql.encode(), digest_size=16).hexdigest()


@value
class AppliedFunction:
    """The record of a function in the database."""

    declaration: str
    digest: str
    version: int


def parse_functions(sql: str) -> list[SqlFunction]:
    """Return the functions that an SQL text defines, each with the statements up to the next function."""
    begins = list(_BEGIN.finditer(sql))
    functions = []
    for match, after in zip_longest(begins, begins[1:]):
        text = _strip_final_comments(sql[match.start() : after.start() if after else len(sql)])
        declared = _DECLARED.search(text)
        if declared is None:
            raise ValueError(f"{match.group(1)} names no language")
        declaration = " ".join(text[match.end() - match.start() : declared.start()].split())
        functions.append(SqlFunction(match.group(1), declaration, text))
    return functions


def _strip_final_comments(text: str) -> str:
    """Return a text without the comment lines at its end, which belong to the next function."""
    lines = text.split("\n")
    while lines[-1].startswith("--") or not lines[-1].strip():
        lines.pop()
    return "\n".join(lines).rstrip()


@cache
def load_functions() -> Sequence[SqlFunction]:
    """Return the program's functions."""
    functions: dict[str, SqlFunction] = {}
    for file in resources.files("sora.storage.postgres.schema.functions").iterdir():
        if not file.name.endswith(".sql"):
            continue
        sql = file.read_text("utf-8")
        comments = _COMMENTS.match(sql)
        if comments is None or _BEGIN.match(sql, comments.end()) is None:
            raise ValueError(f"{file.name} does not begin with a function")
        for function in parse_functions(sql):
            if function.name in functions:
                raise ValueError(f"{file.name} defines {function.name} once more")
            functions[function.name] = function
    return [functions[name] for name in sorted(functions)]


def read_applied(
    wanted: Iterable[SqlFunction], rows: Iterable[Sequence[Any]], present: Iterable[Sequence[Any]]
) -> dict[str, AppliedFunction]:
    """Return the functions in a database, from the rows of `APPLIED` and `EXISTING`.

    A function without a record is from the first release. Its declaration is assumed to be that in `wanted`.
    """
    names = {name for (name,) in present}
    first = {function.name: function.declaration for function in wanted} | dict.fromkeys(_REMOVED, "")
    unrecorded = {name: AppliedFunction(text, "", _FIRST_RELEASE) for name, text in first.items() if name in names}
    return unrecorded | {
        name: AppliedFunction(declaration, digest, version) for name, declaration, digest, version in rows
    }


def make_update(
    wanted: Sequence[SqlFunction], had: dict[str, AppliedFunction], *, version: int, needed: int
) -> tuple[str, dict[str, Any]] | None:
    """Return the SQL that updates the functions, and the parameters of `RECORD`; None if they are up to date.

    `version` is the program's newest delta, `needed` the newest delta that a program must know to use the database.
    """
    names = {function.name for function in wanted}
    # Programs that call these functions are too old to use the database.
    obsolete_names = [name for name, function in had.items() if name not in names and function.version < needed]
    changed = [
        function for function in wanted if function.name not in had or had[function.name].digest != function.digest
    ]
    if not obsolete_names and not changed and all(had[function.name].version == version for function in wanted):
        return None
    redeclared = [
        function.name
        for function in changed
        if function.name in had and had[function.name].declaration != function.declaration
    ]
    sql = [
        # Functions call each other and are not sorted by dependency.
        "SET LOCAL check_function_bodies = off;",
        *[f"DROP FUNCTION IF EXISTS {name};" for name in obsolete_names + redeclared],
        *[function.sql for function in changed],
    ]
    return "\n".join(sql), {
        "gone": obsolete_names,
        "names": [function.name for function in wanted],
        "declarations": [function.declaration for function in wanted],
        "digests": [function.digest for function in wanted],
        "version": version,
    }
