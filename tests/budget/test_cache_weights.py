"""No cache takes more memory than its weight says, with many of the least entries or with a few large ones.

The caches are filled by their users. Then each is emptied, and tracemalloc tells how much that has freed.
"""

import gc
import sys
import tracemalloc
from array import array
from collections.abc import Callable
from typing import Any, Final

from sora.config.sharing import SharedMailboxesSection
from sora.core import limits
from sora.core.ids import MailboxId
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.mail.filtering.blocked_senders import SenderBlocks
from sora.mail.filtering.compiled_scripts import ScriptPrograms
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.searching.in_packs import StepMatches, _TextPlaces
from sora.mail.selected.maildrop import MailboxSizeCache
from sora.servers.jmap.email import emails
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.texts import TextGroup, TextPackObject
from tests.budget.counting import USER
from tests.budget.jmap_budget_case import JmapBudgetTestCase
from tests.support.long import long_test
from tests.support.memory_objects import MemoryObjects

TOLERANCE: Final = 1.1
TABLE_OCTETS: Final = 1_000
"""What the first entries of any dictionary take besides themselves."""
COUNTED: Final = {
    ("AccountViewCache", "_last_linked"): 500,
    ("IndexedTextSearch", "_searched"): 300,
}
"""Caches whose weight is the number of their entries, with the octets of one."""
USUAL_RULE: Final = 'if address :is "from" "sender{0}.{1}@firm.example" {{ fileinto "Customer {1}"; stop; }}'
RULES: Final = (
    USUAL_RULE,
    'if anyof (header :contains "subject" "a{0}", not size :over {1}K) {{ addflag "k{1}"; redirect "{1}@b.example"; }}',
    'if header :matches "subject" "*{0}?{1}*" {{ set "a" "${{1}}"; vacation :subject "${{a}}" "Away"; }}',
    "keep;",
    "mistake {0} {1};",
)
REQUIRE: Final = 'require ["fileinto", "imap4flags", "variables", "vacation"];\n'


def measure_freed(free: Callable[[], object]) -> int:
    """Return the octets that a call frees."""
    before = tracemalloc.get_traced_memory()[0]
    free()
    return before - tracemalloc.get_traced_memory()[0]


class CacheWeightTests(JmapBudgetTestCase):
    sharing = SharedMailboxesSection()

    async def _set_up(self) -> None:
        self.owners: dict[int, Any] = {}
        """The objects that have made caches, by their ids."""
        construct = BoundedCache.__init__

        def record(cache: BoundedCache[Any, Any], *arguments: Any, **options: Any) -> None:
            construct(cache, *arguments, **options)
            frame: Any = sys._getframe(1)
            while frame.f_globals["__name__"].endswith(("typing", ".answer_cache")):
                frame = frame.f_back
            if (owner := frame.f_locals.get("self")) is not None:
                self.owners[id(owner)] = owner

        self.patch(BoundedCache, "__init__", record)
        await super()._set_up()
        self.patch(emails, "_shown_headers", BoundedCache(emails._SHOWN_SIZE_MAX, emails._shown_headers._weigh))
        self.shown_headers = emails._shown_headers
        self.owners[id(self)] = self
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)

    def assert_weights_hold(self, *expected: str) -> None:
        """Empty all caches. Those of the `expected` classes must have entries."""
        gc.collect()
        weighed = set()
        for owner in self.owners.values():
            for name, part in list(getattr(owner, "__dict__", {}).items()):
                cache = getattr(part, "_entries", part) if type(part).__name__ == "AnswerCache" else part
                if isinstance(cache, BoundedCache) and len(cache):
                    key = type(owner).__name__, name
                    weight = cache.weight * COUNTED.get(key, 1)
                    freed = measure_freed(cache._entries.clear)
                    cache.weight = 0
                    self.assertLessEqual(freed, TOLERANCE * weight + TABLE_OCTETS, key)
                    weighed.add(key[0])
        self.assertEqual(set(expected) - weighed, set())

    async def use_folders(self, count: int, size: int) -> None:
        await self.fill(range(1_000, 1_000 + size))
        client, sizes = await self.signed_in("SELECT INBOX"), MailboxSizeCache(self.store.messages)
        for at in range(count):
            await client.ask(f"CREATE Folder{at}")
            await client.ask(f"COPY 1:{size} Folder{at}")
        for at in range(count):
            for command in (
                *[f"STATUS Folder{at} (MESSAGES)", f"SELECT Folder{at}", 'LIST "" *'] * 2,
                "FETCH 1:* (ENVELOPE BODYSTRUCTURE)",
                "FETCH 1:* (UID FLAGS)",
                "SORT (SUBJECT) UTF-8 ALL",
                "SORT (SIZE) UTF-8 ALL",
                "THREAD REFERENCES UTF-8 ALL",
                "SEARCH FROM nobody",
                "SEARCH BODY nothing",
                "SEARCH LARGER 10",
            ):
                await client.ask(command)
            row = await self.store.mailboxes.find(self.world.ids[USER], f"Folder{at}")
            await sizes.get_sizes(row.id, array("I", range(1, size + 1)))
        _, [boxes] = await self.call(("Mailbox/get", {}))
        for box in boxes["list"]:
            _, [found] = await self.call(("Email/query", {"filter": {"inMailbox": box["id"]}, "collapseThreads": True}))
            await self.call(("Email/get", {"ids": found["ids"][:20], "properties": ["headers", "from", "to"]}))
        self.assert_weights_hold(
            *("FetchItemCache", "FlagAnswerCache", "MessageOrders", "SearchColumnCache", "SearchAnswerCache"),
            *("MailboxSizeCache", "AccountViewCache", "KeptQueries", "PostgresMailboxes", "CacheWeightTests"),
        )

    @long_test
    async def test_caches_of_many_folders_with_one_message(self) -> None:
        await self.use_folders(20, 1)

    @long_test
    async def test_caches_of_large_folders(self) -> None:
        await self.use_folders(2, 520)

    @long_test
    async def test_caches_of_accounts_their_shares_and_blocked_senders(self) -> None:
        store, addresses = self.store, [f"person{at}@example.org" for at in range(20)]
        folders = [NewMailbox("INBOX"), *(NewMailbox(f"Folder {at}") for at in range(10))]
        accounts = [await store.accounts.create(address, "hash", folders) for address in addresses]
        await store.mail_rules.change_blocked_senders("example.org", added=["spam.example"])
        for row in (await store.mailboxes.read_listing(accounts[0])).mailboxes:
            for address in addresses[1:6]:
                await store.grants.change_rights(
                    row.id, address, RightsEdit.REPLACE, parse_rights("lr"), negative=False
                )
        await self.wait_until_quiet()
        blocks = SenderBlocks(store.mail_rules)
        for account, address in [*zip(accounts, addresses, strict=True)] * 2:
            await store.mailboxes.read_listing(account, counted=False)
            await store.grants.list_shares(account)
            await store.grants.list_shared_mailboxes(account, counted=False)
            await store.grants.read_directory(account)
            await store.identities.list_identities(account)
            await store.object_changes.read_states(account)
            recipient = (await store.accounts.find_recipients([address]))[address]
            await blocks.find_entry(recipient, b"NIL", f"{account}@spam.example")
        self.assert_weights_hold(
            "PostgresGrants", "PostgresIdentities", "PostgresObjectChanges", "DatabaseLookup", "SenderBlocks"
        )

    async def compile_scripts(self, rule: str, count: int, rules: int) -> ScriptPrograms:
        programs = ScriptPrograms(self.store.scripts)
        for account in range(count):
            text = REQUIRE + f"# {account}\n" + "\n".join(rule.format(account, at) for at in range(rules))
            await programs._compile_cached(text.encode())
        return programs

    @long_test
    async def test_compiled_scripts_of_each_kind_and_length(self) -> None:
        for rule in RULES:
            for count, rules in ((20, 1), (5, 32), (1, 300)):
                await self.compile_scripts(rule, count, rules)
        programs = ScriptPrograms(self.store.scripts)
        for at in range(50):
            await programs.check_user_script(f'if header :is "to" "{at}" {{\n keep;\n}}\n'.encode())
        self.assert_weights_hold("ScriptPrograms", "ScriptChecker")

    @long_test
    async def test_default_holds_usual_filters_of_3000_accounts_in_few_objects(self) -> None:
        await self.compile_scripts(USUAL_RULE, 1, 32)
        gc.collect()
        before = len(gc.get_objects())
        cache = (await self.compile_scripts(USUAL_RULE, 10, 32))._compiled
        gc.collect()
        self.assertLess((len(gc.get_objects()) - before) / 320, 7)
        self.assertLess(cache.weight * 300, limits.SIEVE_CACHE_SIZE)
        self.assertGreater(measure_freed(cache._entries.clear), 0.7 * cache.weight)

    def test_entries_of_the_search_in_text_packs(self) -> None:
        def make_places(packs: int, size: int) -> _TextPlaces:
            objects = [
                TextPackObject(f"texts/{at:040}", 1_000, 9_000, b"%32d" % at, b"%32d" % at) for at in range(packs)
            ]
            groups = {pack: TextGroup(pack, array("I", range(size)), array("q", range(size))) for pack in objects}
            return _TextPlaces(groups, 1, array("I", range(packs * size)), set(objects), 0)

        for make in (
            *(lambda sizes=sizes: make_places(*sizes) for sizes in ((1, 1), (100, 1), (2, 5_000))),
            *(lambda size=size: StepMatches(set(range(1_000, 1_000 + size))) for size in (0, 5, 5_000)),
        ):
            cache = BoundedCache[MailboxId, Any](10**9, lambda entry: entry.octets)
            for at in range(5):
                cache.put(MailboxId(at), make())
            self.assertLessEqual(measure_freed(cache._entries.clear), TOLERANCE * cache.weight)

    def test_small_bodies_in_memory(self) -> None:
        reader = CachedBodyReader(
            self.store.bodies, MemoryObjects(self.world.clock), clock=self.world.clock, memory_max=100_000
        )
        for at in range(2_000):
            reader._keep_in_memory(b"%32d" % at, b"%100d" % at)
        self.assertLessEqual(measure_freed(reader._clear_memory), TOLERANCE * 100_000)
