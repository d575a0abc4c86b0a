"""Operations that let the server read the text in the attachments of stored mail."""

import attrs

from sora.administration.caller import AdministrationCaller
from sora.rest.operation import OperationList, body
from sora.rest.value_kinds import integer

OPERATIONS = OperationList()


@attrs.frozen
class AttachmentBacklog:
    """The bodies whose attachments wait to be read, and those of them that are delayed after a failure."""

    waiting: int
    delayed: int


@attrs.frozen
class CountWaitingAttachments:
    pass


@OPERATIONS.add("GET", "/attachments", in_domain=False)
async def count_waiting_attachments(
    caller: AdministrationCaller, command: CountWaitingAttachments
) -> AttachmentBacklog:
    """Count the bodies whose attachments wait to be read for searches."""
    return AttachmentBacklog(*await caller.services.store.texts.count_waiting_attachments())


@attrs.frozen
class QueuedAttachmentPart:
    """The result for one part."""

    next_after: int | None


@attrs.frozen
class QueueAttachmentPart:
    after: int = body(integer(), "The next_after of the previous part.", 0)


@OPERATIONS.add("POST", "/attachments", in_domain=False, also_recorded_as=("extract",))
async def queue_attachments(caller: AdministrationCaller, command: QueueAttachmentPart) -> QueuedAttachmentPart:
    """Have the attachments of some stored mail read again. Use `next_after` for the next part, until it is null."""
    return QueuedAttachmentPart(await caller.services.store.texts.queue_attachments(command.after))
