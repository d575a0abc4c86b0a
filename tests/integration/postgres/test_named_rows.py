"""The classes by which wide rows are read have the columns that PostgreSQL reports."""

import pkgutil
from contextlib import closing
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any

from sora.storage import postgres
from sora.storage.postgres.accounts.lookup_rows import LOGIN_LOOKUP
from sora.storage.postgres.cells import directory
from sora.storage.postgres.connection.statement import NamedRowStatement
from sora.storage.postgres.mail import deliveries
from tests.integration.database import DatabaseTests, server


def list_statements(module: ModuleType) -> list[NamedRowStatement[Any]]:
    """Return a module's statements with named rows, also those of its lookups by address."""
    values = [getattr(value, "for_one", value) for value in vars(module).values()]
    return [value for value in values if isinstance(value, NamedRowStatement)]


class NamedRowTests(DatabaseTests):
    def assert_columns_match(self, statements: list[NamedRowStatement[Any]], set_up: str = "") -> None:
        self.assertNotEqual(statements, [])
        with closing(server().connect(self.settings.name)) as connection, connection.cursor() as cursor:
            cursor.execute(f"BEGIN; {set_up}")
            for statement in statements:
                # A statement that writes cannot be a subquery. It finds no rows here.
                text = statement.text if " SET " in statement.text else f"SELECT * FROM ({statement.text}) AS q LIMIT 0"  # noqa: S608
                cursor.execute(text, dict.fromkeys(statement.names))
                self.assertEqual(tuple(column.name for column in cursor.description), statement.row._fields)

    def test_row_classes_of_the_store_have_the_columns_of_their_statements(self) -> None:
        modules = [
            import_module(found.name) for found in pkgutil.walk_packages(postgres.__path__, f"{postgres.__name__}.")
        ]
        statements = [
            statement for module in modules if module is not directory for statement in list_statements(module)
        ]
        self.assertIn(LOGIN_LOOKUP.for_one, statements)
        self.assert_columns_match([*statements, deliveries._make_trace_statement("true")])

    def test_row_classes_of_the_cell_directory_have_the_columns_of_their_statements(self) -> None:
        deltas = [path.read_text() for path in sorted(Path(directory.__file__).parent.glob("deltas/*.sql"))]
        set_up = ";\n".join(["CREATE SCHEMA cells", "SET LOCAL search_path = cells", *deltas])
        self.assert_columns_match(list_statements(directory), set_up)
