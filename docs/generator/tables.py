"""Makes `docs/reference/tables.md` from the catalog of a new database, in the PostgreSQL of the tests."""

from contextlib import closing
from typing import Final

from docs.generator.markdown import make_table
from tests.integration.database import TEMPLATE, server

_HEAD: Final = """# Database tables

The tables in PostgreSQL. In `psql`, `\\d+ TABLE`
shows all columns, with their types and comments. Tables [can change with any version](compatibility.md).

`make docs` writes this page from the schema.
"""
_TABLES: Final = """
SELECT format('`%s`', relname), coalesce(replace(obj_description(c.oid, 'pg_class'), '<', '\\<'), ''),
       (SELECT coalesce(string_agg(format('`%s`', attname), ', ' ORDER BY attnum), '')
          FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (i.indkey))
  FROM pg_class AS c LEFT JOIN pg_index AS i ON i.indrelid = c.oid AND i.indisprimary
 WHERE relnamespace = current_schema()::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition ORDER BY relname
"""


def make_tables_page() -> str:
    """Return the page."""
    with closing(server().connect(TEMPLATE)) as connection, connection.cursor() as cursor:
        cursor.execute(_TABLES)
        return "\n".join([_HEAD, *make_table(("table", "has", "primary key"), cursor.fetchall()), ""])


PAGES: Final = {"docs/reference/tables.md": make_tables_page}
"""The function that makes the text of each page."""
