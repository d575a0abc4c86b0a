"""Operations on bodies that wait for their upload to the object store."""

from datetime import datetime, timedelta

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.operations.storage_check import make_storage_check
from sora.administration.parameters import PAGE_SIZE, page_size
from sora.core.ids import BodyId
from sora.rest.operation import OperationList, body, query
from sora.rest.value_kinds import BOOLEAN, integer, list_of, nullable
from sora.storage.interfaces.uploads import FailedUpload

OPERATIONS = OperationList()

IDS_MAX = 10_000
ATTEMPTS = integer(1, 1_000_000)


@attrs.frozen
class UploadStats:
    """The waiting uploads."""

    total_pending: int
    total_pending_size: int
    failed_uploads: int
    oldest_pending: datetime | None


@attrs.frozen
class UploaderStatus:
    """The waiting uploads, and some failed ones."""

    stats: UploadStats
    failed_uploads: tuple[FailedUpload, ...]
    failed_count: int


@attrs.frozen
class AskUploader:
    show_failed: bool = query(BOOLEAN, "Also list some failed uploads.", True)
    max_attempts: int = query(ATTEMPTS, "Only uploads that have failed at least so many times.", 1)
    failed_limit: int = query(PAGE_SIZE, "The maximum number of listed uploads.", 10)


@OPERATIONS.add("GET", "/uploader/status", in_domain=False)
async def get_uploader_status(caller: AdministrationCaller, command: AskUploader) -> UploaderStatus:
    """Show the uploads that wait for the object store."""
    uploads = caller.services.store.uploads
    count, octets, oldest = await caller.services.store.bodies.read_upload_backlog()
    since = caller.current_time - timedelta(seconds=oldest) if count else None
    failed = await uploads.count_failed(attempts=command.max_attempts)
    failed_uploads = []
    if command.show_failed and failed:
        failed_uploads = await uploads.list_failed(
            attempts=command.max_attempts, after=BodyId(0), limit=command.failed_limit
        )
    return UploaderStatus(UploadStats(count, octets, failed, since), tuple(failed_uploads), failed)


@attrs.frozen
class FailedUploads:
    """A page of uploads that failed."""

    failed_uploads: tuple[FailedUpload, ...]
    count: int
    """The number of failed uploads on all pages."""
    next_after: int | None


@attrs.frozen
class ListFailedUploads:
    after: int = query(integer(), "The next_after of the previous page.", 0)
    limit: int = page_size()
    max_attempts: int = query(ATTEMPTS, "Only uploads that have failed at least so many times.", 1)


@OPERATIONS.add("GET", "/uploader/failed", in_domain=False)
async def list_failed_uploads(caller: AdministrationCaller, command: ListFailedUploads) -> FailedUploads:
    """List failed uploads that will be tried again, with the last error."""
    uploads, attempts = caller.services.store.uploads, command.max_attempts
    rows = await uploads.list_failed(attempts=attempts, after=BodyId(command.after), limit=command.limit + 1)
    page = rows[: command.limit]
    count = await uploads.count_failed(attempts=attempts)
    return FailedUploads(tuple(page), count, page[-1].id if len(rows) > len(page) else None)


@attrs.frozen
class RetryUploads:
    ids: tuple[int, ...] | None = body(
        nullable(list_of(integer(1), IDS_MAX)), "The ids of the uploads, from the list; by default all.", None
    )


@attrs.frozen
class RetriedUploads:
    """The number of uploads that are tried again."""

    retried: int


@OPERATIONS.add("POST", "/uploader/retry", in_domain=False, body_max=1_048_576, also_recorded_as=("uploader retry",))
async def retry_uploads(caller: AdministrationCaller, command: RetryUploads) -> RetriedUploads:
    """Retry failed uploads within seconds."""
    ids = None if command.ids is None else [BodyId(id) for id in command.ids]
    return RetriedUploads(await caller.services.store.uploads.retry(ids))


@attrs.frozen
class ResolveUploads:
    limit: int = body(PAGE_SIZE, "The maximum number of uploads, oldest first.", 100)
    dry_run: bool = body(BOOLEAN, "Only report what would be done.", False)


@attrs.frozen
class ResolvedUploads:
    """The result for failed uploads."""

    stored: int
    """Uploads whose object was complete in the object store already."""
    retried: int


@OPERATIONS.add("POST", "/uploader/resolve", in_domain=False, also_recorded_as=("uploader resolve",))
async def resolve_uploads(caller: AdministrationCaller, command: ResolveUploads) -> ResolvedUploads:
    """Check whether failed uploads have arrived after all, and retry the others now.

    Bodies that the object store lacks stay in the database.
    """
    services = caller.services
    failed = await services.store.uploads.list_failed(after=BodyId(0), limit=command.limit)
    check = make_storage_check(caller)
    stored, waiting = 0, []
    for failed_body in failed:
        refs = await services.store.checks.list_bodies(after=BodyId(failed_body.id - 1), limit=1)
        if refs and refs[0].id == failed_body.id and await check.find_damage(refs[0]) is None:
            stored += 1
            if not command.dry_run:
                await services.store.checks.record_body_state(failed_body.id, stored=True)
        else:
            waiting.append(failed_body.id)
    if waiting and not command.dry_run:
        return ResolvedUploads(stored, await services.store.uploads.retry(waiting))
    return ResolvedUploads(stored, len(waiting))
