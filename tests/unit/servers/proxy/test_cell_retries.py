"""When a proxy tries again after a cell's temporary refusal."""

from unittest import mock

from twisted.internet.testing import MemoryReactorClock
from twisted.trial import unittest

from sora import aio
from sora.net.timer_wheel import TimerWheel
from sora.servers.proxy.pool import CELL_PAUSE_MAX, RETRY_DELAY, BackendConnectOptions, BackendPool, CellRoutes


class CellRetryTests(unittest.SynchronousTestCase):
    def test_proxy_retries_after_a_backend_refusal_only_if_the_account_is_moving_or_has_moved(self) -> None:
        for route, is_moving, age, expected in (
            ("one", False, 0, False),
            ("one", True, 0, True),
            ("one", True, CELL_PAUSE_MAX + 1, False),
            ("two", False, 0, True),
        ):
            clock, routes = MemoryReactorClock(), mock.AsyncMock(CellRoutes)
            routes.find_cell.return_value, routes.is_moving_from.return_value = route, is_moving
            wheel, options = TimerWheel(clock), BackendConnectOptions(dialogue=mock.Mock())
            pool = BackendPool("imap", [], options, wheel=wheel, reactor=clock, cell_routes=routes)
            answer = aio.start(pool.should_retry("ann@example.org", "one", wheel.now() - age))
            clock.advance(RETRY_DELAY)
            self.assertEqual(self.successResultOf(answer), expected, (route, is_moving, age))
