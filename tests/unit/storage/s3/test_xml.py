"""S3's XML: read with care, written escaped."""

from twisted.trial import unittest

from sora.core.errors import ObjectStoreUnavailable
from sora.storage.interfaces.objects import ArchivedObject
from sora.storage.s3 import xml

LISTING = b"""<?xml version="1.0"?><ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">
<IsTruncated>true</IsTruncated><NextContinuationToken>t0</NextContinuationToken><EncodingType>url</EncodingType>
<Contents><Key>a%2Bb+c/%C3%BC</Key><Size>12</Size><LastModified>2026-01-02T03:04:05.000Z</LastModified></Contents>
</ListBucketResult>"""


class XmlTests(unittest.SynchronousTestCase):
    """One function each."""

    def test_s3_listing_is_parsed_with_its_keys_url_decoded(self) -> None:
        page = xml.parse_listing(LISTING)
        self.assertEqual(page.objects, [("a+b c/ü", 12, 1767323045.0)])
        self.assertEqual((page.has_more, page.next_token), (True, "t0"))

    def test_s3_client_does_not_url_decode_keys_if_the_listing_has_no_encodingtype(self) -> None:
        page = xml.parse_listing(LISTING.replace(b"<EncodingType>url</EncodingType>", b""))
        self.assertEqual(page.objects[0][0], "a%2Bb+c/%C3%BC")

    def test_only_classes_that_cannot_be_read_count_as_archived(self) -> None:
        for name, is_archived in ((b"GLACIER", True), (b"DEEP_ARCHIVE", True), (b"GLACIER_IR", False)):
            page = xml.parse_listing(LISTING.replace(b"<Size>", b"<StorageClass>%s</StorageClass><Size>" % name))
            self.assertEqual(isinstance(page.objects[0], ArchivedObject), is_archived)

    def test_malformed_s3_listing_is_a_temporary_error(self) -> None:
        broken = (
            b"",
            b"<ListBucketResult>",
            b"<Other/>",
            LISTING.replace(b">12<", b">x<"),
            LISTING.replace(b"2026-", b"x"),
            b"<!DOCTYPE a [<!ENTITY b 'c'>]><ListBucketResult>&b;</ListBucketResult>",
        )
        for body in broken:
            self.assertRaises(ObjectStoreUnavailable, xml.parse_listing, body)

    def test_s3_parser_accepts_a_listing_that_is_marked_as_truncated_but_has_no_continuation_token(self) -> None:
        page = xml.parse_listing(LISTING.replace(b"t0", b""))
        self.assertEqual((page.has_more, page.next_token), (True, ""))
        page = xml.parse_listing(LISTING.replace(b">true<", b">false<"))
        self.assertEqual((page.has_more, page.next_token), (False, ""))

    def test_s3_client_reads_the_keys_of_a_listing_with_or_without_url_encoding(self) -> None:
        plain = LISTING.replace(b"<EncodingType>url</EncodingType>", b"")
        for given, prefix in (
            (LISTING.replace(b"a%2Bb+c", b"a+b%20c"), "a+b c/"),
            (LISTING.replace(b"a%2Bb+c", b"a%2Bb%20c"), "a+b c/"),
            (LISTING.replace(b"a%2Bb+c/%C3%BC", "a+b c/ü".encode()), "a+b c/"),
            (plain, "a+b c/"),
            (plain.replace(b"a%2Bb+c/%C3%BC", "a+b c/ü".encode()), "a+b c/"),
        ):
            self.assertEqual(xml.parse_listing(given, prefix).objects[0][0], "a+b c/ü", given)

    def test_s3_client_decodes_unexpected_keys_only_if_the_listing_declares_url_encoding(self) -> None:
        self.assertEqual(xml.parse_listing(LISTING, "other/").objects[0][0], "a+b c/ü")
        plain = LISTING.replace(b"<EncodingType>url</EncodingType>", b"")
        self.assertEqual(xml.parse_listing(plain, "other/").objects[0][0], "a%2Bb+c/%C3%BC")

    def test_s3_timestamps_are_parsed_with_or_without_fractions_and_zones(self) -> None:
        for text in (b"2026-01-02T03:04:05Z", b"2026-01-02T03:04:05", b"2026-01-02T04:04:05+01:00"):
            page = xml.parse_listing(LISTING.replace(b"2026-01-02T03:04:05.000Z", text))
            self.assertEqual(page.objects[0][2], 1767323045.0)
        page = xml.parse_listing(LISTING.replace(b".000Z", b".123456789Z"))
        self.assertAlmostEqual(page.objects[0][2], 1767323045.123456, 5)

    def test_s3_client_accepts_xml_that_starts_with_white_space_or_a_bom(self) -> None:
        error = b'<?xml version="1.0"?><Error><Code>A</Code><Message>b</Message></Error>'
        for before in (b"", b"  \r\n ", b"\xef\xbb\xbf", b"\n\xef\xbb\xbf"):
            self.assertEqual(xml.parse_error(before + error), ("A", "b"))
            self.assertEqual(len(xml.parse_listing(before + LISTING).objects), 1)

    def test_s3_error_parser_reads_extra_fields_such_as_the_endpoint(self) -> None:
        body = b"<Error><Code>PermanentRedirect</Code><Endpoint>e.example.org</Endpoint></Error>"
        self.assertEqual(xml.parse_error_detail(body, "Endpoint"), "e.example.org")
        self.assertEqual((xml.parse_error_detail(body, "Region"), xml.parse_error_detail(b"", "Region")), ("", ""))
        self.assertEqual(xml.parse_error(b"<ErrorResponse>%s</ErrorResponse>" % body), ("PermanentRedirect", ""))

    def test_s3_response_without_error_xml_has_no_error_code(self) -> None:
        self.assertEqual(xml.parse_error(b"<Error><Code>A</Code><Message>b</Message></Error>"), ("A", "b"))
        for body in (b"", b"text", b"<html></html>", b"<Error", b"\xff\xfe"):
            self.assertEqual(xml.parse_error(body), ("", ""))

    def test_keys_in_an_s3_delete_request_are_xml_escaped(self) -> None:
        body = xml.write_deletion(["a&b<c>", 'd"'])
        self.assertIn(b"<Key>a&amp;b&lt;c&gt;</Key>", body)

    def test_s3_delete_reports_access_denied_but_ignores_no_such_key(self) -> None:
        body = b"<DeleteResult><Error><Code>%b</Code><Key>k</Key></Error></DeleteResult>"
        self.assertEqual(xml.parse_deletion_errors(body % b"AccessDenied"), [("AccessDenied", "k")])
        self.assertEqual(xml.parse_deletion_errors(body % b"NoSuchKey"), [])

    def test_empty_s3_delete_response_counts_as_success(self) -> None:
        self.assertEqual(xml.parse_deletion_errors(b""), [])
        self.assertEqual(xml.parse_deletion_errors(b" \n"), [])

    def test_s3_client_raises_a_temporary_error_if_a_delete_is_answered_with_an_html_page(self) -> None:
        self.assertRaises(ObjectStoreUnavailable, xml.parse_deletion_errors, b"<html><body/></html>")

    def test_s3_client_reports_an_error_if_the_response_to_a_delete_is_an_xml_error_document(self) -> None:
        body = b"<Error><Code>InternalError</Code><Message>sorry</Message></Error>"
        self.assertEqual(xml.parse_deletion_errors(body), [("InternalError", "")])
