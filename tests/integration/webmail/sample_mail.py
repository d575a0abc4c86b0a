"""Messages for the tests of the webmail, and the server of their pictures."""

import http.server
import threading
from typing import Any

from tests.integration.serving import ANNA

ONE = "Message-ID: <one@example.net>\r\n"
CALENDAR = "Content-Type: text/calendar; method=REQUEST\r\n"
END_SIGN_IN = "fetch('/webmail/session', { method: 'DELETE' }).then(() => 1)"


def make_message(subject: str, text: str = "Some text.", *, more: str = "") -> bytes:
    """Return a message with a text."""
    type = "" if "Content-Type" in more else "Content-Type: text/plain; charset=utf-8\r\n"
    head = f"From: Bob <bob@example.net>\r\nTo: {ANNA}\r\nSubject: {subject}\r\nMIME-Version: 1.0\r\n{type}{more}"
    return f"{head}\r\n{text}\r\n".encode()


def make_invitation(subject: str, *events: str) -> bytes:
    """Return an invitation from Bob, with the further lines of each event."""
    start = f"BEGIN:VEVENT\r\nUID:{subject}\r\nSUMMARY:{subject}\r\nORGANIZER:mailto:bob@example.net\r\n"
    lines = "".join(f"{start}{event}END:VEVENT\r\n" for event in events)
    return make_message(subject, f"BEGIN:VCALENDAR\r\nMETHOD:REQUEST\r\n{lines}END:VCALENDAR", more=CALENDAR)


class PictureServer:
    """A sender's web server that tracks who loads its images."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, str | None]] = []
        """Paths, each with the page that asked."""
        asked = self.asked

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                asked.append((self.path, self.headers["referer"]))
                self.send_response(200)
                self.send_header("Content-Type", "image/svg+xml")
                self.end_headers()
                self.wfile.write(b'<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"/>')

            def log_message(self, *_: Any) -> None:
                """Suppress the request log."""

        self._server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"http://127.0.0.1:{self._server.server_port}"
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def close(self) -> None:
        """Stop."""
        self._server.shutdown()
        self._server.server_close()


HTML = "Content-Type: text/html; charset=utf-8\r\n"
FRAME = "document.querySelector('iframe.mail').contentDocument"
PICTURE = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8BQDwAEhQGAhKmMIQAAAABJRU5ErkJggg=="
