"""Builds the background jobs of a configuration: uploads, garbage collection, statistics and indexing."""

from functools import partial

from twisted.internet.defer import Deferred

from sora.aio import Reactor, run_in_own_thread
from sora.app.hostname import find_hostname
from sora.app.processes.parsing_pool import ParsingPool
from sora.app.wiring.issued_certificates import make_certificate_jobs
from sora.app.wiring.relaying import make_relay_jobs
from sora.app.wiring.storage import OpenStorage
from sora.app.wiring.use_cases import UseCases, make_delivery_journal
from sora.app.wiring.web_push import make_web_push_job
from sora.config.model import Configuration
from sora.jobs.attachments import AttachmentExtractor
from sora.jobs.catalogue import CatalogueKeeper
from sora.jobs.catalogue_supplements import SupplementWriter
from sora.jobs.cell_addresses import CellAddressKeeper
from sora.jobs.collect import Collector
from sora.jobs.describe import Describer
from sora.jobs.health_checks import HealthCheck, HealthWatcher, update_replication_metrics, update_stuck_metrics
from sora.jobs.mailbox_events import EventRunner
from sora.jobs.moves import LostAccountKeeper, MoveSettler
from sora.jobs.pacing import JobPacer
from sora.jobs.packing import BodyPacker
from sora.jobs.quota import DomainCounter
from sora.jobs.retention import DayKeeper, Expirer
from sora.jobs.sort_keys import SortKeyPacker
from sora.jobs.text_index import TextIndexer
from sora.jobs.text_packing import TextPacker
from sora.jobs.upload import Uploader
from sora.jobs.worker import BackgroundWorker
from sora.mail.attachment_reader import AttachmentReader
from sora.mail.body_reader import CachedBodyReader
from sora.mail.catalogue import CatalogueWriter
from sora.mail.description_renewal import DescriptionRenewer
from sora.mail.filtering.event_filing import EventScriptRunner
from sora.mail.message_reader import MessageReader
from sora.mail.text_reader import TextReader
from sora.storage.postgres.mail.retention import MessageAgeLimits


class BackgroundJobs:
    """The background jobs that run on this node."""

    def __init__(
        self, configuration: Configuration, storage: OpenStorage, reactor: Reactor, *, parsing: ParsingPool
    ) -> None:
        """Build the jobs; `start` runs them."""
        self._storage = storage
        storage.texts.run_parsing = parsing.run_by_size
        # No cache of bodies: the jobs read bodies that no client has asked for.
        bodies = CachedBodyReader(storage.store.bodies, storage.objects, clock=reactor, memory_max=0, concurrency=4)
        texts = storage.texts.with_body_reader(bodies)
        self.uploader = _make_uploader(configuration, storage, reactor, texts)
        self.collector = _make_collector(configuration, storage, reactor)
        self.expirer = _make_expirer(configuration, storage, reactor)
        self.day_keeper = _make_day_keeper(configuration, storage, reactor)
        self.domain_counter = DomainCounter(
            storage.store.quotas, clock=reactor, interval=configuration.quota.domain_interval
        )
        self.cell_address_keeper = _make_cell_address_keeper(configuration, storage, reactor)
        self.lost_account_keeper = _make_lost_account_keeper(configuration, storage, reactor)
        self.move_settler = _make_move_settler(configuration, storage, reactor, self.lost_account_keeper)
        self.directory_sync = _make_directory_sync(configuration, storage, reactor)
        self.indexer = TextIndexer(
            storage.store.text_indexes, clock=reactor, background=parsing.run_with_lowest_priority
        )
        self.text_packer = _make_text_packer(configuration, storage, reactor, texts)
        self.attachment_extractor = None
        if self.text_packer is not None and configuration.attachments.enabled:
            attachments = AttachmentReader(
                configuration.attachments,
                # The size of a file does not tell its cost: compressed RTF of 32 KB can take half a second.
                run_parsing=parsing.run,
                run_in_thread=partial(run_in_own_thread, reactor),
            )
            self.attachment_extractor = AttachmentExtractor(
                storage.store.texts,
                storage.store.leases,
                bodies,
                attachments=attachments,
                reader=texts,
                packer=self.text_packer,
                clock=reactor,
            )
        self.sort_key_packer = SortKeyPacker(storage.store.messages, clock=reactor)
        for job in (self.indexer, self.text_packer, self.attachment_extractor):
            if job is not None:
                job.pacer = JobPacer(reactor)
        self.describer = _make_describer(configuration, storage, reactor, parsing)
        self.catalogue_keeper = _make_catalogue_keeper(configuration, storage, reactor)
        self.supplement_writer = _make_supplement_writer(configuration, storage, reactor)
        hostname = find_hostname(configuration)
        self._journal = make_delivery_journal(configuration, storage.store, reactor)
        self.relays = make_relay_jobs(configuration, storage, reactor, hostname, parsing, self._journal)
        self.event_runner = _make_event_runner(configuration, storage, reactor, hostname, parsing)
        self.web_push_sender = make_web_push_job(configuration, storage, reactor, hostname)
        self.health_watcher = _make_health_watcher(storage, reactor, hostname)
        self._certificate_job_arguments = (storage, reactor, hostname)
        self._letsencrypt = configuration.active_letsencrypt
        self.certificate_jobs = make_certificate_jobs(configuration, *self._certificate_job_arguments)
        self._stopping_jobs: list[Deferred[None]] = []
        """Functions that stop the jobs whose settings have changed."""

    def _list_jobs(self) -> tuple[BackgroundWorker | None, ...]:
        return (
            self.uploader,
            self.collector,
            self.expirer,
            self.day_keeper,
            self.domain_counter,
            self.cell_address_keeper,
            self.lost_account_keeper,
            self.move_settler,
            self.directory_sync,
            self.indexer,
            self.text_packer,
            self.attachment_extractor,
            self.sort_key_packer,
            self.describer,
            self.catalogue_keeper,
            self.supplement_writer,
            self.event_runner,
            self.web_push_sender,
            self.health_watcher,
            *self.relays,
            *self.certificate_jobs,
        )

    def start(self, *, mail: bool = True) -> None:
        """Start the jobs; without `mail`, only those that proxies need too."""
        for job in self._list_jobs() if mail else self.certificate_jobs:
            if job is not None:
                self._start_job(job)

    def _start_job(self, job: BackgroundWorker) -> None:
        job.guard.connect(self._storage.store.stuck_items, self._storage.objects)
        job.startService()

    def apply_configuration(self, configuration: Configuration) -> None:
        """Apply changed certificate settings; the other jobs keep their settings."""
        if configuration.active_letsencrypt == self._letsencrypt:
            return
        self._letsencrypt = configuration.active_letsencrypt
        former = [job for job in self.certificate_jobs if job.running]
        self.certificate_jobs = make_certificate_jobs(configuration, *self._certificate_job_arguments)
        self._stopping_jobs += [job.stopService() for job in former]
        if former:
            for job in self.certificate_jobs:
                self._start_job(job)

    async def stop(self) -> None:
        """Begin no more work, and let running uploads finish within the time limit."""
        while self._stopping_jobs:
            await self._stopping_jobs.pop()
        for job in self._list_jobs():
            if job is not None and job.running:
                await job.stopService()
        if self._journal is not None:
            await self._journal.stop()

    def wake_uploader(self) -> None:
        """Tell the uploader that new bodies are staged."""
        if self.uploader is not None:
            self.uploader.announce_staged()


def _make_health_watcher(storage: OpenStorage, reactor: Reactor, hostname: str) -> HealthWatcher:
    store, objects = storage.store, storage.objects
    looks: dict[str, HealthCheck] = {
        "database": store.accounts.estimate_totals,
        # The object need not exist: an answer proves that the object store works.
        "s3_storage": lambda: objects.read_size("health"),
        "relay_queue": store.outbox.count_backlog,
        "replication": partial(update_replication_metrics, store.replication),
        "jobs": partial(update_stuck_metrics, store.stuck_items),
    }
    if store.standby is not None:
        standby = store.standby
        looks["database_read_pool"] = lambda: standby.query("SELECT 1")
    return HealthWatcher(looks, store.accounts, store.backups, clock=reactor, hostname=hostname)


def _make_cell_address_keeper(
    configuration: Configuration, storage: OpenStorage, reactor: Reactor
) -> CellAddressKeeper | None:
    store, cells = storage.store, storage.cells
    if configuration.cells is None or store.cell is None or cells is None:
        return None
    from sora.storage.postgres.cells.comparison import compare_cell

    sync = partial(compare_cell, store.cell.name, store.database, cells.router.directory, cells.reach_database)
    return CellAddressKeeper(sync, storage.store.leases, clock=reactor, interval=configuration.cells.sync_interval)


def _make_lost_account_keeper(
    configuration: Configuration, storage: OpenStorage, reactor: Reactor
) -> LostAccountKeeper | None:
    if configuration.cells is None or all(pool.database is None for pool in configuration.pool):
        return None
    from sora.app.wiring.cells import attach_cells

    attached = attach_cells(configuration, storage, reactor)
    if attached is None:
        return None
    interval = configuration.cells.sync_interval
    return LostAccountKeeper(attached[1].recover_accounts, storage.store.leases, clock=reactor, interval=interval)


def _make_move_settler(
    configuration: Configuration, storage: OpenStorage, reactor: Reactor, keeper: LostAccountKeeper | None
) -> BackgroundWorker | None:
    if configuration.cells is None:
        return None
    from sora.app.wiring.cells import attach_cells

    attached = attach_cells(configuration, storage, reactor)
    if attached is None:
        return None
    cells = attached[1]
    return MoveSettler(
        partial(cells.router.ask, cells.directory.list_moves), cells.settle_move, clock=reactor, keeper=keeper
    )


def _make_text_packer(
    configuration: Configuration, storage: OpenStorage, reactor: Reactor, texts: TextReader
) -> TextPacker | None:
    if not configuration.uploader.enabled:
        return None
    store = storage.store
    return TextPacker(
        store.texts,
        store.leases,
        storage.objects,
        texts,
        clock=reactor,
        delay=min(configuration.storage.text_pack_delay, configuration.cleanup.repack_after),
        converts=store.policy.texts.are_packed,
    )


def _make_directory_sync(
    configuration: Configuration, storage: OpenStorage, reactor: Reactor
) -> BackgroundWorker | None:
    if configuration.directory is None:
        return None
    from sora.jobs.directory_sync import DirectorySyncJob

    return DirectorySyncJob(storage.store.user_directory)


def _make_describer(
    configuration: Configuration, storage: OpenStorage, reactor: Reactor, parsing: ParsingPool
) -> Describer | None:
    section = configuration.descriptions
    if not section.enabled:
        return None
    store = storage.store
    # No cache: the jobs read bodies that no client has asked for.
    bodies = CachedBodyReader(store.bodies, storage.objects, clock=reactor, memory_max=0, concurrency=4)
    return Describer(
        store.descriptions,
        DescriptionRenewer(store.descriptions, bodies, background=parsing.run_by_size),
        clock=reactor,
        settings=section,
    )


def _make_catalogue_keeper(
    configuration: Configuration, storage: OpenStorage, reactor: Reactor
) -> CatalogueKeeper | None:
    section = configuration.catalogue
    if not section.enabled:
        return None
    cataloguer = CatalogueWriter(storage.store, storage.objects)
    return CatalogueKeeper(storage.store.catalogue, cataloguer, clock=reactor, age=section.interval)


def _make_supplement_writer(configuration: Configuration, storage: OpenStorage, reactor: Reactor) -> SupplementWriter:
    section = configuration.catalogue
    cataloguer = CatalogueWriter(storage.store, storage.objects) if section.enabled else None
    return SupplementWriter(storage.store.catalogue, cataloguer, storage.objects, clock=reactor, age=section.interval)


def _make_uploader(
    configuration: Configuration, storage: OpenStorage, reactor: Reactor, texts: TextReader
) -> Uploader | None:
    section = configuration.uploader
    if not section.enabled:
        return None
    caches_texts = storage.store.policy.texts.are_packed and texts.has_cache
    return Uploader(
        storage.store.bodies,
        storage.objects,
        clock=reactor,
        settings=section,
        feed=storage.store.feed,
        packer=BodyPacker(storage.store.bodies, storage.objects) if storage.has_packs else None,
        failed_uploads=storage.store.uploads,
        cache_texts=partial(texts.read_unpacked, keep=True) if caches_texts else None,
        stop_limit=configuration.process.shutdown_timeout,
    )


def _make_collector(configuration: Configuration, storage: OpenStorage, reactor: Reactor) -> Collector | None:
    section = configuration.cleanup
    if not section.enabled:
        return None
    return Collector(
        storage.store.bodies,
        storage.objects,
        clock=reactor,
        settings=section,
        packer=BodyPacker(storage.store.bodies, storage.objects),
        blobs=storage.store.blobs,
    )


def _make_expirer(configuration: Configuration, storage: OpenStorage, reactor: Reactor) -> Expirer | None:
    section = configuration.cleanup
    ages = MessageAgeLimits(section.max_age_restriction, tuple(section.mailbox_max_age.items()))
    if not section.enabled or ages == MessageAgeLimits():
        return None
    return Expirer(storage.store.retention, ages, clock=reactor, batch_size=section.batch_size)


def _make_day_keeper(configuration: Configuration, storage: OpenStorage, reactor: Reactor) -> DayKeeper | None:
    section, store = configuration.cleanup, storage.store
    if not section.enabled:
        return None
    records = {
        "deliveries": (store.deliveries.expire_deliveries, section.delivery_retention),
        "audit events": (store.audit_trail.expire_events, section.audit_retention),
    }
    return DayKeeper(records, clock=reactor)


def _make_event_runner(
    configuration: Configuration, storage: OpenStorage, reactor: Reactor, hostname: str, parsing: ParsingPool
) -> EventRunner | None:
    """Return the job that runs event scripts for changes by IMAP commands; None if they are not offered."""
    cases = UseCases(
        configuration, storage, run_parsing=parsing.run_by_size, run_scripts=parsing.run, hostname=hostname
    )
    if cases.event_recorder is None:
        return None
    store = storage.store
    scripts = EventScriptRunner(
        cases.make_filer(),
        appender=cases.appender,
        reader=MessageReader(store.messages, storage.bodies),
        messages=store.messages,
        outbox=store.outbox,
        scripts=store.scripts,
    )
    return EventRunner(store.mailbox_events, scripts, clock=reactor, feed=store.feed)
