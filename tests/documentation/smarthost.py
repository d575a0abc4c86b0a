"""The smarthost of the guides: `python3 smarthost.py PASSWORD ADDRESS`, on the isolated host.

It takes mail on ports 587 and 465 only with TLS and the password, and appends it to a file.
"""

import base64
import socket
import ssl
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

USER: Final = "ann@example.net"
MAILBOX: Final = Path("/srv/page/smarthost.mbox")


def serve_client(connection: socket.socket, context: ssl.SSLContext, password: str) -> None:
    """Answer the commands of one client."""
    lines, is_signed_in = connection.makefile("rb"), False
    connection.sendall(b"220 smtp.example.net\r\n")
    while (words := lines.readline().split()) and (command := words[0].upper()) != b"QUIT":
        is_secure = isinstance(connection, ssl.SSLSocket)
        if command == b"EHLO":
            answer = b"250-smtp.example.net\r\n250 " + (b"AUTH PLAIN" if is_secure else b"STARTTLS")
        elif command == b"STARTTLS":
            connection.sendall(b"220 go on\r\n")
            connection = context.wrap_socket(connection, server_side=True)
            lines = connection.makefile("rb")
            continue
        elif command == b"AUTH" and is_secure:
            if len(words) == 2:
                connection.sendall(b"334 \r\n")
                words.append(lines.readline())
            is_signed_in = base64.b64decode(words[2]).decode().split("\0")[1:] == [USER, password]
            answer = b"235 welcome" if is_signed_in else b"535 wrong password"
        elif command == b"DATA" and is_signed_in:
            connection.sendall(b"354 go on\r\n")
            with MAILBOX.open("ab") as mailbox:
                mailbox.writelines(iter(lambda: lines.readline() or b".\r\n", b".\r\n"))  # noqa: B023  used at once
            answer = b"250 taken"
        else:
            answer = b"250 ok" if is_signed_in else b"530 sign in first"
        connection.sendall(answer + b"\r\n")
    connection.sendall(b"221 bye\r\n")


def serve_port(listener: socket.socket, password: str) -> None:
    """Serve the clients of a port, one after the other."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("/srv/others.pem", "/srv/others.key")
    while True:
        with suppress(OSError), listener.accept()[0] as connection:
            is_wrapped = listener.getsockname()[1] == 465
            client = context.wrap_socket(connection, server_side=True) if is_wrapped else connection
            serve_client(client, context, password)


if __name__ == "__main__":
    for port in (465, 587):
        threading.Thread(target=serve_port, args=(socket.create_server((sys.argv[2], port)), sys.argv[1])).start()
    print("listening", flush=True)
