"""Access control lists: SETACL, DELETEACL, GETACL, LISTRIGHTS and MYRIGHTS (RFC 4314)."""

from typing import Final

from sora.core.addressing import address as addresses
from sora.core.errors import AccountElsewhere, AddressInvalid, NoSuchAccount
from sora.core.mailbox.rights import ALL_RIGHTS, Rights, RightsEdit
from sora.mail.mailbox.sharing import AdministeredMailbox
from sora.protocols.imap import acl_parse, responses
from sora.protocols.imap.acl_parse import (
    DeleteAclCommand,
    GetAclCommand,
    ListRightsCommand,
    MyRightsCommand,
    SetAclCommand,
)
from sora.servers.imap.command_row import CommandDone, CommandRefused
from sora.servers.imap.session import ImapSession
from sora.storage.interfaces.grants import ANYONE, DOMAIN_OWNER_NAME, GROUP_PREFIX, parse_identifier

_UNKNOWN_IDENTIFIER_TEXT: Final = "there is no such account or group in the domain"


async def handle_setacl(session: ImapSession, command: SetAclCommand) -> CommandDone:
    """Change the rights of an identifier in a mailbox."""
    await _change_rights(session, command.mailbox, command.identifier, command.edit, command.rights, command.negative)
    return CommandDone("SETACL completed")


async def handle_deleteacl(session: ImapSession, command: DeleteAclCommand) -> CommandDone:
    """Remove an identifier from the access control list of a mailbox."""
    await _change_rights(
        session, command.mailbox, command.identifier, RightsEdit.REPLACE, frozenset(), command.negative
    )
    return CommandDone("DELETEACL completed")


async def _change_rights(
    session: ImapSession, name: str, written: str, edit: RightsEdit, rights: Rights, negative: bool
) -> None:
    administered = await _find_administered(session, name)
    identifier = await _check_identifier(session, written, administered.domain)
    if identifier == administered.owner_address:
        raise CommandRefused("the owner's rights cannot be changed: the owner always has all rights", b"CANNOT")
    try:
        by = session.actor
        await session.services.sharing.grant(administered.mailbox, identifier, edit, rights, negative=negative, by=by)
    except AccountElsewhere as error:
        raise CommandRefused(str(error), b"CANNOT") from None
    except NoSuchAccount:
        raise CommandRefused(_UNKNOWN_IDENTIFIER_TEXT, b"CANNOT") from None


async def handle_getacl(session: ImapSession, command: GetAclCommand) -> CommandDone:
    """Send the access control list of a mailbox, the owner first."""
    administered = await _find_administered(session, command.mailbox)
    entries: list[tuple[str, Rights]] = []
    if not administered.owner_address.startswith(DOMAIN_OWNER_NAME):
        entries.append((administered.owner_address, ALL_RIGHTS))
    for entry in await session.services.sharing.list_entries(administered.mailbox):
        entries.append(("-" * entry.grant.negative + entry.identifier, entry.grant.rights))
    session.send(acl_parse.format_acl(_encode_name(session, command.mailbox), entries))
    return CommandDone("GETACL completed")


async def handle_listrights(session: ImapSession, command: ListRightsCommand) -> CommandDone:
    """Send the rights that can be granted to an identifier: the owner always has all, others can have any."""
    administered = await _find_administered(session, command.mailbox)
    identifier = await _check_identifier(session, command.identifier.removeprefix("-"), administered.domain)
    owner = identifier == administered.owner_address
    session.send(acl_parse.format_listrights(_encode_name(session, command.mailbox), command.identifier, owner=owner))
    return CommandDone("LISTRIGHTS completed")


async def handle_myrights(session: ImapSession, command: MyRightsCommand) -> CommandDone:
    """Send the user's own rights in a mailbox."""
    rights = await session.services.sharing.read_own_rights(session.signed_in_user.account, command.mailbox)
    if rights == ALL_RIGHTS and not session.services.sharing.is_foreign(command.mailbox):
        await session.services.mailboxes.find(session.signed_in_user.account, command.mailbox)
    session.send(acl_parse.format_myrights(_encode_name(session, command.mailbox), rights))
    return CommandDone("MYRIGHTS completed")


async def _find_administered(session: ImapSession, name: str) -> AdministeredMailbox:
    user = session.signed_in_user
    return await session.services.sharing.find_administered(
        user.account, user.address, name, session.services.mailboxes.find
    )


async def _check_identifier(session: ImapSession, written: str, domain: str) -> str:
    """Return the stored form of an identifier. Raises `CommandRefused` unless it belongs to a domain's organisation."""
    identifier = normalize_identifier(written, domain)
    if identifier is not None:
        if identifier == ANYONE or identifier.endswith(f"@{domain}"):
            return identifier
        # Mail programs complete a bare name with the domain of the sign-in, which may be an alias.
        identifier = await session.services.sharing.resolve_alias_domain(identifier)
        directory = await session.services.sharing.read_directory(session.signed_in_user.account)
        if directory is not None and identifier.rpartition("@")[2] in directory.domains:
            return identifier
    raise CommandRefused(_UNKNOWN_IDENTIFIER_TEXT, b"CANNOT")


def normalize_identifier(identifier: str, domain: str) -> str | None:
    """Return an identifier as access control lists store it: `anyone`, `$group@domain` or an address; None if invalid.

    Without a domain, the domain of the mailbox is added.
    """
    if identifier.lower() == ANYONE:
        return ANYONE
    group = identifier.startswith(GROUP_PREFIX)
    named = identifier.removeprefix(GROUP_PREFIX) if group else identifier
    try:
        if identifier.startswith("(deleted-"):
            # GETACL lists a deleted account that has freed its address under this name, so DELETEACL must accept it.
            return parse_identifier(identifier)
        parsed = addresses.parse_account_address(named if "@" in named else f"{named}@{domain}")
    except AddressInvalid:
        return None
    if parsed.detail is not None:
        return None
    return f"{GROUP_PREFIX if group else ''}{parsed}"


def _encode_name(session: ImapSession, name: str) -> bytes:
    return responses.encode_mailbox(name, utf8=session.utf8)
