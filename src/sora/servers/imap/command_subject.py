"""Says what an IMAP command is about, for the log of an account's commands: only mailboxes, UIDs and flags."""

from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from sora.core.mailbox.flags import join_flags
from sora.core.mailbox.uidset import UidSet
from sora.observe.command_log import format_subject
from sora.protocols.imap import append_parse, commands
from sora.protocols.imap.fetch_parse import FetchCommand
from sora.protocols.imap.states import ImapState
from sora.protocols.imap.tokens import ImapSyntaxError
from sora.servers.imap.command_row import CommandRow
from sora.servers.imap.fetch_plan import plan_command
from sora.servers.imap.session import ImapSession

_SIGNS: Final = {"add": "+", "remove": "-", "replace": "="}
_RUNS_MAX: Final = 100


def describe_command(session: ImapSession, row: CommandRow, command: Any) -> str:
    """Return the subject of a command that is allowed in the session's state, before it runs."""
    mailbox, target = getattr(command, "mailbox", ""), ""
    if ImapState.AUTHENTICATED not in row.states and session.selected is not None:
        mailbox, target = session.selected.name, mailbox
    uids: Iterable[str] = ()
    flags, sign = "", ""
    match command:
        case commands.RenameCommand():
            mailbox, target = command.old, command.new
        case commands.ExpungeCommand(uids=UidSet() as named):
            uids = str(named).split(",")
        case FetchCommand() if plan_command(session, command).sets_seen:
            flags, sign = "\\Seen", "+"
        case commands.StoreCommand():
            flags, sign = join_flags(command.flags, command.keywords), _SIGNS[command.change.value]
        case append_parse.AppendCommand(messages=(message, *_)) | append_parse.ReplaceCommand(message=message):
            flags, sign = join_flags(message.flags, message.keywords), "="
    if isinstance(command, FetchCommand | commands.StoreCommand | commands.CopyCommand):
        uids = _list_uids(session, command)
    return format_subject(mailbox=mailbox, uids=uids, flags=f"{sign}{flags}".split(), into=target)


def _list_uids(session: ImapSession, command: FetchCommand | commands.StoreCommand | commands.CopyCommand) -> list[str]:
    """Return the UIDs of the messages that a command names, as ranges."""
    with suppress(ImapSyntaxError):
        uids, runs = session.selected_mailbox.view.uids, session.find_named_messages(command).runs[:_RUNS_MAX]
        return [f"{uids[start]}:{uids[stop - 1]}" if stop - start > 1 else str(uids[start]) for start, stop in runs]
    return []
