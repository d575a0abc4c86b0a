"""Annotations: GETMETADATA and SETMETADATA (RFC 5464)."""

from sora.core import limits
from sora.mail.mailbox.metadata import EntryInvalid, ValueTooLong, parse_entry_name
from sora.protocols.imap import metadata_parse, responses
from sora.protocols.imap.metadata_parse import GetMetadataCommand, SetMetadataCommand
from sora.servers.imap.command_row import CommandDone, CommandRefused
from sora.servers.imap.session import ImapSession
from sora.storage.interfaces.annotations import AnnotationDepth


def parse_entry_names(entries: tuple[str, ...]) -> list[str]:
    """Return entry names in lower case, without duplicates. Raises `CommandRefused`."""
    try:
        return list(dict.fromkeys(parse_entry_name(entry) for entry in entries))
    except EntryInvalid as error:
        raise CommandRefused(str(error), is_bad=True) from None


async def handle_getmetadata(session: ImapSession, command: GetMetadataCommand) -> CommandDone:
    """Send annotations; requested entries without a value are NIL."""
    names, depth = parse_entry_names(command.entries), AnnotationDepth(command.depth)
    values = await session.services.metadata.read(session.signed_in_user.account, command.mailbox, names, depth)
    reported_values: dict[str, bytes | None] = dict(values)
    if depth is AnnotationDepth.NOTHING or not values:
        reported_values = {name: values.get(name) for name in names}
    too_long = 0
    if command.max_size is not None:
        sizes = [len(value) for value in values.values()]
        too_long = max((size for size in sizes if size > command.max_size), default=0)
        reported_values = {
            name: value for name, value in reported_values.items() if value is None or len(value) <= command.max_size
        }
    if reported_values:
        session.send(
            metadata_parse.format_metadata(
                responses.encode_mailbox(command.mailbox, utf8=session.utf8), reported_values
            )
        )
    return CommandDone("GETMETADATA completed", b"METADATA LONGENTRIES %d" % too_long if too_long else b"")


async def handle_setmetadata(session: ImapSession, command: SetMetadataCommand) -> CommandDone:
    """Set all annotations or none."""
    names = parse_entry_names(tuple(entry for entry, _ in command.values))
    if len(names) < len(command.values):
        raise CommandRefused("an entry is named twice", is_bad=True)
    values = dict(zip(names, (value for _, value in command.values), strict=True))
    try:
        await session.services.metadata.write(session.signed_in_user.account, command.mailbox, values, by=session.actor)
    except EntryInvalid as error:
        raise CommandRefused(str(error), is_bad=True) from None
    except ValueTooLong as error:
        raise CommandRefused(str(error), b"METADATA MAXSIZE %d" % limits.METADATA_VALUE_MAX) from None
    return CommandDone("SETMETADATA completed")
