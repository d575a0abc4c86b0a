"""A source hides, refuses, throttles and hangs up at random, while it gets new mail."""

import random
from collections import Counter

from sora.mail.storing import batches
from sora.mail.storing.importing import MailboxExporter
from sora.migration.pull import remote
from tests.support.long import long_test
from tests.unit.migration.pull.imap_service import EXPIRED, OMIT, THROTTLED, ImapService, ServiceCase, make_mail

SEEDS = range(25)
FAULTS = (THROTTLED, EXPIRED, "* BYE", "NO no", "BAD what", "NO [UNAVAILABLE] later", "NO [OVERQUOTA] enough")


class RandomFaultTests(ServiceCase):
    """Each seed has a source of its own, and its own mailboxes here."""

    def read_mail(self, names: dict[str, str]) -> Counter[bytes]:
        exporter = MailboxExporter(self.store.messages, self.make_run().storage.make_bulk_reader())

        async def read(name: str) -> list:
            parts = exporter.read_messages(self.row(name).id, self.list_uids(name))
            return [message.raw async for part in parts for message in part]

        return Counter(raw for name in self.count_mail().keys() & names.values() for raw in self.get_result(read(name)))

    def run_seed(self, seed: int) -> None:
        chance, service = random.Random(seed), ImapService(INBOX=(), Work=(), Old=())  # noqa: S311  a seeded test
        self.patch(remote, "random", chance)
        names = {name: f"{seed}-{chance.choice('ab')}" for name in service.mail}
        options = {"renamed": names, "preserve_uids": chance.random() < 0.5, "delete": chance.random() < 0.5}
        if chance.random() < 0.5:
            service.capabilities += " MESSAGELIMIT=4 UIDONLY" + chance.choice(("", " PARTIAL"))
            service.answers_max, service.window, service.refuses_more = 4, 8, chance.random() < 0.5
        for number, rate in enumerate([*chance.choices((0.02, 0.1, 0.3), k=4), 0]):
            for name, mail in service.mail.items():
                mail.update(make_mail(name, chance.sample(range(number * 9 + 1, number * 9 + 10), chance.randrange(7))))
            service.hidden = {uid for uid in range(50) if chance.random() < rate / 3}
            service.command_fault = lambda _, rate=rate: chance.choice(FAULTS) if chance.random() < rate / 2 else None
            service.body_fault = lambda _, rate=rate: chance.choice((OMIT, *FAULTS)) if chance.random() < rate else None
            before = self.read_mail(names)
            report = self.pull(service, f"user{seed}", **options)
            here, there = self.read_mail(names), Counter(raw for mail in service.mail.values() for raw in mail.values())
            balance, place = report.open_balance(), f"seed {seed}, run {number}: {report}"
            self.assertTrue(before <= here <= there, place)
            self.assertLessEqual(balance.messages.here, here.total(), place)
            self.assertTrue(here == there or not balance.is_complete, place)
            self.assertTrue(report.problems or not balance.messages.missing, place)
        self.assertTrue(balance.is_complete, place)

    @long_test
    def test_incomplete_copy_is_never_called_complete_and_repeating_brings_each_message_once(self) -> None:
        self.patch(batches, "BATCH_SIZE", 5)
        for seed in SEEDS:
            self.run_seed(seed)
