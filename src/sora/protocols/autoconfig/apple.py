"""Apple's configuration profile with a mail account (payload `com.apple.mail.managed`), signed or not.

The keys are those of https://github.com/apple/device-management, mdm/profiles.
"""

import plistlib
from collections.abc import Sequence
from typing import Any
from uuid import NAMESPACE_URL, uuid5

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, pkcs7

from sora.core.addressing.address import MailAddress
from sora.core.network.mail_service import IMAP, POP3, SUBMISSION
from sora.protocols.autoconfig.offer import AutoconfigOffer


def make_profile(offer: AutoconfigOffer, address: MailAddress) -> bytes:
    """Return the profile for an address. Its ids are always the same, so that a new profile replaces the old one.

    `offer` must have a service for reading mail and one for sending.
    """
    incoming, outgoing = offer.find_services(IMAP, POP3)[0], offer.find_services(SUBMISSION)[0]
    name, user = offer.display_name or address.domain, str(address)
    unique = uuid5(NAMESPACE_URL, f"mailto:{user}")
    identifier = ".".join([*reversed(address.domain.split(".")), "mail", str(unique)])
    account = {
        "PayloadType": "com.apple.mail.managed",
        "PayloadVersion": 1,
        "PayloadIdentifier": f"{identifier}.account",
        "PayloadUUID": str(uuid5(unique, "account")).upper(),
        "PayloadDisplayName": name,
        "EmailAccountDescription": name,
        "EmailAccountType": "EmailTypeIMAP" if incoming.protocol == IMAP else "EmailTypePOP",
        "EmailAddress": user,
        "IncomingMailServerAuthentication": "EmailAuthPassword",
        "IncomingMailServerHostName": incoming.host,
        "IncomingMailServerPortNumber": incoming.port,
        "IncomingMailServerUseSSL": True,
        "IncomingMailServerUsername": user,
        "OutgoingMailServerAuthentication": "EmailAuthPassword",
        "OutgoingMailServerHostName": outgoing.host,
        "OutgoingMailServerPortNumber": outgoing.port,
        "OutgoingMailServerUseSSL": True,
        "OutgoingMailServerUsername": user,
        "OutgoingPasswordSameAsIncomingPassword": True,
    }
    return plistlib.dumps(
        {
            "PayloadType": "Configuration",
            "PayloadVersion": 1,
            "PayloadIdentifier": identifier,
            "PayloadUUID": str(unique).upper(),
            "PayloadDisplayName": name,
            "PayloadDescription": f"Sets up mail for {user}.",
            "PayloadOrganization": name,
            "PayloadContent": [account],
        }
    )


def can_sign(key: Any) -> bool:
    """Tell whether profiles can be signed with a private key."""
    return isinstance(key, rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey)


def sign_profile(data: bytes, chain: Sequence[x509.Certificate], key: Any) -> bytes:
    """Return a signed profile (CMS, RFC 5652); `chain` begins with the certificate of `key`."""
    builder = pkcs7.PKCS7SignatureBuilder().set_data(data).add_signer(chain[0], key, hashes.SHA256())
    for certificate in chain[1:]:
        builder = builder.add_certificate(certificate)
    return builder.sign(Encoding.DER, [pkcs7.PKCS7Options.Binary])
