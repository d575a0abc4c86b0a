"""The storage interface for the links of accounts with OpenID providers, and for domains without main passwords."""

from enum import StrEnum
from typing import TYPE_CHECKING, Protocol

from sora.core.ids import AccountId
from sora.core.toolkit.value import value

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred


class LinkPurpose(StrEnum):
    """The kind of sign-in that has made a link. Each kind may have another provider."""

    SINGLE_SIGN_ON = "single sign-on"
    BEARER_TOKEN = "bearer token"  # noqa: S105  the name of a method


@value
class ProviderLink:
    """A user of an OpenID provider (OpenID Connect Core 5.7)."""

    purpose: LinkPurpose
    issuer: str
    subject: str

    def contradicts(self, other: ProviderLink) -> bool:
        """Return whether one account cannot have both links: two users of a provider, two providers for a purpose."""
        return self.subject != other.subject if self.issuer == other.issuer else self.purpose is other.purpose


class SingleSignOnStore(Protocol):
    """What operators decide about single sign-on. Sign-ins read and make links through `SignInStore`."""

    def list_links(self, account: AccountId) -> Deferred[tuple[ProviderLink, ...]]:
        """Return the links of an account."""

    def release_links(
        self, *, account: AccountId | None = None, domain: str | None = None, issuer: str | None = None
    ) -> Deferred[int]:
        """Remove the links that meet all given conditions, and end the sign-ins of their accounts.

        Returns the number of these accounts. `domain` is that of the primary address.
        """

    def is_passwordless(self, domain: str) -> Deferred[bool]:
        """Return whether main passwords are turned off in a domain."""

    def set_passwordless(self, domain: str, *, is_passwordless: bool) -> Deferred[None]:
        """Turn main passwords off or on for the accounts with a primary address in a domain. Their sign-ins end."""
