"""SQL that tells sora's schema and objects from those of others in the same database."""

# ruff: noqa: S608  the pieces are constants

from typing import Final

OWN_SCHEMA: Final = "quote_ident(current_schema())::regnamespace"
CHOOSE_SCHEMA: Final = f"""
SELECT set_config('search_path', relnamespace::regnamespace || ', ' || current_setting('search_path'), false)
  FROM pg_class WHERE oid = to_regclass('schema_functions') AND relnamespace <> {OWN_SCHEMA};
"""
"""Makes the schema with sora's tables the current one, even if the search path has got another one before it.

Other programs have a table `schema_version` too, so that would not do."""
IS_OWN_RELATION: Final = f"relnamespace = {OWN_SCHEMA} AND pg_has_role(relowner, 'USAGE')"
"""The condition for a row of `pg_class`. What other roles have in the schema is neither read nor changed."""
IS_OWN_SEQUENCE: Final = "schemaname = current_schema() AND pg_has_role(sequenceowner, 'USAGE')"
"""The same for a row of `pg_sequences`."""
