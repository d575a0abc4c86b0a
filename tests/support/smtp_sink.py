"""An SMTP server on loopback that keeps what it gets: `sink = self.enterContext(SmtpSink())`."""

import contextlib
import socketserver
import threading
from collections import Counter
from email import message_from_bytes
from email.message import Message
from typing import NamedTuple


class ReceivedMail(NamedTuple):
    """A message with its envelope."""

    sender: str
    recipients: list[str]
    data: bytes

    @property
    def message(self) -> Message:
        return message_from_bytes(self.data)


class SmtpSink(socketserver.ThreadingTCPServer):
    """Accepts all mail, in threads of its own. A subclass can refuse mail, or act at any step of a session."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _SinkSession)
        self.port: int = self.server_address[1]
        self.received: list[ReceivedMail] = []
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    @property
    def subjects(self) -> Counter[str]:
        """How often each subject has arrived."""
        return Counter(str(mail.message.get("Subject", "")) for mail in self.received)

    def reach_step(self, step: str) -> None:
        """Hear of a step of a session: `connected`, a command, `content`, or `answered` after the content."""

    def answer_sender(self, address: str) -> str:
        """Return the reply to MAIL."""
        return "250 fine"

    def answer_recipient(self, address: str) -> str:
        """Return the reply to RCPT."""
        return "250 fine"

    def take_mail(self, mail: ReceivedMail) -> str:
        """Keep a message, and return the reply to its content."""
        self.received.append(mail)
        return "250 taken"


class _SinkSession(socketserver.StreamRequestHandler):
    """One SMTP session, whose client may be killed at any step."""

    server: SmtpSink

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            self._converse()

    def _converse(self) -> None:
        self.server.reach_step("connected")
        self._send_reply("220 smtp.example.net")
        sender, recipients = "", []
        for line in self.rfile:
            command = line[:4].decode("latin-1").upper()
            address = line.partition(b"<")[2].partition(b">")[0].decode()
            self.server.reach_step(command)
            match command:
                case "MAIL":
                    sender, recipients = address, []
                    self._send_reply(self.server.answer_sender(address))
                case "RCPT":
                    if (reply := self.server.answer_recipient(address)).startswith("2"):
                        recipients.append(address)
                    self._send_reply(reply)
                case "DATA":
                    self._send_reply("354 go on")
                    mail = ReceivedMail(sender, recipients, self._read_content())
                    self.server.reach_step("content")
                    self._send_reply(self.server.take_mail(mail))
                    self.server.reach_step("answered")
                case "QUIT":
                    self._send_reply("221 bye")
                    return
                case _:
                    self._send_reply("250 fine")

    def _read_content(self) -> bytes:
        lines: list[bytes] = []
        for line in self.rfile:
            if line == b".\r\n":
                return b"".join(lines)
            lines.append(line.removeprefix(b"."))
        raise ConnectionError("the client has left within a message")

    def _send_reply(self, line: str) -> None:
        self.wfile.write(line.encode() + b"\r\n")
