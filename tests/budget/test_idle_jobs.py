"""Rows that a round of each background job reads: they depend on the changes, not on the number of accounts."""

import re
from collections import Counter
from pathlib import Path
from typing import Final

from bench.distance.many_accounts import make_accounts_sql
from bench.servers.sora_database import ROWS_READ

from sora import aio
from sora.app.wiring.background import make_mail_jobs
from sora.app.wiring.server_services import ServerServices
from sora.app.wiring.storage import open_storage
from sora.config.load import parse_configuration
from sora.jobs.worker import BackgroundWorker
from sora.observe import storage_metrics
from sora.observe.meters import read_value
from sora.storage.interfaces.model import NewMailbox
from tests.contract.mail import message, new_message
from tests.integration.database import DatabaseTests
from tests.support.long import long_test
from tests.support.notices import wait_for_notices

ACCOUNTS: Final = 1_000
ROWS_MAX: Final = ACCOUNTS // 10
"""Rows for one round of one job."""
BOUNDED: Final = {"describe"}
"""This job reads the newest 10,000 bodies in each round, however many there are."""


class IdleJobTests(DatabaseTests):
    """All jobs of a server with the default settings, and a domain of many accounts that has a quota."""

    # With one connection, its statistics cover all statements.
    pool_max = 1
    needs_new_database = True

    async def _set_up(self) -> None:
        await super()._set_up()
        self.account = await self.store.accounts.create("anna@example.org", "hash", [NewMailbox("INBOX")])
        self.inbox = (await self.store.mailboxes.find(self.account, "INBOX")).id
        await self.store.messages.insert([new_message(self.inbox)])
        self.sql(make_accounts_sql(ACCOUNTS))
        self.filled_tables = set(re.findall(r"INSERT INTO (\w+)", make_accounts_sql(ACCOUNTS)))
        # Later tests reuse this database, so its rows and its planner statistics are reset.
        self.addCleanup(self.sql, "TRUNCATE accounts, bodies, text_packs CASCADE; ANALYZE")
        state = Path(self.mktemp()).absolute()
        (state / "objects/objects").mkdir(parents=True)
        configuration = parse_configuration("[local_cache]\nenabled = false").with_state_directory(state)
        self.storage = await open_storage(configuration, aio.get_reactor(), database=self.settings)
        self.addCleanup(lambda: aio.start(self.storage.close()))
        services = ServerServices(configuration, self.storage, aio.get_reactor())
        self.addCleanup(lambda: aio.start(services.stop()))
        self.jobs = [job for job in make_mail_jobs(services) if job.name not in BOUNDED]
        for job in self.jobs:
            job.guard_items(self.storage.store.stuck_items, self.storage.objects)
            self.addCleanup(job.subscribe_to_feed() or (lambda: None))

    async def count_rows_read(self) -> Counter[str]:
        await self.flush_statistics(self.storage.store)
        return Counter({table: rows for table, rows in self.sql(ROWS_READ) if table in self.filled_tables})

    async def run_round(self, job: BackgroundWorker) -> Counter[str]:
        """Let a job do all its work, and return the rows that it has read."""
        before = await self.count_rows_read()
        while await job.step():
            pass
        return await self.count_rows_read() - before

    async def find_costly_jobs(self) -> dict[str, Counter[str]]:
        # A domain is not counted twice within half a minute.
        self.sql("UPDATE domain_quotas SET counted_at = counted_at - interval '1 minute'")
        await wait_for_notices(self.storage.store.feed, self.sql)
        rows = {job.name: await self.run_round(job) for job in self.jobs}
        return {name: read for name, read in rows.items() if read.total() > ROWS_MAX}

    @long_test
    async def test_only_the_first_round_of_a_job_may_read_all_accounts(self) -> None:
        self.assertIn("quota", await self.find_costly_jobs())
        # A running server has these plans from the sixth round on.
        await self.storage.store.pool.query("SET plan_cache_mode = force_generic_plan")
        # The journal has a connection of its own, whose reads PostgreSQL may report during a later round.
        costly = []
        for number in range(2):
            await self.store.messages.insert([new_message(self.inbox, message(f"Number {number}"))])
            costly.append(await self.find_costly_jobs())
        self.assertEqual({name: rows for name, rows in costly[1].items() if name in costly[0]}, {})
        self.assertEqual((await self.store.quotas.read_domain_usage("example.org")).messages, ACCOUNTS + 463 + 3)

        mailboxes = read_value(storage_metrics.MAILBOXES)
        await self.store.mailboxes.create(self.account, NewMailbox("Work"))
        await self.find_costly_jobs()
        self.assertEqual(read_value(storage_metrics.MAILBOXES), mailboxes + 1)
