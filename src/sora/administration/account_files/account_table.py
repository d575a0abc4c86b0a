"""Reads tables of accounts from CSV files.

Columns with unknown headings are not imported. Ambiguous rows are rejected with a reason.
"""

from collections.abc import Sequence
from typing import Final

import attrs

from sora.administration.account_files import account_cells
from sora.administration.account_files.passwd_file import SkippedPasswdLine, hide_hashes
from sora.core.accounts.account_states import AccountState
from sora.core.errors import AddressInvalid
from sora.core.formats.table_file import (
    BLANKS,
    TableRow,
    decode_table,
    find_columns,
    find_headings,
    read_table_rows,
    reduce_headings,
)
from sora.core.limits import CHOSEN_PASSWORD_MIN

_QUOTA_UNITS: Final = {
    f"{name}{word}{unit}": "" if unit == "bytes" else unit
    for name in ("quota", "storagequota", "storagelimit")
    for word in ("", "in")
    for unit in ("bytes", "kb", "kib", "mb", "mib", "gb", "gib")
}
"""The units of headings such as "Quota (MB)"."""
HEADINGS: Final = {
    "email": (
        *("email", "emailaddress", "mail", "emailadresse", "mailadresse", "primaryemail", "primarysmtpaddress"),
        *("userprincipalname", "account", "user", "username", "login"),
    ),
    "principal": ("userprincipalname",),
    "name": ("displayname", "fullname", "name", "anzeigename"),
    "first_name": ("firstname", "givenname", "vorname"),
    "last_name": ("lastname", "surname", "familyname", "nachname"),
    "password": ("password", "passwd", "pass", "pw", "passwort", "kennwort"),
    "password_hash": ("passwordhash", "hash", "passwordhashed"),
    "hash_function": ("passwordhashfunction",),
    "proxy_addresses": ("proxyaddresses", "emailaddresses"),
    "aliases": ("aliases", "alias", "otheraddresses"),
    "quota": ("quota", "storagequota", "storagelimit", *_QUOTA_UNITS, "storage"),
    "status": ("status", "accountstatus"),
    "new_status": ("newstatus",),
    "active": (
        *("active", "isactive", "enabled", "accountenabled"),
        *("aktiv", "actief", "actif", "activo", "attivo", "ativo", "aktywny"),
    ),
    "blocked": ("blockcredential", "blocked", "suspended", "disabled", "accountdisabled", "locked", "gesperrt"),
    "deleted_at": ("softdeletiontimestamp", "deleteddatetime"),
    **{name: (name,) for name in ("protocolsoff", "allownets", *account_cells.PANEL_SWITCHES)},
}
"""Accepted headings, reduced to lower-case letters and digits.

If several are present, the first in this list counts.
"""
_STATE_FIELDS: Final = ("status", "active", "blocked")
_OWN_HEADINGS: Final = frozenset(("messages", "mailleaves", "notsince", "oldestapppassword"))
"""Each marks the table of `accounts list --csv`. In other tables, `state` is a part of the postal address."""
_SKIPPED_STATES: Final = {"deleted": "the account is deleted", "list": "it is a list, whose members the table lacks"}


@attrs.frozen(kw_only=True)
class AccountTableRow:
    """An account in a row of the table."""

    line: int
    email: str
    password: str | None = attrs.field(default=None, repr=False)
    password_hash: str | None = attrs.field(default=None, repr=False)
    aliases: tuple[str, ...] = ()
    quota: int | None = None
    suspended: bool = False
    name: str | None = None
    state: AccountState | None = None
    """Only sora's own table has it. An account that is not active also counts as `suspended`."""
    protocols_off: tuple[str, ...] = ()


@attrs.frozen
class AccountTable:
    """The content of a table."""

    rows: tuple[AccountTableRow | SkippedPasswdLine, ...]
    ignored: tuple[str, ...]
    """The headings of ignored columns."""
    has_own_switches: bool = False
    """Whether the switches for protocols are sora's, and not those of a panel."""

    def find_remaining_way(self, row: AccountTableRow) -> str | None:
        """Return what a row's account can do here, although its panel has forbidden it."""
        if self.has_own_switches or row.suspended or {"smtp", "http"}.intersection(row.protocols_off) != {"smtp"}:
            return None
        return (
            "sending is off for mail programs, but sora's webmail can still send: `--without-protocol http` ends that"
        )


def find_password_warning(row: AccountTableRow) -> str | None:
    """Return a warning if a row's password is shorter than the forms demand. Such a password is still accepted."""
    if row.password and len(row.password) < CHOSEN_PASSWORD_MIN:
        return f"the password has fewer than {CHOSEN_PASSWORD_MIN} characters, and is easy to guess"
    return None


def read_account_table(content: bytes, *, encoding: str | None = None, domain: str | None = None) -> AccountTable:
    """Parse a file. Raises `ValueError` if it has no table of accounts; the text continues the file's name.

    `domain` completes addresses without a domain.
    """
    text = decode_table(content, encoding)
    if (found := find_headings(text, HEADINGS)) is None:
        raise ValueError("has no line of headings with `email` among them, such as: email,password,quota")
    head, body = found[0], read_table_rows(text, *found)
    columns = _find_columns(head, body)
    unknown = (cell.strip(BLANKS) for at, cell in enumerate(head.cells) if at not in columns.values())
    ignored = tuple(map(hide_hashes, filter(None, unknown)))
    seen: dict[str, int] = {}
    rows: list[AccountTableRow | SkippedPasswdLine] = []
    filled = [(row, row.select_cells(columns)) for row in body]
    headings = reduce_headings(head.cells)
    quota_unit = _QUOTA_UNITS.get(headings[columns["quota"]], "") if "quota" in columns else ""
    is_of_mail_server = "maildir" in headings
    expects_hashes = is_of_mail_server or any(
        account_cells.is_named_hash(cells.get("password", "")) for _, cells in filled
    )
    for row, cells in filled:
        name = cells["email"].strip(BLANKS)
        try:
            row.check_width(head)
            account = _parse_row(row.line, cells, domain, expects_hashes=expects_hashes, quota_unit=quota_unit)
            for address in (account.email, *account.aliases):
                if seen.setdefault(address, row.line) != row.line:
                    raise ValueError(f"{address} is already in line {seen[address]}")
            rows.append(account)
        except (ValueError, AddressInvalid) as error:
            rows.append(SkippedPasswdLine(row.line, name[:100], str(error)))
    return AccountTable(tuple(rows), ignored, "protocolsoff" in columns)


def _find_columns(head: TableRow, body: Sequence[TableRow]) -> dict[str, int]:
    """Return the position of each field that the table has. Raises `ValueError`."""
    written, columns = reduce_headings(head.cells), find_columns(head, HEADINGS)
    for field in _STATE_FIELDS:
        if len(present := [name for name in HEADINGS[field] if name in written]) > 1:
            raise ValueError(f"has both {present[0]} and {present[1]}: keep the column that says who may sign in")

    def join_cells(name: str) -> str:
        return "".join(row.select_cells({name: written.index(name)})[name] for row in body) if name in written else ""

    # Other tables have these headings too, with other meanings.
    if "state" in written and not _OWN_HEADINGS.isdisjoint(written):
        columns["state"] = written.index("state")
    # ISPConfig's `access` has no effect there, and is "n" for its older mailboxes.
    if "disableimap" in written and "postfix" in written:
        columns["postfix"] = written.index("postfix")
    if "imap_access" in join_cells("attributes"):
        columns["attributes"] = written.index("attributes")
    if "@" in (addresses := join_cells("emailaddresses")) and ":" not in addresses and "proxyaddresses" not in written:
        del columns["proxy_addresses"]
    # In Exchange, "Alias" is a nickname.
    is_of_exchange = "emailaddresses" in written or "primarysmtpaddress" in written
    if is_of_exchange and "aliases" not in written and "alias" in written and "@" not in join_cells("alias"):
        del columns["aliases"]
    return columns


def _read_state(cells: dict[str, str]) -> AccountState | None:
    """Return the state in sora's own table. Raises `ValueError` unless such an account can be created."""
    if not (word := cells.get("state", "").strip(BLANKS).lower()):
        return None
    if word in _SKIPPED_STATES:
        raise ValueError(_SKIPPED_STATES[word])
    if word not in AccountState:
        raise ValueError(f"its state is {word[:100]!r}, but must be active, suspended, left or team")
    return AccountState(word)


def _parse_row(
    line: int, cells: dict[str, str], domain: str | None, *, expects_hashes: bool, quota_unit: str
) -> AccountTableRow:
    state = _read_state(cells)
    email, *aliases = account_cells.read_addresses(cells, domain)
    password, hash = account_cells.read_secret(cells, expects_hashes=expects_hashes)
    protocols_off = account_cells.read_protocols_off(cells)
    suspended = account_cells.is_disabled(cells) or state not in (None, AccountState.ACTIVE)
    if account_cells.refuses_mail(cells) and not suspended:
        if not {"imap", "pop3"}.issubset(protocols_off):
            raise ValueError("it may be read but gets no new mail, which sora cannot do: allow its mail in this line")
        suspended = True
    return AccountTableRow(
        line=line,
        email=email,
        name=account_cells.read_person_name(cells),
        password=password,
        password_hash=hash,
        aliases=tuple(aliases),
        quota=account_cells.read_quota(cells, quota_unit),
        suspended=suspended,
        state=state,
        protocols_off=protocols_off,
    )
