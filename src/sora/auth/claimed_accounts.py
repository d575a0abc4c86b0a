"""Finds the account that a token or a certificate opens.

Both name an address, which may change hands. So the first token links the account with its issuer and subject, and
from then on only that user's tokens open it.
"""

from collections.abc import Callable

import attrs
from twisted.logger import Logger

from sora.auth.claims import SignInClaim, parse_exact_address
from sora.auth.password_verifier import DirectoryPasswords
from sora.auth.sign_in_reception import SignInRefused
from sora.auth.tokens import TokenIdentity
from sora.core.errors import AddressPassesOn
from sora.core.ids import AccountId
from sora.storage.interfaces.accounts import LoginAccount, SignInStore
from sora.storage.interfaces.single_sign_on import ProviderLink


@attrs.define
class ClaimedAccounts:
    """The rules for claims. Methods raise the errors of the store and of the user directory."""

    log = Logger()

    accounts: SignInStore
    directory: DirectoryPasswords | None
    forget: Callable[[AccountId], None]
    """Drops an account from the cache behind `accounts`."""
    accept_alias_claims: bool

    async def find_for_certificate(
        self, name: str, typed: SignInClaim, evidence: bytes
    ) -> LoginAccount | SignInRefused:
        """Return the account of a name in a certificate. `typed` is the name that the client has sent, if any."""
        login = await self._find_named_account(name, typed, "certificate")
        if isinstance(login, SignInRefused):
            return login
        return await self._find_address_refusal(login, name, evidence, is_linked=False) or login

    async def find_for_token(
        self, bearer: TokenIdentity, typed: SignInClaim, evidence: bytes
    ) -> LoginAccount | SignInRefused:
        """Return the account of a verified token, and link it with the token's user if that is the first one."""
        login, link = await self._find_named_account(bearer.name, typed, "token"), bearer.link
        if isinstance(login, SignInRefused):
            return login
        for present in login.provider_links:
            if present.contradicts(link):
                return SignInRefused(_describe_contradiction(login.address, present, link))
        if bearer.issued_before <= login.sign_ins_ended_at:
            return SignInRefused(f"the token was issued before the sign-ins of {login.address} were ended")
        is_linked = any(present.issuer == link.issuer for present in login.provider_links)
        refusal = await self._find_address_refusal(login, bearer.name, evidence, is_linked=is_linked)
        if refusal is not None:
            return refusal
        if link.subject and link not in login.provider_links:
            has_link = await self.accounts.link_provider(login, link, bearer.issued_before)
            self.forget(login.account)
            if not has_link:
                return SignInRefused(
                    f"the token names {login.address}, but its user {link.subject!r} is linked with another account, "
                    "or was when the token was issued: see `sora-admin providers release`"
                )
            self.log.info(
                "{address} is linked with the user {subject!r} of {issuer}",
                event="provider-linked",
                address=login.address,
                subject=link.subject,
                issuer=link.issuer,
            )
        return login

    async def _find_named_account(self, name: str, typed: SignInClaim, what: str) -> LoginAccount | SignInRefused:
        address = parse_exact_address(name)
        if address is None:
            return SignInRefused(f"the {what} is for an unknown name: {name[:200]!r} is not the address of an account")
        login = await self.accounts.find_login_account(address)
        if login is None:
            return SignInRefused(f"the {what} is for an unknown name: {address}")
        if typed.address and typed.address != address:
            # The issuer may know the user by another address of the same account.
            other = await self.accounts.find_login_account(typed.address) if typed.is_possible else None
            if other is None or (other.account, other.permanent_id) != (login.account, login.permanent_id):
                return SignInRefused(f"the {what} is for another account")
        if not login.state.rules.signs_in:
            return SignInRefused(f"the account {login.state.rules.description}")
        return SignInRefused(f"the {what} names the list {address}") if login.is_list else login

    async def _find_address_refusal(
        self, login: LoginAccount, name: str, evidence: bytes, *, is_linked: bool
    ) -> SignInRefused | None:
        """Return why an address of an account does not stand for its owner; None if it does."""
        if login.is_unreviewed and not is_linked:
            raise AddressPassesOn(
                "the database may have been restored, so an address is not yet trusted to name the right account"
            )
        address, accepts_alias = parse_exact_address(name) or "", is_linked or self.accept_alias_claims
        is_doubtful = not accepts_alias and address != login.address
        alias_text = f"{address} is only an alias of {login.address}, and auth.accept_alias_claims is off"
        if self.directory is None:
            return SignInRefused(alias_text) if is_doubtful else None
        if await self.directory.confirm_address(login, address, evidence, accepts_alias=accepts_alias):
            return None
        text = f"in the user directory, {address} is not the address of the account's owner"
        return SignInRefused(f"{text}; {alias_text}" if is_doubtful else text)


def _describe_contradiction(address: str, present: ProviderLink, new: ProviderLink) -> str:
    command = f"`sora-admin providers release --email {address}`"
    if present.issuer != new.issuer:
        return f"{address} is linked with the provider {present.issuer}: after a change of providers, run {command}"
    text = (
        f"{address} is linked with the user {present.subject!r} of the provider, and the token is for {new.subject!r}"
    )
    advice = f"if that is its owner now, run {command}"
    if present.purpose is not new.purpose or not new.subject:
        return f"{text}: {advice}; if both are one person, set subject_claim to a claim that all their tokens share"
    return f"{text}: {advice}"
