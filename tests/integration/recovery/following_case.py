"""The base of tests whose backups follow the journal."""

import shutil
from datetime import datetime
from typing import Any

from twisted.internet import reactor

from sora.recovery.backup.follower import BackupFollower
from sora.recovery.backup.place_check import FollowedPlace
from sora.recovery.journal.listing import JournalListing, list_journal
from sora.recovery.restore.from_backup import RestoreRun
from sora.recovery.restore.state_choice import choose_backup
from sora.storage.interfaces.backups import BackupRecord, FollowingProgress
from tests.integration.recovery.installation import InstallationCase, run_in_host

PLACE = "/place"


class FollowingCase(InstallationCase):
    """The place has a backup with the message `old`."""

    async def fill_installation(self) -> None:
        await super().fill_installation()
        await self.back_up()

    async def back_up(self, **chosen: Any) -> datetime:
        moment = await super().back_up(**chosen)
        await self.store.backups.record(BackupRecord(moment, PLACE, 0))
        return moment

    @property
    def copies(self) -> Any:
        return self.repository.objects

    def describe_place(self, node: str = "one") -> FollowedPlace:
        keys = list(self.configuration.storage.sealing.decode_keys().values())
        return FollowedPlace(
            name=PLACE, get_repository=lambda: self.repository, source=self.stored, sealing_keys=keys, node=node
        )

    def make_follower(self, node: str = "one") -> BackupFollower:
        return BackupFollower(self.store, self.describe_place(node), reactor=reactor, interval=0.01)

    async def follow(self, job: BackupFollower | None = None) -> datetime:
        """Store all changes in the journal, copy them, and return a moment that has them."""
        moment, job = await self.write_journal(), job or self.make_follower()
        for _ in range(3):
            await job.step()
        return moment

    async def follow_with_further_base(self) -> None:
        """Run one round, and wait for the base that is copied beside it, which may end before the round does."""
        await (job := self.make_follower()).step()
        if job._base is not None:
            await job._base

    async def read_progress(self) -> FollowingProgress:
        return await self.store.backups.read_progress()

    async def list_copies(self) -> JournalListing:
        return await list_journal(self.copies)

    async def lose_host(self) -> None:
        await self.lose_database()
        shutil.rmtree(self.directory / "objects")
        (self.directory / "objects").mkdir()

    def find_key(self, subject: str) -> str:
        return self.sql("SELECT object_key FROM bodies WHERE subject ILIKE %s", (subject,))[0][0]

    async def check_place(self) -> list[str]:
        chosen = await choose_backup(self.repository, None)
        return (await run_in_host(self.configuration, lambda host, _: RestoreRun(host, chosen).check())).findings
