"""Random conversations become the threads that their message ids say, however they are cut into pages."""

import random

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.aio import start
from sora.mail.emails import thread_linking
from sora.storage.interfaces.model import FetchWant, NewMailbox
from tests.contract.mail import make_parsed_message
from tests.support.blocking_store import BlockingStore
from tests.support.long import long_test


def group_by_shared_ids(messages: list[set[int]]) -> set[frozenset[int]]:
    """Return the positions of the messages of each conversation."""
    groups: list[tuple[set[int], set[int]]] = []
    for position, ids in enumerate(messages):
        touched = [group for group in groups if group[0] & ids]
        groups = [group for group in groups if group not in touched]
        groups.append((ids.union(*(group[0] for group in touched)), {position}.union(*(group[1] for group in touched))))
    return {frozenset(positions) for _, positions in groups}


class ThreadLinkingTests(unittest.SynchronousTestCase):
    seed_count = 8

    def test_messages_that_reference_a_common_message_id_form_one_thread(self) -> None:
        for seed in range(self.seed_count):
            chance = random.Random(seed)  # noqa: S311  no secret
            self.patch(thread_linking, "PAGE_SIZE", chance.choice((1, 3, 50)))
            store = BlockingStore(Clock())
            account = self.successResultOf(store.accounts.create("ann@example.org", None, [NewMailbox("INBOX")]))
            inbox = self.successResultOf(store.mailboxes.find(account, "INBOX")).id
            linker, messages = thread_linking.ThreadLinker(store.thread_links), []
            for number in range(25):
                ids = chance.sample(range(70), chance.randint(1, 3))
                names = ("Message-ID", *chance.sample(("References", "In-Reply-To"), 2))
                header = "".join(f"{name}: <{id}@example.net>\r\n" for name, id in zip(names, ids, strict=False))
                self.successResultOf(
                    store.messages.insert([make_parsed_message(inbox, f"{header}\r\n{number}".encode())])
                )
                messages.append(set(ids))
                if chance.random() < 0.2 or number == 24:
                    self.successResultOf(start(linker.link_messages(account)))
            threads = [
                row.thread for row in self.successResultOf(store.messages.fetch(inbox, range(1, 26), FetchWant.THREAD))
            ]
            found = {frozenset(at for at, other in enumerate(threads) if other == thread) for thread in threads}
            self.assertEqual(found, group_by_shared_ids(messages), seed)


@long_test
class LongThreadLinkingTests(ThreadLinkingTests):
    seed_count = 60
