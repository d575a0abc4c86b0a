"""Forms with files are read in linear time, whatever their headers hold."""

import contextlib

from twisted.trial.unittest import SynchronousTestCase

from sora.rest.forms import parse_form
from sora.rest.problem import RequestProblem
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText


class FormTests(SynchronousTestCase):
    def test_headers_of_a_multipart_form_are_parsed_in_linear_time(self) -> None:
        def read(text: str) -> None:
            with contextlib.suppress(RequestProblem):
                parse_form(f"multipart/form-data; boundary=b{text}", b"--b\r\n\r\n--b--")
            with contextlib.suppress(RequestProblem):
                parse_form(
                    "multipart/form-data; boundary=b", b"--b\r\nContent-Disposition: a%b\r\n\r\n--b--" % text.encode()
                )

        for repeated in ("; ", '; a="b', ";"):
            text = HostileText(";", (repeated,), "")
            self.assertIsNone(measure_growth(read, text), text)
