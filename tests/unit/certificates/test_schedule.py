"""When certificates are renewed, and when failed attempts are repeated."""

import random
from datetime import UTC, datetime, timedelta

import attrs
from twisted.trial import unittest

from sora.certificates import schedule
from sora.certificates.authority_errors import AuthorityRefused, AuthorityUnavailable
from sora.storage.interfaces.certificates import CertificateRow

NOW = datetime(2030, 1, 1, tzinfo=UTC)
DAY = timedelta(days=1)
ROW = CertificateRow(name="mail.example.org")


class ScheduleTests(unittest.SynchronousTestCase):
    """Times of renewals and retries."""

    def test_certificate_is_not_renewed_in_the_first_two_thirds_of_its_lifetime(self) -> None:
        for days, before, chance, expected in (
            (90, 30, 0.0, 60),
            (90, 30, 1.0, 63),
            (6, 30, 0.0, 4),
            (90, 10, 0.0, 80),
        ):
            self.patch(random, "random", lambda chance=chance: chance)
            found = schedule.plan_renewal(NOW, NOW + days * DAY, before * 86_400.0)
            self.assertEqual(found - NOW, expected * DAY, (days, before))

    def test_certificate_is_not_ordered_before_its_scheduled_renewal_or_retry(self) -> None:
        good = attrs.evolve(ROW, object_key="x", renew_at=NOW + DAY, ends_at=NOW + 30 * DAY, ask_at=NOW)
        for row, due, asks in (
            (ROW, True, False),
            (good, False, True),
            (attrs.evolve(good, renew_at=NOW), True, True),
            (attrs.evolve(ROW, retry_at=NOW + DAY), False, False),
            (attrs.evolve(ROW, retry_at=NOW), True, False),
            (attrs.evolve(good, ends_at=NOW), False, False),
        ):
            self.assertEqual((schedule.is_due(row, NOW), schedule.is_suggestion_due(row, NOW)), (due, asks), row)

    def test_acme_client_honours_the_retry_after_header_up_to_a_maximum_delay(self) -> None:
        self.patch(random, "random", lambda: 0.0)
        away, refused = AuthorityUnavailable("no"), AuthorityRefused("no")
        for failures, why, seconds in (
            (0, away, 60),
            (3, away, 480),
            (50, away, 3_600),
            (0, refused, 3_600),
            (9, refused, 86_400),
            (0, AuthorityRefused("no", retry_after=7_200.0), 7_200),
            (0, AuthorityRefused("no", retry_after=5.0), 3_600),
            (0, AuthorityUnavailable("no", retry_after=1e12), 8 * 86_400),
        ):
            found = schedule.plan_retry(attrs.evolve(ROW, failures=failures), why, NOW)
            self.assertEqual(found.retry_at, NOW + timedelta(seconds=seconds), (failures, why))
            self.assertEqual((found.failures, found.barred), (failures + 1, why.retry_after is not None))
