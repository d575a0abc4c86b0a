"""Requests from the scripts of sora's pages: their origin, their cookies and their JSON bodies."""

import json
import re
from http import HTTPStatus
from typing import Any, Final, Protocol

import attrs

from sora.core.formats.control_characters import has_control_characters
from sora.rest.problem import RequestProblem
from sora.servers.http.exchange import HttpRequestData

BODY_MAX: Final = 65_536
"""Octets of a request to sign in or to unsubscribe."""
_SECURE_PREFIX: Final = "__Host-"
"""Browsers accept names with this prefix only with TLS, and only from the host itself."""
_PAGE_URL: Final = re.compile(
    r"(https?://(?:[a-z0-9._-]{1,253}|\[[0-9a-f:]{2,39}\])(?::[0-9]{1,5})?)/[\w/.~%-]{0,200}", re.ASCII
)


class PageVisitor(Protocol):
    """The browser that sends a request."""

    @property
    def peer(self) -> str:
        """An IP address, empty for a unix socket."""

    @property
    def secure(self) -> bool:
        """Whether the browser uses TLS."""

    @property
    def client(self) -> str:
        """The browser's User-Agent."""


@attrs.frozen
class PageCall:
    """A request whose body is a JSON object. The methods raise `RequestProblem`."""

    request: HttpRequestData = attrs.field(repr=False)
    visitor: PageVisitor
    members: dict[str, Any] = attrs.field(repr=False)

    @classmethod
    def parse(cls, request: HttpRequestData, visitor: PageVisitor) -> PageCall:
        """Return the call in a request."""
        check_body_size(request)
        try:
            members = json.loads(request.body)
        except ValueError, RecursionError:
            members = None
        if not isinstance(members, dict):
            raise RequestProblem(HTTPStatus.BAD_REQUEST, "the body must be a JSON object")
        return cls(request, visitor, members)

    def read[T](self, name: str, kind: type[T], default: T | None = None) -> T:
        """Return a member of the body; without `default` it must exist."""
        value = self.members.get(name, default)
        if not isinstance(value, kind):
            raise RequestProblem(HTTPStatus.BAD_REQUEST, f'the body must be a JSON object with a valid "{name}"')
        return value

    def read_text(self, name: str, default: str | None = None) -> str:
        """Return a member that is a printable text, such as a token or an address."""
        text = self.read(name, str, default)
        if not text.isprintable():
            raise RequestProblem(HTTPStatus.BAD_REQUEST, f"{name} has characters that cannot be printed")
        return text

    def read_label(self, name: str) -> str:
        """Return an optional member that a person has written, in any language."""
        text = self.read(name, str, "")
        if has_control_characters(text):
            raise RequestProblem(HTTPStatus.BAD_REQUEST, f"{name} has control characters")
        return text

    def read_page(self) -> tuple[str, str]:
        """Return the URL and the origin of the calling page. Behind a web server, only the page knows them."""
        url = _PAGE_URL.fullmatch(self.read("page", str))
        if url is None or self.request.headers.get("origin", "null") not in ("null", url[1]):
            raise RequestProblem(
                HTTPStatus.BAD_REQUEST, '"page" must be the URL of the calling page, and match the Origin header'
            )
        return url[0], url[1]


def check_body_size(request: HttpRequestData) -> None:
    """Raise `RequestProblem` if the body is larger than `BODY_MAX`."""
    if request.size > BODY_MAX:
        raise RequestProblem(
            HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the body has {request.size} bytes, but the limit is {BODY_MAX}"
        )


def is_same_origin(request: HttpRequestData) -> bool:
    """Return whether a request comes from a page of this server, or from the browser's address bar.

    Browsers say so in `Sec-Fetch-Site` or, if the page came without TLS from another host, in `Origin`, except for GET.
    """
    reads = request.method in ("GET", "HEAD")
    site, origin = request.headers.get("sec-fetch-site"), request.headers.get("origin")
    if site is not None:
        return site == "same-origin" or (site == "none" and reads)
    if origin is None:
        return reads
    return origin.partition("://")[2].lower() == request.headers.get("host", "").lower()


@attrs.frozen
class PageCookie:
    """A cookie that scripts cannot read, and that browsers send only for pages of the same site."""

    name: str

    def read(self, request: HttpRequestData, *, secure: bool) -> str:
        """Return the cookie's value in a request; empty if there is none."""
        for pair in request.headers.get("cookie", "").split(";"):
            name, _, value = pair.strip().partition("=")
            if name == _SECURE_PREFIX * secure + self.name:
                return value
        return ""

    def make_field(self, value: str, *, secure: bool, max_age: int | None = None) -> tuple[bytes, bytes]:
        """Return the header field that sets the cookie; without `max_age` it ends with the browser."""
        field = f"{_SECURE_PREFIX * secure}{self.name}={value}; Path=/; HttpOnly; SameSite=Strict"
        field += ("; Secure" if secure else "") + ("" if max_age is None else f"; Max-Age={max_age}")
        return b"set-cookie", field.encode("latin-1")
