"""T4 for the TLS ClientHello: it is parsed only when it is complete, and other input is refused."""

from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.wire import client_hello
from tests.property.examples import check_property
from tests.unit.protocols.wire.hello_samples import EXTENSIONS, hello, vector

_HOST = st.binary(min_size=1, max_size=255)


class ReaderPropertyTests(SynchronousTestCase):
    @check_property(
        100,
        _HOST,
        st.permutations(EXTENSIONS),
        st.integers(1, 5),
        st.floats(0, 1, exclude_max=True),
        st.binary(max_size=9),
    )
    def test_fingerprint_is_computed_only_from_a_complete_tls_client_hello(
        self, host: bytes, extensions: list[int], records: int, part: float, rest: bytes
    ) -> None:
        whole = hello(extensions=extensions, records=records, host=host)
        self.assertIsNone(client_hello.parse(whole[: int(len(whole) * part)]))
        found = client_hello.parse(whole + rest)
        self.assertEqual(found and found.ja4[:10], "t13d1516h2")

    @check_property(300, st.binary(max_size=300))
    def test_tls_client_hello_parser_raises_only_value_error_on_arbitrary_bytes(self, data: bytes) -> None:
        for octets in (data, b"\x16\x03\x01" + vector(2, b"\x01" + vector(3, data))):
            try:
                found = client_hello.parse(octets)
            except ValueError:
                continue
            if found is not None:
                self.assertEqual(found.ja4.count("_"), 2)
