"""Tests of fitting the number of workers to the database's free connections."""

from twisted.trial import unittest

from sora.app.processes.connection_budget import JOBS_CONNECTIONS, SPARE_CONNECTIONS, DatabaseRoom, fit_into_database
from sora.app.processes.process_limits import POOL_MIN, divide_limit
from sora.core.errors import ConfigurationInvalid


class ConnectionBudgetTests(unittest.SynchronousTestCase):
    def test_default_postgres_connection_limit_is_enough_for_16_workers(self) -> None:
        for workers in (0, 1, 2, 8, 16):
            self.assertEqual(fit_into_database(workers, 8, 97), DatabaseRoom(workers, 8))

    def test_worker_count_is_capped_by_the_available_database_connections(self) -> None:
        fitted = fit_into_database(64, 8, 97)
        self.assertEqual((fitted.workers, fitted.connections), (29, 58))
        self.assertIn("29 of 64 workers", str(fitted.remark))
        self.assertIn("97 more connections", str(fitted.remark))

    def test_server_uses_smaller_pools_instead_of_fewer_workers_if_database_connections_are_scarce(self) -> None:
        fitted = fit_into_database(2, 200, 97)
        self.assertEqual((fitted.workers, fitted.connections), (2, 58))
        self.assertIn("58 of 200 database connections", str(fitted.remark))

    def test_connection_pools_of_all_workers_fit_within_the_connection_limit_of_postgresql(self) -> None:
        for workers in (1, 3, 8, 40):
            for connections in (2, 8, 50, 300):
                for room in range(JOBS_CONNECTIONS + SPARE_CONNECTIONS + 2 * (POOL_MIN + 1), 120):
                    fitted = fit_into_database(workers, connections, room)
                    each = divide_limit(fitted.connections, fitted.workers, least=POOL_MIN) + 1
                    self.assertLessEqual((fitted.workers + 1) * each + JOBS_CONNECTIONS + SPARE_CONNECTIONS, room)
                    self.assertLessEqual(fitted.workers, workers)

    def test_server_starts_only_one_worker_if_the_database_allows_very_few_connections(self) -> None:
        self.assertEqual(fit_into_database(8, 8, 6).workers, 1)
        self.assertEqual(fit_into_database(0, 8, 3).connections, 2)

    def test_server_refuses_to_start_if_postgresql_has_too_few_free_connections(self) -> None:
        for workers, room, least in ((8, 5, 6), (0, 2, 3)):
            with self.assertRaises(ConfigurationInvalid) as caught:
                fit_into_database(workers, 8, room)
            self.assertIn(f"{room} more connections, and {least} are needed", str(caught.exception))
