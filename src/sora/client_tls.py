"""Verifies the certificates of the servers that sora asks by HTTPS or SMTP."""

import weakref
from typing import Any, Final

from OpenSSL import SSL
from OpenSSL.crypto import FILETYPE_ASN1, X509, dump_certificate
from service_identity import VerificationError
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator
from twisted.internet.ssl import Certificate, optionsForClientTLS, trustRootFromCertificates
from twisted.python.failure import Failure
from zope.interface import implementer

from sora.certificate_names import is_valid_for_host

_PEM_END: Final = b"-----END CERTIFICATE-----"


def load_trust_root(pem: bytes | None) -> Any:
    """Return Twisted's trust root for the certificates in a PEM file; None, which means the system's, for None."""
    if pem is None:
        return None
    certificates = [Certificate.loadPEM(block + _PEM_END) for block in pem.split(_PEM_END)[:-1]]
    return trustRootFromCertificates(certificates)  # type: ignore[no-untyped-call]


@implementer(IOpenSSLClientConnectionCreator)
class VerifiedClientTls:
    """Makes TLS connections that accept only a trusted certificate for one host.

    It replaces Twisted's check of the name, which accepts a certificate without subjectAltName for any host.
    """

    def __init__(self, host: str, trust_root: Any) -> None:
        """`trust_root` is a result of `load_trust_root`."""
        self._host = host
        self._creator = optionsForClientTLS(host, trustRoot=trust_root)

    def clientConnectionForTLS(self, tlsProtocol: Any) -> SSL.Connection:  # noqa: N802, N803  Twisted's names
        # The protocol owns the connection, which owns the callback.
        protocol = weakref.proxy(tlsProtocol)
        has_authority = False

        def verify(_: SSL.Connection, certificate: X509, _error: int, depth: int, is_trusted: int) -> bool:
            # OpenSSL asks for each certificate of the chain, from the trusted one down to the server's at depth 0.
            nonlocal has_authority
            has_authority = has_authority or depth > 0
            if not is_trusted or depth > 0:
                return bool(is_trusted)
            if is_valid_for_host(dump_certificate(FILETYPE_ASN1, certificate), self._host, is_pinned=not has_authority):
                return True
            protocol.failVerification(Failure(VerificationError(errors=[])))  # type: ignore[no-untyped-call]
            return False

        connection: SSL.Connection = self._creator.clientConnectionForTLS(tlsProtocol)
        connection.set_verify(SSL.VERIFY_PEER, verify)
        return connection
