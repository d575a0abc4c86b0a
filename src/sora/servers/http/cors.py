"""The CORS protocol of the Fetch standard: which web pages of other origins may call a server."""

from collections.abc import Sequence

import attrs

from sora.rest.routes import OPTIONS
from sora.servers.http.exchange import HttpRequestData


@attrs.frozen
class CorsPolicy:
    """The origins that may call, and the header fields that they may send and read."""

    origins: frozenset[str]
    """`*` allows all origins."""
    request_headers: bytes
    """Names of header fields that a page may send."""
    answer_headers: bytes
    """Names of header fields that a page may read."""
    max_age: int = 3_600
    """Seconds for which a browser remembers the answer to OPTIONS."""

    def allows_origin(self, request: HttpRequestData) -> bool:
        """Tell whether the page that sends a request may call."""
        origin = request.headers.get("origin", "").lower()
        return bool(origin) and (origin in self.origins or "*" in self.origins)

    def make_headers(self, request: HttpRequestData, methods: bytes) -> Sequence[tuple[bytes, bytes]]:
        """Return the header fields that let a page read the answer; `methods` are those of the path."""
        if not self.origins:
            return []
        # Caches must not give the answer for one origin to another.
        headers = [(b"vary", b"origin")]
        if self.allows_origin(request):
            origin = request.headers["origin"].lower()
            headers.append((b"access-control-allow-origin", origin.encode("latin-1")))
            headers.append((b"access-control-expose-headers", self.answer_headers))
            if request.method == OPTIONS:
                headers += [
                    (b"access-control-allow-headers", self.request_headers),
                    (b"access-control-max-age", b"%d" % self.max_age),
                    (b"access-control-allow-methods", methods),
                ]
        return headers
