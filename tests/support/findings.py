"""Runs a whole check of the storage, which the product does part by part."""

from collections.abc import AsyncIterator

from sora.recovery.storage_check import StorageCheck
from sora.storage.interfaces.checks import CheckFinding


async def iterate_findings(check: StorageCheck) -> AsyncIterator[CheckFinding]:
    """Yield all findings. The caller may repair one before the check continues."""
    position: str | None = ""
    while position is not None:
        findings, position = await check.check_next_part(position)
        for finding in findings:
            yield finding
