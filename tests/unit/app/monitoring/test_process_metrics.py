"""Tests that large scrapes do not block the reactor."""

from threading import get_ident

from twisted.trial import unittest

from sora.aio import get_reactor
from sora.app.monitoring.process_metrics import run_scrape_step
from sora.observe.tenant_metrics import TENANTS


class ScrapeStepTests(unittest.TestCase):
    async def test_metrics_are_collected_in_a_thread_only_if_per_domain_or_per_user_metrics_are_enabled(self) -> None:
        for is_counting in (False, True):
            self.patch(TENANTS, "is_counting", is_counting)
            self.assertEqual(await run_scrape_step(get_reactor(), get_ident) != get_ident(), is_counting)
