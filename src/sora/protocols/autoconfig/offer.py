"""The settings that mail programs get: services, provider and OAuth client."""

import attrs

from sora.core.network.mail_service import MailService


@attrs.frozen(kw_only=True)
class OAuthClient:
    """A public OAuth client for mail programs, at the provider whose tokens the servers accept."""

    issuer: str
    """The URL of the provider."""
    client_id: str
    scope: str
    auth_url: str
    token_url: str


@attrs.frozen(kw_only=True)
class AutoconfigOffer:
    """The settings for mail programs.

    They are the same for all addresses, so they do not reveal which addresses exist.
    """

    services: tuple[MailService, ...]
    """All services; for each protocol the preferred one comes first."""
    display_name: str | None = None
    """The provider's name; None: the domain is shown."""
    documentation: str | None = None
    """The URL of a help page for users."""
    oauth: OAuthClient | None = None
    webmail: str | None = None
    """The URL of the webmail."""

    def find_services(self, *protocols: str) -> list[MailService]:
        """Return the services of the given protocols, in the order of the protocols."""
        return [service for protocol in protocols for service in self.services if service.protocol == protocol]
