"""Every search finds what a plain model finds, wherever the texts are, and whichever caches and indexes exist."""

import base64
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from email.utils import format_datetime
from random import Random
from typing import Any

import attrs
from twisted.internet import reactor
from twisted.internet.defer import succeed
from twisted.internet.task import Clock

from sora.core import limits
from sora.core.language.text import fold_text
from sora.core.language.word_patterns import WordMatch
from sora.core.mailbox.flags import FLAGGED
from sora.core.mailbox.uidset import UidSet
from sora.core.mailbox.view import ExpungePolicy, SessionView
from sora.core.search import criteria as keys
from sora.jobs.text_index import TextIndexer
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.reading.part_reader import run_at_once
from sora.mail.searching import columns, searcher
from sora.mail.searching.in_packs import PackedTextSearch
from sora.mail.searching.indexed import IndexedTextSearch
from sora.mail.searching.searcher import Searcher
from sora.mail.selected.mailbox_state_cache import MailboxStateCache
from sora.mime.describe import make_description
from sora.storage.interfaces.model import NewMessage
from tests.contract.mail import new_body
from tests.integration.postgres.text_pack_case import TextPackCase
from tests.support.long import long_test

WORDS = {
    "Tulip": "tulip",
    "poppy": "poppy",
    "DAISY": "daisy",
    "Müller": "muller",
    "Straße": "strasse",
    "москва": "москва",
    "orchid": "orchid",
    "fern": "fern",
}
"""The words of all texts, each with what a reader types for it. None is a part or a form of another one."""
FIELDS = ("from", "to", "cc", "subject", "x-tag", "received")
SHOWN_FIELDS = FIELDS[:4]
FIRST_DAY = datetime(2026, 3, 1, 12, tzinfo=UTC)
SEGMENT = 8


@attrs.frozen
class ModelMessage:
    """A message as the model knows it."""

    fields: dict[str, str]
    relay: str
    """The Received field of its trace header."""
    parts: tuple[str, str]
    """Two texts. The second one may lie behind a limit of the stored texts."""
    arrival: datetime
    sent: datetime
    is_flagged: bool
    uid: int = 0
    size: int = 0

    def list_values(self, name: str) -> list[str]:
        return ([self.fields[name]] if name in self.fields else []) + ([self.relay] if name == "received" else [])


Model = Callable[[ModelMessage], bool]


def make_model_message(chance: Random) -> ModelMessage:
    def make_text(most: int) -> str:
        return " ".join(chance.choices(list(WORDS), k=chance.randint(1, most)))

    fields = {name: make_text(2) for name in FIELDS if chance.random() < 0.7}
    arrival, sent = (FIRST_DAY + timedelta(days=chance.randrange(4)) for _ in range(2))
    relay = chance.choice(("Tulip", "fern", "DAISY poppy"))
    return ModelMessage(fields, relay, (make_text(3), make_text(2)), arrival, sent, chance.random() < 0.5)


def write_message(chance: Random, message: ModelMessage) -> bytes:
    """Return the octets of a message. Some have more parts or levels than are stored."""
    first, last = (
        "Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: base64\r\n\r\n"
        + base64.b64encode(text.encode()).decode()
        for text in message.parts
    )
    shape = chance.randrange(12)
    for level in range(limits.MIME_DEPTH_MAX + 1 if shape == 0 else 0):
        last = f"Content-Type: multipart/mixed; boundary=n{level}n\r\n\r\n--n{level}n\r\n{last}\r\n--n{level}n--"
    parts = [first, *[""] * (limits.MIME_PARTS_MAX if shape == 1 else 0), last]
    header = "".join(f"{name.title()}: {text}\r\n" for name, text in message.fields.items())
    header += f"Date: {format_datetime(message.sent)}\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n"
    return (header + "".join(f"--b\r\n{part}\r\n" for part in parts) + "--b--\r\n").encode()


def make_exact_search(chance: Random) -> tuple[keys.Step, Model]:
    word, other = chance.choices(list(WORDS), k=2)
    needle = fold_text(chance.choice((word, word.upper(), word[1:], f"{word} {other}", "", "absent")))
    name = chance.choice((*FIELDS, "body", "text", "body", "text"))

    def list_texts(message: ModelMessage) -> list[str]:
        if name == "text":
            return [*message.parts, *message.fields.values(), message.relay]
        return list(message.parts) if name == "body" else message.list_values(name)

    is_header = name in ("x-tag", "received") or (name in FIELDS and chance.random() < 0.3)
    step = keys.HeaderCriterion(name, needle) if is_header else keys.TextCriterion(keys.SearchField(name), needle)
    return step, lambda message: any(needle in fold_text(text) for text in list_texts(message))


def make_reader_search(chance: Random) -> tuple[keys.Step, Model]:
    word, name = chance.choice(list(WORDS)), chance.choice((*SHOWN_FIELDS, "body", "text", "text"))

    def list_texts(message: ModelMessage) -> list[str]:
        texts = [message.fields.get(field, "") for field in SHOWN_FIELDS if name in (field, "text")]
        return texts + list(message.parts if name in ("body", "text") else ())

    field = keys.SearchField(name)
    steps = (
        keys.make_reader_criterion(field, WORDS[word]),
        keys.make_word_criterion(field, [WORDS[word]], WordMatch.LOOSE),
    )
    return chance.choice(steps), lambda message: any(word in text for text in list_texts(message))


def make_other_search(chance: Random) -> tuple[keys.Step, Model]:
    day, size, uid = date(2026, 3, chance.randint(1, 4)), chance.randint(350, 500), chance.randint(1, 30)
    kinds, relations = keys.SearchDateKind, keys.SearchRelation
    searches: list[tuple[keys.Step, Model]] = [
        (keys.FlagCriterion(FLAGGED), lambda message: message.is_flagged),
        (keys.UidCriterion(UidSet(((uid, uid + 9),))), lambda message: uid <= message.uid <= uid + 9),
        (keys.SizeCriterion(relations.LARGER, size), lambda message: message.size > size),
        (keys.DateCriterion(kinds.INTERNAL, relations.SINCE, day), lambda message: message.arrival.date() >= day),
        (keys.DateCriterion(kinds.SENT, relations.ON, day), lambda message: message.sent.date() == day),
    ]
    return chance.choice(searches)


def make_search(chance: Random, depth: int = 2) -> tuple[tuple[keys.Step, ...], Model]:
    """Return the steps of a random search, and the function that says whether the model matches."""
    kind = chance.randrange(6 if depth else 3)
    if kind < 3:
        makers = (make_exact_search, make_exact_search, make_reader_search, make_other_search)
        step, model = chance.choice(makers)(chance)
        return (step,), model
    steps, model = make_search(chance, depth - 1)
    if kind == 3:
        return (*steps, keys.NotOperator()), lambda message: not model(message)
    more, other = make_search(chance, depth - 1)
    if kind == 4:
        return (*steps, *more, keys.AndOperator(2)), lambda message: model(message) and other(message)
    return (*steps, *more, keys.OrOperator(2)), lambda message: model(message) or other(message)


class SearchModelTests(TextPackCase):
    def open_searcher(self, *, has_indexes: bool) -> Searcher:
        bodies: Any = CachedBodyReader(self.store.bodies, self.objects, clock=reactor, memory_max=0)
        packs = PackedTextSearch(self.store.texts, self.reader, background=run_at_once, sleep=succeed)
        texts = IndexedTextSearch(self.store.text_indexes, segment=SEGMENT if has_indexes else 1_000)
        return Searcher(self.store.messages, bodies, texts, packs=packs if has_indexes else None)

    async def add_messages(self, chance: Random, count: int, *, packed: bool) -> list[ModelMessage]:
        self.policy.are_packed, added = packed, []
        for _ in range(count):
            message = make_model_message(chance)
            raw, trace = write_message(chance, message), f"Received: {message.relay}\r\n".encode()
            body = attrs.evolve(new_body(raw), description=make_description(raw))
            flags = FLAGGED * message.is_flagged
            (new,) = await self.insert(
                NewMessage(mailbox=self.inbox, body=body, trace=trace, flags=flags, internal_date=message.arrival)
            )
            added.append(attrs.evolve(message, uid=new.uid, size=len(trace) + len(raw)))
        return added

    async def check_searches(self, seed: int, *, search_count: int) -> None:
        """Search while mail arrives, is packed, indexed and expunged: with all caches and indexes, and with none."""
        chance = Random(seed)  # noqa: S311  the same each time
        self.patch(searcher, "_FEW", 0)
        mailbox = await MailboxStateCache(self.store.mailboxes, self.store.feed).open(
            self.account, "INBOX", claim_recent=False
        )
        view, lasting = SessionView(mailbox.version, recent_from=1), self.open_searcher(has_indexes=True)
        messages: list[ModelMessage] = []
        searches: list[tuple[tuple[keys.Step, ...], Model]] = []
        for stage in ("in the database", "waiting for a pack", "packed", "converted"):
            messages += await self.add_messages(chance, SEGMENT + 1, packed=stage != "in the database")
            if stage in ("packed", "converted"):
                await self.settle(converts=stage == "converted")
                await self.store.messages.remove(self.inbox, [messages.pop(chance.randrange(20)).uid], self.actor)
            await self.store.text_indexes.read_rows(self.inbox, [0], creates_missing=True)
            await TextIndexer(self.store.text_indexes, clock=Clock(), feed=self.store.feed, segment=SEGMENT).step()
            await mailbox.refresh()
            view.update(mailbox.version, ExpungePolicy.ALLOWED)
            searches = searches[::2] + [make_search(chance) for _ in range(search_count)]
            for steps, model in searches:
                criteria, expected = keys.SearchCriteria(steps), [one.uid for one in messages if model(one)]
                among = sorted(chance.sample([one.uid for one in messages], 5))
                found = await lasting.search(mailbox, view, criteria, among=among)
                self.assertEqual(found, [uid for uid in expected if uid in among], (stage, "among", steps))
                for turn in ("first", "again"):
                    self.assertEqual(await lasting.search(mailbox, view, criteria), expected, (stage, turn, steps))
                without_columns = self.patch(columns, "CACHED_MESSAGES_MAX", 0)
                found = await self.open_searcher(has_indexes=False).search(mailbox, view, criteria)
                without_columns.restore()
                self.assertEqual(found, expected, (stage, "without caches", steps))
        self.assertTrue(await self.list_packs())
        self.assertTrue(await self.store.text_indexes.read_rows(self.inbox, [0], creates_missing=False))
        self.assertTrue(list(self.folder.glob("cache/*.words*")))

    @long_test
    async def test_searches_find_what_the_model_finds(self) -> None:
        await self.check_searches(1, search_count=25)

    @long_test
    async def test_searches_find_what_the_model_finds_in_other_mail(self) -> None:
        await self.check_searches(2, search_count=25)
