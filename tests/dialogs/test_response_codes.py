"""The response codes of RFC 5530 for server faults. The tests patch the store to fail."""

from collections.abc import Sequence
from typing import Any

from twisted.internet.defer import fail
from twisted.trial import unittest

from sora.core.errors import BodyUnavailable, Busy, CommitUnknown, Corrupt, DatabaseUnavailable
from sora.mail.mailbox.mailboxes import MailboxUseCases
from sora.storage.interfaces.model import BodyRef
from tests.dialogs.world import MemoryDialogServer
from tests.property import bytes_kept
from tests.property.imap_client import ImapClient
from tests.support.uncached_reader import UncachedBodyReader


class FaultCodeTests(unittest.TestCase):
    """A client that has selected a mailbox of three messages."""

    async def setUp(self) -> None:
        self.world = MemoryDialogServer(bytes_kept.SCENE)
        await self.world.set_up()
        self.world.factory = self.world.imap()
        self.client = await bytes_kept.signed_in(self.world)
        for number in range(3):
            await bytes_kept.append(self.client, b"Subject: %d\r\n\r\ntext %d\r\n" % (number, number))

    def make_fail(self, owner: object, name: str, error: Exception) -> None:
        """Patch a method to return a failed Deferred."""
        self.patch(owner, name, lambda *_, **__: fail(error))

    def make_bodies_unreadable(self, *errors: Exception | None) -> None:
        """Let reads of bodies return these errors in turn; None lets a read succeed."""
        left = list(errors)
        read = UncachedBodyReader.read_bodies

        async def broken(reader: UncachedBodyReader, refs: Sequence[BodyRef]) -> dict[Any, Any]:
            found = await read(reader, refs)
            for body in found:
                error = left.pop(0) if left else None
                found[body] = found[body] if error is None else error
            return found

        self.patch(UncachedBodyReader, "read_bodies", broken)

    async def read_refusal_code(self, command: bytes) -> bytes:
        """Send a command that must fail, check that the session continues, and return the response code."""
        *_, answer = await self.client.command(command)
        self.assertTrue(answer.startswith(b"NO ["), answer)
        await self.client.ok(b"NOOP")
        return answer[4:].partition(b"]")[0]

    async def test_imap_commands_including_login_answer_unavailable_during_a_database_outage(self) -> None:
        stranger = ImapClient(await self.world.connect())
        await stranger.answer()
        store, away = self.world.store, DatabaseUnavailable("no server answers")
        for owner, name in (
            (store.accounts, "find_login_account"),
            (store.mailboxes, "find"),
            (store.mailboxes, "create"),
            (store.messages, "insert"),
        ):
            self.make_fail(owner, name, away)
        self.patch(store.mailboxes, "find_cached_row", lambda *_: None)
        (answer,) = await stranger.command(b"LOGIN demo@example.org secret")
        self.assertTrue(answer.startswith(b"NO [UNAVAILABLE] "), answer)
        for command in (b"STATUS INBOX (MESSAGES)", b"CREATE x", b"APPEND INBOX {2+}\r\nhi"):
            self.assertEqual(await self.read_refusal_code(command), b"UNAVAILABLE")

    async def test_imap_create_answers_unavailable_if_the_outcome_of_its_commit_is_unknown(self) -> None:
        self.make_fail(self.world.store.mailboxes, "create", CommitUnknown("the answer to the commit was lost"))
        self.assertEqual(await self.read_refusal_code(b"CREATE x"), b"UNAVAILABLE")

    async def test_imap_create_and_delete_answer_inuse_after_a_database_lock_timeout(self) -> None:
        for name, command in (("delete", b"DELETE Work"), ("create", b"CREATE x")):
            self.make_fail(self.world.store.mailboxes, name, Busy("a lock was not granted in time"))
            self.assertEqual(await self.read_refusal_code(command), b"INUSE")

    async def test_imap_fetch_of_a_corrupt_body_gets_the_corruption_response_code(self) -> None:
        wrong = Corrupt("the stored bytes are not those that were stored")
        for command in (b"FETCH 1:3 BODY.PEEK[]", b"UID FETCH 1:3 BINARY.SIZE[1]"):
            self.make_bodies_unreadable(None, wrong, wrong)
            *untagged, answer = await self.client.command(command)
            self.assertEqual([line.partition(b" FETCH")[0] for line in untagged], [b"* 1"])
            self.assertTrue(answer.startswith(b"NO [CORRUPTION] "), answer)
        self.make_bodies_unreadable(wrong)
        url = b"APPEND INBOX CATENATE (URL /INBOX/;UID=1)"
        self.assertEqual(await self.read_refusal_code(url), b"CORRUPTION")

    async def test_imap_fetch_answers_unavailable_if_one_body_is_unavailable_and_others_are_corrupt(self) -> None:
        self.make_bodies_unreadable(Corrupt("wrong"), BodyUnavailable("away"), Corrupt("wrong"))
        self.assertEqual(await self.read_refusal_code(b"FETCH 1:3 BODY.PEEK[]"), b"UNAVAILABLE")

    async def test_imap_command_answers_serverbug_after_an_unexpected_exception(self) -> None:
        async def broken(*_: object) -> None:
            raise KeyError("secret")

        def broken_cache(*_: object) -> None:
            raise KeyError("secret")

        self.patch(MailboxUseCases, "find", broken)
        self.patch(MailboxUseCases, "find_cached", broken_cache)
        *_, answer = await self.client.command(b"STATUS INBOX (MESSAGES)")
        self.assertEqual(answer, b"NO [SERVERBUG] an internal error; it has been logged")
        self.assertEqual(len(self.flushLoggedErrors(KeyError)), 1)
        await self.client.ok(b"NOOP")
