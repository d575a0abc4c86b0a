"""The container's `journalctl`."""

import os
import shlex
from datetime import datetime
from pathlib import Path

from twisted.trial import unittest

from sora.admin.quickstart.container_logs import parse_query, read_lines

NOW = datetime.fromisoformat("2027-01-01 12:00").timestamp()
OLD = "Dec 31 08:00:00 mail postfix/smtpd[5]: NOQUEUE: reject: <bbo@example.org>\n"
FAILURE = "2027-01-01T09:00:00.000 error no room event=disk-full\n"
TRACE = "  Traceback\n"
CONNECTION = "Jan 01 11:55:00 mail postfix/smtpd[5]: connect from unknown\n"
LAST = "2027-01-01T11:59:00.000 info  an error of the client event=no-tls\n"


class ServiceLogTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.mktemp())
        self.folder.mkdir()
        self.write_log("postfix.log.1", OLD)
        self.write_log("postfix.log", CONNECTION)
        self.write_log("sora.log", FAILURE + TRACE + LAST)

    def write_log(self, name: str, text: str) -> None:
        (self.folder / name).write_text(text)
        os.utime(self.folder / name, (NOW, NOW))

    def read(self, arguments: str) -> list[str]:
        return list(read_lines(parse_query(shlex.split(arguments), self.folder, NOW), NOW))

    def test_search_finds_early_lines_of_long_and_rotated_logs(self) -> None:
        self.write_log("postfix.log", OLD + CONNECTION * 2000)
        self.assertEqual(self.read("--grep bbo@"), [OLD, OLD])

    def test_options_choose_lines_in_the_order_of_time(self) -> None:
        for arguments, lines in (
            ("--since yesterday", [OLD, FAILURE, TRACE, CONNECTION, LAST]),
            ("--since today --output cat", [FAILURE, TRACE, CONNECTION, LAST]),
            ("--since -10min --grep postfix", [CONNECTION]),
            ("--since '1 hour ago'", [CONNECTION, LAST]),
            ("-t sora --priority err", [FAILURE]),
            ("-t sora SORA_EVENT=no-tls", [LAST]),
            ("-xeu postfix.service -n 1", [CONNECTION]),
        ):
            self.assertEqual(self.read(arguments), lines, arguments)

    def test_unknown_value_is_refused_with_the_known_ones(self) -> None:
        for arguments, text in (("-u exim", "postfix, sora"), ("-S noon", "today"), ("-p 9", "err"), ("A=b", "SORA_")):
            self.assertRaisesRegex(ValueError, text, self.read, arguments)
