"""A whole server with the settings of the guides: everyday work costs the same with ten times the accounts."""

import imaplib
import ssl
from collections import Counter
from functools import partial
from typing import Final
from unittest import mock

import bcrypt
from bench.guide_settings import read_domain_quota, read_guide_settings
from bench.servers.server import FILTER_SCRIPT
from bench.servers.sora_database import ROWS_READ

from sora.jobs.worker import BackgroundWorker
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.storage import batched_ledger
from tests.integration.serving import HOST, PASSWORD, PASSWORD_HASH, TIMEOUT, ServiceTests, in_thread, message
from tests.support import warm
from tests.support.long import long_test
from tests.support.notices import wait_for_notices

ACCOUNTS: Final = 200
PEOPLE: Final = [f"person{number}@example.org" for number in range(10)]
"""Each gets a message and polls once, so that statements run often enough for their generic plans."""
MESSAGE_SIZE: Final = 20_000
GROWING_TABLES: Final = ("accounts", "addresses", "secrets", "mailboxes")
ADD_ACCOUNTS: Final = """
CREATE TEMPORARY TABLE added ON COMMIT DROP AS
SELECT 1000000 + n AS id, 'customer' || mod(n, 20) || '.example' AS domain FROM generate_series(%s, %s) AS n;
INSERT INTO accounts (id) SELECT id FROM added;
INSERT INTO addresses SELECT id || '@' || domain, id, true FROM added;
INSERT INTO secrets (account_id, hash) SELECT id, 'x' FROM added;
INSERT INTO mailboxes (id, account_id, name) SELECT id, id, 'INBOX' FROM added;
INSERT INTO domain_quotas (domain, storage_max) SELECT DISTINCT domain, 1e11 FROM added ON CONFLICT DO NOTHING;
ANALYZE
"""
BACKENDS: Final = """
SELECT pid FROM pg_stat_activity
 WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()
"""
LATER_JOBS: Final = ("upload", "catalogue", "backup")


class InstallationTests(ServiceTests):
    """The test runs the rounds of the jobs itself, so that no count depends on time."""

    needs_new_database = True

    async def _set_up(self) -> None:
        await super()._set_up()
        self.jobs: dict[str, BackgroundWorker] = {}
        self.patch(BackgroundWorker, "_start_round", lambda job: self.jobs.update({job.name: job}))
        self.patch(batched_ledger, "WRITE_DELAY", 600.0)
        self.check_password = mock.Mock(wraps=bcrypt.checkpw)
        self.patch(bcrypt, "checkpw", self.check_password)
        # PostgreSQL would rightly read such small tables whole. Later tests reuse the database.
        self.sql(f"ALTER DATABASE {self.settings.name} SET enable_seqscan = off")
        self.addCleanup(self.sql, f"ALTER DATABASE {self.settings.name} RESET ALL; TRUNCATE accounts CASCADE; ANALYZE")
        for address in PEOPLE:
            account = await self.store.accounts.create(address, PASSWORD_HASH, DEFAULT_MAILBOXES)
            await self.store.scripts.store_script(account, "rules", FILTER_SCRIPT.encode(), count_max=1)
            await self.store.scripts.activate(account, "rules")
        # With one connection, its statistics cover all statements except those of the journal.
        text = self.text("min_connections = 1\nmax_connections = 1", read_guide_settings(self.state / "backup"))
        self.config = self.state / "sora.toml"
        self.config.write_text(text.replace("[auth]", f'[auth]\ncache_path = "{self.state}"'))
        await self.start_server()
        await self.run_command("quota", "set", "--domain", "example.org", "--storage", read_domain_quota())
        await self.run_command("backup")

    async def run_command(self, *arguments: str) -> None:
        await in_thread(partial(warm.run, "sora-admin", "--config", str(self.config), *arguments, expect=0))

    async def start_server(self) -> None:
        self.sora, self.answers = await self.start(self.config.read_text())
        self.served_store = self.sora.roles.storage.store
        self.backends = set(self.sql(BACKENDS))
        await self.run_jobs()

    async def run_jobs(self) -> None:
        """Upload the bodies, store the changes in the journal, and copy both to the place of the backups."""
        await wait_for_notices(self.served_store.feed, self.sql)
        uploader, journal, backup = (self.jobs[name] for name in LATER_JOBS)
        while self.sql("SELECT 1 FROM staged_bodies"):
            await uploader.step()
            await self.until(lambda: not uploader._running_uploads)
        await journal.step()
        await self.until(lambda: journal._base is None)
        await backup.step()
        # The journal's connection reports its rows when it ends.
        journal._writer.close()
        await self.until(lambda: set(self.sql(BACKENDS)) <= self.backends)

    async def read_counters(self) -> Counter[str]:
        pool = self.served_store.pool
        await self.flush_statistics(self.served_store)
        counters = Counter(statements=pool.counters.round_trips, hashes=self.check_password.call_count)
        counters["rows"] = sum(rows for table, rows in self.sql(ROWS_READ) if table in GROWING_TABLES)
        for folder in ("objects", "backup"):
            files = [path for path in (self.state / folder).rglob("*") if path.is_file()]
            counters[f"bytes of {folder}"] = sum(file.stat().st_size for file in files)
        return counters

    def poll_inbox(self, address: str) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        with imaplib.IMAP4_SSL(HOST, self.answers.ports["imaps"], ssl_context=context, timeout=TIMEOUT) as client:
            client.login(address, PASSWORD)
            client.list()
            client.select()
            self.assertEqual(client.uid("FETCH", "*", "(FLAGS)")[0], "OK")

    async def measure_after_restart(self, subject: str) -> dict[str, float]:
        """Return the cost of a cold delivery and a cold poll, with their later jobs."""
        await self.sora.stopService()
        await self.start_server()
        before = await self.read_counters()
        for number, address in enumerate(PEOPLE):
            recipients = PEOPLE[number : number + 3] if number < 3 else [address]
            content = message(f"{subject} {number}", MESSAGE_SIZE)
            self.assertEqual(await in_thread(self.answers.deliver, content, *recipients), {})
            await in_thread(self.poll_inbox, address)
        await self.run_jobs()
        self.assertTrue((await self.store.backups.read_progress()).is_current)
        return {name: (count - before[name]) / len(PEOPLE) for name, count in (await self.read_counters()).items()}

    @long_test
    async def test_delivery_and_poll_cost_the_same_with_ten_times_the_accounts(self) -> None:
        self.load_rows(ADD_ACCOUNTS, (1, ACCOUNTS))
        small = await self.measure_after_restart("Small")
        self.load_rows(ADD_ACCOUNTS, (ACCOUNTS + 1, 10 * ACCOUNTS))
        large = await self.measure_after_restart("Large")
        self.assertEqual((small.pop("hashes"), large.pop("hashes")), (1, 0))
        for name, cost in large.items():
            self.assertTrue(0 < cost < 1.5 * small[name], (name, small, large))
        self.assertLess(large["rows"], ACCOUNTS)
        self.assertLess(large["statements"], 12)
        self.assertLess(max(large["bytes of objects"], large["bytes of backup"]), MESSAGE_SIZE / 2)
