"""The services of a process: the use cases and caches that its listeners, jobs and operations share.

Only the wiring sees `ProcessServices`. It gives each class the single services that the class needs.
"""

from collections.abc import Callable
from functools import cached_property, partial
from typing import TYPE_CHECKING

from sora import aio
from sora.app.hostname import find_hostname
from sora.app.wiring.filters import ExternalLists, compile_server_scripts, decode_mailbox_name
from sora.app.wiring.forwards import make_forward_rules, make_member_cells
from sora.app.wiring.storage import OpenStorage
from sora.auth.login_account_cache import LoginAccountCache
from sora.auth.sessions import TokenSigningKey
from sora.config.model import Configuration
from sora.core.ids import MailboxId
from sora.mail.append import Appender, DedupScope
from sora.mail.delivery.deliver import DUPLICATE_WINDOW, Deliverer
from sora.mail.delivery.delivery_journal import DeliveryJournal
from sora.mail.delivery.forwards import ForwardRules
from sora.mail.delivery.list_expansion import ForwardingServices
from sora.mail.event_recorder import MailboxEventRecorder
from sora.mail.fetch_item_cache import FetchItemCache
from sora.mail.filtering.compiled_scripts import ScriptUseCases
from sora.mail.filtering.filing import MessageFiler
from sora.mail.filtering.redirects import RedirectRules
from sora.mail.filtering.script_facts import ScriptFacts, SpamVerdictReader
from sora.mail.filtering.script_outcome import ScriptOutcomes
from sora.mail.mailbox_state_cache import MailboxStateCache
from sora.mail.message_changer import MessageChanger
from sora.mail.message_reader import MessageReader
from sora.mail.metadata import MetadataUseCases
from sora.mail.outgoing_gate import OutgoingGate
from sora.mail.part_reader import BackgroundRunner, PartReader
from sora.mail.quota import QuotaUseCases, QuotaWatch
from sora.mail.searching.in_packs import PackedTextSearch
from sora.mail.searching.indexed import IndexedTextSearch
from sora.mail.searching.order import MessageOrders
from sora.mail.searching.searcher import Searcher
from sora.mail.searching.shared_search_cache import SharedSearchCache
from sora.mail.shared_store import NamespacedStore
from sora.mail.sharing import DeletedMailView
from sora.sieve import compile as sieve_compiler
from sora.storage.interfaces.accounts import SenderLookup
from sora.storage.interfaces.mailbox_events import SCRIPT_ENTRY

if TYPE_CHECKING:
    from sora.app.processes.parsing_pool import ParsingPool
    from sora.app.wiring.cell_lookups import AllCellsLookup, CellQueries


class ParsingInThreads:
    """Stands for a `ParsingPool` in a command, which serves no clients meanwhile."""

    def __init__(self, run_in_thread: BackgroundRunner) -> None:
        self.run = self.run_by_size = self.run_with_lowest_priority = run_in_thread


class ProcessServices:
    """Builds each service on an open storage once, when it is first needed.

    Services keep the settings of the start. What reads files or differs between servers is built anew by a method
    `make_…`, so that a reload can replace it.
    """

    def __init__(
        self,
        configuration: Configuration,
        storage: OpenStorage,
        reactor: aio.Reactor,
        parsing: "ParsingPool | ParsingInThreads",
        *,
        search_cache: SharedSearchCache | None = None,
        traces_deliveries: bool = False,
    ) -> None:
        """`search_cache` is shared by all workers. With `traces_deliveries`, the owner must call `stop`."""
        self.configuration = configuration
        self.storage = storage
        self.store = storage.store
        self.reactor = reactor
        self.parsing = parsing
        self.hostname = find_hostname(configuration)
        self.wake_uploader: Callable[[], None] = lambda: None
        """Tells the uploader, if it runs in this process, that new bodies are staged."""
        self._search_cache = search_cache
        is_traced = traces_deliveries and configuration.cleanup.delivery_retention
        self._journal = DeliveryJournal(self.store.deliveries, reactor) if is_traced else None

    def switch_storage(self, storage: OpenStorage) -> "ProcessServices":
        """Return services on the storage of another cell."""
        return ProcessServices(storage.configuration, storage, self.reactor, self.parsing)

    async def stop(self) -> None:
        """Store the records of deliveries that are still in memory."""
        if self._journal is not None:
            await self._journal.stop()

    # ------------------------------------------------------------ accounts

    @cached_property
    def login_account_cache(self) -> LoginAccountCache:
        """The accounts that have signed in. `MailListeners` drops those that change."""
        return LoginAccountCache(
            self.store.accounts,
            clock=self.reactor.seconds,
            is_feed_current=lambda: self.store.feed.is_current,
            size_max=self.configuration.auth.cache_size,
        )

    @cached_property
    def token_key(self) -> TokenSigningKey:
        """The key of the users' tokens, from which that of Web Push is derived."""
        return TokenSigningKey(self.login_account_cache)

    @cached_property
    def cell_queries(self) -> "CellQueries | None":
        """Runs queries in any cell; None if the database is no cell."""
        if self.storage.cells is None or self.store.cell is None:
            return None
        # An installation with one database does not import this module.
        from sora.app.wiring.cell_lookups import CellQueries

        return CellQueries(self.storage.cells, self.store.cell.name, self.store, self.reactor)

    @cached_property
    def all_cells_lookup(self) -> "AllCellsLookup | None":
        """Finds the accounts of all cells; None if the database is no cell."""
        if self.cell_queries is None:
            return None
        from sora.app.wiring.cell_lookups import AllCellsLookup

        return AllCellsLookup(self.cell_queries)

    @property
    def address_lookup(self) -> SenderLookup:
        """Answers mail servers and mail programs, for the accounts of all cells."""
        return self.all_cells_lookup or self.store.accounts

    @cached_property
    def quotas(self) -> QuotaUseCases:
        """Reads and sets quotas for users."""
        return QuotaUseCases(self.store.quotas, self.store.accounts, admins=self.configuration.quota.admins)

    @cached_property
    def quota_watch(self) -> QuotaWatch:
        """Warns users whose quota is nearly used up."""
        return QuotaWatch(self.configuration.quota.warn_at)

    # ------------------------------------------------------------ mailboxes and messages

    @cached_property
    def namespaced_store(self) -> NamespacedStore:
        """The store's mailboxes and messages under the names that users see."""
        store, sharing, cleanup = self.store, self.configuration.shared_mailboxes, self.configuration.cleanup
        deleted_view = (
            DeletedMailView(store.deleted_mail, cleanup.deleted_prefix, grace=cleanup.grace_period)
            if cleanup.show_deleted
            else None
        )
        return NamespacedStore(store, sharing if sharing.enabled else None, deleted_view)

    @cached_property
    def event_recorder(self) -> MailboxEventRecorder | None:
        """The recorder of changes for event scripts; None if such scripts are not offered."""
        if "imapsieve" not in self.sieve_extensions:
            return None
        store = self.store
        fallback = self.configuration.metadata.imapsieve_script
        return MailboxEventRecorder(store.mailbox_events, store.feed, fallback_script=fallback)

    @cached_property
    def metadata(self) -> MetadataUseCases:
        """Annotations, with those of the server itself."""
        section, store = self.configuration.metadata, self.store
        server = {
            "/shared/comment": section.comment,
            "/shared/admin": section.admin,
            SCRIPT_ENTRY: section.imapsieve_script,
        }
        return MetadataUseCases(
            store.annotations,
            store.mailboxes,
            self.namespaced_store.sharing,
            server=server,
            event_recorder=self.event_recorder,
        )

    @cached_property
    def appender(self) -> Appender:
        """Stores new messages."""
        configuration = self.configuration
        return Appender(
            self.namespaced_store.messages,
            self.namespaced_store.mailboxes,
            objects=self.storage.objects,
            catalogue=self.store.catalogue,
            background=self.parsing.run_by_size,
            reader=self.storage.bodies,
            dedup_scope=DedupScope(configuration.storage.dedup_scope),
            staging_max=configuration.storage.staging_max,
            message_max=configuration.limits.message_max,
            max_inline_size=configuration.parsing.max_inline_size,
        )

    @cached_property
    def message_changer(self) -> MessageChanger:
        """Changes flags, and copies, moves and removes messages."""
        return MessageChanger(self.namespaced_store.messages, self.event_recorder)

    @cached_property
    def mailbox_states(self) -> MailboxStateCache:
        """The mailboxes that sessions have opened. `MailListeners` stops it."""
        return MailboxStateCache(self.store.mailboxes, self.store.feed, sharing=self.namespaced_store.sharing)

    @cached_property
    def message_reader(self) -> MessageReader:
        """Reads the rows and bodies of messages."""
        item_cache = FetchItemCache(self.configuration.local_cache.texts)
        return MessageReader(self.store.messages, self.storage.bodies, item_cache=item_cache)

    @cached_property
    def part_reader(self) -> PartReader:
        """Cuts parts from bodies."""
        return PartReader(self.parsing.run)

    @cached_property
    def searcher(self) -> Searcher:
        """Searches mailboxes."""
        store, sleep = self.store, partial(aio.sleep, self.reactor)
        return Searcher(
            store.messages,
            self.storage.bodies,
            IndexedTextSearch(store.text_indexes),
            packs=PackedTextSearch(store.texts, self.storage.texts, background=self.parsing.run, sleep=sleep),
            background=self.parsing.run_by_size,
            shared_cache=self._search_cache,
        )

    @cached_property
    def message_orders(self) -> MessageOrders:
        """Sorts and threads messages."""
        return MessageOrders(
            self.store.messages,
            background=self.parsing.run,
            shared_cache=self._search_cache,
            thread_messages_max=self.configuration.limits.thread_messages,
        )

    def forget_descriptions(self, mailbox: MailboxId | None) -> None:
        """Drop what the caches have derived from the messages of a mailbox, or of all mailboxes."""
        self.searcher.forget(mailbox)
        self.message_orders.forget(mailbox)
        self.message_reader.item_cache.forget(mailbox)

    # ------------------------------------------------------------ filters, deliveries and outgoing mail

    @property
    def sieve_extensions(self) -> frozenset[str]:
        """The extensions that users' scripts may use."""
        return frozenset(self.configuration.sieve.enabled_extensions or sieve_compiler.EXTENSIONS)

    @property
    def _redirect_rules(self) -> RedirectRules:
        section = self.configuration.sieve
        return RedirectRules(
            self.store.scripts,
            max_redirect_hops=section.max_redirect_hops,
            redirect_rate_limit=section.redirect_rate_limit,
        )

    @property
    def forward_rules(self) -> ForwardRules:
        """The operator's rules for forwards."""
        return make_forward_rules(self.configuration)

    def make_scripts(self, max_script_size: int | None = None) -> ScriptUseCases:
        """Return the use cases for managing filter scripts. Raises `ConfigurationInvalid`."""
        section, store = self.configuration.sieve, self.store
        return ScriptUseCases(
            store.scripts,
            compile_server_scripts(section, store, background=self.parsing.run),
            accounts=store.accounts,
            max_script_size=max_script_size or section.max_script_size,
            max_scripts=section.max_scripts,
            max_redirects=section.max_redirects,
        )

    def make_filer(self, hostname: str | None = None, *, traced: bool = False) -> MessageFiler:
        """Return the object that runs filter scripts; with `traced`, it records what each line did.

        Raises `ConfigurationInvalid`.
        """
        configuration, store, shared = self.configuration, self.store, self.namespaced_store
        section, hostname = configuration.sieve, hostname or self.hostname
        return MessageFiler(
            compile_server_scripts(section, store, traced=traced, background=self.parsing.run),
            ScriptFacts(
                mailboxes=shared.mailboxes,
                messages=store.messages,
                scripts=store.scripts,
                sharing=shared.sharing,
                metadata=self.metadata,
                lists=ExternalLists(section.lists),
                decode_name=decode_mailbox_name,
            ),
            ScriptOutcomes(
                store.accounts,
                shared.mailboxes,
                shared.sharing,
                self.appender,
                scripts=store.scripts,
                redirects=self._redirect_rules,
                hostname=hostname,
                has_relay=bool(configuration.relay.type),
                decode_name=decode_mailbox_name,
            ),
            scripts=store.scripts,
            background=self.parsing.run,
            settings=section,
            hostname=hostname,
            max_inline_size=configuration.parsing.max_inline_size,
            verdicts=SpamVerdictReader(section.spam_score_header, spam_score_max=section.spam_score_max),
        )

    def make_deliverer(
        self,
        hostname: str | None = None,
        *,
        duplicate_window: float = DUPLICATE_WINDOW,
    ) -> Deliverer:
        """Return the object that delivers messages; `hostname` is the name in trace headers."""
        store = self.store
        return Deliverer(
            store.accounts,
            store.mailboxes,
            store.messages,
            appender=self.appender,
            hostname=hostname or self.hostname,
            decide=self.make_filer(hostname).decide,
            outbox=store.outbox,
            forwarding=ForwardingServices(
                store.accounts, store.outbox, self._redirect_rules, self.forward_rules, make_member_cells(store)
            ),
            duplicate_window=duplicate_window,
            quota_watch=self.quota_watch,
            refuses_for_good=self.configuration.quota.refusal == "permanent",
            journal=self._journal,
        )

    def make_outgoing_gate(self, *, for_all_cells: bool = False) -> OutgoingGate:
        """Return the gate that all outgoing mail passes; `for_all_cells`: its senders may be in any cell."""
        configuration, all_cells = self.configuration, self.all_cells_lookup if for_all_cells else None
        tickets = configuration.relay.signing_tickets
        return OutgoingGate(
            all_cells or self.store.accounts,
            all_cells or self.store.submissions,
            hostname=self.hostname,
            rate_limit=configuration.submission.rate_limit,
            issues_tickets=bool(configuration.list_started_servers("milter")) if tickets is None else tickets,
        )
