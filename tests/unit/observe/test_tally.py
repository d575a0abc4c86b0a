"""The tallies of clients, and the limits of the log of their commands."""

import time
from types import SimpleNamespace

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.observe import command_log
from sora.observe import tally as tallying
from sora.observe.command_log import ACCOUNT_LINES_MAX, PROCESS_LINES_MAX, REPEATS_MAX, CommandLog, format_subject
from sora.observe.tally import HTTP_IDLE_MAX, ClientTally, EndedTallies, RequestTallies, TalliedClient


def make_client(session: str = "s", account: str = "ann") -> TalliedClient:
    return TalliedClient("imap", session, "192.0.2.1", account, account, account)


class TallyTests(unittest.SynchronousTestCase):
    def test_last_minute_leaves_out_earlier_commands(self) -> None:
        tally = ClientTally()
        for second in range(1_000, 1_600):
            tally.count_command(0.5, second)
        self.assertEqual((tally.commands, tally.seconds), (600, 300))
        self.assertEqual([tally.sum_last_minute(now) for now in (1_599, 1_630, 1_660)], [(30, 60), (10, 20), (0, 0)])

    def test_time_up_to_the_end_of_the_sign_in_is_not_counted(self) -> None:
        tally = ClientTally()
        tally.count_command(2.0, 1_000)
        tally.start_timing()
        for seconds in (1.5, 0.25):
            tally.count_command(seconds, 1_001)
        self.assertEqual((tally.commands, tally.seconds, tally.sum_last_minute(1_002)), (3, 0.25, (0.25, 2)))

    def test_ended_connections_add_up_for_a_minute_within_a_limit(self) -> None:
        self.patch(tallying, "ENDED_TALLIES_MAX", 3)
        ended, clock = EndedTallies(), Clock()
        self.patch(tallying, "perf_counter", clock.seconds)
        for account in ("gone", "ann", "bob", "ann"):
            tally = ClientTally("mbsync")
            tally.count_command(0.5, clock.seconds())
            tally.bodies = 7
            ended.add_connection(make_client(str(clock.seconds()), account), tally)
            clock.advance(1)
        sums = [(address, one.read_figures()) for address, _, _, one in ended.list_sums()]
        listed = [(address, one.recent_seconds, one.recent_commands, one.bodies, one.client) for address, one in sums]
        self.assertEqual(listed, [("bob", 0.5, 1, 7, "mbsync"), ("ann", 1.0, 2, 14, "mbsync")])
        clock.advance(60)
        self.assertEqual(ended.list_sums(), [])

    def test_http_client_keeps_its_tally_until_a_pause_or_until_there_are_too_many(self) -> None:
        self.patch(tallying, "HTTP_TALLIES_MAX", 2)
        clock, ended = Clock(), list[str]()
        self.patch(ClientTally, "log_end", lambda _, client, reason, duration: ended.append(client.session))
        tallies = RequestTallies(clock)
        first, _ = (tallies.find_tally(make_client(session)) for session in "ab")
        clock.advance(HTTP_IDLE_MAX - 1)
        self.assertIs(tallies.find_tally(make_client("a")), first)
        clock.advance(1)
        self.assertEqual(ended, ["b"])
        for session in "cd":
            tallies.find_tally(make_client(session))
        self.assertEqual(ended, ["b", "a"])
        clock.advance(HTTP_IDLE_MAX)
        self.assertEqual((ended, clock.getDelayedCalls()), (list("bacd"), []))


class CommandLogTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.now, self.log, self.tally = time.time(), CommandLog(), ClientTally()
        self.patch(command_log, "time", SimpleNamespace(time=lambda: self.now, monotonic=lambda: self.now))
        self.tally.debug_until = self.now + 3_600

    def write(self, command: str, session: str = "s", account: str = "ann") -> None:
        self.log.write_line(
            make_client(session, account), self.tally, command, "", "OK", 0.0, is_refused=command == "SELECT"
        )

    def read(self, account: str = "ann") -> list[str]:
        return [line["command"] for line in self.log.list_lines(account, {})["lines"]]

    def test_loop_is_cut_off_for_a_minute_and_hides_no_other_command(self) -> None:
        for _ in range(1_000):
            self.write("SEARCH")
        self.write("STORE")
        self.now += 60
        self.write("SEARCH")
        self.assertEqual(self.read(), ["SEARCH"] * REPEATS_MAX + ["STORE", "SEARCH"])
        lines = self.log.list_lines("ann", {})["lines"]
        self.assertEqual([line["number"] for line in lines if line["is_last"]], [REPEATS_MAX])

    def test_reconnecting_clients_are_limited_for_each_account_and_for_all(self) -> None:
        for account in "abcde":
            for number in range(400):
                self.write("NOOP", f"{account}{number}", account)
        counts = [len(self.read(account)) for account in "abcde"]
        self.assertEqual((counts[0], sum(counts[:4]), counts[4]), (ACCOUNT_LINES_MAX, PROCESS_LINES_MAX, 1))
        for account in "abcde":
            marks = [line["is_last"] for line in self.log.list_lines(account, {})["lines"]]
            self.assertEqual((marks.count(True), marks[-1]), (1, True))

    def test_lines_name_their_client_and_can_be_limited_to_refusals(self) -> None:
        self.tally.client = "Outlook 16"
        for command in ("NOOP", "SELECT", "NOOP"):
            self.write(command)
        lines = self.log.list_lines("ann", {}, only_refused=True)["lines"]
        self.assertEqual([(line["command"], line["client"]) for line in lines], [("SELECT", "Outlook 16")])

    def test_log_ends_by_itself_and_its_lines_are_forgotten_after_a_day(self) -> None:
        self.write("NOOP")
        self.now += 3_600
        self.write("LATE")
        self.assertEqual((self.read(), self.read("bob"), self.tally.debug_until), (["NOOP"], [], 0))
        self.now += 86_400
        self.assertEqual(self.read(), [])

    def test_subject_is_one_short_line(self) -> None:
        self.assertEqual(format_subject(mailbox="a\nb", uids=[], flags=["x", "y"]), r"mailbox='a\nb' flags=x,y")
        self.assertLess(len(format_subject(mailbox="a" * 9_999, uids=map(str, range(10**9)))), 250)
