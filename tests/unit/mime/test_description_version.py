"""Stored mail is parsed again only if `description.VERSION` rises, so each change of descriptions must raise it."""

import hashlib

from twisted.trial.unittest import SynchronousTestCase

from sora.mime.describe import make_description
from sora.mime.description import VERSION
from tests.property.odd_mail import corpus

ENCODED_TYPES = (
    b"Content-Type: =?utf-8?q?text/html;_charset=3Dutf-8?=\r\n\r\n<p>Hi</p>\r\n",
    b"Content-Type: =?utf-8?b?YXBwbGljYXRpb24vcGRm?=\r\n\r\n%PDF\r\n",
)


class DescriptionVersionTests(SynchronousTestCase):
    def test_version_number_of_the_mime_parser_must_be_raised_whenever_its_output_changes(self) -> None:
        digest = hashlib.sha256()
        for raw in (*ENCODED_TYPES, *corpus(300)):
            found = make_description(raw)
            digest.update(found.envelope + found.structure)
        self.assertEqual((VERSION, digest.hexdigest()[:16]), (3, "2dd2d955419c80e4"))
