"""Starts a browser on a display of its own, and sends it the commands of W3C WebDriver."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from tests.integration.serving import HOST
from tests.integration.webmail.browser import CHROMIUM_OPTIONS, LIMIT
from tests.support.host_guard import HOST_PATH
from tests.support.programs import free_ports, wait_until_listening
from tests.support.waiting import wait_until

_VARIABLES: Final = {
    "PATH": HOST_PATH,
    "LANG": "C.UTF-8",
    # Otherwise each browser starts a bus, and leaves it running.
    "DBUS_SESSION_BUS_ADDRESS": "disabled:",
    "DBUS_SYSTEM_BUS_ADDRESS": "disabled:",
    "NO_AT_BRIDGE": "1",
    # Otherwise WebKit is offline on a machine without a default route.
    "GIO_USE_NETWORK_MONITOR": "base",
    "WEBKIT_DISABLE_COMPOSITING_MODE": "1",
    "MOZ_CRASHREPORTER_DISABLE": "1",
}
_FIREFOX_PREFERENCES: Final = {
    "network.dns.disabled": True,
    "network.trr.mode": 5,
    "network.proxy.type": 0,
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
    "network.manage-offline-status": False,
    "datareporting.policy.dataSubmissionEnabled": False,
    "datareporting.healthreport.uploadEnabled": False,
    "browser.shell.checkDefaultBrowser": False,
    "browser.startup.page": 0,
    "browser.newtab.preload": False,
    "dom.ipc.processPrelaunch.enabled": False,
}
"""Firefox finds no other host, reports nothing, and loads no page of its own."""
_COMMAND_PATHS: Final = {
    "Navigate": "/url",
    "ExecuteScript": "/execute/sync",
    "PerformActions": "/actions",
    "SetWindowRect": "/window/rect",
    "ElementSendKeys": "/element/{id}/value",
    "NewWindow": "/window/new",
    "SwitchToWindow": "/window",
    "CloseWindow": "/window",
}


class DriverRefusal(Exception):
    """A browser has answered a command with an error."""


class VirtualDisplay:
    """An X server without a screen, and the programs that use it. All end with `stack`."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="x-", ignore_cleanup_errors=True)))
        self._log = self.home / "log"
        self._variables = {**_VARIABLES, "HOME": str(self.home), "TMPDIR": str(self.home)}
        # Only the abstract socket remains, which leaves no file on the host.
        options = "-displayfd 1 -screen 0 1400x1000x24 -noreset -nolisten tcp -nolisten unix"
        number = self._start_program("Xvfb", *options.split(), stdout=subprocess.PIPE).stdout.readline()
        assert number, self._log.read_text()
        self._variables["DISPLAY"] = f":{int(number)}"

    def _start_program(self, *command: str, stdout: int | None = None) -> subprocess.Popen[bytes]:
        with self._log.open("ab") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": stdout or log, "stderr": log}
            process = subprocess.Popen(command, env=self._variables, cwd=self.home, process_group=0, **streams)
        self.stack.enter_context(process)
        self.stack.callback(_kill_group, process.pid)
        return process

    def start_server(self, port: int, *command: str) -> None:
        """Start a program, and wait until it listens."""
        wait_until_listening(port, self._start_program(*command), self._log, LIMIT)

    def run_program(self, *command: str) -> str:
        """Run a program to its end, and return its output."""
        done = subprocess.run(command, env=self._variables, capture_output=True, timeout=LIMIT, check=False)
        return done.stdout.decode(errors="replace")

    def copy_html(self, markup: str) -> None:
        """Put HTML on the clipboard, as another program does."""
        self.copy_data(markup.encode(), "text/html")

    def copy_data(self, data: bytes, media_type: str) -> None:
        """Put octets of one type on the clipboard."""
        command, text = ("xclip", "-selection", "clipboard", "-target", media_type), data.decode(errors="replace")
        # With the same content, nothing would tell when the new owner has taken over.
        if self.run_program(*command, "-out") == text:
            return
        (file := self.home / "clipboard").write_bytes(data)
        self._start_program(*command, "-quiet", str(file))
        wait_until(lambda: self.run_program(*command, "-out") == text, "the clipboard")


def _kill_group(pid: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)


class DriverSession(Protocol):
    """The connection to one browser."""

    def send_command(self, name: str, **parameters: Any) -> Any:
        """Run a command, and return its value. Raises `DriverRefusal`."""


class HttpDriverSession:
    """A browser behind its driver program."""

    def __init__(self, display: VirtualDisplay, program: str, capabilities: dict[str, Any]) -> None:
        [self._port] = free_ports(1)
        display.start_server(self._port, program, f"--port={self._port}")
        self._id = self._send_json("POST", "/session", {"capabilities": {"alwaysMatch": capabilities}})["sessionId"]

    def send_command(self, name: str, **parameters: Any) -> Any:
        path = f"/session/{self._id}{_COMMAND_PATHS[name].format(**parameters)}"
        return self._send_json("DELETE" if name == "CloseWindow" else "POST", path, parameters)

    def _send_json(self, method: str, path: str, body: dict[str, Any]) -> Any:
        with closing(HTTPConnection(HOST, self._port, timeout=LIMIT)) as connection:
            connection.request(method, path, json.dumps(body), {"Content-Type": "application/json"})
            answer = connection.getresponse()
            value = json.load(answer)["value"]
        if answer.status != 200:
            raise DriverRefusal(f"{value['error']}: {value['message']}")
        return value


class MarionetteSession:
    """Firefox, which takes the same commands without a driver program. A packet is a length, a colon and JSON."""

    def __init__(self, display: VirtualDisplay) -> None:
        [port] = free_ports(1)
        (profile := display.home / "profile").mkdir()
        preferences = {**_FIREFOX_PREFERENCES, "marionette.port": port}
        lines = [f'user_pref("{name}", {json.dumps(value)});\n' for name, value in preferences.items()]
        (profile / "user.js").write_text("".join(lines))
        display.start_server(port, "firefox", "--marionette", "--no-remote", "--profile", str(profile))
        self._socket = display.stack.enter_context(socket.create_connection((HOST, port), LIMIT))
        self._answers = display.stack.enter_context(self._socket.makefile("rb"))
        self._read_packet()  # the greeting
        self.send_command("NewSession")

    def send_command(self, name: str, **parameters: Any) -> Any:
        packet = json.dumps([0, 1, f"WebDriver:{name}", parameters]).encode()
        self._socket.sendall(b"%d:%b" % (len(packet), packet))
        _, _, error, result = self._read_packet()
        if error:
            raise DriverRefusal(f"{error['error']}: {error['message']}")
        return result.get("value", result) if isinstance(result, dict) else result

    def _read_packet(self) -> Any:
        length = b""
        while (digit := self._answers.read(1)).isdigit():
            length += digit
        if not length:
            raise ConnectionError("Firefox has ended")
        return json.loads(self._answers.read(int(length)))


def _start_webkit(display: VirtualDisplay) -> DriverSession:
    return HttpDriverSession(display, "WebKitWebDriver", {})


def _start_chromium(display: VirtualDisplay) -> DriverSession:
    return HttpDriverSession(display, "chromedriver", {"goog:chromeOptions": {"args": CHROMIUM_OPTIONS}})


class BrowserEngine(NamedTuple):
    """A kind of browser. `need` is its name in `NEEDS`."""

    need: str
    start_browser: Callable[[VirtualDisplay], DriverSession]
    has_safari_focus: bool = False


WEBKIT: Final = BrowserEngine("WebKitWebDriver", _start_webkit)
WEBKIT_WITH_SAFARI_FOCUS: Final = WEBKIT._replace(has_safari_focus=True)
FIREFOX: Final = BrowserEngine("firefox", MarionetteSession)
CHROMIUM: Final = BrowserEngine("chromedriver", _start_chromium)
