"""Finds the accounts to which the addresses of an envelope belong."""

from collections.abc import Sequence
from typing import Final

from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from sora.core.addressing import address as addresses
from sora.core.errors import (
    AccountMoved,
    AddressInvalid,
    AddressPassesOn,
    NoSuchAccount,
    SoraError,
    Temporary,
)
from sora.mail.filing_decision import (
    DeliveryTarget,
)
from sora.storage.interfaces.accounts import AddressLookup, RecipientRow, describe_undecided_address

log = Logger()

REFUSED_LEAVER_TEXT: Final = "this address no longer takes mail"
_AWAITED_TEXT: Final = "the account of this address has not been restored yet, try again later"


async def resolve_recipients(accounts: AddressLookup, written: Sequence[str]) -> list[DeliveryTarget | SoraError]:
    """Find the recipients of several addresses in one query; the results have the order of `written`.

    An unknown address belongs to the domain's catch-all account, if there is one. `NoSuchAccount` and
    `AddressInvalid` are final, all other errors temporary.
    """
    parsed: list[addresses.MailAddress | SoraError] = [_parse_address(text) for text in written]
    rows: dict[str, RecipientRow] = {}
    uncached_addresses: dict[str, None] = {}
    for recipient in parsed:
        if isinstance(recipient, addresses.MailAddress):
            cached = accounts.find_cached_recipient(recipient.account_candidates[0])
            if cached is None:
                uncached_addresses.update(dict.fromkeys(recipient.account_candidates))
            else:
                rows[recipient.account_candidates[0]] = cached
    try:
        rows |= await accounts.find_recipients(list(uncached_addresses)) if uncached_addresses else {}
        if uncached_addresses and not rows:
            await accounts.require_accounts()
    except CancelledError:
        raise
    except SoraError as error:
        failure = error if error.temporary else Temporary("recipients cannot be looked up now")
        return [recipient if isinstance(recipient, SoraError) else failure for recipient in parsed]
    except Exception:  # noqa: BLE001  the boundary: a bug must not bounce mail
        log.failure("looking up recipients failed", event="lookup-broke")
        failure = Temporary("internal error")
        return [recipient if isinstance(recipient, SoraError) else failure for recipient in parsed]
    return [_match_recipient(text, recipient, rows) for text, recipient in zip(written, parsed, strict=True)]


def _parse_address(text: str) -> addresses.MailAddress | SoraError:
    try:
        return addresses.parse_recipient(text)
    except AddressInvalid as error:
        return error


def _match_recipient(
    written: str, parsed: addresses.MailAddress | SoraError, found: dict[str, RecipientRow]
) -> DeliveryTarget | SoraError:
    if isinstance(parsed, SoraError):
        return parsed
    for name in parsed.account_candidates:
        if name in found:
            if found[name].is_elsewhere:
                return AccountMoved("another server may have this recipient, try again later")
            if found[name].is_given_up:
                is_awaited = not found[name].account
                return AddressPassesOn(_AWAITED_TEXT if is_awaited else describe_undecided_address(name))
            if found[name].refuses_mail:
                return NoSuchAccount(REFUSED_LEAVER_TEXT)
            return DeliveryTarget(written, parsed.full_address, parsed.detail, found[name])
    return NoSuchAccount("no such user here")
