"""Compares the addresses of a database that was set back with the last ones in the catalogue.

Until that is done, mail could reach a former holder or a catch-all account. So a server that starts earlier holds it.
"""

from collections.abc import Sequence
from typing import Final

import attrs

from sora.aio import Reactor
from sora.core.errors import ObjectStoreUnavailable
from sora.mail.catalogue_writer import is_unfinished
from sora.mail.rebuild.catalogue_survey import CatalogueSurvey
from sora.mail.rebuild.given_up_addresses import GivenUpAddressMarker
from sora.mail.rebuild.later_addresses import add_later_addresses
from sora.mail.rebuild.lost_keys import LostKeyObjectStore
from sora.mail.rebuild.plan import PlannedAccount, RebuildPlan
from sora.storage.disk.file_threads import BlockingRunner, FileThreads
from sora.storage.interfaces.catalogue import LostTime
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import PackStore
from sora.storage.seal import SealingKeyMissing

RECORD_ADVICE: Final = (
    "If the bucket is being copied, wait for the copy. If its objects are encrypted, put the former keys into"
    " `storage.sealing.keys`. If a record or its key is lost for good, delete what is damaged, and run"
    " `sora-admin import-s3 --accept-missing-parts`; the later addresses of that account are then unknown"
)


class RecordsUnreadable(ObjectStoreUnavailable):
    """The record of an account cannot be read, so it is unknown which addresses had passed to that account."""


@attrs.frozen
class AddressReview:
    """The review of one database."""

    store: MailStore
    objects: PackStore
    reactor: Reactor

    async def review_addresses(self, *, accepts_missing_parts: bool = False) -> list[str]:
        """Mark the given-up addresses, unless that is done, and return warnings. Raises the errors of the stores.

        Unless the later mail is declined, accounts get their later addresses, and the mail of later accounts waits.
        `accepts_missing_parts`: end the review without the records that cannot be read, instead of raising
        `RecordsUnreadable`.
        """
        origin = await self.store.catalogue.identify_database()
        if origin.lost_time is None or not origin.needs_review:
            return []
        objects = LostKeyObjectStore(self.objects) if accepts_missing_parts else self.objects
        plan, thread = RebuildPlan(), FileThreads(self.reactor, 1, "plan")
        try:
            survey = CatalogueSurvey(
                plan, objects, self.store, thread.run, origin=origin, accepts_missing_parts=accepts_missing_parts
            )
            try:
                findings = await survey.survey_accounts()
            except SealingKeyMissing as error:
                raise RecordsUnreadable(f"{error}. {RECORD_ADVICE}") from None
            obstacles = [*findings.unreadable, *findings.listing.describe_absent_records()]
            if obstacles and not accepts_missing_parts:
                raise RecordsUnreadable(f"{_summarize_obstacles(obstacles)}. {RECORD_ADVICE}")
            accounts = await thread.run(plan.list_accounts)
            are_listed = findings.listing.are_records_listed
            marker = GivenUpAddressMarker(
                self.store.accounts, plan, thread.run, origin.lost_time, are_records_listed=are_listed
            )
            warnings = await marker.review_accounts(accounts, lacks_records=bool(obstacles))
            expected = accounts if origin.lost_time.declined_since is None else []
            for planned in expected:
                await self._add_later_addresses(planned, plan, thread.run, origin.lost_time)
        finally:
            thread.stop()
            plan.close()
        await finish_review(self.store, expected)
        if obstacles:
            text = "new mail no longer waits, so give the accounts of lost records their later addresses by hand"
            warnings.append(f"{text}: {_summarize_obstacles(obstacles)}")
        return warnings

    async def _add_later_addresses(
        self, planned: PlannedAccount, plan: RebuildPlan, run_in_thread: BlockingRunner, lost: LostTime
    ) -> None:
        record = await run_in_thread(plan.find_account, planned.owner)
        if record is None or record.at <= lost.since:
            return
        if (row := await self.store.accounts.find_account(planned.owner)) is not None:
            await add_later_addresses(self.store.accounts, planned, record, row)


def _summarize_obstacles(obstacles: Sequence[str]) -> str:
    return obstacles[0] + f" (and {len(obstacles) - 1:,} more records)" * (len(obstacles) > 1)


async def finish_review(store: MailStore, accounts: Sequence[PlannedAccount]) -> None:
    """Let mail in again, except that for those of the planned accounts which the database still lacks."""
    absent = [
        planned
        for planned in accounts
        if (row := await store.accounts.find_account(planned.owner)) is None or is_unfinished(row)
    ]
    await store.catalogue.finish_review([address for planned in absent for address in planned.last_addresses])
