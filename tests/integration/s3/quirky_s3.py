"""A fake S3 with the quirks of non-AWS stores and of AWS under faults; it also checks signatures."""

import hashlib
import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import Any, Final
from urllib.parse import unquote
from wsgiref.handlers import format_date_time

from twisted.internet.address import IPv4Address
from twisted.internet.interfaces import IHostnameResolver
from twisted.web.http import Request
from zope.interface import implementer

from tests.integration.s3.fake_s3 import FakeS3, Fault, Refusal, Server

TIME_OFF_MAX: Final = timedelta(minutes=15)

VERSION: Final = "4_z27c88f1d182b150646ff0b16"


class Quirk(Enum):
    """One deviation from normal S3 behaviour."""

    NO_CHECKSUMS = "a checksum header is refused"
    WANTS_MD5 = "what comes without Content-MD5 is refused"
    OTHER_TAGS = "ETags have 32 digits and are no MD5"
    ENCRYPTED_TAGS = "ETags are those of what was encrypted"
    NO_MULTI_DELETE = "several objects cannot be deleted at once"
    QUIET = "a deletion of several is answered without a body"
    LOCKED = "objects called locked cannot be deleted"
    NO_PARTS = "there are no uploads in parts"
    START_INCLUDED = "a listing begins with the key it should begin after"
    START_IGNORED = "a listing begins at the first key, whatever was asked"
    NO_TOKENS = "a listing that goes on does not say how"
    FIRST_VERSION = "only ListObjects, which knows `marker`"
    SAME_PAGE = "each page is the first one, and says that others follow"
    SHORT_PAGES = "pages have three keys, whatever was asked"
    ENDS_EARLY = "the first page says that nothing follows"
    EMPTY_PAGES = "every other page is empty"
    NO_PREFIX = "all keys are listed, whatever their prefix"
    NOT_ENCODED = "keys are not encoded, though that is said"
    NO_HEAD = "HEAD is refused"
    NO_LENGTH = "HEAD does not tell the length"
    NO_RANGES = "ranges are ignored"
    HIDES = "what is not there is forbidden"
    CLOSES = "each connection serves one request"
    CREATED = "a PUT is answered with 201"
    VERSIONS = "each object has a version"
    VERSIONS_OF_PUTS = "a PUT is answered with a version that nobody keeps"
    SUSPENDED = "there were versions once"


class QuirkyS3(FakeS3):
    """The bucket `mail` with `peculiarities`; `refusing` is the status for unsupported requests."""

    def __init__(self) -> None:
        super().__init__()
        self.peculiarities: set[Quirk] = set()
        self.refusing = 400
        self.ahead = timedelta()
        """By how much its clock differs from ours."""
        self.refuse: Callable[[Request], Refusal | None] = lambda _: None
        """Called first for each request; a returned refusal is sent as the response."""

    def render(self, request: Any) -> Any:
        """Respond with this store's date and connection headers."""
        now = datetime.now(UTC) + self.ahead
        request.setHeader("date", format_date_time(now.timestamp()))
        if Quirk.CLOSES in self.peculiarities:
            request.setHeader("connection", "close")
        return super().render(request)

    def _answer(self, request: Request, body: bytes, fault: Fault) -> bytes:
        if (refusal := self.refuse(request)) is not None:
            # An error may also have status 200: a server can send the status before it fails.
            raise refusal
        signed = datetime.strptime(request.getHeader("x-amz-date") or "", "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
        if abs(datetime.now(UTC) + self.ahead - signed) > TIME_OFF_MAX:
            raise Refusal(403, "RequestTimeTooSkewed")
        self._refuse_unsupported(request)
        answer = super()._answer(request, body, fault)
        if Quirk.CREATED in self.peculiarities and request.method == b"PUT":
            request.setResponseCode(201)
        return b"" if Quirk.QUIET in self.peculiarities and b"?delete" in request.uri else answer

    def _refuse_unsupported(self, request: Request) -> None:
        unknown = Refusal(self.refusing, "InvalidArgument")
        method, peculiarities = request.method.decode(), self.peculiarities
        if Quirk.NO_CHECKSUMS in peculiarities and request.getHeader("x-amz-checksum-sha256"):
            raise unknown
        if Quirk.WANTS_MD5 in peculiarities and method in ("PUT", "POST") and not request.getHeader("content-md5"):
            raise unknown
        if Quirk.NO_MULTI_DELETE in peculiarities and b"?delete" in request.uri:
            raise unknown
        if Quirk.NO_PARTS in peculiarities and b"?uploads" in request.uri:
            raise unknown
        if Quirk.NO_HEAD in peculiarities and method == "HEAD":
            raise Refusal(405, "MethodNotAllowed")
        if Quirk.LOCKED in peculiarities and method == "DELETE" and request.uri.endswith(b"locked"):
            raise Refusal(403, "AccessDenied")

    def _put(self, request: Request, key: str, asked: dict[str, str], body: bytes, fault: Fault) -> bytes:
        answer = super()._put(request, key, asked, body, fault)
        if self.peculiarities & {Quirk.VERSIONS, Quirk.VERSIONS_OF_PUTS}:
            request.setHeader("x-amz-version-id", VERSION)
        if self.peculiarities & {Quirk.OTHER_TAGS, Quirk.ENCRYPTED_TAGS}:
            request.setHeader("etag", f'"{hashlib.md5(b"salt" + body, usedforsecurity=False).hexdigest()}"')
        if Quirk.ENCRYPTED_TAGS in self.peculiarities:
            request.setHeader("x-amz-server-side-encryption", "aws:kms")
        return answer

    def _get(self, request: Any, key: str) -> bytes:
        if Quirk.HIDES in self.peculiarities and key not in self.objects:
            raise Refusal(403, "AccessDenied")
        if Quirk.NO_RANGES in self.peculiarities:
            request.requestHeaders.removeHeader("range")
        answer = super()._get(request, key)
        if self.peculiarities & {Quirk.VERSIONS, Quirk.SUSPENDED}:
            request.setHeader("x-amz-version-id", VERSION if Quirk.VERSIONS in self.peculiarities else "null")
        if request.getHeader("range") and request.code == 206:
            first = (request.getHeader("range") or "").removeprefix("bytes=").partition("-")[0]
            whole = len(self.objects[key][0])
            request.setHeader("content-range", f"bytes {first}-{int(first) + len(answer) - 1}/{whole}")
        if Quirk.NO_LENGTH in self.peculiarities and request.method == b"HEAD":
            # Twisted would fill in a length of its own.
            request.setHeader("content-length", "unknown")
        return answer

    def _delete(self, body: bytes) -> bytes:
        if Quirk.LOCKED not in self.peculiarities:
            return super()._delete(body)
        kept = {key: value for key, value in self.objects.items() if key.endswith("locked")}
        super()._delete(body)
        self.objects.update(kept)
        errors = "".join(f"<Error><Code>AccessDenied</Code><Key>{key}</Key></Error>" for key in kept)
        return f"<DeleteResult>{errors}</DeleteResult>".encode()

    def _interpret_listing(self, asked: dict[str, str]) -> dict[str, str]:
        """Return the listing parameters as this store interprets them."""
        peculiarities = self.peculiarities
        if Quirk.FIRST_VERSION in peculiarities:
            asked = {**asked, "start-after": asked.get("marker", ""), "continuation-token": ""}
        if Quirk.START_IGNORED in peculiarities:
            asked.pop("start-after", None)
        if Quirk.SAME_PAGE in peculiarities:
            asked = {**asked, "start-after": "", "continuation-token": ""}
        if Quirk.START_INCLUDED in peculiarities:
            # The greatest key that is smaller takes its place.
            for name in ("start-after", "continuation-token"):
                asked[name] = max((key for key in self.objects if key < asked.get(name, "")), default="")
        if Quirk.SHORT_PAGES in peculiarities:
            asked["max-keys"] = str(min(int(asked["max-keys"]), 3))
        if Quirk.NO_PREFIX in peculiarities:
            asked["prefix"] = ""
        return asked

    def _list(self, asked: dict[str, str]) -> bytes:
        peculiarities, asked = self.peculiarities, self._interpret_listing(asked)
        token = asked.get("continuation-token", "")
        if Quirk.EMPTY_PAGES in peculiarities and not token.endswith("+"):
            again = f"<NextContinuationToken>{token or '!'}+</NextContinuationToken>"
            return f"<ListBucketResult><IsTruncated>true</IsTruncated>{again}</ListBucketResult>".encode()
        asked["continuation-token"] = token.removesuffix("+")
        answer = super()._list(asked).decode()
        if peculiarities & {Quirk.NO_TOKENS, Quirk.FIRST_VERSION}:
            answer = re.sub("<NextContinuationToken>.*</NextContinuationToken>", "", answer)
        if Quirk.ENDS_EARLY in peculiarities:
            answer = answer.replace("<IsTruncated>true</IsTruncated>", "<IsTruncated>false</IsTruncated>")
        if Quirk.SAME_PAGE in peculiarities:
            more = "<IsTruncated>true</IsTruncated><NextContinuationToken>x</NextContinuationToken>"
            answer = answer.replace("<IsTruncated>false</IsTruncated>", more)
        if Quirk.NOT_ENCODED in peculiarities:
            answer = re.sub("(?<=<Key>)[^<]*", lambda found: unquote(found[0]), answer)
        return answer.encode()


class QuirkyServer(Server):
    """A `QuirkyS3` on loopback."""

    def __init__(self, reactor: Any, *peculiarities: Quirk) -> None:
        super().__init__(reactor, resource=QuirkyS3())
        self.s3: QuirkyS3
        self.s3.peculiarities = set(peculiarities)


@implementer(IHostnameResolver)
class FakeResolver:
    """A resolver that maps one name or suffix to 127.0.0.1 and resolves nothing else."""

    def __init__(self, known: str = "store.test") -> None:
        self.known = known
        self.asked: list[str] = []

    def resolveHostName(self, receiver: Any, name: str, **more: Any) -> Any:  # noqa: N802 - Twisted's name
        self.asked.append(name)
        receiver.resolutionBegan(self)
        if name == self.known or (self.known[0] == "." and name.endswith(self.known)):
            receiver.addressResolved(IPv4Address("TCP", "127.0.0.1", more["portNumber"]))
        receiver.resolutionComplete()
        return self
