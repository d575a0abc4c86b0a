"""The client behind a trusted proxy, as the proxy describes it."""

from typing import Final

from sora.core.toolkit.value import value


@value(kw_only=True)
class ForwardedOrigin:
    """What a proxy says about its client; empty fields are unknown."""

    address: str = ""
    """The client's IP address."""
    port: int = 0
    host: str = ""
    """The host name of that address."""
    tls: bool = False
    """Whether the client's connection to the proxy uses TLS."""
    ja4: str = ""
    """The JA4 fingerprint of the client's TLS handshake."""
    authority: str = ""
    """The host name that the client asked for."""
    session: str = ""
    """The proxy's id for the connection."""
    login: str = ""
    """The name with which the client signed in to the proxy."""
    helo: str = ""
    """The name that a mail server gave to the proxy in HELO, EHLO or LHLO."""
    proto: str = ""
    """The protocol between client and proxy: SMTP, ESMTP or LMTP."""
    hops: int | None = None
    """How many further proxies the connection may pass; None: no limit was given."""


UNKNOWN_ORIGIN: Final = ForwardedOrigin()
"""No proxy has described the client."""
