"""Tests of parsing real-world Date fields into a day and a timestamp that the database accepts."""

from datetime import UTC, date, datetime

from twisted.trial import unittest

from sora.mime.dates import parse_date
from sora.mime.describe import make_description
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText


class DateTests(unittest.SynchronousTestCase):
    def test_date_header_is_parsed_in_linear_time(self) -> None:
        for text in (
            HostileText("Date: Mon", ("\n  ",), "x"),
            HostileText("Date: Mon, 1 Jun 2026 10:00", ("\n  ",), "x"),
            HostileText("Date: 1 Jun 2026 10:00", ("\t", " "), "\n x"),
        ):
            self.assertIsNone(measure_growth(lambda text: make_description(text.encode()), text), text)

    def test_nonstandard_date_formats_are_parsed(self) -> None:
        ten = datetime(2026, 6, 1, 8, tzinfo=UTC)
        for value in (
            b"Mon Jun  1 10:00:00 CEST 2026",
            b"Mon Jun 1 10:00:00 2026 +0200",
            b"2026-06-01T10:00:00+02:00",
            b"2026-06-01 08:00",
            b"Jun 1, 2026 10:00 +0200",
            b"Monday, 01-Jun-26 10.00 +0200",
            b"1 Jun 126 10:00:00 GMT+0200",
            b"1 Jun 2026 10:00:00 AM MESZ",
            b"1 Jun 2026 17:00 JST",
            b"Mon, 1 Jun 2026 08:00:00 Z",
            b"Mon, 1 Jun 2026 08:00:00.123 UTC",
        ):
            self.assertEqual(parse_date(value), ten, value)
        self.assertEqual(parse_date(b"1 Jun 2026 12:05 PM"), datetime(2026, 6, 1, 12, 5, tzinfo=UTC))
        self.assertEqual(parse_date(b"1 Jun 2026 12:05 am"), datetime(2026, 6, 1, 0, 5, tzinfo=UTC))

    def test_extreme_time_zone_offset_does_not_change_the_day_on_which_a_message_was_sent(self) -> None:
        for zone, moment in (
            (b"+2359", datetime(2026, 5, 31, 0, 31, tzinfo=UTC)),
            (b"-2359", datetime(2026, 6, 2, 0, 29, tzinfo=UTC)),
            (b"+1600", datetime(2026, 5, 31, 8, 30, tzinfo=UTC)),
        ):
            described = make_description(b"Date: Mon, 1 Jun 2026 00:30:00 " + zone + b"\r\n\r\n")
            self.assertEqual((described.sent_at, described.sent_day), (moment, date(2026, 6, 1)), zone)
            self.assertIs(described.sent_at and described.sent_at.tzinfo, UTC)

    def test_date_headers_in_the_years_1_and_9999_do_not_overflow(self) -> None:
        for value, day in (
            (b"1 Jan 0001 00:00:00 +2359", date(1, 1, 1)),
            (b"31 Dec 9999 23:00:00 -0800", date(9999, 12, 31)),
        ):
            described = make_description(b"Date: " + value + b"\r\n\r\n")
            self.assertEqual(described.sent_day, day)
            self.assertEqual(described.sent_at and described.sent_at.date(), day)
