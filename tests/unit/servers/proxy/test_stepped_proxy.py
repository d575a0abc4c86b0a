"""Tests of how far the proxy parses the input of a client that pipelines."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.pop3.commands import Event, Pop3Framer
from sora.servers.proxy.stepped_proxy import SteppedFramer
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText
from tests.cost.work import IS_BENCHMARK


def is_pass(event: Event) -> bool:
    """Return whether a line may be the last that the proxy handles itself."""
    return isinstance(event, bytes) and event.startswith(b"PASS")


class StepwiseTests(SynchronousTestCase):
    """Lines of POP3."""

    @given(st.lists(st.integers(0, 60), max_size=8))
    def test_pop3_proxy_holds_back_commands_pipelined_after_the_pass_command(self, cuts: list[int]) -> None:
        said = b"CAPA\r\nUSER anna\r\nPASS secret\r\nSTAT\r\nRETR 1\r\nQU"
        reader = SteppedFramer(Pop3Framer().feed, is_pass)
        events, at = [], 0
        for cut in sorted({*cuts, len(said)}):
            events += reader.feed(said[at:cut])
            at = max(at, min(cut, len(said)))
        self.assertEqual(events, [b"CAPA", b"USER anna", b"PASS secret"])
        self.assertEqual(reader.unread_data, b"STAT\r\nRETR 1\r\nQU")
        self.assertEqual(reader.resume(), [b"STAT", b"RETR 1"])

    def test_pop3_proxy_can_parse_pipelined_input_one_line_at_a_time(self) -> None:
        reader = SteppedFramer(Pop3Framer().feed, is_pass)
        self.assertEqual(reader.feed(b"PASS secret\r\nanswer\r\nSTAT\r\n"), [b"PASS secret"])
        self.assertEqual(reader.resume(once=True), [b"answer"])
        self.assertEqual(reader.unread_data, b"STAT\r\n")

    def test_proxy_parses_many_pipelined_lines_in_linear_time(self) -> None:
        text = HostileText("", ("\n",), "")
        # Copying shows in the CPU time only with a longer input.
        copies = 4 if IS_BENCHMARK else 1
        self.assertIsNone(
            measure_growth(lambda text: SteppedFramer(Pop3Framer().feed, is_pass).feed(text.encode() * copies), text)
        )
