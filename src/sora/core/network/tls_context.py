"""Makes the TLS context of every client, so that OpenSSL judges the certificates of all other servers by one rule."""

import os
import ssl
from typing import Final

from sora.core.errors import ConfigurationInvalid
from sora.core.system.file_status import AnyPath

CIPHERS: Final = "DEFAULT:@SECLEVEL=2"
"""OpenSSL's own choice, for listeners too. That of `ssl` depends on Python's build, and can shut old programs out."""
_NAME_MISMATCHES: Final = (62, 64)
"""OpenSSL's codes for a certificate with another host name, and with another IP address."""


def make_client_context(
    *,
    verify: bool = True,
    ca_file: AnyPath | bytes | None = None,
    own_certificate: tuple[AnyPath, AnyPath] | None = None,
) -> ssl.SSLContext:
    """Return a context that checks names, and trusts the system's authorities or else those of a file or of PEM.

    Each certificate in `ca_file` is trusted, also an intermediate. `own_certificate` is a certificate and its key, for
    servers that request one. Raises `ConfigurationInvalid` if a file cannot be used.
    """
    # `ssl.create_default_context` would refuse an authority that has the defaults of `openssl req -x509`.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(CIPHERS)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if not verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif ca_file is None:
        context.load_default_certs()
    else:
        _load_authorities(context, ca_file)
    if own_certificate is not None:
        try:
            context.load_cert_chain(*own_certificate)
        except OSError as error:
            reason = getattr(error, "reason", None) or error.strerror
            raise ConfigurationInvalid([f"{own_certificate[0]} or {own_certificate[1]}: {reason}"]) from None
    return context


def _load_authorities(context: ssl.SSLContext, ca_file: AnyPath | bytes) -> None:
    name = "ca_file" if isinstance(ca_file, bytes) else os.fspath(ca_file)
    try:
        if isinstance(ca_file, bytes):
            # Text between the certificates, such as their names, need not be ASCII.
            context.load_verify_locations(cadata=ca_file.decode("ascii", "ignore"))
        else:
            context.load_verify_locations(ca_file)
    except ssl.SSLError, ValueError:
        raise ConfigurationInvalid([f"{name}: it contains no certificate in PEM format, or a damaged one"]) from None
    except OSError as error:
        raise ConfigurationInvalid([f"{name}: {error.strerror}"]) from None


def is_for_other_host(error: BaseException | None) -> bool:
    """Tell whether a connection has failed because a trusted certificate does not name the host."""
    return isinstance(error, ssl.SSLCertVerificationError) and error.verify_code in _NAME_MISMATCHES


def describe_tls_error(error: ssl.SSLError) -> str:
    """Return a failure in words, such as "TLS failed: certificate verify failed: certificate has expired"."""
    reason = (getattr(error, "reason", None) or "the connection was closed").lower().replace("_", " ")
    cause = getattr(error, "verify_message", None)
    return f"TLS failed: {reason}: {cause.removesuffix('.')}" if cause else f"TLS failed: {reason}"
