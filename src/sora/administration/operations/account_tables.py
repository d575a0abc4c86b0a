"""The operation that reads a table of accounts for the admin page, as `sora-admin accounts import` reads it."""

from functools import partial
from http import HTTPStatus
from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller
from sora.auth.account_table import AccountTableRow, read_account_table
from sora.auth.passwd_file import SkippedPasswdLine
from sora.rest.operation import OperationList, body
from sora.rest.problem import RequestProblem
from sora.rest.value_kinds import text

OPERATIONS = OperationList()
TABLE_LENGTH_MAX: Final = 50_000
"""Characters of a table."""


@attrs.frozen
class ParseAccountTable:
    table: str = body(text(1, TABLE_LENGTH_MAX), "The text of a CSV file, as for `sora-admin accounts import`.")


@attrs.frozen
class ParsedAccountTable:
    """The accounts of a table, and the lines and columns that were not understood."""

    accounts: tuple[AccountTableRow, ...]
    skipped: tuple[SkippedPasswdLine, ...]
    ignored_columns: tuple[str, ...]


@OPERATIONS.add("POST", "/account-tables", changes=False, secret=True, body_max=4 * TABLE_LENGTH_MAX, is_routed=False)
async def parse_account_table(caller: AdministrationCaller, command: ParseAccountTable) -> ParsedAccountTable:
    """Return the accounts that a CSV table describes, without creating them."""
    read_table = partial(read_account_table, encoding="utf-8", domain=caller.key.domain)
    try:
        table = await caller.services.run_in_thread(read_table, command.table.encode())
    except ValueError as error:
        raise RequestProblem(HTTPStatus.UNPROCESSABLE_ENTITY, f"the file {error}") from None
    return ParsedAccountTable(
        tuple(row for row in table.rows if isinstance(row, AccountTableRow)),
        tuple(row for row in table.rows if isinstance(row, SkippedPasswdLine)),
        table.ignored,
    )
