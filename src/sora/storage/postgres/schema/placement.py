"""Finds tables of sora that lie outside the schema which its sessions use, and words the commands that correct that."""

# ruff: noqa: S608  the pieces are constants

from collections.abc import Callable
from typing import Final

from sora.core.errors import ConfigurationInvalid
from sora.storage.postgres.connection.adapter import DatabaseConnection
from sora.storage.postgres.connection.own_schema import OWN_SCHEMA

_HAS_TABLES: Final = "SELECT to_regclass('schema_functions') IS NOT NULL"
# Other roles may have installations of their own in the database.
_UNREACHED: Final = """
SELECT relnamespace::regnamespace::text,
       format('ALTER ROLE %I IN DATABASE %I SET search_path = %s', current_user, current_database(),
              relnamespace::regnamespace)
  FROM pg_class WHERE relname = 'schema_functions' AND relkind = 'r' AND pg_get_userbyid(relowner) = current_user
 ORDER BY oid DESC LIMIT 1
"""
# Partitions and the sequences of columns need no move of their own.
_STRAYS: Final = f"""
SELECT relname::text, relkind IN ('r', 'p'), relnamespace::regnamespace::text,
       format('ALTER TABLE %s.%I SET SCHEMA %I', relnamespace::regnamespace, relname, current_schema())
  FROM pg_class AS c
 WHERE relkind IN ('r', 'p', 'v', 'S') AND NOT relispartition AND relpersistence <> 't' AND oid >= 16384
   AND relowner = (SELECT relowner FROM pg_class WHERE oid = to_regclass('schema_functions'))
   AND relnamespace NOT IN (SELECT relnamespace FROM pg_class WHERE relname = 'schema_functions')
   AND NOT EXISTS (SELECT FROM pg_class WHERE relname = c.relname AND relnamespace = {OWN_SCHEMA})
 ORDER BY 1
"""
# A trigger keeps the function that it was made with, and upgrades replace only the functions of sora's schema.
_STRAY_TRIGGERS: Final = f"""
SELECT DISTINCT CASE WHEN EXISTS (SELECT FROM pg_proc WHERE proname = p.proname AND pronamespace = {OWN_SCHEMA})
           THEN overlay(replace(pg_get_triggerdef(t.oid), 'FUNCTION ' || p.pronamespace::regnamespace || '.',
                                format('FUNCTION %%I.', current_schema())) PLACING ' OR REPLACE' FROM 7 FOR 0)
           ELSE format('ALTER FUNCTION %%s.%%I() SET SCHEMA %%I', p.pronamespace::regnamespace, proname,
                       current_schema()) END
  FROM pg_trigger AS t JOIN pg_proc AS p ON p.oid = tgfoid JOIN pg_class AS c ON c.oid = tgrelid
 WHERE NOT tgisinternal AND tgparentid = 0 AND p.pronamespace::regnamespace::text = ANY (%(schemas)s)
   AND (c.relnamespace = {OWN_SCHEMA} OR relname = ANY (%(names)s::name[]))
   AND (proname::text IN (SELECT name FROM schema_functions) OR starts_with(tgname, 'journal_'))
 ORDER BY 1
"""


async def check_placement(connection: DatabaseConnection, list_names: Callable[[int], set[str]]) -> None:
    """Raise `ConfigurationInvalid` for misplaced tables. `list_names` returns the relations of a schema version."""
    ((has_tables,),) = await connection.query(_HAS_TABLES)
    if complaint := await (_describe_split(connection, list_names) if has_tables else _describe_unreached(connection)):
        raise ConfigurationInvalid([f"database: {complaint}"])


async def _describe_unreached(connection: DatabaseConnection) -> str | None:
    for schema, command in await connection.query(_UNREACHED):
        return (
            f"sora's tables are in the schema {schema}, which is not in the search path: run `{command}`."
            f" If they are only an old copy, run `ALTER TABLE {schema}.schema_functions RENAME TO former_functions`"
        )
    return None


async def _describe_split(connection: DatabaseConnection, list_names: Callable[[int], set[str]]) -> str | None:
    if not (candidates := await connection.query(_STRAYS)):
        return None
    # Few starts get here.
    from sora.storage.postgres.schema.journal_tables import LEFT_OUT, RECORDED

    ((version,),) = await connection.query("SELECT coalesce(max(version), 0) FROM schema_version")
    names, tables = list_names(version), RECORDED | LEFT_OUT
    strays = {
        name: (schema, command)
        for name, is_table, schema, command in candidates
        if name in names and (name in tables or not is_table)
    }
    if not strays:
        return None
    schemas = sorted({schema for schema, _ in strays.values()})
    triggers = await connection.query(_STRAY_TRIGGERS, {"schemas": schemas, "names": list(strays)})
    # The triggers come first, because their statements name the tables where they are now.
    commands = "; ".join([*(command for (command,) in triggers), *(command for _, command in strays.values())])
    return (
        f"some of sora's tables are in the schema {' and '.join(schemas)}, apart from the others, so backups and the"
        f" journal would lack them: stop all nodes, and run `{commands}`"
    )
