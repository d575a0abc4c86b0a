"""Stands in for a later release: a proxy that adds a field to each object in the answers of an API."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

from tests.support.programs import TIMEOUT


@contextmanager
def serve_with_new_fields(port: int) -> Iterator[str]:
    """Pass requests on to a port of loopback, and yield the proxy's URL."""

    class FieldAddingHandler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def pass_request_on(self) -> None:
            request_body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            del self.headers["Accept-Encoding"]
            with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
                connection.request(self.command, self.path, request_body, dict(self.headers))
                answer = connection.getresponse()
                body = answer.read()
            if "json" in answer.headers["Content-Type"]:
                body = json.dumps(json.loads(body, object_hook=lambda fields: fields | {"added_later": 1})).encode()
            self.send_response_only(answer.status)
            self.send_header("Content-Type", answer.headers["Content-Type"])
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_PATCH = do_POST = do_PUT = pass_request_on  # noqa: N815

    with ThreadingHTTPServer(("127.0.0.1", 0), FieldAddingHandler) as server:
        Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
