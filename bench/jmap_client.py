"""Requests of a JMAP client: as steps of the load driver, and as direct calls that prepare them."""

import base64
import json
import urllib.request
from typing import Any

from bench.driver import Step
from bench.servers.server import HOST, PASSWORD
from bench.servers.sora import SoraServer

_USING = ("urn:ietf:params:jmap:core", "urn:ietf:params:jmap:mail")
_CALL_TIMEOUT = 600.0
JmapCall = tuple[str, dict[str, Any]]
"""The name of a method, and its arguments without the account."""


class JmapClient:
    """A user of sora's JMAP server."""

    def __init__(self, server: SoraServer, address: str) -> None:
        self._server = server
        self._account = server.find_jmap_account(address)
        credentials = base64.b64encode(f"{address}:{PASSWORD}".encode()).decode()
        self._headers = {"Content-Type": "application/json", "Authorization": f"Basic {credentials}"}

    def _make_body(self, calls: tuple[JmapCall, ...]) -> bytes:
        named = [[name, {"accountId": self._account, **given}, str(at)] for at, (name, given) in enumerate(calls)]
        return json.dumps({"using": _USING, "methodCalls": named}).encode()

    def make_step(self, *calls: JmapCall, expected: bytes) -> Step:
        """Return the step that sends a request whose answer must contain some octets."""
        body = self._make_body(calls)
        headers = {"Host": HOST, **self._headers, "Content-Length": len(body)}
        lines = [f"POST {self._server.jmap_path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
        return Step("\r\n".join([*lines, "", ""]).encode() + body, b"", http_content=expected)

    def call(self, name: str, **arguments: Any) -> Any:
        """Return the answer of one method. It is not measured."""
        url = f"http://{HOST}:{self._server.jmap_port}{self._server.jmap_path}"
        request = urllib.request.Request(url, self._make_body(((name, arguments),)), self._headers)
        with urllib.request.urlopen(request, timeout=_CALL_TIMEOUT) as answer:  # noqa: S310  the benchmark's own server
            return json.load(answer)["methodResponses"][0][1]
