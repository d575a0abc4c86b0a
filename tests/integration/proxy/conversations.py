"""What clients and backends say in the tests of the proxies."""

from typing import Any

from tests.integration.serving import ANNA, PASSWORD
from tests.support.blocking_clients import RawClient

LOGIN = f'LOGIN {ANNA} "{PASSWORD}"'.encode()
WELCOME = {b"LOGIN": b"TAG OK [CAPABILITY IMAP4rev1 IDLE] signed in\r\n", b"ID": b"* ID NIL\r\nTAG OK done\r\n"}
GREETING = b"* OK [CAPABILITY IMAP4rev1 SASL-IR ID AUTH=PLAIN] ready\r\n"


def signed_in(port: int, **options: Any) -> RawClient:
    """Return a client that has signed in."""
    client = RawClient(port, **options)
    answer = client.ask(b"a " + LOGIN)
    assert answer.startswith(b"a OK"), answer
    return client


POP3 = '[servers.pop3]\naddr = "127.0.0.1:0"'


def try_sign_in(port: int, said: bytes = LOGIN) -> RawClient:
    """Return a client that has tried to sign in; `greeting` is the answer."""
    client = RawClient(port)
    client.greeting = client.ask(b"a " + said)
    return client
