"""T4 for the protocols that MTAs use: any chunking of any octets gives the same events."""

from collections.abc import Callable
from typing import Any, Protocol

from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.mta import dovecot_auth, policy, socketmap
from tests.property.examples import check_property

_SIZES = st.lists(st.integers(1, 12), max_size=30)


class _Framer(Protocol):
    held: int

    def feed(self, data: bytes) -> list[Any]:
        """Take octets."""


class ChunkTests(SynchronousTestCase):
    def assert_chunking_is_irrelevant(
        self, make: Callable[[], Any], held_max: int, stream: bytes, sizes: list[int]
    ) -> None:
        """Feed a stream whole and in pieces."""
        framer: _Framer = make()
        found, at = [], 0
        for size in [*sizes, len(stream)]:
            found += framer.feed(stream[at : at + size])
            at += size
            self.assertLessEqual(framer.held_octets, held_max)
        self.assertEqual(found, make().feed(stream))

    @check_property(
        300,
        st.lists(
            st.one_of(st.sampled_from([b"9:domains x,", b"0:,", b"2:\xffx,", b"1", b":", b","]), st.binary(max_size=3)),
            max_size=12,
        ),
        _SIZES,
    )
    def test_splitting_the_input_does_not_change_the_events_of_the_socketmap_parser(
        self, pieces: list[bytes], sizes: list[int]
    ) -> None:
        self.assert_chunking_is_irrelevant(
            lambda: socketmap.SocketmapFramer(request_max=20), 31, b"".join(pieces), sizes
        )

    @check_property(
        300,
        st.lists(
            st.one_of(
                st.sampled_from([b"size=1\n", b"\n", b"\r\n", b"recipient=a@b\r\n", b"=", b"x" * 20]),
                st.binary(max_size=3),
            ),
            max_size=12,
        ),
        _SIZES,
    )
    def test_postfix_policy_parser_gives_the_same_events_however_the_input_is_split(
        self, pieces: list[bytes], sizes: list[int]
    ) -> None:
        self.assert_chunking_is_irrelevant(lambda: policy.PolicyFramer(request_max=40), 41, b"".join(pieces), sizes)

    @check_property(
        300,
        st.lists(
            st.one_of(
                st.sampled_from(
                    [b"VERSION\t1\t0\n", b"AUTH\t1\tPLAIN\tresp=\x01t\n", b"CONT\t1\tYQ==\r\n", b"\t", b"\n"]
                ),
                st.binary(max_size=3),
            ),
            max_size=12,
        ),
        _SIZES,
    )
    def test_dovecot_auth_parser_gives_the_same_events_however_the_input_is_split(
        self, pieces: list[bytes], sizes: list[int]
    ) -> None:
        self.assert_chunking_is_irrelevant(
            lambda: dovecot_auth.DovecotAuthFramer(line_max=24), 24, b"".join(pieces), sizes
        )
