"""The file `config-v1.1.xml` of Thunderbird, which K-9, Evolution, KMail and others read as well.

Its format: https://wiki.mozilla.org/Thunderbird:Autoconfiguration:ConfigFileFormat, draft-ietf-mailmaint-autoconfig.
"""

from typing import Final
from urllib.parse import urlsplit
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from sora.core.network.mail_service import IMAP, JMAP, POP3, SUBMISSION, MailService
from sora.protocols.autoconfig.offer import AutoconfigOffer, OAuthClient

SHORT_NAME_MAX: Final = 20
"""Maximum characters of a short name."""


def make_document(offer: AutoconfigOffer, domain: str) -> bytes:
    """Return the configuration file for the addresses of a domain."""
    root = Element("clientConfig", version="1.1")
    provider = SubElement(root, "emailProvider", id=domain)
    name = offer.display_name or domain
    SubElement(provider, "domain").text = domain
    SubElement(provider, "displayName").text = name
    if len(name) <= SHORT_NAME_MAX:
        SubElement(provider, "displayShortName").text = name
    for service in offer.find_services(IMAP, POP3):
        _add_server(SubElement(provider, "incomingServer", type=service.protocol), service, offer.oauth)
    for service in offer.find_services(JMAP):
        server = SubElement(provider, "incomingServer", type=service.protocol)
        SubElement(server, "url").text = service.jmap_session_url
        _add_server(server, service, offer.oauth)
    for service in offer.find_services(SUBMISSION):
        _add_server(SubElement(provider, "outgoingServer", type="smtp"), service, offer.oauth)
    if offer.documentation is not None:
        page = SubElement(provider, "documentation", url=offer.documentation)
        SubElement(page, "descr", lang="en").text = "How to set up mail programs"
    if offer.oauth is not None:
        _add_oauth_client(SubElement(root, "oAuth2"), offer.oauth)
    indent(root)
    written: bytes = tostring(root, "utf-8", xml_declaration=True)
    return written + b"\n"


def _add_server(server: Element, service: MailService, oauth: OAuthClient | None) -> None:
    SubElement(server, "hostname").text = service.host
    SubElement(server, "port").text = str(service.port)
    SubElement(server, "socketType").text = "SSL" if service.tls else "STARTTLS"
    SubElement(server, "authentication").text = "password-cleartext"
    if oauth is not None:
        # OAuth2 comes second, as the format recommends: Thunderbird uses tokens only with providers that it knows.
        SubElement(server, "authentication").text = "OAuth2"
    SubElement(server, "username").text = "%EMAILADDRESS%"


def _add_oauth_client(parent: Element, oauth: OAuthClient) -> None:
    SubElement(parent, "authURL").text = oauth.auth_url
    SubElement(parent, "tokenURL").text = oauth.token_url
    SubElement(parent, "issuer").text = urlsplit(oauth.issuer).hostname
    SubElement(parent, "scope").text = oauth.scope
    SubElement(parent, "clientID").text = oauth.client_id
