"""Reads the bodies of planned messages, and gives them to accounts."""

from collections.abc import Sequence
from typing import Final

from twisted.internet.defer import Deferred

from sora import aio
from sora.admin.migration.mail_files.reading import examine_all
from sora.admin.rebuild.tools import RebuildTools
from sora.core.errors import SoraError
from sora.mail.append import DescribedBody
from sora.mail.rebuild.plan import PlannedMessage
from sora.mail.rebuild.survey import find_hash
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.model import NewBody
from sora.storage.packs import find_slot

_MISSING: Final = "its body is not in the object store: it is lost, unless it arrives later and you run `import-s3`"


async def make_body(tools: RebuildTools, account: AccountRow, key: str, examined: DescribedBody) -> NewBody:
    """Return a body for an account, whose octets are in an object.

    The octets are stored again in another cell, if they lie in a pack, which may be deleted later, or if another body
    has the object: the collector deletes an object with the first body that names it.
    """
    scope = tools.appender.find_dedup_scope(account.id, account.address)
    if find_slot(key) is None and not tools.other_cell:
        is_used = bool(await tools.store.checks.find_known_keys([key]))
        if await tools.run_in_plan_thread(tools.plan.claim_object, key, scope, is_used):
            return NewBody(scope, examined.hash, len(examined.raw), key, None, examined.described)
    return await tools.appender.place_body(examined, scope, owners={account.id: account.address})


async def read_bodies(
    tools: RebuildTools, messages: Sequence[PlannedMessage]
) -> "list[tuple[PlannedMessage, DescribedBody | str]]":
    """Read and parse the bodies of messages; returns the reason instead of a body that cannot be read.

    Raises temporary errors.
    """

    async def read_body(key: str) -> bytes | str:
        try:
            waiting: Deferred[bytes | None] = tools.objects.get(key)
            raw = await waiting
        except SoraError as error:
            if error.temporary:
                raise
            return str(error)
        return _MISSING if raw is None else raw

    bodies = await aio.gather([aio.start(read_body(message.entry.key)) for message in messages])
    examined = iter(
        await tools.run_examination(examine_all, [raw for raw in bodies if isinstance(raw, bytes)]) if bodies else []
    )
    results: list[tuple[PlannedMessage, DescribedBody | str]] = []
    for message, raw in zip(messages, bodies, strict=True):
        result = raw if isinstance(raw, str) else next(examined)
        if isinstance(result, DescribedBody) and result.hash != find_hash(message.entry.key):
            result = "its octets are damaged: they do not have the hash that they are named by"
        if isinstance(result, str) and result != _MISSING:
            tools.unreadable_bodies.add(message.entry.key)
            result = result if message.entry.key in result else f"{result} (object {message.entry.key})"
        results.append((message, result))
    return results
