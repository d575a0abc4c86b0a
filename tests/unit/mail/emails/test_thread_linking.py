"""Random conversations become the threads that their message ids say, however they are cut into pages."""

import random

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.aio import start
from sora.mail.emails import thread_linking
from sora.storage.interfaces.model import NewMailbox
from tests.contract.thread_links import make_parsed_message
from tests.memory.store import MemoryStore


def group_by_shared_ids(messages: list[set[int]]) -> set[frozenset[int]]:
    """Return the positions of the messages of each conversation."""
    groups: list[tuple[set[int], set[int]]] = []
    for position, ids in enumerate(messages):
        touched = [group for group in groups if group[0] & ids]
        groups = [group for group in groups if group not in touched]
        groups.append((ids.union(*(group[0] for group in touched)), {position}.union(*(group[1] for group in touched))))
    return {frozenset(positions) for _, positions in groups}


class ThreadLinkingTests(unittest.SynchronousTestCase):
    def test_messages_that_reference_a_common_message_id_form_one_thread(self) -> None:
        for seed in range(60):
            chance = random.Random(seed)  # noqa: S311  no secret
            self.patch(thread_linking, "PAGE_SIZE", chance.choice((1, 3, 50)))
            store = MemoryStore(Clock())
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
            threads = [message.thread for message in store.state.mailboxes[inbox].messages.values()]
            found = {frozenset(at for at, other in enumerate(threads) if other == thread) for thread in threads}
            self.assertEqual(found, group_by_shared_ids(messages), seed)
