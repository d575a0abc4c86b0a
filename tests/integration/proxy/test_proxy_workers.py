"""A proxy node with real worker processes needs no database and follows configuration changes."""

import signal

from sora.app.control.client import find_server_problem, send_control_request
from sora.core.processes.process_requests import BACKENDS_LIST
from tests.integration.processes.process_case import ProcessTests
from tests.integration.processes.worker_processes import HOST, children


class ProxyWorkerTests(ProcessTests):
    """Two workers that pass on IMAP."""

    def configure_backend(self, port: int) -> None:
        """Write a configuration with a backend on some port; nothing has to listen there."""
        self.config.write_text(
            f'[process]\nworkers = 2\n[embedded]\nstate = "{self.state}"\n'
            f'[servers.imap_proxy]\naddr = "{HOST}:{self.imap}"\nremote_addrs = ["{HOST}:{port}"]\n'
        )

    def list_backends(self) -> list[list[str]]:
        """Return the servers that each worker knows."""
        return [[one["backend"] for one in answer] for answer in send_control_request(self.state, BACKENDS_LIST, {})]

    def test_sighup_reloads_the_backend_list_in_every_proxy_worker(self) -> None:
        self.configure_backend(1)
        process = self.twistd(ports=(self.imap,))
        self.until(lambda: find_server_problem(self.state) is None)
        self.assertEqual(sorted(children(process.pid)), ["0", "1"])
        self.assertEqual(self.list_backends(), [[f"{HOST}:1"]] * 2)
        self.configure_backend(2)
        process.send_signal(signal.SIGHUP)
        self.until(lambda: self.list_backends() == [[f"{HOST}:2"]] * 2)
        self.assertFalse((self.state / "postgres").exists())
