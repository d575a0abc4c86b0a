"""Tests of classifying S3 error responses and of their messages."""

from email.utils import formatdate

from twisted.trial import unittest

from sora.storage.s3.refusal import S3Failing, S3Refused, make_refusal
from sora.transport.web_client import WebAnswer

TEMPORARY = (
    *((500, "InternalError"), (502, ""), (503, "ServiceUnavailable"), (504, ""), (520, ""), (408, ""), (425, "")),
    *((400, "RequestTimeout"), (400, "IncompleteBody"), (409, "OperationAborted")),
)
THROTTLED = (
    *((429, ""), (503, "SlowDown"), (503, "SlowDownRead"), (503, "SlowDownWrite"), (503, "ThrottlingException")),
    *((503, "TooManyRequests"), (503, "ServerBusy"), (400, "RequestLimitExceeded")),
)
FINAL = ((400, "InvalidArgument"), (403, "AccessDenied"), (404, "NoSuchBucket"), (501, "NotImplemented"), (507, ""))


def reply(status: int, code: str = "", more: str = "", **headers: str) -> WebAnswer:
    names = {name.replace("_", "-"): value for name, value in headers.items()}
    return WebAnswer(status, names, f"<Error><Code>{code}</Code>{more}</Error>".encode() if code else b"")


class RefusalTests(unittest.SynchronousTestCase):
    """`make_refusal` for each kind of response."""

    def test_s3_errors_are_classified_as_temporary_or_permanent(self) -> None:
        for status, code in TEMPORARY + THROTTLED:
            self.assertIsInstance(make_refusal("put", reply(status, code), ""), S3Failing, (status, code))
        for status, code in FINAL:
            self.assertIsInstance(make_refusal("put", reply(status, code), ""), S3Refused, (status, code))

    def test_s3_throttling_is_distinguished_from_server_failure(self) -> None:
        for status, code in THROTTLED:
            self.assertTrue(make_refusal("put", reply(status, code), "").throttled, (status, code))
        for status, code in TEMPORARY[:5]:
            self.assertFalse(make_refusal("put", reply(status, code), "").throttled, (status, code))
        self.assertTrue(make_refusal("head", reply(503), "").throttled)

    def test_s3_retry_after_header_sets_the_retry_delay(self) -> None:
        for text, seconds in (("3", 3.0), ("", 0.0), ("Wed, 21 Oct 2015 07:28:00 GMT", 0.0), ("9" * 400, 0.0)):
            self.assertEqual(make_refusal("put", reply(503, "SlowDown", retry_after=text), "").wait, seconds)

    def test_error_for_a_refused_s3_request_tells_the_operator_which_setting_to_change(self) -> None:
        region = "<Region>eu-west-1</Region>"
        for answer, advice in (
            (reply(400, "AuthorizationHeaderMalformed", region), 'set s3.region = "eu-west-1"'),
            (reply(400, x_amz_bucket_region="eu-west-1"), 'set s3.region = "eu-west-1"'),
            (reply(301, "PermanentRedirect", x_amz_bucket_region="eu-west-1"), "and s3.endpoint to that"),
            (reply(301, "PermanentRedirect", "<Endpoint>e.example</Endpoint>"), "set s3.endpoint as in e.example"),
            (reply(302, location="https://e.example/"), "set s3.endpoint as in https://e.example/"),
            (reply(403, "SecondLevelDomainForbidden"), "set s3.path_style = false"),
            (reply(403, "AccessDenied"), "s3:PutObject"),
            (reply(413), "requests of this size"),
        ):
            self.assertIn(advice, str(make_refusal("put", answer, "us-east-1")))

    def test_s3_error_gives_no_region_advice_if_the_region_is_correct(self) -> None:
        told = str(make_refusal("put", reply(400, "InvalidRequest", x_amz_bucket_region="eu-west-1"), "eu-west-1"))
        self.assertEqual(told, "S3 put: 400 InvalidRequest")

    def test_s3_error_text_is_shortened_to_one_line(self) -> None:
        told = str(make_refusal("put", reply(400, "A", f"<Message>b\n2026 forged line {'x' * 9999}</Message>"), ""))
        self.assertNotIn("\n", told)
        self.assertLess(len(told), 500)

    def test_s3_client_detects_clock_skew_from_the_date_header_of_an_error(self) -> None:
        for status, ahead, seen in ((403, 3600, 3600), (400, -900, -900), (403, 100, 0), (404, 3600, 0)):
            refusal = make_refusal("put", reply(status, "X", date=formatdate(1e9 + ahead, usegmt=True)), "")
            self.assertEqual(refusal.find_clock_offset(1e9), seen)
        for date in ("", "yesterday"):
            self.assertEqual(make_refusal("put", reply(403, "X", date=date), "").find_clock_offset(1e9), 0)
