"""Clients of the user API and its event stream, over real sockets."""

import json
import urllib.error
import urllib.request
from typing import Any

from tests.integration.serving import ANNA, HOST, PASSWORD

TABLE = f"""
[servers.http_user_api]
addr = "{HOST}:0"
"""
TIMEOUT = 60.0


class Browser:
    """A logged-in client of the user API."""

    def __init__(self, port: int, token: str | None = None) -> None:
        self.base = f"http://{HOST}:{port}/user/v1"
        self.token = token or self.call("POST", "/auth/login", {"email": ANNA, "password": PASSWORD})["token"]

    def open(self, method: str, path: str, body: Any = None) -> Any:
        data = body if isinstance(body, bytes) or body is None else json.dumps(body).encode()
        headers = {"Authorization": f"Bearer {self.token}"} if hasattr(self, "token") else {}
        request = urllib.request.Request(self.base + path, data, headers, method=method)  # noqa: S310  http only
        return urllib.request.urlopen(request, timeout=TIMEOUT)  # noqa: S310

    def call(self, method: str, path: str, body: Any = None) -> Any:
        with self.open(method, path, body) as answer:
            text = answer.read()
        return json.loads(text) if text else None

    def status(self, path: str = "/mailboxes") -> int:
        try:
            with self.open("GET", path) as answer:
                return int(answer.status)
        except urllib.error.HTTPError as error:
            error.close()
            return error.code


class Listener:
    """A browser that waits for events."""

    def __init__(self, browser: Browser) -> None:
        self.answer = browser.open("GET", "/events")

    def next(self) -> tuple[str, Any]:
        name = ""
        for line in self.answer:
            field, _, value = line.decode().rstrip("\n").partition(": ")
            if field == "event":
                name = value
            elif field == "data":
                return name, json.loads(value)
        return "", None
