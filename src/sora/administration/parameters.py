"""The parameters that many administration operations share."""

from collections.abc import Callable
from typing import Any, Final

import attrs

from sora.core.accounts import account_name
from sora.core.errors import AddressInvalid
from sora.rest.operation import path, query
from sora.rest.value_kinds import AuditRule, ValueRole, integer, make_address_refusal, text, without_length

PAGE_SIZE_DEFAULT: Final = 100
PAGE_SIZE_MAX: Final = 1_000
NOTICE_HEADER: Final = "sora-notice"
"""The header field of an answer that has `AdministrationCaller.notices`, percent-encoded."""


def make_address_parser(reading: Callable[[str], str]) -> Callable[[str], str]:
    """Return a parser for addresses or domains that raises `ValueError` instead of `AddressInvalid`."""

    def parse_address(value: str) -> str:
        try:
            return reading(value)
        except AddressInvalid as error:
            raise make_address_refusal(value, error) from None

    return parse_address


_LABEL: Final = "[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?"
_DOMAIN: Final = rf"{_LABEL}(\.{_LABEL})*"
"""A domain name as the DNS allows it. The parsers also accept others."""
_ATOM: Final = r"""[^\u0000-\u0020\u007f-\u00a0\u2028\u2029()<>@,;:\\".\[\]+*$]+"""
_LOCAL: Final = rf"{_ATOM}(\.{_ATOM})*"
ADDRESS_PATTERN: Final = f"^{_LOCAL}@{_DOMAIN}$"
ADDRESS: Final = without_length(
    text(
        3,
        600,
        check=make_address_parser(account_name.parse_listed_name),
        pattern=ADDRESS_PATTERN,
        examples=["ann@example.org"],
        role=ValueRole.ACCOUNT,
        audit=AuditRule.VALUE,
    )
)
"""An address of an existing account."""
NEW_ADDRESS: Final = without_length(
    text(
        3,
        512,
        check=make_address_parser(account_name.parse_new_address),
        pattern=rf"^({_LOCAL}|\*)@({_LABEL}\.)*[A-Za-z]([A-Za-z0-9-]{{0,61}}[A-Za-z0-9])?$",
        examples=["ann@example.org", "*@example.org"],
        role=ValueRole.IN_DOMAIN,
        audit=AuditRule.VALUE,
    )
)
DOMAIN: Final = without_length(
    text(
        1,
        255,
        check=make_address_parser(account_name.normalize_domain),
        anyOf=[{"pattern": f"^{_DOMAIN}$"}, {"format": "idn-hostname"}],
        examples=["example.org"],
        role=ValueRole.DOMAIN,
        audit=AuditRule.VALUE,
    )
)
PAGE_SIZE: Final = integer(1, PAGE_SIZE_MAX)


def _check_person_name(name: str) -> str:
    if any(character < " " or character == "\x7f" for character in name):
        raise ValueError("contains a control character")
    return name.strip()


PERSON_NAME: Final = text(
    0, 200, check=_check_person_name, pattern=r"^[^\u0000-\u001f\u007f]*$", audit=AuditRule.NAME_ONLY
)


def page_size() -> Any:
    """Declare the query parameter `limit`."""
    return query(PAGE_SIZE, "The maximum number of entries.", PAGE_SIZE_DEFAULT)


@attrs.frozen
class OneAccount:
    """The command of operations on an account."""

    email: str = path(ADDRESS, "Any address of the account.")
