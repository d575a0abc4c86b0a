"""An ACME client (RFC 8555) on certbot's library. All calls block, so they need a thread of their own.

An `AcmeDialogue` has one account, and only one thread at a time may use it. Whatever an authority answers, the only
errors are `AuthorityRefused` and `AuthorityUnavailable`.
"""

import io
import json
import random
import re
import ssl
from collections.abc import Callable
from datetime import UTC, datetime
from functools import wraps
from pathlib import Path
from typing import Any, Concatenate, Final

import attrs
import requests
from acme import errors, messages
from acme.client import ClientNetwork, ClientV2
from acme.crypto_util import make_csr
from cryptography import x509
from josepy.b64 import b64encode
from josepy.errors import Error as JoseError
from josepy.json_util import encode_csr
from josepy.jwa import ES256
from josepy.jwk import JWK

from sora import __version__
from sora.certificates.authority_errors import AuthorityRefused, AuthorityUnavailable
from sora.transport.web_client import parse_retry_after

TIMEOUT: Final = 20
"""Seconds until an authority must begin to respond."""
ASK_MIN, ASK_DEFAULT, ASK_MAX = 60.0, 21_600.0, 86_400.0
"""Minimum, default and maximum of the seconds between two requests for the renewal time (RFC 9773 4.3)."""
NONCE_ATTEMPTS: Final = 4
"""Attempts for a request if the authority rejects its nonce (RFC 8555 6.5)."""
ANSWER_MAX: Final = 1_048_576
"""Maximum octets of an answer; a chain of certificates has some thousands."""
TEXT_MAX: Final = 400
"""Maximum characters of an authority's error message."""
_TOKEN: Final = re.compile(r"[A-Za-z0-9_-]{1,200}\Z")
"""A valid token of a challenge (RFC 8555 8.1)."""


@attrs.frozen(kw_only=True)
class AcmeAuthority:
    """The settings of a certificate authority and of our account there."""

    directory: str
    """The URL of the ACME directory."""
    email: str = ""
    eab_key_id: str = ""
    eab_hmac_key: str = attrs.field(default="", repr=False)
    """The key for binding to an existing account outside ACME (RFC 8555 7.3.4), in base64url."""
    ca_file: Path | None = None
    """Certificates to trust for the authority's own server instead of the system's."""


@attrs.frozen(kw_only=True)
class AcmeOrder:
    """An order in its current state."""

    url: str
    status: str
    """`pending`, `ready`, `processing`, `valid` or `invalid` (RFC 8555 7.1.6)."""
    authorizations: tuple[str, ...]
    finalize: str
    certificate: str | None
    error: str
    retry_after: float | None = None
    """Seconds after which the authority wants to be asked again (RFC 8555 7.4)."""


@attrs.frozen
class AcmeChallenge:
    """A challenge by which the authority checks that a host name is ours."""

    url: str
    token: str
    answer: str
    """The key authorization (RFC 8555 8.1)."""
    is_pending: bool
    """Whether the authority must still be told to check the challenge."""


class _AcmeRequestBody:
    """The body of a request in the form that the library requires."""

    def __init__(self, content: dict[str, Any]) -> None:
        self._content = content

    def json_dumps(self, **_: Any) -> str:
        """Return the body as JSON."""
        return json.dumps(self._content)


def _translate_errors[**P, T](
    method: Callable[Concatenate[AcmeDialogue, P], T],
) -> Callable[Concatenate[AcmeDialogue, P], T]:
    """Return a method that raises only `AuthorityRefused` and `AuthorityUnavailable`."""

    @wraps(method)
    def asked(self: AcmeDialogue, /, *args: P.args, **kwargs: P.kwargs) -> T:
        self.retry_after = None
        try:
            return method(self, *args, **kwargs)
        except messages.Error as error:
            text = f"{error.code or error.typ}: {error.detail or error.title or 'no reason'}"[:TEXT_MAX]
            if error.code in ("serverInternal", "badNonce"):
                raise AuthorityUnavailable(text, retry_after=self.retry_after) from None
            raise AuthorityRefused(text, retry_after=self.retry_after) from None
        except (
            requests.RequestException,
            errors.Error,
            JoseError,
            ValueError,
            LookupError,
            TypeError,
            AttributeError,
        ) as error:
            reason = f"{self.authority.directory}: {_describe_error(error)}"[:TEXT_MAX]
            raise AuthorityUnavailable(reason, retry_after=self.retry_after) from None

    return asked


class AcmeDialogue:
    """A session with an authority under one account."""

    def __init__(self, authority: AcmeAuthority, key: bytes) -> None:
        """`key` is the private key of our account, in PEM: an EC key of the curve P-256."""
        self.authority = authority
        self.retry_after: float | None = None
        """Seconds to wait before the next request, from the last response with status 429 or 503."""
        self._key = JWK.load(key)
        verify: Any = True if authority.ca_file is None else str(authority.ca_file)
        self._net = ClientNetwork(
            self._key, alg=ES256, user_agent=f"sora/{__version__}", verify_ssl=verify, timeout=TIMEOUT
        )
        self._net.session.hooks["response"].append(self._handle_response)
        self._client: ClientV2 | None = None

    def _handle_response(self, response: requests.Response, *_: Any, **__: Any) -> None:
        # The library would read and decompress a body of any size.
        body = bytearray()
        reader = requests.Response()
        reader.raw = response.raw
        for piece in reader.iter_content(65_536):
            body += piece
            if len(body) > ANSWER_MAX:
                response.close()
                raise errors.Error(f"the answer is larger than {ANSWER_MAX} bytes")
        response.raw = io.BytesIO(body)
        if response.status_code in (429, 503):
            self.retry_after = parse_retry_after(response.headers.get("Retry-After"))

    def _get_client(self) -> ClientV2:
        if self._client is None:
            raise errors.Error("the ACME client is not connected yet")
        return self._client

    def _post(self, url: str, content: dict[str, Any] | None = None) -> requests.Response:
        body: Any = None if content is None else _AcmeRequestBody(content)
        for _ in range(NONCE_ATTEMPTS):
            try:
                return self._net.post(url, body, new_nonce_url=self._get_client().directory["newNonce"])
            except messages.Error as error:
                # Authorities sometimes reject valid nonces, some as a test; the library itself tries only twice.
                if error.code != "badNonce":
                    raise
        raise errors.Error(f"it has rejected the nonce {NONCE_ATTEMPTS} times (badNonce)")

    @_translate_errors
    def find_or_create_account(self) -> None:
        """Read the directory, and find the account of the key; create an account if there is none."""
        self._client = client = ClientV2(ClientV2.get_directory(self.authority.directory, self._net), self._net)
        if self._net.account is not None:
            return
        try:
            url = self._post(client.directory["newAccount"], {"onlyReturnExisting": True}).headers["Location"]
        except messages.Error as error:
            # RFC 8555 7.3.1 defines accountDoesNotExist for this, but some authorities send other errors.
            if error.code in ("rateLimited", "serverInternal"):
                raise
            try:
                url = client.new_account(self._make_registration(client)).uri
            except errors.ConflictError as known:
                # An abandoned session has created the account in the meantime.
                url = known.location
        self._net.account = messages.RegistrationResource(body=messages.Registration(), uri=url)

    def _make_registration(self, client: ClientV2) -> messages.NewRegistration:
        authority, binding = self.authority, None
        if authority.eab_key_id:
            binding = messages.ExternalAccountBinding.from_data(
                self._key.public_key(), authority.eab_key_id, authority.eab_hmac_key, client.directory
            )
        return messages.NewRegistration.from_data(
            email=authority.email or None, external_account_binding=binding, terms_of_service_agreed=True
        )

    @_translate_errors
    def begin_order(self, name: str, *, replaces: bytes | None = None) -> AcmeOrder:
        """Begin an order for a host name. `replaces` is the certificate to renew (RFC 9773 5), in PEM."""
        directory = self._get_client().directory
        payload: dict[str, Any] = {"identifiers": [{"type": "dns", "value": name}]}
        if replaces is not None and "renewalInfo" in directory.to_partial_json():
            try:
                named = {**payload, "replaces": _make_certificate_id(replaces)}
                return _parse_order(self._post(directory["newOrder"], named))
            except (errors.ConflictError, messages.Error, ValueError) as error:
                if isinstance(error, messages.Error) and error.code in ("rateLimited", "rejectedIdentifier"):
                    raise
                # The certificate was already replaced, or the authority does not know it: order without `replaces`.
        return _parse_order(self._post(directory["newOrder"], payload))

    @_translate_errors
    def read_order(self, url: str) -> AcmeOrder:
        """Return the current state of an order."""
        return _parse_order(self._post(url), url)

    @_translate_errors
    def find_challenge(self, authorization: str, kind: str) -> AcmeChallenge | None:
        """Return the challenge of a type; None if the host name is already proven. Raises `AuthorityRefused`."""
        document = self._post(authorization).json()
        if document["status"] == "valid":
            return None
        _refuse_if_invalid(document)
        for challenge in document["challenges"]:
            if challenge["type"] == kind:
                token = str(challenge["token"])
                if _TOKEN.match(token) is None:
                    raise ValueError("the authority's challenge has a malformed token")
                answer = f"{token}.{b64encode(self._key.thumbprint()).decode()}"
                return AcmeChallenge(challenge["url"], token, answer, challenge.get("status") == "pending")
        offered = ", ".join(str(challenge["type"]) for challenge in document["challenges"])
        raise AuthorityRefused(f"the authority offers no challenge {kind} for this host, only {offered}")

    @_translate_errors
    def accept_challenge(self, challenge: AcmeChallenge) -> None:
        """Tell the authority to check the challenge."""
        self._post(challenge.url, {})

    @_translate_errors
    def is_host_proven(self, authorization: str) -> bool:
        """Tell whether the host name is proven. Raises `AuthorityRefused` if the check has failed."""
        document = self._post(authorization).json()
        if document["status"] != "valid":
            _refuse_if_invalid(document)
        return bool(document["status"] == "valid")

    @_translate_errors
    def finalize_order(self, order: AcmeOrder, name: str, key: bytes) -> None:
        """Request the certificate after the host name is proven; `key` is its private key, in PEM."""
        request = x509.load_pem_x509_csr(make_csr(key, [name]))
        self._post(order.finalize, {"csr": encode_csr(request)})

    @_translate_errors
    def fetch_certificate(self, order: AcmeOrder) -> bytes:
        """Return the certificate of a valid order with its chain, in PEM."""
        if order.certificate is None:
            raise ValueError("a valid order has no certificate")
        chain = self._post(order.certificate).content
        x509.load_pem_x509_certificates(chain)
        return chain

    @_translate_errors
    def read_renewal_time(self, certificate: bytes) -> tuple[datetime | None, float]:
        """Return when to renew a certificate, and after how many seconds to ask again (RFC 9773 4).

        The moment is random within the window that the authority suggests; it is None if the authority makes no
        suggestions.
        """
        directory = self._get_client().directory
        if "renewalInfo" not in directory.to_partial_json():
            return None, ASK_MAX
        answer = self._net.get(f"{directory['renewalInfo'].rstrip('/')}/{_make_certificate_id(certificate)}")
        window = answer.json()["suggestedWindow"]
        start, end = (datetime.fromisoformat(window[end_name]).astimezone(UTC) for end_name in ("start", "end"))
        if end <= start:
            raise ValueError("the authority's suggested renewal window ends before it begins")
        wait = parse_retry_after(answer.headers.get("Retry-After"))
        when = start + (end - start) * random.random()  # noqa: S311  no secret
        return when, min(max(ASK_DEFAULT if wait is None else wait, ASK_MIN), ASK_MAX)


def _parse_order(answer: requests.Response, url: str = "") -> AcmeOrder:
    document = answer.json()
    trouble = document.get("error") or {}
    return AcmeOrder(
        url=url or answer.headers["Location"],
        status=str(document["status"]),
        authorizations=tuple(map(str, document["authorizations"])),
        finalize=str(document["finalize"]),
        certificate=document.get("certificate"),
        error=str(trouble.get("detail", "the authority gives no reason"))[:TEXT_MAX],
        retry_after=parse_retry_after(answer.headers.get("Retry-After")),
    )


def _refuse_if_invalid(authorization: dict[str, Any]) -> None:
    """Raise `AuthorityRefused` with the reason if an authorization will never be valid."""
    if authorization["status"] in ("pending", "processing"):
        return
    reasons = [
        challenge["error"].get("detail") for challenge in authorization.get("challenges", ()) if challenge.get("error")
    ]
    explanation = "; ".join(filter(None, reasons)) or f"its authorization is {authorization['status']}"
    raise AuthorityRefused(f"the authority could not validate the host: {explanation}"[:TEXT_MAX])


def _make_certificate_id(pem: bytes) -> str:
    """Return the id of a certificate for renewal information (RFC 9773 4.1)."""
    certificate = x509.load_pem_x509_certificate(pem)
    try:
        issuer = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
    except x509.ExtensionNotFound:
        issuer = None
    if issuer is None:
        raise ValueError("the certificate does not name its authority's key")
    number = certificate.serial_number
    serial = number.to_bytes(number.bit_length() // 8 + 1, "big")
    return ".".join(b64encode(part).decode() for part in (issuer, serial))


def _describe_error(error: BaseException) -> str:
    """Return in a few words why a request failed."""
    if isinstance(error, requests.Timeout):
        return f"it does not answer within {TIMEOUT} s"
    if isinstance(error, requests.ConnectionError):
        inner: Any = error
        while isinstance(inner, BaseException) and inner.args:
            if isinstance(inner, ssl.SSLCertVerificationError):
                return f"its own certificate cannot be verified: {inner.verify_message}; see `ca_file`"
            inner = getattr(inner, "reason", None) or inner.args[-1]
        return str(inner).rpartition(": ")[2]
    return f"its answer is not valid ACME ({type(error).__name__}: {error})"
