"""Decides whether an S3 error is temporary or final, and words it with advice for operators."""

from email.utils import parsedate_to_datetime
from typing import Final

from sora.core.errors import ObjectStoreUnavailable
from sora.storage.interfaces.objects import BucketFull
from sora.storage.s3 import xml
from sora.transport.web_client import WebAnswer

REPEATED_TEXT_MAX: Final = 400
"""Maximum characters of a response that an error message quotes."""
SKEW_MIN: Final = 240.0
"""Minimum difference of two clocks, in seconds, that may explain a refusal; S3 tolerates 900, other stores less."""

_FINAL_5XX: Final = frozenset((501, 505, 507))
"""Not implemented, HTTP version not supported, insufficient storage: another attempt would fail too."""
_PASSING: Final = frozenset((408, 425, 429))
_PASSING_CODES: Final = frozenset(("RequestTimeout", "IncompleteBody", "OperationAborted"))
"""Temporary errors with status 400 or 409: the request was too slow, or another request was changing the object."""
_THROTTLED_CODES: Final = frozenset(("ServerBusy", "RequestLimitExceeded", "BandwidthLimitExceeded", "LimitExceeded"))
_FULL_CODES: Final = frozenset(("QuotaExceeded", "XMinioAdminBucketQuotaExceeded"))
"""The quota of a bucket in Ceph and in MinIO."""
_EXPIRED: Final = frozenset(("ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired", "InvalidToken"))
_RIGHTS: Final = {
    **dict.fromkeys(("put", "begin", "part", "complete"), "s3:PutObject"),
    **dict.fromkeys(("get", "range"), "s3:GetObject, or s3:ListBucket if the object does not exist"),
    "delete": "s3:DeleteObject",
    "list": "s3:ListBucket",
    "abort": "s3:AbortMultipartUpload",
}
_ONLY_BY_HOST: Final = frozenset(
    ("SecondLevelDomainForbidden", "PathStyleDomainForbidden", "VirtualHostDomainRequired")
)


class S3Refused(ObjectStoreUnavailable):
    """The object store refused the request as wrong or forbidden, so repeating it would not help."""

    code = "Refused"

    def __init__(self, text: str, reply: WebAnswer | None = None) -> None:
        super().__init__(text)
        self.status = reply.status if reply is not None else 0
        self.s3_code = xml.parse_error(reply.body)[0] if reply is not None else ""
        self.date = reply.get_header("date") if reply is not None else ""

    @property
    def has_expired_credentials(self) -> bool:
        """Whether the store refused the request because the credentials have expired."""
        return self.s3_code in _EXPIRED

    def find_clock_offset(self, signed: float) -> float:
        """Return the seconds by which the store's clock is ahead; 0 if the clocks did not cause the refusal."""
        if self.status not in (400, 403):
            return 0.0
        try:
            ahead = parsedate_to_datetime(self.date).timestamp() - signed
        except ValueError:
            return 0.0
        return ahead if abs(ahead) >= SKEW_MIN else 0.0


class S3Full(S3Refused, BucketFull):
    """The object store refused the request because it has no room."""


class S3Failing(ObjectStoreUnavailable):
    """The object store reports a temporary error. `throttled`: the store itself works."""

    code = "Failing"

    def __init__(self, text: str, *, status: int, throttled: bool, asks_to_slow_down: bool, wait: float) -> None:
        super().__init__(text)
        self.status = status
        self.throttled = throttled
        self.asks_to_slow_down = asks_to_slow_down
        """Whether the store gets too many requests. Otherwise the error is about this one."""
        self.wait = wait
        """Minimum seconds until the next attempt, as requested by the store."""


def make_refusal(operation: str, reply: WebAnswer, region: str) -> S3Refused | S3Failing:
    """Return the exception for an unsuccessful response."""
    code, message = xml.parse_error(reply.body)
    text = f"{reply.status} {code} {message}"
    # The response to a HEAD has no error code, so its 503 counts as throttling instead of a failure of the server.
    throttled = (
        reply.status == 429
        or code.startswith(("SlowDown", "Throttl", "TooManyRequests"))
        or code in _THROTTLED_CODES
        or (operation == "head" and reply.status == 503)
    )
    server = reply.status >= 500 and reply.status not in _FINAL_5XX
    if throttled or server or reply.status in _PASSING or code in _PASSING_CODES:
        wait = _read_retry_after(reply)
        throttled = throttled or wait > 0
        return S3Failing(
            _to_one_line(text),
            status=reply.status,
            throttled=throttled or not server,
            asks_to_slow_down=throttled,
            wait=wait,
        )
    advice = _find_advice(operation, reply, code, region)
    kind = S3Full if reply.status == 507 or code in _FULL_CODES else S3Refused
    return kind(f"S3 {operation}: {_to_one_line(text)}{f'; {advice}' if advice else ''}", reply)


def _read_retry_after(reply: WebAnswer) -> float:
    """Return the seconds of Retry-After, which is a number or a date (RFC 9110 10.2.3); 0 without a valid one."""
    text = reply.get_header("retry-after")
    if text.isdecimal():
        return float(text) if len(text) < 6 else 0.0
    try:
        return max((parsedate_to_datetime(text) - parsedate_to_datetime(reply.get_header("date"))).total_seconds(), 0.0)
    except OverflowError, TypeError, ValueError:
        return 0.0


def _find_advice(operation: str, reply: WebAnswer, code: str, region: str) -> str:
    """Return which setting or permission would help, if the response shows it; otherwise an empty string."""
    right = reply.get_header("x-amz-bucket-region") or xml.parse_error_detail(reply.body, "Region")
    if right and right != region and (300 <= reply.status < 400 or reply.status == 400):
        endpoint = ", and s3.endpoint to that of this region" if reply.status != 400 else ""
        return f'the bucket is in another region: set s3.region = "{_to_one_line(right)}"{endpoint}'
    if 300 <= reply.status < 400:
        endpoint = reply.get_header("location") or xml.parse_error_detail(reply.body, "Endpoint")
        example = f" as in {_to_one_line(endpoint)}" if endpoint else ""
        return f"the bucket is to be found elsewhere: set s3.endpoint{example}"
    if code in _ONLY_BY_HOST:
        return "set s3.path_style = false"
    if reply.status == 403 and code in ("AccessDenied", "Forbidden") and operation in _RIGHTS:
        return f"the credentials may lack the right {_RIGHTS[operation]}"
    if reply.status == 413:
        return "the store, or a proxy before it, takes no requests of this size"
    return ""


def _to_one_line(text: str) -> str:
    return " ".join(text.split())[:REPEATED_TEXT_MAX]
