"""Recognises commands that name a message of which their connection was not told yet.

A program may learn a UID from a webhook or another connection. If its FETCH or COPY skipped that message, the STORE and
EXPUNGE after it would delete the only copy. So such a command begins with the announcement of new mail. But no way of
writing "all" may delete or move mail that the client has never seen.
"""

from sora.core.ids import UID_MAX
from sora.core.mailbox.uidset import STAR, UidSet
from sora.protocols.imap.append_parse import ReplaceCommand
from sora.protocols.imap.commands import CopyCommand
from sora.protocols.imap.fetch_parse import FetchCommand
from sora.servers.imap.session import ImapSession


def names_later_uids(session: ImapSession, command: object) -> bool:
    """Tell whether a UID command means a message above those that the client was told of."""
    selected = session.selected_mailbox
    known = selected.view.last_uid
    if isinstance(command, ReplaceCommand):
        return command.number > known
    numbers: UidSet | None = getattr(command, "numbers", None)
    if numbers is None:
        return False
    is_naming = False
    for first, last in numbers.ranges:
        is_open = STAR in (first, last) or UID_MAX in (first, last)
        low, high = (max(first, last), UID_MAX) if STAR in (first, last) else sorted((first, last))
        if high <= known:
            continue
        if is_open and isinstance(command, FetchCommand):
            # That is how clients look for new mail, which the answer announces anyway.
            continue
        may_mean_all = low <= known or low == 1 < high
        # Libraries join a known UID and the next one into a range. Reading one too many destroys nothing.
        if may_mean_all and (is_open or type(command) not in (CopyCommand, FetchCommand)):
            return False
        is_naming = True
    return is_naming
