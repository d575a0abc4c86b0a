"""Answers mail programs that ask for their settings, and shows people a page with the same settings.

Anyone may ask. Answers depend on the domain of an address, never on whether the address exists.
"""

import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qsl, quote

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora import aio
from sora.core.addressing.address import MailAddress, normalize_domain_name, parse_account_address
from sora.core.errors import AddressInvalid, SoraError
from sora.protocols.autoconfig import apple, outlook, page, thunderbird
from sora.protocols.autoconfig.offer import AutoconfigOffer
from sora.servers.http.exchange import HttpAnswer, HttpRequestData
from sora.servers.http.server import HttpServerLimits, RequestHandler

BODY_MAX: Final = 8_192
"""Octets of a request's body: Outlook's have 400."""
URI_MAX: Final = 2_048
"""Octets of a path with its query: an address has at most 512, each of which may be encoded as three."""
FIELDS_MAX: Final = 16
"""Fields of a query: programs send one or two."""
ANSWER_TIMEOUT: Final = 10.0
"""Seconds that an answer may take. After that, programs have tried another source of settings."""
CONNECTIONS_MAX: Final = 200
"""Connections at once; each has a single request."""
SERVER_LIMITS: Final = HttpServerLimits(idle_timeout=15.0, receive_timeout=15.0, bodies_max=CONNECTIONS_MAX)
"""Requests are small, so that short timeouts suffice."""

THUNDERBIRD_PATHS: Final = frozenset({"/mail/config-v1.1.xml", "/.well-known/autoconfig/mail/config-v1.1.xml"})
OUTLOOK_PATH: Final = "/autodiscover/autodiscover.xml"
APPLE_PATH: Final = "/apple.mobileconfig"
PAGE_PATH: Final = "/"
SETTINGS_PATHS: Final = THUNDERBIRD_PATHS | {OUTLOOK_PATH, APPLE_PATH}
_HOST_PREFIXES: Final = ("autoconfig.", "autodiscover.")
"""Prefixes of host names that mail programs put before the domain of an address."""
_XML_TYPE: Final = b"text/xml; charset=utf-8"
_PROFILE_TYPE: Final = b"application/x-apple-aspen-config"
_NOT_IN_XML: Final = frozenset("\ufffe\uffff")
"""Characters that are valid in an address but not in XML."""


class AutoconfigRefused(Exception):
    """A request is refused; `answer` has the status and the reason."""

    def __init__(self, status: HTTPStatus, text: str, *headers: tuple[bytes, bytes]) -> None:
        super().__init__(text)
        self.answer = HttpAnswer(status, f"{text}\n".encode(), b"text/plain; charset=utf-8", headers)


class AutoconfigResponder:
    """Answers requests for settings. Errors become answers; only cancellation is raised."""

    log = Logger()
    body_max = BODY_MAX

    def __init__(
        self,
        offer: AutoconfigOffer,
        has_domain: Callable[[str], Deferred[bool]],
        *,
        sign: Callable[[bytes], bytes] | None,
        clock: IReactorTime,
    ) -> None:
        """`has_domain` tells whether a domain has accounts here; `sign` signs Apple's configuration profiles."""
        self._offer = offer
        self._has_domain = has_domain
        self._sign = sign
        self._clock = clock

    async def find_sender(self, request: HttpRequestData) -> str | None:
        """Return None: no request here has a large body."""
        return None

    async def answer(self, request: HttpRequestData) -> HttpAnswer:
        try:
            answer = await aio.timeout(
                aio.start(self._answer_request(request)), ANSWER_TIMEOUT, self._clock, _make_timeout_error
            )
        except CancelledError:
            raise
        except AutoconfigRefused as refusal:
            answer = refusal.answer
        except SoraError as error:
            self.log.warn(
                "a request for mail program settings failed: {error}", event="autoconfig-unanswered", error=error
            )
            answer = _make_timeout_error().answer
        except Exception:  # noqa: BLE001  the boundary: a bug must neither end the server nor be told to a peer
            self.log.failure("an HTTP request failed unexpectedly", event="request-broke")
            answer = AutoconfigRefused(HTTPStatus.INTERNAL_SERVER_ERROR, "internal error").answer
        return HttpAnswer(
            answer.status, answer.body, answer.media_type, [*answer.headers, (b"x-content-type-options", b"nosniff")]
        )

    async def _answer_request(self, request: HttpRequestData) -> HttpAnswer:
        if len(request.uri) > URI_MAX:
            raise AutoconfigRefused(HTTPStatus.REQUEST_URI_TOO_LONG, f"the request URI is longer than {URI_MAX} bytes")
        path, _, query = request.uri.partition("?")
        # Outlook writes its path in upper or lower case.
        path = path.lower()
        if path not in (*THUNDERBIRD_PATHS, OUTLOOK_PATH, APPLE_PATH, PAGE_PATH):
            raise AutoconfigRefused(HTTPStatus.NOT_FOUND, "there is no such page")
        methods = ("GET", "HEAD", "POST") if path == OUTLOOK_PATH else ("GET", "HEAD")
        if request.method not in methods:
            allowed = (b"allow", ", ".join(methods).encode())
            raise AutoconfigRefused(
                HTTPStatus.METHOD_NOT_ALLOWED, f"this page supports only {', '.join(methods)}", allowed
            )
        if request.size > BODY_MAX:
            raise AutoconfigRefused(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the body has {request.size} bytes, but the limit is {BODY_MAX}"
            )
        address = _read_queried_address(query)
        if path in THUNDERBIRD_PATHS:
            return await self._answer_thunderbird(address, request.headers.get("host", ""))
        if path == OUTLOOK_PATH:
            return await self._answer_outlook(request, address)
        if path == APPLE_PATH and address:
            return await self._answer_apple(address)
        return HttpAnswer(
            HTTPStatus.OK,
            page.make_page(self._offer),
            b"text/html; charset=utf-8",
            [(b"content-security-policy", page.CONTENT_SECURITY_POLICY.encode())],
        )

    async def _answer_thunderbird(self, requested_address: str, host: str) -> HttpAnswer:
        domain = _parse_address(requested_address).domain if requested_address else _find_domain(host)
        await self._require_domain(domain)
        return HttpAnswer(HTTPStatus.OK, thunderbird.make_document(self._offer, domain), _XML_TYPE)

    async def _answer_outlook(self, request: HttpRequestData, requested_address: str) -> HttpAnswer:
        schema = ""
        if request.method == "POST":
            try:
                question = outlook.parse_request(request.body)
            except ValueError:
                return _make_outlook_error(outlook.AutodiscoverError.INVALID)
            requested_address, schema = question.address, question.schema
        if not requested_address:
            return _make_outlook_error(outlook.AutodiscoverError.INVALID)
        if schema and schema != outlook.RESPONSE_SCHEMA:
            return _make_outlook_error(outlook.AutodiscoverError.OTHER_KIND)
        address = _parse_address(requested_address)
        await self._require_domain(address.domain)
        return HttpAnswer(HTTPStatus.OK, outlook.make_document(self._offer, str(address)), _XML_TYPE)

    async def _answer_apple(self, requested_address: str) -> HttpAnswer:
        address = _parse_address(requested_address)
        await self._require_domain(address.domain)
        profile = apple.make_profile(self._offer, address)
        name = quote(address.domain, safe="")
        return HttpAnswer(
            HTTPStatus.OK,
            profile if self._sign is None else self._sign(profile),
            _PROFILE_TYPE,
            [(b"content-disposition", f'attachment; filename="{name}.mobileconfig"'.encode())],
        )

    async def _require_domain(self, domain: str) -> None:
        """Raise `AutoconfigRefused` if a domain has no accounts here."""
        if not await self._has_domain(domain):
            raise AutoconfigRefused(HTTPStatus.NOT_FOUND, "this server does not host mail for this domain")


class SharedPortResponder:
    """Answers requests for settings on a port that also has another service, which gets all other requests."""

    def __init__(self, autoconfig: AutoconfigResponder, other: RequestHandler) -> None:
        self._autoconfig = autoconfig
        self._other = other

    @property
    def body_max(self) -> int:
        return self._other.body_max

    async def find_sender(self, request: HttpRequestData) -> str | None:
        return await self._other.find_sender(request)

    async def answer(self, request: HttpRequestData) -> HttpAnswer:
        path = request.uri.partition("?")[0].lower()
        return await (self._autoconfig if path in SETTINGS_PATHS else self._other).answer(request)


def _make_outlook_error(failure: outlook.AutodiscoverError) -> HttpAnswer:
    return HttpAnswer(HTTPStatus.OK, outlook.make_error(failure, time.strftime("%H:%M:%S", time.gmtime())), _XML_TYPE)


def _make_timeout_error() -> AutoconfigRefused:
    return AutoconfigRefused(
        HTTPStatus.SERVICE_UNAVAILABLE, "the settings are not available now, try again later", (b"retry-after", b"5")
    )


def _read_queried_address(query: str) -> str:
    """Return the address in a query; empty if there is none."""
    # A plus stands for itself: addresses have no spaces, and some programs do not write it as %2B.
    text = query.encode("latin-1").decode("utf-8", "replace").replace("+", "%2B")
    try:
        fields = parse_qsl(text, max_num_fields=FIELDS_MAX)
    except ValueError:
        raise AutoconfigRefused(HTTPStatus.BAD_REQUEST, f"the query has more than {FIELDS_MAX} fields") from None
    return next((value.strip() for name, value in fields if name.lower() in ("emailaddress", "email")), "")


def _parse_address(text: str) -> MailAddress:
    try:
        address = parse_account_address(text)
    except AddressInvalid as error:
        raise AutoconfigRefused(HTTPStatus.BAD_REQUEST, f"this is not a mail address: {error}") from None
    if not _NOT_IN_XML.isdisjoint(str(address)):
        raise AutoconfigRefused(HTTPStatus.BAD_REQUEST, "this is not a mail address: it contains an invalid character")
    return address


def _find_domain(host: str) -> str:
    """Return the mail domain of a host name such as `autoconfig.example.org`."""
    name = host.partition(":")[0].lower()
    for prefix in _HOST_PREFIXES:
        name = name.removeprefix(prefix)
    try:
        return normalize_domain_name(name)
    except AddressInvalid:
        raise AutoconfigRefused(
            HTTPStatus.BAD_REQUEST, "the mail address is missing: add ?emailaddress=ADDRESS to the URL"
        ) from None
