"""Outlook's autodiscover in plain XML ("POX") for IMAP, POP3 and SMTP: requests and responses ([MS-OXDSCLI])."""

from enum import Enum
from typing import Final
from xml.etree.ElementTree import Element, SubElement, indent, tostring
from xml.parsers import expat

import attrs

from sora.core.network.mail_service import IMAP, POP3, SUBMISSION, MailService
from sora.protocols.autoconfig.offer import AutoconfigOffer

_SCHEMAS: Final = "http://schemas.microsoft.com/exchange/autodiscover/"
RESPONSE_SCHEMA: Final = f"{_SCHEMAS}outlook/responseschema/2006a"
"""The schema of the responses; programs that request another schema look for Exchange."""
_PROTOCOL_NAMES: Final = {IMAP: "IMAP", POP3: "POP3", SUBMISSION: "SMTP"}
_KEPT_ELEMENTS: Final = frozenset({"EMailAddress", "AcceptableResponseSchema"})


class AutodiscoverError(Enum):
    """The reason why a request gets no settings: code and text ([MS-OXDSCLI], ErrorCode)."""

    INVALID = (600, "Invalid Request")
    OTHER_KIND = (601, "Provider is not available")


@attrs.frozen
class AutodiscoverRequest:
    """An autodiscover request."""

    address: str
    schema: str
    """The schema that the program accepts for the response; empty if the request names none."""


def parse_request(body: bytes) -> AutodiscoverRequest:
    """Parse the body of a request. Raises `ValueError`.

    Only the text of two elements is kept. A document type is refused, since it could define entities.
    """
    texts: dict[str, str] = {}
    inside: list[str] = []
    parser = expat.ParserCreate(namespace_separator=" ")

    def start(name: str, _: dict[str, str]) -> None:
        inside.append(name.rpartition(" ")[2])

    def end(_: str) -> None:
        inside.pop()

    def text(data: str) -> None:
        if inside and inside[-1] in _KEPT_ELEMENTS:
            texts[inside[-1]] = texts.get(inside[-1], "") + data

    def doctype(*_: object) -> None:
        raise ValueError("declares a document type")

    parser.StartElementHandler = start
    parser.EndElementHandler = end
    parser.CharacterDataHandler = text
    parser.StartDoctypeDeclHandler = doctype
    try:
        parser.Parse(body, True)
    except expat.ExpatError as error:
        raise ValueError(f"is not XML: {error}") from None
    address = texts.get("EMailAddress", "").strip()
    if not address:
        raise ValueError("names no EMailAddress")
    return AutodiscoverRequest(address, texts.get("AcceptableResponseSchema", "").strip())


def make_document(offer: AutoconfigOffer, address: str) -> bytes:
    """Return the response with the settings for an address."""
    root, response = _make_envelope({"xmlns": RESPONSE_SCHEMA})
    account = SubElement(response, "Account")
    SubElement(account, "AccountType").text = "email"
    SubElement(account, "Action").text = "settings"
    for service in offer.find_services(IMAP, POP3, SUBMISSION):
        _add_settings(SubElement(account, "Protocol"), service, address)
    return _format_xml(root)


def _add_settings(protocol: Element, service: MailService, address: str) -> None:
    settings = {
        "Type": _PROTOCOL_NAMES[service.protocol],
        "Server": service.host,
        "Port": str(service.port),
        "DomainRequired": "off",
        "LoginName": address,
        # The default is on: Outlook would then send passwords by Windows mechanisms.
        "SPA": "off",
        "SSL": "on",
        "Encryption": "SSL" if service.tls else "TLS",
        "AuthRequired": "on",
    }
    if service.protocol == SUBMISSION:
        settings |= {"UsePOPAuth": "on", "SMTPLast": "off"}
    for name, value in settings.items():
        SubElement(protocol, name).text = value


def make_error(failure: AutodiscoverError, time: str) -> bytes:
    """Return a response without settings; `time` is the time of day."""
    root, response = _make_envelope({})
    error = SubElement(response, "Error", Time=time, Id="0")
    code, message = failure.value
    SubElement(error, "ErrorCode").text = str(code)
    SubElement(error, "Message").text = message
    SubElement(error, "DebugData")
    return _format_xml(root)


def _make_envelope(attributes: dict[str, str]) -> tuple[Element, Element]:
    root = Element("Autodiscover", xmlns=f"{_SCHEMAS}responseschema/2006")
    return root, SubElement(root, "Response", attributes)


def _format_xml(root: Element) -> bytes:
    indent(root)
    written: bytes = tostring(root, "utf-8", xml_declaration=True)
    return written + b"\n"
