"""The contract of `AnnotationStore` (RFC 5464)."""

from sora.core import limits
from sora.core.errors import LimitReached, NoSuchMailbox, TooManyAnnotations
from sora.core.ids import MailboxId
from sora.storage.interfaces.annotations import AnnotationDepth
from sora.storage.interfaces.model import NewMailbox
from tests.contract.base import HASH
from tests.contract.store_cases import BlockingStoreCase


class AnnotationsTests(BlockingStoreCase):
    """Annotations of mailboxes and of the server."""

    async def setUp(self) -> None:
        await super().setUp()
        self.bob = await self.store.accounts.create("bob@example.org", HASH, [NewMailbox("INBOX")])

    async def test_mailbox_annotations_can_be_overwritten_and_removed(self) -> None:
        annotations = self.store.annotations
        await annotations.write(
            self.work, self.account, {"/private/a": b"1\0\xff", "/shared/b": b"", "/private/c": b"3"}
        )
        await annotations.write(self.work, self.account, {"/private/c": None, "/private/a": b"one"})
        found = await annotations.read(self.work, self.account, ["/private", "/shared"], AnnotationDepth.ALL)
        self.assertEqual(found, {"/private/a": b"one", "/shared/b": b""})
        self.assertEqual(await annotations.read(self.inbox, self.account, ["/private/a"], AnnotationDepth.NOTHING), {})

    async def test_getmetadata_depth_limits_how_many_levels_of_entries_are_returned(self) -> None:
        values = {entry: b"x" for entry in ("/private/a", "/private/a/b", "/private/a/b/c", "/private/ab")}
        await self.store.annotations.write(None, self.account, values)
        for depth, found in (
            (AnnotationDepth.NOTHING, ["/private/a"]),
            (AnnotationDepth.CHILDREN, ["/private/a", "/private/a/b"]),
            (AnnotationDepth.ALL, ["/private/a", "/private/a/b", "/private/a/b/c"]),
        ):
            read = await self.store.annotations.read(None, self.account, ["/private/a"], depth)
            self.assertEqual(list(read), found)

    async def test_renaming_inbox_copies_its_annotations(self) -> None:
        """RFC 5464 4.1."""
        annotations, everything = self.store.annotations, ["/private", "/shared"]
        await annotations.write(self.inbox, self.account, {"/private/a": b"1", "/shared/b": b"2"})
        await self.store.mailboxes.rename_inbox(self.account, "Old", self.actor)
        old = await self.store.mailboxes.find(self.account, "Old")
        await annotations.write(self.inbox, self.account, {"/shared/b": b"3"})
        found = await annotations.read(old.id, self.account, everything, AnnotationDepth.ALL)
        self.assertEqual(found, {"/private/a": b"1", "/shared/b": b"2"})
        found = await annotations.read(self.inbox, self.account, everything, AnnotationDepth.ALL)
        self.assertEqual(found, {"/private/a": b"1", "/shared/b": b"3"})

    # Covers Z5 of docs/develop/test-cases.md.
    async def test_users_see_the_same_shared_annotation_but_their_own_private_annotation(self) -> None:
        await self.store.annotations.write(self.work, self.account, {"/private/a": b"alice", "/shared/a": b"both"})
        await self.store.annotations.write(self.work, self.bob, {"/private/a": b"bob"})
        names = ["/private/a", "/shared/a"]
        for reader, private in ((self.account, b"alice"), (self.bob, b"bob")):
            found = await self.store.annotations.read(self.work, reader, names, AnnotationDepth.NOTHING)
            self.assertEqual(found, {"/private/a": private, "/shared/a": b"both"})
        await self.store.annotations.write(self.work, self.bob, {"/shared/a": None})
        self.assertEqual(
            list(await self.store.annotations.read(self.work, self.account, names, AnnotationDepth.NOTHING)), names[:1]
        )

    async def test_annotations_of_several_mailboxes_can_be_read_at_once(self) -> None:
        await self.store.annotations.write(self.work, self.account, {"/shared/a": b"w", "/shared/b": b"-"})
        await self.store.annotations.write(None, self.account, {"/private/a": b"-"})
        found = await self.store.annotations.read_many(
            [self.inbox, self.work], self.account, ["/shared/a", "/private/a"]
        )
        self.assertEqual(found, {self.work: {"/shared/a": b"w"}})

    # Covers L14 of docs/develop/test-cases.md.
    async def test_reading_mailbox_annotations_fails_if_their_total_size_exceeds_the_limit(self) -> None:
        self.patch(limits, "METADATA_READ_MAX", 100)
        annotations, places = self.store.annotations, [self.inbox, self.work]
        for place in places:
            await annotations.write(place, self.account, {"/private/a": b"x" * 40})
        self.assertEqual(set(await annotations.read_many(places, self.account, ["/private/a"])), set(places))
        await annotations.write(self.work, self.account, {"/private/a": b"x" * 41, "/private/b": b"not asked for"})
        with self.assertRaises(LimitReached):
            await annotations.read_many(places, self.account, ["/private/a"])
        self.assertEqual(set(await annotations.read_many([self.inbox], self.account, ["/private/a"])), {self.inbox})

    async def test_annotations_are_deleted_with_their_mailbox(self) -> None:
        await self.store.annotations.write(self.work, self.account, {"/shared/a": b"w"})
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        self.assertEqual(
            await self.store.annotations.read(self.work, self.account, ["/shared/a"], AnnotationDepth.NOTHING), {}
        )
        with self.assertRaises(NoSuchMailbox):
            await self.store.annotations.write(MailboxId(10**9), self.account, {"/shared/a": b"w"})

    # Covers L14 of docs/develop/test-cases.md.
    async def test_too_many_or_too_large_annotations_are_refused(self) -> None:
        annotations = self.store.annotations
        full = {f"/private/{n}": b"" for n in range(limits.METADATA_ENTRIES_MAX)}
        await annotations.write(self.work, self.account, full)
        with self.assertRaises(TooManyAnnotations):
            await annotations.write(self.work, self.account, {"/shared/one": b"more"})
        await annotations.write(self.work, self.account, {"/private/0": None, "/private/1": b"x"})
        large = b"x" * (limits.METADATA_OCTETS_MAX // 2)
        with self.assertRaises(TooManyAnnotations):
            await annotations.write(self.inbox, self.account, {"/private/a": large, "/private/b": large})
        self.assertEqual(await annotations.read(self.inbox, self.account, ["/private"], AnnotationDepth.ALL), {})
