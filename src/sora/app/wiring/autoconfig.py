"""Derives from the configuration which settings mail clients get when they set themselves up."""

import re
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from sora.app.hostname import find_hostname
from sora.config.location import find_dkim_record_file
from sora.config.model import Configuration
from sora.config.servers import AUTOCONFIG, USER_API, ServerSection
from sora.core.network.listening import TcpAddress
from sora.core.network.mail_service import IMAP, JMAP, MAIL_SERVICES, POP3, SIEVE, MailService
from sora.protocols.autoconfig.offer import AutoconfigOffer, OAuthClient

if TYPE_CHECKING:
    # `sora-admin dns` needs none of these, and importing them would take most of its time.
    from twisted.internet.defer import Deferred

    from sora.aio import Reactor
    from sora.servers.http.autoconfig import AutoconfigResponder

_PROTOCOLS_BY_TYPE: Final = {"imap": IMAP, "pop3": POP3, "managesieve": SIEVE}
"""Service names by server type. The name is that of the service with STARTTLS; with TLS from the start, an `s` follows.
"""
_TXT_RECORD: Final = re.compile(r'[^\s;]+ +\d+ IN TXT ".*"')


def _list_running_services(configuration: Configuration) -> Iterator[MailService]:
    """Yield the mail services of this server."""
    for type, protocol in _PROTOCOLS_BY_TYPE.items():
        for server in configuration.list_reachable_servers(type):
            name = f"{protocol}s" if server.tls else protocol
            # DNS defines no service with TLS from the start for ManageSieve.
            if name in MAIL_SERVICES and isinstance(server.listen_address, TcpAddress):
                yield MailService(name, find_hostname(configuration, server), server.listen_address.port)
    yield from _list_running_jmap(configuration)


def _list_running_jmap(configuration: Configuration) -> Iterator[MailService]:
    for server in configuration.list_reachable_servers(USER_API):
        # Without `allowed_hosts`, only programs on this host may connect.
        if server.allowed_hosts and isinstance(server.listen_address, TcpAddress):
            yield MailService(JMAP, find_hostname(configuration, server), server.listen_address.port)


def find_jmap_session(configuration: Configuration) -> str:
    """Return the URL at which clients on other hosts begin with JMAP; empty if they cannot."""
    named = (service for service in configuration.autoconfig.services if service.protocol == JMAP)
    service = next(named, None) or next(_list_running_jmap(configuration), None)
    return "" if service is None else service.jmap_session_url


def _find_webmail(configuration: Configuration) -> str | None:
    """Return the URL of the webmail; None unless it is sure to share its address with JMAP."""
    has_webmail = {bool(server.webmail) for server in configuration.list_started_servers(USER_API)} == {True}
    session = find_jmap_session(configuration)
    return session.removesuffix(".well-known/jmap") if has_webmail and session else None


def make_offer(configuration: Configuration) -> AutoconfigOffer:
    """Return the services and texts that mail clients are offered."""
    section, oauth = configuration.autoconfig, configuration.oauth
    named = {service.protocol for service in section.services}
    running = [service for service in _list_running_services(configuration) if service.protocol not in named]
    client = None
    if section.oauth_client_id and oauth.issuer and section.oauth_auth_url and section.oauth_token_url:
        scopes = dict.fromkeys([*section.oauth_scope.split(), *(oauth.scope or "").split()])
        client = OAuthClient(
            issuer=oauth.issuer,
            client_id=section.oauth_client_id,
            scope=" ".join(scopes),
            auth_url=section.oauth_auth_url,
            token_url=section.oauth_token_url,
        )
    return AutoconfigOffer(
        services=(*section.services, *running),
        display_name=section.display_name,
        documentation=section.documentation,
        oauth=client,
        webmail=_find_webmail(configuration),
    )


def find_autoconfig_host(configuration: Configuration) -> str | None:
    """Return the host that mail clients ask for settings; None if no server answers them."""
    for server in configuration.list_started_servers(AUTOCONFIG):
        return find_hostname(configuration, server)
    return None


def read_dkim_records(domain: str) -> list[str]:
    """Return the DKIM record that quickstart has left for a domain, as lines of a zone file; none without a key."""
    try:
        lines = find_dkim_record_file(domain).read_text("ascii", "replace").splitlines()
    except OSError:
        return []
    return [line for line in lines if _TXT_RECORD.fullmatch(line)]


def make_autoconfig(
    configuration: Configuration,
    server: ServerSection,
    has_domain: Callable[[str], Deferred[bool]],
    reactor: Reactor,
) -> AutoconfigResponder:
    """Return the handler for a server of type autoconfig. Raises `ConfigurationInvalid` for a bad certificate."""
    sign = _make_profile_signer(configuration, server)
    from sora.servers.http.autoconfig import AutoconfigResponder

    return AutoconfigResponder(make_offer(configuration), has_domain, sign=sign, clock=reactor)


def _make_profile_signer(configuration: Configuration, server: ServerSection) -> Callable[[bytes], bytes] | None:
    """Return a function that signs profiles with the server's or the common certificate; None without a certificate."""
    from twisted.logger import Logger

    from sora.app.wiring import issued_certificates
    from sora.net.tls import ServerCertificates
    from sora.protocols.autoconfig import apple

    cert_file, key_file, password = server.tls_cert_file, server.tls_key_file, server.tls_key_password
    shared = configuration.tls
    if cert_file is None and configuration.active_letsencrypt is not None:
        cert_file = key_file = issued_certificates.prepare_certificate_files(
            configuration, configuration.active_letsencrypt
        )[0]
    elif cert_file is None and shared.enabled:
        cert_file, key_file, password = shared.cert_file, shared.key_file, shared.key_password
    if cert_file is None or key_file is None:
        return None
    certificates = ServerCertificates(cert_file, key_file, password=password)
    if not apple.can_sign(certificates.pair.key):
        log = Logger()
        log.warn(
            "{file}: profiles for Apple devices are not signed: signing needs an RSA or EC key",
            event="profiles-unsigned",
            file=key_file,
        )
        return None

    def sign(profile: bytes) -> bytes:
        pair = certificates.get_current_pair()
        return apple.sign_profile(profile, pair.chain, pair.key)

    return sign
