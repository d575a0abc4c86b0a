"""Tests that the proxy's fast path for common LOGIN commands agrees with the full parser."""

from typing import Any
from unittest.mock import Mock

from twisted.trial import unittest

from sora.protocols.imap import commands, framer
from sora.protocols.imap.tokens import ArgumentCursor, ImapSyntaxError
from sora.servers.proxy.imap import ImapProxyConnection, PlainLogin

USUAL = (
    b"a LOGIN anna@example.org secret\r\n",
    b'A001 login "anna@example.org" "secret"\r\n',
    b'a1 Login anna+detail@example.org "pa$$w}rd[]"\r\n',
)
UNUSUAL = (
    b'a LOGIN anna "with \\" and \\\\"\r\n',
    b'a LOGIN "anna lee" secret\r\n',
    b"a LOGIN anna {6+}\r\nsecret\r\n",
    b"a LOGIN anna secret extra\r\n",
    b"a LOGIN anna secret\n",
    b'a LOGIN anna "secret\r\n',
    b"a LOGIN \"anna' secret\r\n",
    b"a LOGIN anna\r\n",
    b'a LOGIN anna ""\r\n',
    b"a LOGIN  anna secret\r\n",
    b"a LOGIN anna*master secret\r\n",
    b"a LOGIN anna secret\r\nb NOOP\r\n",
    b"a LOGIN anna sec",
)


class LoginFastPathTests(unittest.SynchronousTestCase):
    def read(self, data: bytes) -> list[Any]:
        return ImapProxyConnection(Mock()).feed(data)

    def test_imap_proxy_parses_login_on_the_fast_path_exactly_as_the_full_parser_does(self) -> None:
        for data in USUAL:
            (event,) = self.read(data)
            (command,) = framer.ImapFramer().feed(data)
            assert isinstance(command, framer.ImapCommandLine)
            said = commands.LoginCommand.parse(ArgumentCursor(command.parts))
            self.assertEqual(event, PlainLogin(command.tag, said.user, said.password.encode()), data)

    def test_imap_proxy_uses_the_full_parser_for_an_unusual_login_command(self) -> None:
        for data in UNUSUAL:
            self.assertEqual(self.read(data), framer.ImapFramer().feed(data), data)

    def test_imap_proxy_holds_back_commands_pipelined_after_login(self) -> None:
        passing = ImapProxyConnection(Mock())
        passing.feed(USUAL[0])
        self.assertEqual(passing.feed(b"b NOOP\r\n"), [])
        (command,) = passing.login_framer.resume()
        self.assertEqual(command, framer.ImapCommandLine(b"b", b"NOOP", (b"",)))

    def test_imap_login_falls_back_to_the_full_parser_if_an_argument_has_spaces_or_escapes(self) -> None:
        for text in (
            b'anna "se cret"',
            b'"an\\"na" secret',
            b"anna  secret",
            b'anna secret"',
            b'"anna secret"',
            b"a b c",
        ):
            cursor = ArgumentCursor((text,))
            self.assertIsNone(cursor.read_two_words(), text)
        self.assertEqual(commands.LoginCommand.parse(ArgumentCursor((b'anna "se cret"',))).password, "se cret")
        self.assertRaises(ImapSyntaxError, commands.LoginCommand.parse, ArgumentCursor((b'"anna secret"',)))
