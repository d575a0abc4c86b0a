"""The contract of `ThreadLinkStore`, as `ThreadLinker` uses it."""

import itertools

from sora.core.ids import MailboxId, ModSeq
from sora.mail.emails.thread_linking import ThreadLinker, list_keys, plan_links
from sora.storage.interfaces.model import FetchWant
from sora.storage.interfaces.thread_links import RETHREADING_STEP
from tests.contract.mail import make_parsed_message
from tests.contract.store_cases import BlockingStoreCase


class ThreadLinksTests(BlockingStoreCase):
    """Messages that share a message id get one thread."""

    async def add_message(self, own: str, fields: str = "", mailbox: MailboxId | None = None) -> None:
        raw = f"Message-ID: <{own}@example.net>\r\n{fields}Subject: Plan\r\n\r\nText\r\n".encode()
        await self.store.messages.insert([make_parsed_message(mailbox or self.inbox, raw)])

    async def add_reply(self, own: str, parent: str, mailbox: MailboxId | None = None) -> None:
        await self.add_message(own, f"In-Reply-To: <{parent}@example.net>\r\n", mailbox)

    async def link(self) -> bool:
        is_complete, has_moved = await ThreadLinker(self.store.thread_links).link_messages(self.account)
        self.assertTrue(is_complete)
        return has_moved

    async def read_threads(self, mailbox: MailboxId | None = None) -> list[int]:
        rows = await self.store.messages.fetch(mailbox or self.inbox, list(range(1, 100)), FetchWant.THREAD)
        return [row.thread for row in rows]

    async def test_chain_of_replies_is_one_thread_in_any_order_of_arrival(self) -> None:
        for turn, order in enumerate(itertools.permutations((1, 2, 3))):
            for number in order:
                await self.add_reply(f"{turn}.{number}", f"{turn}.{number - 1}")
                await self.link()
        threads = await self.read_threads()
        self.assertEqual([len(set(threads[first : first + 3])) for first in range(0, 18, 3)], [1] * 6)
        self.assertEqual(len(set(threads)), 6)

    async def test_threading_follows_the_in_reply_to_header_even_if_the_references_header_differs(self) -> None:
        await self.add_message("a")
        await self.add_message("b", "References: <x@example.net>\r\nIn-Reply-To: <a@example.net>\r\n")
        await self.link()
        self.assertEqual(len(set(await self.read_threads())), 1)

    async def test_threading_accepts_message_ids_that_have_no_domain(self) -> None:
        for field in (b"Message-ID: <t-41>", b"References: <t-41>", b"In-Reply-To: <null>", b"References: <null>"):
            await self.store.messages.insert([make_parsed_message(self.inbox, field + b"\r\n\r\nText")])
        await self.link()
        threads = await self.read_threads()
        self.assertEqual([threads.count(thread) for thread in threads], [2, 2, 1, 1])

    async def test_threading_job_leaves_correctly_threaded_messages_unchanged(self) -> None:
        await self.add_message("a")
        await self.link()
        await self.add_message("c", "References: <a@example.net> <b@example.net>\r\n")
        await self.add_message("other")
        threads, modseq = await self.read_threads(), (await self.read_row()).highest_modseq
        self.assertFalse(await self.link())
        self.assertEqual((await self.read_threads(), (await self.read_row()).highest_modseq), (threads, modseq))

    async def test_database_remembers_the_former_thread_id_of_a_message_after_two_threads_merge(self) -> None:
        await self.add_message("a", mailbox=self.work)
        await self.add_reply("c", "b")
        await self.link()
        [former], [winner] = await self.read_threads(), await self.read_threads(self.work)
        since = (await self.read_row()).highest_modseq
        await self.add_reply("b", "a", self.work)
        self.assertTrue(await self.link())
        self.assertEqual(await self.store.thread_links.list_rethreaded(self.inbox, since), {1: winner})
        self.assertEqual(await self.store.thread_links.list_rethreaded(self.inbox, since + RETHREADING_STEP), {})
        departed = await self.store.departures.list_departed(self.account, {self.inbox: ModSeq(since)})
        self.assertEqual([tuple(move) for move in departed[self.inbox].former_threads], [(1, former)])
        self.assertEqual((await self.read_row()).highest_modseq, since + RETHREADING_STEP)

    async def test_changes_from_before_a_merge_of_threads_are_incomplete_once_the_mailbox_is_deleted(self) -> None:
        await self.add_message("a")
        await self.add_reply("c", "b", self.work)
        await self.link()
        before = (await self.read_row("Work")).highest_modseq
        await self.add_reply("b", "a")
        await self.link()
        after = (await self.read_row("Work")).highest_modseq
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        for since, is_complete in ((before, False), (after, True)):
            departed = await self.store.departures.list_departed(self.account, {self.work: ModSeq(since)})
            self.assertEqual(departed[self.work].is_complete, is_complete)

    async def test_threading_discards_its_result_if_another_process_threaded_the_messages_first(self) -> None:
        for own in ("a", "b"):
            await self.add_message(own)
            page = await self.store.thread_links.list_unlinked(self.account, limit=9)
            await self.link()
            plan = plan_links(page.messages, [list_keys(message) for message in page.messages], {})
            self.assertIsNone(await self.store.thread_links.save_links(self.account, page, plan))
        self.assertEqual((await self.store.thread_links.list_unlinked(self.account, limit=9)).messages, [])

    async def list_unlinked(self) -> list[tuple[MailboxId, int]]:
        page = await self.store.thread_links.list_unlinked(self.account, limit=9)
        return [(message.mailbox, message.uid) for message in page.messages]

    async def test_moved_and_copied_messages_are_not_linked_again_and_still_join_later_threads(self) -> None:
        await self.add_message("a")
        await self.add_reply("c", "b")
        await self.link()
        await self.store.messages.move(self.inbox, [1], self.work, self.actor)
        await self.store.messages.copy(self.inbox, [2], self.work)
        self.assertEqual(await self.list_unlinked(), [])
        await self.add_reply("b", "a")
        await self.link()
        self.assertEqual(len({*await self.read_threads(), *await self.read_threads(self.work)}), 1)

    async def test_message_that_is_moved_before_it_was_linked_is_linked_in_its_new_mailbox(self) -> None:
        await self.add_message("a")
        await self.link()
        await self.add_message("b")
        await self.store.messages.move(self.inbox, [1, 2], self.work, self.actor)
        self.assertEqual(await self.list_unlinked(), [(self.work, 1), (self.work, 2)])

    async def test_move_skips_no_unlinked_message_of_the_target(self) -> None:
        await self.add_message("a")
        await self.link()
        await self.add_message("b", mailbox=self.work)
        await self.store.messages.move(self.inbox, [1], self.work, self.actor)
        self.assertIn((self.work, 1), await self.list_unlinked())
