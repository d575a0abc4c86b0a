"""nginx with the printed settings in front of the user API: passwords over TLS, large messages, and events."""

import json
import os
import ssl
import subprocess
import urllib.request
from grp import getgrgid
from pwd import getpwuid
from typing import Any

from sora.host.setup.web_server import _NGINX_WEBMAIL, _format_nginx_location
from tests.integration.serving import ANNA, HOST, PASSWORD, ServiceTests, in_thread, message
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import die_with_parent, free_ports, wait_until_listening

TABLE = f"""
[servers.http_user_api]
addr = "{HOST}:0"
trusted_networks = ["127.0.0.1"]
"""
NGINX_CONFIGURATION = """
daemon off;
user {user} {group};
pid {folder}/nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path {folder}/body;
    proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi;
    scgi_temp_path {folder}/scgi;
    server {{
        listen {host}:{port} ssl;
        ssl_certificate {certificate};
        ssl_certificate_key {key};
{location}
    }}
}}
"""


def format_location(port: int) -> str:
    """Return the block that `sora-admin web-server nginx` prints for the webmail, for a server on a port."""
    return _format_nginx_location(path="/", address=f"{HOST}:{port}", more=_NGINX_WEBMAIL)


class WebServerTests(ServiceTests):
    """Clients connect only to nginx."""

    async def nginx(self, port: int) -> int:
        """Start nginx in front of a port, and return nginx's port."""
        require("nginx")
        [own] = free_ports(1)
        certificate = next(self.state.rglob("tls-cert.pem"))
        folder = self.state / "nginx"
        folder.mkdir()
        file = folder / "nginx.conf"
        file.write_text(
            NGINX_CONFIGURATION.format(
                user=getpwuid(os.geteuid()).pw_name,
                group=getgrgid(os.getegid()).gr_name,
                folder=folder,
                host=HOST,
                port=own,
                certificate=certificate,
                key=certificate.with_name("tls-key.pem"),
                location=format_location(port),
            )
        )
        log = folder / "log"
        with log.open("wb") as output:
            process = subprocess.Popen(
                ["nginx", "-p", str(folder), "-c", str(file)],
                stdout=output,
                stderr=output,
                preexec_fn=die_with_parent,  # noqa: PLW1509  calls nothing that takes a lock
            )
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        await in_thread(wait_until_listening, own, process, log)
        return own

    @long_test
    async def test_user_api_works_behind_nginx(self) -> None:
        _, answers = await self.serve(TABLE)
        person = ApiClient(await self.nginx(answers.ports["http_user_api"]))
        await in_thread(person.sign_in)
        [session] = (await in_thread(person.call, "/auth/sessions"))["sessions"]
        self.assertEqual((session["peer"], session["current"]), (HOST, True))
        events = await in_thread(person.open, "/events")
        self.addCleanup(events.close)
        self.assertIn("ready", await in_thread(person.read_event, events))
        large = message("large", 3_000_000)
        stored = await in_thread(person.call, "/mailboxes/INBOX/messages", large)
        self.assertIn(stored["id"], await in_thread(person.read_event, events))


class ApiClient:
    """An HTTPS client of the user API."""

    def __init__(self, port: int) -> None:
        self.base = f"https://{HOST}:{port}/user/v1"
        self.headers: dict[str, str] = {}
        self.context = ssl.create_default_context()
        self.context.check_hostname, self.context.verify_mode = False, ssl.CERT_NONE

    def open(self, path: str, body: bytes | None = None) -> Any:
        request = urllib.request.Request(self.base + path, body, self.headers)  # noqa: S310  https only
        return urllib.request.urlopen(request, timeout=60, context=self.context)  # noqa: S310

    def call(self, path: str, body: bytes | None = None) -> Any:
        with self.open(path, body) as answer:
            return json.load(answer)

    def sign_in(self) -> None:
        told = self.call("/auth/login", json.dumps({"email": ANNA, "password": PASSWORD}).encode())
        self.headers["Authorization"] = f"Bearer {told['token']}"

    def read_event(self, events: Any) -> str:
        """Return the next event."""
        block = ""
        while "data: " not in block or not block.endswith("\n\n"):
            block += events.readline().decode()
        return block
