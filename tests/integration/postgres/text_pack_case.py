"""The bases of the tests of text packs and their jobs."""

import shutil
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import attrs
from twisted.internet import reactor
from twisted.internet.defer import Deferred, fail, maybeDeferred

from sora.core import limits
from sora.core.errors import ObjectStoreUnavailable
from sora.core.ids import MailboxId, Uid
from sora.core.search import criteria as keys
from sora.jobs.text_packing import TextPacker
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.texts.text_reader import TextReader
from sora.mime.describe import make_description
from sora.storage.disk.object_store import DirectoryObjectStore
from sora.storage.disk.text_cache import TextCache
from sora.storage.interfaces.model import FetchWant, NewMessage
from sora.storage.packing import PackingObjectStore
from sora.storage.postgres.store import PostgresStore
from sora.storage.seal import KeyRing, SealedObjectStore
from sora.storage.summaries import SummaryCodec
from sora.storage.text_packs import TEXT_PACK_PREFIX
from tests.contract.mail import new_body
from tests.contract.store_cases import PostgresStoreCase
from tests.integration.database import server

TRACE = b"Return-Path: <bounce@example.net>\r\nDelivered-To: anna@example.org\r\n"
ARRIVAL = datetime(2024, 5, 6, tzinfo=UTC)
MAIL = (
    b"From: Bob <bob@example.net>\r\nTo: anna@example.org\r\nSubject: Lunch\r\nX-Tag: one\r\nX-Tag: two\r\n"
    b"Message-ID: <1@example.net>\r\n\r\nSoup and dumplings at noon.\r\n",
    "From: Jörg <j@example.net>\r\nSubject: Grüße: a\r\nX-Empty:\r\nIn-Reply-To: <1@example.net>\r\n"
    "Content-Type: text/html; charset=utf-8\r\n\r\n<p>STRASSE und Straße, 100%</p>\r\n".encode(),
    b"Subject: NUL \0 inside\r\nX-Tag: \0three\r\n\r\nbefore\0after\r\n",
    b"no header at all",
    b"Subject: long header\r\n" + b"X-Filler: " + b"x" * 990 + b"\r\n" + b"X-More: y\r\n" * 7_000 + b"\r\nsoup\r\n",
    b"Subject: long text\r\n\r\n" + b"early words\r\n" * (limits.TEXT_MAX // 10) + b"latecomer\r\n",
)
TEXTS = [
    *(keys.TextCriterion(keys.SearchField.BODY, text) for text in ("soup", "strasse", "%", "latecomer", "lunch", "")),
    *(keys.TextCriterion(keys.SearchField.TEXT, text) for text in ("lunch", "bounce@", "beforeafter", "x-tag: two")),
    keys.TextCriterion(keys.SearchField.FROM, "jo\u0308rg"),
    keys.TextCriterion(keys.SearchField.SUBJECT, "gru\u0308sse"),
    *(keys.HeaderCriterion(*pair) for pair in (("x-tag", "two"), ("x-tag", ""), ("x-empty", ""), ("x-ta", ""))),
    *(keys.HeaderCriterion(*pair) for pair in (("delivered-to", "anna"), ("subject:grüsse", ""), ("", ""))),
    *(keys.make_reader_criterion(keys.SearchField.TEXT, text) for text in ("Jorg", "und strasse", "bounce@", "soup")),
]
SEARCHES = [
    *((step,) for step in TEXTS),
    (TEXTS[0], keys.NotOperator()),
    (TEXTS[0], TEXTS[10], keys.OrOperator(2)),
    (TEXTS[0], TEXTS[6], keys.NotOperator(), keys.AndOperator(2)),
]


def make_numbered_mail(count: int, first: int = 0) -> list[bytes]:
    """Return small messages that differ."""
    return [b"Subject: number %d\r\n\r\nsecret word%d.\r\n" % (n, n) for n in range(first, first + count)]


class TextPackCase(PostgresStoreCase):
    """A store with an object store, a cache of texts, and the jobs that fill them."""

    store: PostgresStore
    ring: KeyRing | None = None

    async def setUp(self) -> None:
        await super().setUp()
        self.folder = Path(self.mktemp()).absolute()
        self.directory = DirectoryObjectStore(self.folder / "objects", reactor=reactor)
        self.addCleanup(lambda: Deferred.fromCoroutine(self.close_directory()))
        self.objects: Any = PackingObjectStore(self.directory)
        if self.ring is not None:
            self.objects = SealedObjectStore(self.objects, self.ring, reactor=reactor)
        self.policy = self.store.policy.texts
        self.policy.summaries = SummaryCodec(lambda: self.ring, is_sealing=True)
        self.open_reader()

    async def close_directory(self) -> None:
        await self.directory.close()

    def open_reader(self) -> None:
        """Read texts as a process does that has just started."""
        bodies = CachedBodyReader(self.store.bodies, self.objects, clock=reactor, memory_max=0)
        cache = TextCache(self.folder / "cache", 1 << 26)
        self.policy.source = self.reader = TextReader(
            self.store.texts, self.objects, bodies, cache, run_in_thread=maybeDeferred
        )

    def empty_caches(self) -> None:
        shutil.rmtree(self.folder / "cache", ignore_errors=True)
        self.open_reader()

    def stop_object_store(self) -> None:
        for name in ("get", "get_range", "put", "read_size"):
            self.patch(self.directory, name, lambda *_: fail(ObjectStoreUnavailable("it is stopped")))

    def sql(self, statement: str) -> list[tuple[Any, ...]]:
        return server().execute(self.database_name, statement)

    async def add(self, mailbox: MailboxId, mail: Sequence[bytes], *, packed: bool) -> None:
        """Insert the first message alone and the others together, so that both statements are used."""
        self.policy.are_packed = packed
        bodies = [
            attrs.evolve(new_body(raw, scope=f"box/{mailbox}"), description=make_description(raw)) for raw in mail
        ]
        messages = [NewMessage(mailbox=mailbox, body=body, trace=TRACE, internal_date=ARRIVAL) for body in bodies]
        await self.insert(*messages[:1])
        await self.insert(*messages[1:])

    async def settle(self, *, delay: float = 0.0, converts: bool = False) -> None:
        """Upload all bodies, and run the job until it has nothing to do."""
        for key, data in self.sql("SELECT object_key, data FROM staged_bodies JOIN bodies ON id = body_id"):
            await self.objects.put(key, bytes(data))
        self.sql("UPDATE bodies SET stored = true; DELETE FROM staged_bodies")
        job = TextPacker(
            self.store.texts,
            self.store.leases,
            self.objects,
            self.reader,
            clock=reactor,
            delay=delay,
            converts=converts,
        )
        job.running = True
        while await job.step() or await job.step():
            pass

    async def collect(self) -> None:
        for _ in range(3):
            due = await self.store.bodies.collect_garbage(grace=0, generation=0, limit=1000)
            await self.objects.delete(due)
            await self.store.bodies.record_deleted_objects(due)

    async def list_packs(self) -> list[str]:
        return [key for key, _, _ in await self.directory.list_keys(prefix=TEXT_PACK_PREFIX)]

    async def search(self, mailbox: MailboxId, *steps: keys.Step) -> tuple[list[int], list[int]]:
        """Return the matching and the undecided UIDs."""
        criteria = keys.SearchCriteria(steps)
        result = await self.store.messages.search(mailbox, criteria, recent_from=Uid(0), uid_max=10_000)
        return list(result.uids), list(result.undecided)

    async def search_word(self, word: str) -> tuple[list[int], list[int]]:
        return await self.search(self.inbox, keys.TextCriterion(keys.SearchField.BODY, word))

    async def read_everything(self, mailbox: MailboxId) -> dict[Any, Any]:
        """Return the answers to all kinds of questions about the messages of a mailbox."""
        messages, uids = self.store.messages, range(1, len(MAIL) + 1)
        want = FetchWant.ENVELOPE | FetchWant.STRUCTURE | FetchWant.PLAIN_STRUCTURE | FetchWant.PREVIEW
        listed = await messages.fetch_columns(mailbox, uids, want | FetchWant.HEADER)
        rows = await messages.fetch(mailbox, uids, want | FetchWant.HEADER | FetchWant.BODY_REF)
        answers: dict[Any, Any] = {
            "columns": (listed.envelopes, listed.structures, listed.plain_structures, listed.previews, listed.headers),
            "rows": [
                (row.envelope, row.structure, row.plain_structure, row.preview, row.header, row.ref.hash)
                for row in rows
            ],
            "index": await self.store.text_indexes.read_texts(mailbox, after=0, limit=99, octets_max=5_000),
        }
        for name in ("x-tag", "subject", "x-empty"):
            answers[name] = await messages.read_search_column(mailbox, name, after=0, uid_max=99, limit=99)
        for steps in SEARCHES:
            answers[steps] = await self.search(mailbox, *steps)
        return answers

    async def assert_same_answers(self, expected: dict[Any, Any]) -> None:
        for question, answer in (await self.read_everything(self.inbox)).items():
            self.assertEqual(answer, expected[question], question)


class PackJobCase(TextPackCase):
    """Runs single steps of the job."""

    def make_job(self, *, delay: float = 0.0, converts: bool = False) -> TextPacker:
        texts, leases = self.store.texts, self.store.leases
        job = TextPacker(texts, leases, self.objects, self.reader, clock=reactor, delay=delay, converts=converts)
        job.running = True
        return job

    async def add_uploaded(self, count: int, first: int = 0) -> None:
        """Add messages whose texts are due, and cached only on this node."""
        await self.add(self.inbox, make_numbered_mail(count, first), packed=True)
        await self.settle(delay=3_600)
        self.sql("UPDATE waiting_texts SET due_at = now()")

    def run_before_recording(self, work: Any) -> None:
        """Run a coroutine function once, when the job has written its next object and not recorded it yet."""
        record = self.store.texts.record_pack

        async def record_later(*arguments: Any, **options: Any) -> None:
            patch.restore()
            await work()
            await record(*arguments, **options)

        patch = self.patch(self.store.texts, "record_pack", record_later)

    async def list_packed_texts(self) -> list[bytes]:
        """Return the texts in the only object that remains after a collection."""
        await self.collect()
        pack = await self.store.texts.find_small_pack(self.account, bodies=9, octets=9_999, has_copies=False)
        assert pack is not None
        self.assertEqual(await self.list_packs(), [pack.object.key])
        table = await self.reader.read_pack(pack.object)
        return sorted(table.get_value(row, "body_text").strip() for row in table.rows.values())


FIRST_KEY, SECOND_KEY = bytes(32), bytes(range(32))
