"""sora and Dovecot behind one proxy, and a user who stays active and receives mail during a migration."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from functools import partial
from pathlib import Path
from typing import Final

from sora.protocols.sasl.passwords import hash_password
from tests.integration.clients.dovecot_server import PASSWORD, SERVICES, start
from tests.integration.clients.working import MAILBOXES, PATIENCE, Reader, Sender, Worker
from tests.integration.proxy.proxying import ProxyTests
from tests.integration.serving import ANNA, HOST, in_thread
from tests.support import warm
from tests.support.programs import environment

DOVECOT_HOST: Final = "127.0.0.2"
"""Where Dovecot listens: proxies tell servers apart by their hosts."""
TO_SORA: Final = ("--switch-to", HOST)
TO_DOVECOT: Final = ("--back", "--switch-to", "")
_SERVERS: Final = '[servers.pop3]\naddr = "127.0.0.1:0"\n[servers.managesieve]\naddr = "127.0.0.1:0"\n'


class MovingTests(ProxyTests):
    """A test with both servers, in which Anna's mail starts on Dovecot."""

    timeout = 900
    mail = "maildir:~/Maildir"
    """Dovecot's `mail_location`."""
    more = ""
    """Additional Dovecot configuration."""
    said = ""
    """The output of the last `migrate`."""

    async def _set_up(self) -> None:
        await super()._set_up()
        await self.store.accounts.set_password(self.account, hash_password(PASSWORD, cost=4))
        backend = await self.backend(_SERVERS)
        ports = {name: backend.ports[name] for name in SERVICES}
        here = self.state / "dovecot"
        self.dovecot: Path = await in_thread(partial(start, self, here, ports, DOVECOT_HOST, self.more, mail=self.mail))
        self.copies = here / "mail" / "copies"
        self.copies.mkdir()
        shutil.chown(self.copies, "mail")
        self.configuration = self.state / "sora.toml"
        self.configuration.write_text(self.text(state=self.state / "backend"))
        database = self.text().partition("[database]")[2]
        proxies = "".join(
            f'[servers.{name}_proxy]\naddr = "{HOST}:0"\nremote_addrs = ["{DOVECOT_HOST}:{ports[name]}"]\n'
            f'remote_lookup = {{ allowed_servers = ["{HOST}"] }}\n'
            for name in SERVICES
        )
        process = '[process]\nhostname = "localhost"\nshutdown_timeout = "5s"\n[auth]\ninsecure_auth = true\n'
        process += "bcrypt_cost = 10\n"
        state = f'[embedded]\nstate = "{self.state}/front"\n'
        _, front = await self.start(f"{process}{state}{proxies}[database]{database}")
        self.ports = {name: front.ports[f"{name}_proxy"] for name in SERVICES}

    def migrate(self, *options: str, limit: float = 120.0) -> int | None:
        """Run `migrate-dovecot` and return its exit status, or None if it was killed after `limit` seconds."""
        words = ["migrate-dovecot", "--config", str(self.configuration), "--dovecot-config", str(self.dovecot)]
        words += ["--staging", str(self.copies)]
        with tempfile.TemporaryFile() as output:
            words += ["--user", ANNA, *options]
            program = warm.Program("sora-admin", *words, stdout=output, stderr=output, env=environment())
            try:
                status = program.wait(limit)
            except subprocess.TimeoutExpired:
                status = None
                # A program that has only just been forked leads no group yet.
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(program.pid, signal.SIGKILL)
                program.kill()
                program.wait()
            output.seek(0)
            self.said = output.read().decode()
        return status

    async def start_workers(self) -> tuple[Sender, Reader]:
        """Start a sender that delivers mail and a client that works as Anna."""
        sender = Sender(HOST, self.ports["lmtp"], ANNA)
        reader = Reader(HOST, self.ports["imap"], ANNA, PASSWORD)

        def begin() -> None:
            for name in MAILBOXES[1:]:
                reader.client.create(name)

        await in_thread(begin)
        for worker in (sender, reader):
            worker.start()
            self.addCleanup(in_thread, worker.stop)
        return sender, reader

    async def wait_for_progress(self, *workers: Worker) -> None:
        """Wait until every worker has completed more steps."""
        for worker in workers:
            done = worker.done + 20
            await self.until(lambda: worker.done > done or bool(worker.problems), PATIENCE * 2)  # noqa: B023
            self.assertEqual(worker.problems, [], self.said)

    async def assert_nothing_lost(self, sender: Sender, reader: Reader) -> None:
        """Stop the workers and assert that no message was lost, duplicated or changed."""
        for worker in (sender, reader):
            await in_thread(worker.stop)
        if not reader.problems:
            await in_thread(reader.verify_all, sender.taken)
        self.assertEqual((sender.problems, reader.problems), ([], []))


ENCRYPTION: Final = """
mail_plugins = zlib mail_crypt
plugin {{
  mail_crypt_global_private_key = <{folder}/private.pem
  mail_crypt_global_public_key = <{folder}/public.pem
  mail_crypt_save_version = 2
  zlib_save = gz
}}
"""
