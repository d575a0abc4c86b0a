"""Verifies the certificates of the servers that sora asks by HTTPS or SMTP.

A certificate is valid only for the hosts among its alternative names. If it has none, its common name counts (RFC 6125
6.4.4), unless the operator trusts this very certificate.
"""

import weakref
from typing import Any, Final

from cryptography import x509
from OpenSSL import SSL
from OpenSSL.crypto import X509
from service_identity import CertificateError, VerificationError
from service_identity.cryptography import verify_certificate_hostname, verify_certificate_ip_address
from twisted.internet.abstract import isIPAddress, isIPv6Address
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator
from twisted.internet.ssl import Certificate, optionsForClientTLS, trustRootFromCertificates
from twisted.python.failure import Failure
from zope.interface import implementer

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
            if is_trusted and depth == 0:
                try:
                    _check_name(certificate.to_cryptography(), self._host, is_pinned=not has_authority)
                except VerificationError as error:
                    protocol.failVerification(Failure(error))  # type: ignore[no-untyped-call]
                    return False
            return bool(is_trusted)

        connection: SSL.Connection = self._creator.clientConnectionForTLS(tlsProtocol)
        connection.set_verify(SSL.VERIFY_PEER, verify)
        return connection


def _check_name(certificate: x509.Certificate, host: str, *, is_pinned: bool) -> None:
    """Raise `VerificationError` if a trusted certificate is for another host.

    `is_pinned`: the certificate itself is among the trusted ones, and no authority vouches for it.
    """
    is_address = isIPAddress(host) or isIPv6Address(host)
    try:
        (verify_certificate_ip_address if is_address else verify_certificate_hostname)(certificate, host)
    except (CertificateError, ValueError):
        # The library judges no certificate without alternative names, or with one such as `*.local` or `urn:a:b`.
        # Private authorities issue those.
        hosts = _list_hosts(certificate)
        if is_pinned and not hosts:
            return
        wanted = {host.lower()} if is_address else {host.lower(), "*." + host.lower().partition(".")[2]}
        if wanted.isdisjoint(hosts or _list_common_names(certificate)):
            raise VerificationError(errors=[]) from None


def _list_hosts(certificate: x509.Certificate) -> list[str]:
    """Return the hosts among the alternative names, in lower case."""
    return [
        str(name.value).lower()
        for extension in certificate.extensions
        if isinstance(extension.value, x509.SubjectAlternativeName)
        for name in extension.value
        if isinstance(name, x509.DNSName | x509.IPAddress)
    ]


def _list_common_names(certificate: x509.Certificate) -> list[str]:
    return [str(name.value).lower() for name in certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)]
