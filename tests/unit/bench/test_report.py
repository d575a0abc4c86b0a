"""The tables and the JSON report of the benchmark."""

from bench.figures import RoundFigures
from bench.report import compare_runs, format_conditions, format_number, format_overview, format_results, make_json
from twisted.trial import unittest


class CompareRunsTests(unittest.SynchronousTestCase):
    """Whether complete runs have the same ratios."""

    def make_run(self, rate: int) -> dict[str, dict[str, list[RoundFigures]]]:
        sora = RoundFigures(items=rate, seconds=1.0, latencies=[0.1], cpu={"python": 0.001 * rate})
        dovecot = RoundFigures(items=100, seconds=1.0, latencies=[0.1], cpu={"server": 0.2})
        return {"append": {"sora": [sora], "dovecot": [dovecot]}}

    def test_benchmark_ignores_a_5_percent_difference_between_runs_if_the_tolerance_is_10_percent(self) -> None:
        self.assertEqual(compare_runs([self.make_run(100), self.make_run(105)], 0.1)[1], [])

    def test_benchmark_reports_which_workloads_differ_between_two_runs(self) -> None:
        table, differing = compare_runs([self.make_run(100), self.make_run(150)], 0.1)
        self.assertEqual(differing, ["append on sora: rate of 2 runs, 50 % apart"])
        self.assertIn("1.00 1.50", table)

    def test_benchmark_comparison_reports_a_workload_that_is_missing_from_one_run(self) -> None:
        self.assertEqual(len(compare_runs([self.make_run(100), {}], 0.1)[1]), 2)


class ReportTests(unittest.SynchronousTestCase):
    """The tables and the JSON of one run."""

    def make_results(self) -> dict[str, dict[str, list[RoundFigures]]]:
        sora = RoundFigures(items=300, seconds=1.0, latencies=[0.004], cpu={"python": 0.2, "postgres": 0.1})
        dovecot = RoundFigures(items=200, seconds=1.0, latencies=[0.005], cpu={"server": 0.4})
        idle = RoundFigures(values={"KiB a session": 12.5, "sessions": 10.0})
        return {"append": {"sora": [sora], "dovecot": [dovecot]}, "idle": {"sora": [idle]}}

    def read_cells(self, table: str, row: int) -> list[str]:
        return [cell.strip() for cell in table.splitlines()[row + 2].split("|")[1:-1]]

    def test_benchmark_report_shows_all_measurements_of_a_workload_in_one_row(self) -> None:
        expected = ["append", "sora", "300", "4.00", "4.00", "1,000", "667", "333", "0", "1.50", "0.50", "", ""]
        self.assertEqual(self.read_cells(format_results(self.make_results()), 0), expected)

    def test_baseline_row_in_the_benchmark_table_has_no_ratio(self) -> None:
        expected = ["", "dovecot", "200", "5.00", "5.00", "2,000", "", "", "0", "", "", "", ""]
        self.assertEqual(self.read_cells(format_results(self.make_results()), 1), expected)

    def test_benchmark_table_shows_extra_figures_such_as_memory_in_a_remarks_column(self) -> None:
        expected = ["idle", "sora", *[""] * 10, "12.5 KiB per session, 10.0 sessions"]
        self.assertEqual(self.read_cells(format_results(self.make_results()), 2), expected)

    def test_benchmark_json_uses_null_for_missing_figures(self) -> None:
        workloads = make_json(self.make_results(), {"cores": 2})["workloads"]
        self.assertIsNone(workloads["idle"]["sora"]["summary"]["p50"])
        self.assertEqual(workloads["idle"]["sora"]["rounds"][0]["values"]["KiB a session"], 12.5)
        self.assertEqual(workloads["append"]["sora"]["rate_ratio"]["middle"], 1.5)

    def make_rounds(self, **rates: int) -> dict[str, list[RoundFigures]]:
        return {
            name.replace("_", "-"): [RoundFigures(items=rate, seconds=1.0, latencies=[0.1])]
            for name, rate in rates.items()
        }

    def test_benchmark_compares_each_workload_with_the_fastest_dovecot_setup(self) -> None:
        results = {
            "store": self.make_rounds(sora=100, dovecot=50, dovecot_mdbox=400),
            "append": self.make_rounds(sora=100, dovecot=50, dovecot_mdbox=20),
        }
        workloads = make_json(results, {})["workloads"]
        ratios = [
            (workloads[name]["sora"]["reference"], workloads[name]["sora"]["rate_ratio"]["middle"]) for name in results
        ]
        self.assertEqual(ratios, [("dovecot-mdbox", 0.25), ("dovecot", 2.0)])
        self.assertIsNone(workloads["store"]["dovecot"]["rate_ratio"])

    def test_benchmark_overview_has_a_separate_row_for_workloads_that_repeat_a_query(self) -> None:
        rates = {"store": 50, "append": 90, "copy": 300, "sort": 20_000}
        results = {name: self.make_rounds(sora=rate, dovecot=100) for name, rate in rates.items()}
        table = format_overview({**results, "size": self.make_rounds(sora=0, dovecot=0)}, ["sort"])
        self.assertEqual(self.read_cells(table, 0)[2:], ["3", "1", "0.90", "0.50 store", "3.00 copy"])
        self.assertEqual(self.read_cells(table, 1)[2:], ["1", "1", "200.00", "200.00 sort", "200.00 sort"])

    def test_benchmark_shows_the_ratio_to_the_syncing_dovecot_apart(self) -> None:
        results = {"store": self.make_rounds(sora=100, dovecot=400, dovecot_fsync=50)}
        self.assertEqual(self.read_cells(format_results(results), 0)[9::2], ["0.25", "2.00"])
        self.assertEqual(self.read_cells(format_results(results), 2)[9:12], ["", "", ""])
        rows = [self.read_cells(format_overview(results, []), row) for row in (0, 1)]
        self.assertEqual([row[::4] for row in rows], [["the fastest Dovecot", "0.25"], ["mail_fsync = always", "2.00"]])

    def test_benchmark_report_shows_numbers_with_three_significant_digits(self) -> None:
        numbers = [format_number(value) for value in (12345.6, 123.4, 12.34, 0.01234, 0.0)]
        self.assertEqual(numbers, ["12,346", "123", "12.3", "0.0123", "0"])

    def test_benchmark_report_shows_cpu_use_of_the_client_and_other_programs(self) -> None:
        results = self.make_results()
        figures = results["append"]["sora"][0]
        figures.client_cpu, figures.other_cpu, figures.sync_seconds = 0.03, 0.5, 0.00025
        self.assertEqual(
            self.read_cells(format_conditions(results, 2), 0), ["append", "sora", "300", "10", "25", "0.25"]
        )
