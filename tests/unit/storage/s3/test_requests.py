"""Tests of S3 requests in time: queues, stalls, slow transfers, throttling and outages."""

from twisted.internet.defer import CancelledError

from sora import aio
from sora.core.errors import StoreInterrupted
from sora.storage.s3.requests import BREAKER_PAUSE_MAX
from sora.storage.s3.stalls import RESENDS_AT_START
from tests.support.long import long_test
from tests.unit.storage.s3.scripted_s3_case import OK, QUICK, Script, ScriptedS3Case, make_head


def make_error(status: int, code: str = "", fields: str = "") -> Script:
    body = f"<Error><Code>{code}</Code></Error>".encode()
    return [(0.05, make_head(len(body), status, fields) + body)]


SLOW_DOWN = make_error(503, "SlowDown")


class ProgressTests(ScriptedS3Case):
    def test_time_in_the_queue_is_no_timeout(self) -> None:
        self.open_store(max_connections=1, resend_percent=0)
        self.respond = lambda _: [(10, OK)]
        self.assertEqual(self.wait_for(self.read(20)), [b"ok"] * 20)
        self.assertEqual(len(self.sent_at), 20)

    def test_slow_but_steady_download_needs_one_request(self) -> None:
        self.respond = lambda _: [(0, make_head(1_000_000)), *((at + 1, b"x" * 10_000) for at in range(100))]
        self.assertEqual(len(self.wait_for(self.read())[0]), 1_000_000)
        self.assertEqual(len(self.sent_at), 1)

    def test_trickle_ends_even_after_a_fast_start(self) -> None:
        self.open_store(attempts_max=1, resend_percent=0)
        start = make_head(10_000_000) + b"x" * 1_000_000
        self.respond = lambda _: [(0, start), *((at + 1, b"x") for at in range(100))]
        self.assertEqual(self.wait_for(self.read()), [StoreInterrupted])
        self.assertLess(self.clock.seconds(), 16)

    def test_download_that_stalls_after_a_long_time_is_repeated(self) -> None:
        self.open_store(resend_percent=0)
        broken = [(0, make_head(2_000_000)), *((at + 1, b"x" * 10_000) for at in range(100))]
        self.respond = lambda number: QUICK if number else broken
        self.assertEqual(self.wait_for(self.read()), [b"ok"])


class ResendingTests(ScriptedS3Case):
    def test_stalled_read_is_sent_again_on_a_new_connection(self) -> None:
        for stalled in ([], [(0, OK[:-1])]):
            self.wait_for(self.read(2))
            first, connections = len(self.sent_at), self.connection_count
            self.respond = lambda number, first=first, stalled=stalled: stalled if number == first else QUICK
            self.assertEqual(self.wait_for(self.read()), [b"ok"])
            self.assertAlmostEqual(self.sent_at[-1] - self.sent_at[first], 2)
            self.assertEqual(self.connection_count, connections + 1)

    def test_first_copy_counts_if_the_second_one_stalls_or_fails(self) -> None:
        for second in ([], make_error(500)):
            self.sent_at.clear()
            self.respond = lambda number, second=second: second if number else [(3, OK)]
            self.assertEqual(self.wait_for(self.read()), [b"ok"])
            self.assertEqual(len(self.sent_at), 2)

    def test_only_a_share_of_the_reads_of_a_slow_store_is_sent_twice(self) -> None:
        self.respond = lambda _: [(3, OK)]
        for _ in range(10):
            self.assertEqual(self.wait_for(self.read(10)), [b"ok"] * 10)
        self.assertEqual(len(self.sent_at), 100 + RESENDS_AT_START + 5)

    def test_cancelling_ends_both_copies(self) -> None:
        self.respond = lambda _: []
        (read,) = self.read()
        self.clock.advance(2)
        read.cancel()
        self.failureResultOf(read, CancelledError)
        self.assertEqual((len(self.sent_at), self.clock.getDelayedCalls()), (2, []))


class OutageTests(ScriptedS3Case):
    def test_long_download_after_an_outage_keeps_no_other_read_out(self) -> None:
        self.respond = lambda _: make_error(500)
        self.wait_for(self.read(10))
        self.clock.advance(BREAKER_PAUSE_MAX)
        self.respond = lambda _: [(0, make_head(1_000_000)), *((at + 1, b"x" * 100_000) for at in range(10))]
        download = self.read()
        self.clock.pump([0, 1, 1])
        self.respond = lambda _: QUICK
        self.assertEqual(list(map(len, self.wait_for(self.read() + download))), [2, 1_000_000])

    def test_attempts_without_an_answer_use_up_the_deadline(self) -> None:
        self.open_store(attempts_max=100, resend_percent=0, timeout=10.0, deadline=5.0)
        self.respond = lambda _: []
        self.assertEqual((self.wait_for(self.read()), len(self.sent_at)), ([StoreInterrupted], 1))

    def test_read_that_consists_of_several_requests_works_after_an_outage(self) -> None:
        self.respond = lambda _: make_error(500)
        self.assertEqual(self.wait_for(self.read(10)), [StoreInterrupted] * 10)
        self.respond = lambda _: QUICK
        self.clock.advance(BREAKER_PAUSE_MAX)
        self.assertEqual(self.wait_for([aio.start(aio.gather(self.read(2)))]), [[b"ok", b"ok"]])

    def test_all_reads_fail_after_one_timeout_if_the_store_hangs_however_long_the_queue_is(self) -> None:
        for count in (1, 200):
            self.setUp()
            self.respond = lambda _: []
            self.assertEqual(self.wait_for(self.read(count)), [StoreInterrupted] * count)
            self.assertEqual(self.wait_for(self.read(account=2)), [StoreInterrupted])
            self.assertLess(self.clock.seconds(), 18)

    def test_reads_work_again_after_a_hang(self) -> None:
        self.respond = lambda _: []
        self.wait_for(self.read())
        self.respond = lambda _: QUICK
        self.clock.advance(5)
        self.assertEqual(self.wait_for(self.read()), [b"ok"])

    def test_stalled_reads_are_repeated_while_the_store_answers_others(self) -> None:
        self.open_store(resend_percent=0)
        self.respond = lambda number: [] if number < 2 else [(10, OK)]
        self.assertEqual(self.wait_for(self.read(3)), [b"ok"] * 3)

    def test_lookup_of_credentials_that_hangs_ends_at_the_deadline(self) -> None:
        signer = self.store._requests._signer
        self.patch(signer, "_credentials", None)
        self.patch(signer, "_resolve_credentials", lambda _: None)
        self.assertEqual(self.wait_for(self.read(50)), [StoreInterrupted] * 50)
        self.assertEqual(self.clock.seconds(), 45)


class ThrottlingTests(ScriptedS3Case):
    @long_test
    def test_half_a_minute_of_throttling_fails_nothing_and_gets_few_requests(self) -> None:
        for refusal in (SLOW_DOWN, make_error(429), make_error(503, fields="Retry-After: 1\r\n")):
            self.setUp()
            self.respond = lambda _, refusal=refusal: refusal if self.clock.seconds() < 30 else QUICK
            self.assertEqual(self.wait_for(self.read(40)), [b"ok"] * 40)
            self.assertLess(len(self.sent_at), 40 + 300)

    def test_request_waits_as_long_as_retry_after_says(self) -> None:
        self.respond = lambda number: QUICK if number else make_error(429, fields="Retry-After: 30\r\n")
        self.assertEqual(self.wait_for(self.read()), [b"ok"])
        self.assertAlmostEqual(self.sent_at[1], 30.05)

    @long_test
    def test_throttling_without_end_fails_the_whole_queue_soon_after_the_deadline(self) -> None:
        self.respond = lambda _: SLOW_DOWN
        reads = [read for account in range(150) for read in self.read(account=account)]
        self.assertEqual(self.wait_for(reads), [StoreInterrupted] * 150)
        self.assertLess(self.clock.seconds(), 55)

    def test_throttling_without_end_is_reported_as_throttling(self) -> None:
        self.respond = lambda _: SLOW_DOWN
        (read,) = self.read()
        self.assertEqual(self.wait_for([read.addErrback(lambda failure: failure.value.is_throttled)]), [True])

    def test_request_that_the_store_calls_too_slow_uses_up_its_attempts(self) -> None:
        self.respond = lambda _: make_error(400, "RequestTimeout")
        self.assertEqual(self.wait_for(self.read()), [StoreInterrupted])
        self.assertEqual(len(self.sent_at), 5)


class ProxyBeforeTheStoreTests(ScriptedS3Case):
    def test_plain_503_for_requests_beyond_a_rate_fails_no_read(self) -> None:
        accepted_at: list[float] = []

        def limit_rate(_: int) -> Script:
            if sum(at > self.clock.seconds() - 1 for at in accepted_at) >= 50:
                return [(0.001, make_head(0, 503))]
            accepted_at.append(self.clock.seconds())
            return QUICK

        self.respond = limit_rate
        self.assertEqual(self.wait_for(self.read(200)), [b"ok"] * 200)

    def test_retry_after_may_be_a_date(self) -> None:
        fields = "Date: Mon, 05 Jan 2026 10:00:00 GMT\r\nRetry-After: Mon, 05 Jan 2026 10:00:10 GMT\r\n"
        self.respond = lambda number: QUICK if number else make_error(503, fields=fields)
        self.assertEqual(self.wait_for(self.read()), [b"ok"])
        self.assertGreaterEqual(self.sent_at[1], 10)

    def test_read_fails_at_once_if_it_is_told_to_wait_beyond_its_deadline(self) -> None:
        self.respond = lambda _: make_error(503, fields="Retry-After: 120\r\n")
        self.assertEqual((self.wait_for(self.read()), len(self.sent_at)), ([StoreInterrupted], 1))

    def test_answer_with_another_range_is_not_used(self) -> None:
        answers = [make_head(2, 206, f"Content-Range: bytes {at}-{at + 1}/52\r\n") + b"%02d" % at for at in (0, 50)]
        self.respond = lambda number: [(0.05, answers[number])]
        self.assertEqual(self.wait_for([self.store.get_range("key", 50, 10)]), [b"50"])

    def test_range_may_come_with_the_status_200(self) -> None:
        self.respond = lambda _: [(0.05, make_head(2, 200, "Content-Range: bytes 50-51/52\r\n") + b"50")]
        self.assertEqual(self.wait_for([self.store.get_range("key", 50, 10)]), [b"50"])

    def test_kept_connections_that_were_dropped_silently_delay_only_one_read(self) -> None:
        self.wait_for(self.read(20))
        for transport in self.transports:
            self.patch(transport, "writeSequence", lambda _: None)
        began = self.clock.seconds()
        self.assertEqual([self.wait_for(self.read()) for _ in range(10)], [[b"ok"]] * 10)
        self.assertLess(self.clock.seconds() - began, 4)

    def test_kept_connections_that_were_dropped_silently_fail_no_read_of_a_download(self) -> None:
        self.wait_for(self.read(40))
        for transport in self.transports:
            self.patch(transport, "writeSequence", lambda _: None)
        self.assertEqual(self.wait_for(self.read(80)), [b"ok"] * 80)

    def test_plain_503_for_everything_ends_all_reads_soon(self) -> None:
        self.respond = lambda _: make_error(503)
        self.assertEqual(self.wait_for(self.read(40)), [StoreInterrupted] * 40)
        self.assertLess(self.clock.seconds(), 15)
