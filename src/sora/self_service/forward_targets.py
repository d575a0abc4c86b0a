"""The targets of a forward, as both HTTP APIs accept them."""

from typing import Final

from sora.core.addressing.address import ADDRESS_MAX
from sora.core.errors import AddressInvalid
from sora.core.limits import FORWARD_TARGETS_CEILING
from sora.mail.delivery.forwards import parse_target
from sora.rest.value_kinds import AuditRule, list_of, make_address_refusal, text


def _check_target(value: str) -> str:
    try:
        return parse_target(value)
    except AddressInvalid as error:
        raise make_address_refusal(value, error) from None


FORWARD_TARGETS: Final = list_of(
    text(3, ADDRESS_MAX, check=_check_target, format="idn-email", examples=["ann@example.org"], audit=AuditRule.VALUE),
    FORWARD_TARGETS_CEILING,
)
