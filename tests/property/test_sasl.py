"""A7 for SASL: any client input gives a step of the exchange or a documented error, in each protocol."""

import re
from base64 import b64encode
from collections.abc import Callable

from hypothesis import example, given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.aio import start
from sora.protocols.sasl.exchange import PASSWORD_MECHANISMS, PROOF_MECHANISMS, TOKEN_MECHANISMS, SaslExchange
from sora.protocols.sasl.scram import DEFAULT_ITERATIONS, make_keys
from sora.protocols.sasl.steps import SaslChallenge, SaslError, SaslLookup, SaslMechanism
from tests.dialogs.sasl_servers import CLIENTS, PASSWORD, USER, Servers

KEYS = make_keys(b"pencil", iterations=DEFAULT_ITERATIONS)
_WORDS = b"n,, y,, a=me, p=tls-exporter,, n=user ,r=abc , =2C =3 c=biws ,p= auth=Bearer user= hunter2 AAAA".split()
_PIECES = st.sampled_from([*_WORDS, b"\0", b"\x01", b" ", b"\xc3", "ü".encode()])
_MESSAGES = st.lists(st.lists(_PIECES | st.binary(max_size=5), max_size=8).map(b"".join), max_size=4)
_LINES = st.lists(
    st.sampled_from([b"*", b"=", b"", b"%%", b"\0", b"\xff", b"AA=A", b"A" * 5_000])
    | _MESSAGES.map(lambda messages: b64encode(b"".join(messages))),
    max_size=3,
)


class MechanismPropertyTests(SynchronousTestCase):
    @settings(deadline=None, max_examples=300)
    @given(
        st.sampled_from([*PASSWORD_MECHANISMS.values(), *TOKEN_MECHANISMS.values(), *PROOF_MECHANISMS.values()]),
        _MESSAGES,
    )
    def test_arbitrary_sasl_input_never_leaks_the_password_in_an_error(
        self, make: Callable[[], SaslMechanism], messages: list[bytes]
    ) -> None:
        exchange = SaslExchange(make())
        try:
            step = exchange.start()
            for message in messages:
                if isinstance(step, SaslLookup):
                    step = exchange.provide_keys(KEYS)
                if not isinstance(step, SaslChallenge):
                    break
                step = exchange.respond(b64encode(message))
        except SaslError as error:
            self.assertNotIn("hunter2", str(error))


class ProtocolPropertyTests(SynchronousTestCase):
    """Exchanges over IMAP, POP3 and ManageSieve."""

    def setUp(self) -> None:
        self.servers = Servers()
        self.successResultOf(start(self.servers.set_up()))
        authenticator = self.servers.authenticators()
        self.factories = {kind: self.servers.serve(kind, authenticator) for kind in CLIENTS}

    @settings(deadline=None, max_examples=60)
    @given(
        st.sampled_from([*CLIENTS]),
        st.sampled_from([*PASSWORD_MECHANISMS, *TOKEN_MECHANISMS, "SCRAM-SHA-256"]),
        _LINES,
        st.integers(1, 9),
    )
    @example("pop3", "PLAIN", [b"*"], 1)
    def test_client_can_still_log_in_after_sending_random_sasl_responses(
        self, kind: str, mechanism: str, lines: list[bytes], piece: int
    ) -> None:
        client = CLIENTS[kind](self.factories[kind], piece=piece)
        client.start(mechanism)
        for line in [*lines, b"*"]:
            if re.fullmatch(client.challenge, client.said) is None:
                break
            client.answer(line)
            self.servers.advance(20)
            client.read_response()
        self.assertRegex(client.said, rf"\A{client.bad}\Z")
        client.start("PLAIN", b64encode(f"\0{USER}\0{PASSWORD}".encode()))
        self.servers.advance(20)
        self.assertRegex(client.read_response(), rf"\A{client.good}\Z")
        client.close()
