"""Reads a host's map of addresses: Postfix's virtual(5), aliases(5), or a panel's table."""

import re
from collections.abc import Iterator, Mapping
from typing import Final

import attrs

from sora.administration.account_files.account_cells import read_switch
from sora.administration.account_files.passwd_file import hide_hashes
from sora.core.accounts.account_name import normalize_domain, parse_new_address
from sora.core.addressing.address import CATCH_ALL
from sora.core.errors import AddressInvalid
from sora.core.formats.table_file import BLANKS, TableRow, decode_table, find_columns, find_headings, read_table_rows
from sora.mail.delivery.forwards import parse_target

_HEADINGS: Final = {
    "name": ("address", "source", "aliasdomain", "email"),
    "targets": ("goto", "destination", "forwarding", "targetdomain", "targets", "target"),
    "active": ("active", "enabled"),
    "internal": ("internal",),
    "may_send": ("senderallowed", "allowsendas"),
    "alias_domain": ("aliasdomain",),
    "forwarding": ("forwarding",),
}
"""Those of PostfixAdmin, mailcow, ISPConfig, iRedMail and Mailu."""
_ALIASES_LINE: Final = re.compile(r'("[^"]*"|[^\s:@/]+)\s*:(.*)')
_VIRTUAL_LINE: Final = re.compile(r"(\S+)(.*)")
_TABLE_ROW: Final = re.compile(r"[^!/,;]+[,;]")
_PATTERN: Final = re.compile(r"\A[!/]|[*%]")
_NO_ADDRESSES: Final = {
    r'(?:\A|[\s,"])\|': "a pipe",
    r"(?i):include:": "an :include: file",
    r'(?:\A|[\s,"])/': "a file",
    r"(?i)@localhost(?![\w-])": "a target at localhost",
    r"(?:\A|[\s,])#": "a comment after its targets, which Postfix takes for addresses",
    r"#[\w-]+\.[\w.-]+@": "PostfixAdmin's address for absence replies",
    r'(?:\A|[\s,"])\$': "a variable",
}
"""What sora cannot deliver to, by the pattern that finds it among an entry's targets."""
_DISPLAY_TEXT: Final = re.compile(r'\([^()]*\)|(?:\A|(?<=,))(?:"[^"]*"|[^,<"@])*<|>')
"""The comments and names around addresses (RFC 822)."""


@attrs.frozen(kw_only=True)
class MapEntry:
    """An address and where its mail goes."""

    line: int
    name: str
    """The address in canonical form, with `*@domain` for `@domain`; as written if it is invalid."""
    targets: tuple[str, ...] = ()
    main_domain: str = ""
    """The other domain of `@domain @other`, which has no `targets`."""
    problem: str = ""
    """Why the entry cannot be imported."""
    is_active: bool = True
    may_send: bool = True
    """False if a panel forbids the targets to send from the address."""
    bare_name: str = ""
    """A name without `@` in virtual(5), which may be the line of a domain itself."""

    @property
    def is_for_domain(self) -> bool:
        """Whether the entry takes all addresses of a domain that have none of their own."""
        return self.name.startswith(f"{CATCH_ALL}@")

    @property
    def names_only_itself(self) -> bool:
        """Whether the entry leaves its mail where it is."""
        return not self.problem and {target.lower() for target in self.targets} == {self.name}


@attrs.frozen
class AddressMap:
    """The content of a file. No two active entries have the same name."""

    entries: tuple[MapEntry, ...]
    is_aliases_file: bool
    ignored: tuple[str, ...] = ()
    """The headings of a table's other columns."""


def read_address_map(content: bytes, *, domain: str | None = None, encoding: str | None = None) -> AddressMap:
    """Parse a file; `domain` completes names without one. Raises `ValueError`, whose text continues the file's name."""
    text, is_aliases_file, ignored = decode_table(content, encoding), False, list[str]()
    found = find_headings(text, _HEADINGS)
    # A comment above a map may look like headings.
    is_table = found is not None and not found[0].cells[0].lstrip().startswith("#")
    if found is not None and is_table and "targets" in (columns := find_columns(found[0], _HEADINGS)):
        entries = [_parse_row(row, found[0], columns, domain) for row in read_table_rows(text, *found)]
        ignored = [cell.strip(BLANKS) for at, cell in enumerate(found[0].cells) if at not in columns.values()]
    else:
        is_table, lines = False, dict(_join_lines(text))
        is_aliases_file = 2 * sum(_ALIASES_LINE.match(line) is not None for line in lines.values()) > len(lines)
        if is_aliases_file and domain is None:
            raise ValueError("has the form of /etc/aliases: name the domain of its addresses with --domain")
        entries = [_parse_line(number, line, domain, is_alias=is_aliases_file) for number, line in lines.items()]
    if not entries:
        raise ValueError("has no entries")
    active: dict[str, MapEntry] = {}
    for entry in (one for one in entries if one.is_active):
        first = active.setdefault(entry.name, entry)
        active[entry.name] = first if first is entry else _merge_entries(first, entry, is_table=is_table)
    inactive = (one for one in entries if not one.is_active)
    return AddressMap((*active.values(), *inactive), is_aliases_file, tuple(filter(None, ignored)))


def _join_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield the logical lines with their numbers. One that begins with white space continues the one before."""
    first, parts = 0, list[str]()
    for number, line in enumerate(text.split("\n"), 1):
        if not line.strip(BLANKS) or line.lstrip().startswith("#"):
            continue
        if parts and not line[0].isspace():
            yield first, "".join(parts)
            parts = []
        first = first if parts else number
        parts.append(line)
    if parts:
        yield first, "".join(parts)


def _parse_line(number: int, line: str, domain: str | None, *, is_alias: bool) -> MapEntry:
    if (parts := (_ALIASES_LINE if is_alias else _VIRTUAL_LINE).match(line)) is None:
        problem = "Postfix ignores a line that begins with a space or, in /etc/aliases, lacks the colon after its name"
        return MapEntry(line=number, name=hide_hashes(line.strip()[:100]), problem=problem)
    if row := _TABLE_ROW.match(parts[1]):
        # Its other cells may have a password.
        problem = "it looks like a row of a table, but the file lacks the headings address and goto"
        return MapEntry(line=number, name=f"{row[0][:100]}…", problem=problem)
    entry = _parse_entry(number, parts[1], parts[2], domain)
    return entry if is_alias or "@" in parts[1] else attrs.evolve(entry, bare_name=parts[1].lower())


def _parse_row(row: TableRow, head: TableRow, columns: Mapping[str, int], domain: str | None) -> MapEntry:
    cells = {field: text.strip(BLANKS) for field, text in row.select_cells(columns).items()}
    mark = "@" * ("alias_domain" in cells)
    # iRedMail writes a catch-all as the mere domain.
    is_domain = "alias_domain" in cells or ("forwarding" in cells and "@" not in cells["name"])
    entry = _parse_entry(row.line, "@" * is_domain + cells["name"], mark + cells["targets"], domain)
    try:
        row.check_width(head)
        if not (cells["targets"] or any("@" in cell for cell in row.cells)):
            return attrs.evolve(entry, is_active=False, problem="this row has no address")
        if cells.get("active") == "":
            raise ValueError("it does not say whether it is active")
        # mailcow's 2 takes mail, but no sign-in.
        if cells.get("active") != "2" and not read_switch(cells, "active"):
            return attrs.evolve(entry, is_active=False, problem="it is not active")
        if read_switch(cells, "internal", default=False):
            raise ValueError("only its own domain may write to it, and in sora anybody could")
        return attrs.evolve(entry, may_send=read_switch(cells, "may_send"))
    except ValueError as error:
        return attrs.evolve(entry, problem=str(error))


def _parse_entry(line: int, written: str, value: str, domain: str | None) -> MapEntry:
    name = hide_hashes(written[:100])
    try:
        if not written or _PATTERN.search(written):
            raise ValueError("it is a pattern" if written else "it has no address")
        name = _complete_address(written, domain).lower()
        name = parse_new_address(name)
        if kind := next((text for pattern, text in _NO_ADDRESSES.items() if re.search(pattern, value)), None):
            raise ValueError(f"it has {kind}")
        if not (words := re.findall(r"[^\s,]+", _DISPLAY_TEXT.sub(" ", value))):
            raise ValueError("it has no targets")
        if words[0].startswith("@"):
            if name.startswith(f"{CATCH_ALL}@") and len(words) == 1:
                return MapEntry(line=line, name=name, main_domain=normalize_domain(words[0][1:]))
            words[0] = name.rpartition("@")[0] + words[0]
        # In aliases(5), a backslash marks a user's own mailbox.
        targets = [parse_target(_complete_address(word.removeprefix("\\"), domain)) for word in words]
        return MapEntry(line=line, name=name, targets=tuple(targets))
    except (ValueError, AddressInvalid) as error:
        return MapEntry(line=line, name=hide_hashes(name[:100]), problem=hide_hashes(str(error)[:300]))


def _complete_address(text: str, domain: str | None) -> str:
    if "@" not in text and domain is None:
        raise ValueError(f"{text[:100]!r} has no domain: add one with --domain")
    text = text[1:-1] if re.fullmatch(r'"[^"]+"', text) else text
    return text if "@" in text else f"{text}@{domain}"


def _merge_entries(first: MapEntry, later: MapEntry, *, is_table: bool) -> MapEntry:
    """Return one entry for two of the same name. Postfix joins the rows of a table, but takes only a file's first."""
    problem = first.problem or (later.problem and f"line {later.line}: {later.problem}")
    if first.main_domain != later.main_domain or not (is_table or set(first.targets) == set(later.targets)):
        problem = problem or f"line {later.line} gives it other targets: keep one of the two"
    targets, may_send = (*first.targets, *later.targets), first.may_send and later.may_send
    return attrs.evolve(first, targets=targets, problem=problem, may_send=may_send)
