"""Services that mail programs connect to, such as `imaps://imap.example.org`."""

import re
from typing import Final

import attrs

from sora.core.addressing.address import normalize_domain_name
from sora.core.errors import AddressInvalid

IMAP: Final = "imap"
POP3: Final = "pop3"
SUBMISSION: Final = "submission"
SIEVE: Final = "sieve"
JMAP: Final = "jmap"

MAIL_SERVICES: Final = {
    "imaps": (IMAP, 993, True),
    "imap": (IMAP, 143, False),
    "pop3s": (POP3, 995, True),
    "pop3": (POP3, 110, False),
    "submissions": (SUBMISSION, 465, True),
    "submission": (SUBMISSION, 587, False),
    "sieve": (SIEVE, 4190, False),
    "jmap": (JMAP, 443, True),
}
"""Protocol, default port, and whether the connection begins with TLS (RFC 6186, 8314, 5804 and 8620)."""
_URL = re.compile(r"([a-z0-9]+)://([^/:@?#\s]+)(?::([0-9]{1,5}))?/?\Z")


@attrs.frozen
class MailService:
    """A service on a host and a port. Services without TLS from the start use STARTTLS."""

    name: str
    """A key of `MAIL_SERVICES`."""
    host: str
    port: int

    @property
    def protocol(self) -> str:
        """The protocol's name, lower-cased."""
        return MAIL_SERVICES[self.name][0]

    @property
    def tls(self) -> bool:
        """Whether the connection begins with TLS."""
        return MAIL_SERVICES[self.name][2]

    @property
    def jmap_session_url(self) -> str:
        """Where a JMAP client begins (RFC 8620 2.2)."""
        port = "" if self.port == MAIL_SERVICES[JMAP][1] else f":{self.port}"
        return f"https://{self.host}{port}/.well-known/jmap"

    def __str__(self) -> str:
        return f"{self.name}://{self.host}" + ("" if self.port == MAIL_SERVICES[self.name][1] else f":{self.port}")


def parse_service(text: str) -> MailService:
    """Parse a URL such as `imaps://imap.example.org`, with or without a port.

    Raises `ValueError`. Its message continues a sentence that begins with the setting's name.
    """
    match = _URL.match(text)
    if match is None or match[1] not in MAIL_SERVICES or (match[3] is not None and not 0 < int(match[3]) < 65_536):
        raise ValueError(
            f'must be a service such as "imaps://imap.example.org" or "submission://smtp.example.org:587"; '
            f"there are {', '.join(MAIL_SERVICES)}"
        )
    try:
        host = normalize_domain_name(match[2])
    except AddressInvalid as error:
        raise ValueError(f"names no host: {error}") from None
    return MailService(match[1], host, MAIL_SERVICES[match[1]][1] if match[3] is None else int(match[3]))
