"""Certificates with their chain and private key: creates keys, reads certificates, and defines the file format."""

from datetime import datetime
from pathlib import Path

import attrs
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from sora.core.errors import SoraError


class CertificateUnusable(SoraError):
    """The certificate or the key is invalid, or they do not belong together."""

    code = "Unfit"


@attrs.frozen
class CertificatePair:
    """A certificate chain and its private key, both in PEM."""

    chain: str
    key: str = attrs.field(repr=False)

    @property
    def file_content(self) -> bytes:
        """The content of a file with both, so that both change at the same moment."""
        return f"{self.key.rstrip()}\n{self.chain.rstrip()}\n".encode()


@attrs.frozen
class CertificateInfo:
    """The names, issuer, serial number and validity of a certificate."""

    names: tuple[str, ...]
    issuer: str
    serial: str
    starts_at: datetime
    ends_at: datetime


def make_private_key(kind: str) -> str:
    """Return a new private key in PEM; `kind` is, for example, `ecdsa-p256`, `ecdsa-p384` or `rsa-2048`."""
    family, _, size = kind.partition("-")
    key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
    if family == "rsa":
        key = rsa.generate_private_key(65_537, int(size))
    else:
        key = ec.generate_private_key(ec.SECP384R1() if size == "p384" else ec.SECP256R1())
    shape = serialization.PrivateFormat.PKCS8
    return key.private_bytes(serialization.Encoding.PEM, shape, serialization.NoEncryption()).decode()


def read_certificate(pair: CertificatePair) -> CertificateInfo:
    """Return the data of a pair's certificate. Raises `CertificateUnusable` if the key does not belong to it."""
    try:
        certificate = x509.load_pem_x509_certificates(pair.chain.encode())[0]
        key = serialization.load_pem_private_key(pair.key.encode(), None, unsafe_skip_rsa_key_validation=True)
        if certificate.public_key() != key.public_key():
            raise CertificateUnusable("the private key does not match the certificate")
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        host_names = tuple(name.lower() for name in names.get_values_for_type(x509.DNSName))
    except x509.ExtensionNotFound:
        raise CertificateUnusable("the certificate names no host") from None
    except (ValueError, TypeError) as error:
        raise CertificateUnusable(f"expected a certificate and its unencrypted key in PEM format: {error}") from None
    return CertificateInfo(
        names=host_names,
        issuer=certificate.issuer.rfc4514_string(),
        serial=f"{certificate.serial_number:x}",
        starts_at=certificate.not_valid_before_utc,
        ends_at=certificate.not_valid_after_utc,
    )


def make_pair_path(directory: Path, name: str) -> Path:
    """Return the path of the file for a host name; `_` replaces the `*` of a wildcard."""
    return directory / f"{name.replace('*', '_')}.pem"
