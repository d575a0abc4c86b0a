"""A read with very many commands is framed in batches, and loses none of them."""

from twisted.trial import unittest

from sora.core.limits import FRAMED_EVENTS_MAX
from sora.protocols.imap.framer import ImapFramer
from sora.protocols.lmtp.framer import LmtpFramer
from sora.protocols.managesieve.framer import ManageSieveFramer
from sora.protocols.mta.policy import PolicyFramer
from sora.protocols.pop3.commands import Pop3Framer
from sora.protocols.wire.http_requests import HttpRequestReader
from sora.servers.proxy.stepped_proxy import SteppedFramer

COUNT = 2 * FRAMED_EVENTS_MAX + 5


# Covers P6 of docs/develop/test-cases.md.
class FramerBatchTests(unittest.SynchronousTestCase):
    def assert_batches(self, make_framer, line):
        lines = [line % number for number in range(COUNT)]
        framer, single = make_framer(), make_framer()
        data = b"".join(lines)
        batches = [framer.feed(data[:-3]), framer.feed(b""), framer.feed(data[-3:])]
        self.assertEqual(list(map(len, batches)), [FRAMED_EVENTS_MAX, FRAMED_EVENTS_MAX, 5])
        self.assertEqual(
            [event for batch in batches for event in batch], [event for one in lines for event in single.feed(one)]
        )

    def test_imap_commands(self):
        self.assert_batches(ImapFramer, b"a%d NOOP\r\n")

    def test_imap_lines_that_are_no_commands(self):
        self.assert_batches(ImapFramer, b"a%d\r\n")

    def test_lmtp_commands(self):
        self.assert_batches(lambda: LmtpFramer(line_max=100, message_max=100), b"NOOP %d\r\n")

    def test_managesieve_commands(self):
        self.assert_batches(ManageSieveFramer, b'NOOP "%d"\r\n')

    def test_lines_before_the_sign_in_at_a_proxy(self):
        self.assert_batches(lambda: SteppedFramer(Pop3Framer().feed, lambda _: False), b"USER %d\r\n")

    def test_http_requests_at_a_proxy(self):
        self.assert_batches(HttpRequestReader, b"GET /%d HTTP/1.1\r\n\r\n")

    def test_policy_requests(self):
        self.assert_batches(lambda: PolicyFramer(request_max=100), b"size=%d\n\n")

    def test_imap_commands_that_were_sent_ahead_of_a_decision(self):
        framer = ImapFramer()
        framer.feed(b"a LOGIN x y\r\n" + b"b NOOP\r\n" * (FRAMED_EVENTS_MAX + 1))
        self.assertEqual([len(framer.resume()), len(framer.feed(b""))], [FRAMED_EVENTS_MAX, 1])
