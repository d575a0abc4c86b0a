"""T4 and T5 for the PROXY protocol: any octets in any chunking give the same header and rest, or the same error."""

from hypothesis import example
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.core import limits
from sora.core.network.origin import ForwardedOrigin
from sora.protocols.wire.proxy_header import ProxyHeaderMalformed, ProxyHeaderMissing, ProxyHeaderReader
from tests.property.examples import check_property
from tests.unit.protocols.wire.headers import CLIENT, CLIENT_6, SERVER, SERVER_6, binary, line, raw, value

_VALUES = st.lists(st.builds(value, st.integers(0, 255), st.binary(max_size=9)), max_size=4).map(b"".join)
_HEADER = st.one_of(
    st.sampled_from([line(), line(CLIENT_6, SERVER_6), b"PROXY UNKNOWN\r\n", b"PROXY ", b"PROXY UNKNOWN " + b"f" * 99]),
    st.builds(lambda values, checksum: binary(CLIENT, SERVER, values, checksum=checksum), _VALUES, st.booleans()),
    st.builds(raw, st.sampled_from([0x00, 0x11, 0x21, 0x31, 0x99]), st.binary(max_size=40)),
    st.binary(max_size=20),
)


def outcome(chunks: list[bytes]) -> tuple[ForwardedOrigin, bytes] | str | None:
    """Feed chunks until a header or an error results. The remaining chunks count as data after the header."""
    reader = ProxyHeaderReader()
    for number, chunk in enumerate(chunks):
        try:
            read = reader.feed(chunk)
        except (ProxyHeaderMalformed, ProxyHeaderMissing) as error:
            return f"{type(error).__name__} {error}"
        if read is not None:
            return read[0], read[1] + b"".join(chunks[number + 1 :])
        assert len(reader.received) < limits.PROXY_HEADER_MAX
    return None


class ReaderPropertyTests(SynchronousTestCase):
    # Covers T5 of docs/develop/test-cases.md.
    @check_property(300, _HEADER, st.binary(max_size=30), st.lists(st.integers(1, 40), max_size=20))
    @example(line(), b"PROXY TCP4", [1] * 80)
    @example(binary(checksum=True), line(), [1] * 80)
    def test_splitting_a_proxy_protocol_header_into_chunks_does_not_change_the_parsed_result(
        self, header: bytes, rest: bytes, sizes: list[int]
    ) -> None:
        stream, chunks, at = header + rest, [], 0
        for size in sizes:
            chunks.append(stream[at : at + size])
            at += size
        self.assertEqual(outcome([*chunks, stream[at:]]), outcome([stream]))
