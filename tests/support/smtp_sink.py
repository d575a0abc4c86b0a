"""An SMTP server for tests."""

import contextlib
import socketserver
import threading
from collections import Counter
from collections.abc import Callable


class SmtpSink(socketserver.ThreadingTCPServer):
    """An SMTP server that counts subjects. It calls `fatal` when a session reaches the step `deadly`."""

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, fatal: Callable[[], None]) -> None:
        super().__init__(("127.0.0.1", 0), SinkHandler)
        self.fatal = fatal
        self.deadly = ""
        self.taken: Counter[str] = Counter()
        self.lock = threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def reach_step(self, step: str) -> None:
        """Kill the sender if this is the chosen step."""
        with self.lock:
            dies, self.deadly = step == self.deadly, "" if step == self.deadly else self.deadly
        if dies:
            self.fatal()


class SinkHandler(socketserver.StreamRequestHandler):
    """One SMTP session, whose client may be killed at any step."""

    server: SmtpSink

    def send_reply(self, line: str) -> None:
        self.wfile.write(line.encode() + b"\r\n")

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            self.converse()

    def converse(self) -> None:
        self.server.reach_step("connected")
        self.send_reply("220 sink")
        while line := self.rfile.readline().decode("latin-1").upper():
            word = line[:4]
            self.server.reach_step(word)
            if word == "DATA":
                self.send_reply("354 go on")
                self.receive_message()
            elif word == "QUIT":
                self.send_reply("221 bye")
                return
            else:
                self.send_reply("250 fine")

    def receive_message(self) -> None:
        subject = ""
        while (line := self.rfile.readline()) != b".\r\n":
            if not line:
                return
            if line.startswith(b"Subject: "):
                subject = line[9:].decode().strip()
        self.server.reach_step("content")
        with self.server.lock:
            self.server.taken[subject] += 1
        self.send_reply("250 taken")
        self.server.reach_step("answered")
