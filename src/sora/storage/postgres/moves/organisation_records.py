"""Passes the record of an organisation between cells. `functions/organisation_moves.sql` has the rules."""

from typing import Final

from sora.storage.postgres.connection.database_client import DatabaseClient

ADOPT_RECORD: Final = "SELECT adopt_organisation(%(organisation)s::text::jsonb)"
FORGET_RECORD: Final = "SELECT forget_organisation(%(domain)s)"
_EXPORT: Final = "SELECT export_organisation(%(domain)s)::text"


async def export_record(database: DatabaseClient, domain: str | None) -> str | None:
    """Return the record of a domain's organisation as JSON; None if there is none."""
    record: str | None = (await database.fetch(_EXPORT, {"domain": domain}))[0][0]
    return record


async def copy_record(source: DatabaseClient, target: DatabaseClient, domain: str) -> None:
    """Give the target the record of a domain's organisation."""
    await target.change(ADOPT_RECORD, {"organisation": await export_record(source, domain)})
