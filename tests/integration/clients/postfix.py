"""A throw-away Postfix: all of it in one directory, on one unprivileged port, with sora as its LMTP transport."""

import subprocess
from functools import partial
from pathlib import Path
from typing import Any

from tests.support.needs import require
from tests.support.programs import TIMEOUT, environment, free_ports, run, wait_until_listening
from tests.support.waiting import wait_until

MAIN = """
compatibility_level = 3.6
queue_directory = {directory}/queue
data_directory = {directory}/data
command_directory = /usr/sbin
daemon_directory = {daemons}
mail_owner = {owner}
setgid_group = {group}
myhostname = relay.example.net
mydestination =
inet_interfaces = 127.0.0.1
inet_protocols = ipv4
mynetworks = 127.0.0.0/8
smtpd_relay_restrictions = permit_mynetworks, reject
relay_domains = example.org
relay_transport = lmtp:inet:127.0.0.1:{lmtp}
local_recipient_maps =
local_transport = error:nothing is local here
alias_maps =
alias_database =
maillog_file = {directory}/maillog
maillog_file_prefixes = {directory}
smtpd_client_connection_count_limit = 0
smtpd_client_connection_rate_limit = 0
smtpd_client_message_rate_limit = 0
minimal_backoff_time = 1s
maximal_backoff_time = 2s
queue_run_delay = 1s
"""

# service type private unpriv chroot wakeup maxproc command
MASTER = """
127.0.0.1:{port} inet n - n - - smtpd
cleanup   unix  n - n -    0 cleanup
qmgr      unix  n - n 1    1 qmgr
rewrite   unix  - - n -    - trivial-rewrite
bounce    unix  - - n -    0 bounce
defer     unix  - - n -    0 bounce
trace     unix  - - n -    0 bounce
flush     unix  n - n 1000? 0 flush
proxymap  unix  - - n -    - proxymap
error     unix  - - n -    - error
retry     unix  - - n -    - error
discard   unix  - - n -    - discard
smtp      unix  - - n -    - smtp
relay     unix  - - n -    - smtp
lmtp      unix  - - n -    - lmtp
showq     unix  n - n -    - showq
anvil     unix  - - n -    1 anvil
scache    unix  - - n -    1 scache
tlsmgr    unix  - - n 1000? 1 tlsmgr
postlog   unix-dgram n - n - 1 postlogd
"""


def default(name: str) -> str:
    """Return the default value of a parameter in the installed Postfix."""
    return run("postconf", "-d", "-h", name).stdout.strip()


def remove_overridden_settings(main: str) -> str:
    """Return a main.cf with only the last line for each setting.

    Each daemon warns of a repeated setting at its start. postlogd sends that warning to its own socket, and waits
    for ever if the other daemons have filled it (net.unix.max_dgram_qlen may be 10). Then all of Postfix hangs.
    """
    lines = {line.partition("=")[0].strip(): line for line in main.splitlines()}
    return "".join(f"{line}\n" for line in lines.values())


class Postfix:
    """A running Postfix instance."""

    def __init__(
        self, directory: Path, lmtp: int, port: int | None = None, *, main: str = "", master: str = ""
    ) -> None:
        """`main` has settings that replace those of `MAIN`, one on each line. `master` is appended to master.cf."""
        require("postfix", "root")
        self.directory = directory
        # Postfix runs as its own users.
        directory.chmod(0o755)
        self.port = port or free_ports(1)[0]
        self.log = directory / "maillog"
        self._output = directory / "output"
        self._config = directory / "config"
        owner = default("mail_owner")
        values = {
            "directory": directory,
            "daemons": default("daemon_directory"),
            "owner": owner,
            "group": default("setgid_group"),
            "lmtp": lmtp,
        }
        for name in ("config", "queue", "data"):
            (directory / name).mkdir()
        (self._config / "main.cf").write_text(remove_overridden_settings(MAIN.format(**values) + main))
        (self._config / "master.cf").write_text(MASTER.format(port=self.port) + master)
        run("chown", owner, str(directory / "data"))
        self._process: subprocess.Popen[Any] | None = None

    def start(self) -> None:
        """Start it and wait until it answers."""
        with self._output.open("ab") as output:
            self._process = subprocess.Popen(
                ["postfix", "-c", str(self._config), "start-fg"],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                env=environment(self.directory),
                cwd="/",
                start_new_session=True,
            )
        wait_until_listening(self.port, self._process, self._output)

    def stop(self) -> None:
        """Stop it and wait for its end."""
        process, self._process = self._process, None
        if process is not None and process.poll() is None:
            # The process is a shell that waits for Postfix's master, and would not pass a signal on.
            run("postfix", "-c", str(self._config), "abort")
            process.wait(TIMEOUT)

    def outcomes(self, status: str) -> list[str]:
        """Return the log's lines on recipients with a status: `sent`, `deferred` or `bounced`."""
        if not self.log.exists():
            return []
        return [line for line in self.log.read_text("utf-8", "replace").splitlines() if f", status={status} " in line]

    def wait_for(self, status: str, count: int, limit: float) -> list[str]:
        """Wait until that many recipients have a status. Raises `AssertionError` with the end of the log."""
        read_log = partial(self.log.read_text, "utf-8", "replace")
        wait_until(
            lambda: len(self.outcomes(status)) >= count, f"{count} times {status}", timeout=limit, details=read_log
        )
        return self.outcomes(status)
