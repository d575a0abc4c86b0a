"""Tests of the ManageSieve framer: commands, quoted strings, literals and limits."""

from twisted.trial.unittest import SynchronousTestCase

from sora.core import limits
from sora.protocols.managesieve.framer import (
    Event,
    LiteralInvitation,
    ManageSieveCommand,
    ManageSieveFault,
    ManageSieveFramer,
    ManageSieveStreamLost,
    ManageSieveStringLine,
)
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText


def feed(data: bytes) -> list[Event]:
    """Feed a small framer."""
    return ManageSieveFramer(line_max=100, literal_max=50, drain_max=1000).feed(data)


class FramerTests(SynchronousTestCase):
    def test_managesieve_parser_converts_the_command_name_to_upper_case(self) -> None:
        self.assertEqual(feed(b'havespace "a b" 99\r\n'), [ManageSieveCommand("HAVESPACE", (b"a b", 99))])

    def test_managesieve_parser_accepts_quoted_strings_and_literals_that_contain_quotes(self) -> None:
        wanted = ManageSieveCommand("PUTSCRIPT", (b'a"\\', b"keep;\r\n"))
        self.assertEqual(feed(b'PUTSCRIPT "a\\"\\\\" {7+}\r\nkeep;\r\n\r\n'), [wanted])
        self.assertEqual(feed(b'PUTSCRIPT {3+}\r\na"\\ {7+}\r\nkeep;\r\n\r\n'), [wanted])

    def test_endless_series_of_empty_managesieve_literals_hits_the_line_limit(self) -> None:
        self.assertEqual([type(event) for event in feed(b"NOOP " + b"{0+}\r\n" * 50)], [ManageSieveStreamLost])
        text = HostileText("NOOP ", ("{0+}\r\n",), "")
        self.assertIsNone(measure_growth(lambda text: ManageSieveFramer().feed(text.encode()), text))

    def test_synchronizing_managesieve_literal_gets_a_continuation_request(self) -> None:
        self.assertEqual(feed(b"CHECKSCRIPT {5}\r\n"), [LiteralInvitation()])
        self.assertEqual(
            feed(b"CHECKSCRIPT {5}\r\nkeep;\r\n"), [LiteralInvitation(), ManageSieveCommand("CHECKSCRIPT", (b"keep;",))]
        )

    def test_managesieve_line_with_only_a_string_is_parsed_as_a_sasl_response(self) -> None:
        self.assertEqual(
            feed(b'"AGE="\r\n{2+}\r\nab\r\n'), [ManageSieveStringLine(b"AGE="), ManageSieveStringLine(b"ab")]
        )

    def test_oversized_putscript_is_discarded_and_the_next_command_is_read(self) -> None:
        events = feed(b'PUTSCRIPT "a" {60+}\r\n' + b"x" * 60 + b"\r\nNOOP\r\n")
        self.assertEqual(
            events,
            [
                ManageSieveFault("the command's strings exceed the limit of 50 bytes", "QUOTA/MAXSIZE"),
                ManageSieveCommand("NOOP"),
            ],
        )

    def test_oversized_managesieve_literal_gets_an_error_instead_of_a_continuation(self) -> None:
        events = feed(b'PUTSCRIPT "a" {60}\r\nNOOP\r\n')
        self.assertEqual(
            events,
            [
                ManageSieveFault("the command's strings exceed the limit of 50 bytes", "QUOTA/MAXSIZE"),
                ManageSieveCommand("NOOP"),
            ],
        )

    def test_managesieve_closes_the_connection_for_a_huge_literal_or_overlong_line(self) -> None:
        self.assertEqual(
            feed(b'PUTSCRIPT "a" {1001+}\r\n'),
            [ManageSieveStreamLost("the command's strings exceed the limit of 50 bytes")],
        )
        self.assertEqual(feed(b"x" * 101), [ManageSieveStreamLost("the line is too long")])

    def test_malformed_managesieve_command_gives_an_error_with_the_reason(self) -> None:
        self.assertEqual(feed(b"\r\n"), [ManageSieveFault("a command is expected")])
        self.assertEqual(
            feed(b'NOOP"a"\r\n'),
            [ManageSieveFault("syntax error: expected a command, followed by quoted strings, literals or numbers")],
        )
        self.assertEqual(feed(b'"a" "b"\r\n'), [ManageSieveFault("the line must begin with a command")])
        self.assertEqual(
            feed(b"NOOP a\r\n"), [ManageSieveFault("the arguments of NOOP must be quoted strings, literals or numbers")]
        )
        self.assertEqual(
            feed(b"\0\xff\r\n"),
            [ManageSieveFault("syntax error: expected a command, followed by quoted strings, literals or numbers")],
        )

    def test_unterminated_managesieve_string_does_not_swallow_the_next_command(self) -> None:
        refused = [
            ManageSieveFault("syntax error: expected a command, followed by quoted strings, literals or numbers"),
            ManageSieveCommand("NOOP"),
        ]
        for line in (
            b'PUTSCRIPT "holiday {12+}',
            b'PUTSCRIPT "holiday {12}',
            b'PUTSCRIPT "a\\" {12+}',
            b'PUTSCRIPT "a" "b {12+}',
            b'PUTSCRIPT {1+}\r\na "b {12+}',
            b'PUTSCRIPT {1+}\r\n" "b {12+}',
        ):
            self.assertEqual(feed(line + b"\r\nNOOP\r\n"), refused, line)

    def test_braces_inside_a_quoted_managesieve_string_do_not_start_a_literal(self) -> None:
        wanted = ManageSieveCommand("PUTSCRIPT", (b'"{9+}', b"stop;"))
        self.assertEqual(feed(b'PUTSCRIPT "\\"{9+}" {5+}\r\nstop;\r\n'), [wanted])

    # Covers L1 of docs/develop/test-cases.md.
    def test_managesieve_limits_the_memory_that_literals_can_use_before_login(self) -> None:
        framer, held = ManageSieveFramer(), 0
        framer.feed(b"NOOP")
        for size in (20_000, 20_000, 10_000, 10_000, 10_000, 2_000, 2_000) * 10:
            framer.feed(b" {%d+}\r\n" % size)
            framer.feed(b"x" * size)
            held = max(held, framer.held_octets)
        self.assertLessEqual(held, limits.UNAUTHENTICATED_HELD_MAX)
        self.assertGreater(held, limits.MANAGESIEVE_LITERAL_MAX_UNAUTHENTICATED)
        self.assertEqual(
            [type(event) for event in framer.feed(b"\r\nNOOP\r\n")], [ManageSieveFault, ManageSieveCommand]
        )
