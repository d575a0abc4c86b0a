"""The shares that a Mailbox/set makes as copies: equal ones in several mailboxes, and those of `copyShares`."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

import attrs

from sora.core.ids import MailboxId
from sora.core.mailbox.copied_rights import list_names_above, plan_origins, trace_origins
from sora.core.mailbox.rights import NO_RIGHTS
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.mailbox_editor import ShareChange
from sora.mail.mailbox.sharing import DENIED_TEXT
from sora.protocols.jmap.errors import SetError, invalid_properties
from sora.protocols.jmap.object_ids import ObjectKind, write_id
from sora.servers.jmap.calls.context import JmapContext
from sora.servers.jmap.mailbox.mailbox_sharing import SHARE_WITH, WITH_SUBFOLDERS, write_principal_id
from sora.storage.interfaces.grants import MailboxShare

COPY_SHARES: Final = "copyShares"
"""In a patch, copies the shares of a mailbox above. It is not stored."""


def _find_entry(view: AccountView, mailbox: MailboxId, principal: str, *, negative: bool) -> MailboxShare | None:
    entries = (one for one in view.shares.get(mailbox, ()) if one.grant.negative == negative)
    return next((one for one in entries if write_principal_id(one.principal) == principal), None)


def _trace_entry(view: AccountView, entry: MailboxShare) -> list[MailboxId]:
    """Return the mailbox of an entry, and those that it was copied from."""
    principal, negative = write_principal_id(entry.principal), entry.grant.negative

    def find_origin(mailbox: MailboxId) -> MailboxId | None:
        return found.origin if (found := _find_entry(view, mailbox, principal, negative=negative)) else None

    return trace_origins(entry.mailbox, find_origin)


# ------------------------------------------------------------ equal shares in one call


@attrs.frozen
class EqualShares:
    """The shares that the patches of one call give alike in several mailboxes."""

    origins: dict[MailboxId, dict[str, MailboxId]] = attrs.Factory(lambda: defaultdict(dict))
    """By mailbox and principal, the mailbox whose share is copied."""
    depths: dict[MailboxId, int] = attrs.Factory(dict)
    """A copy has a greater one than its origin, which must be written first."""

    def mark_copies(self, view: AccountView, mailbox: MailboxId, changes: Sequence[ShareChange]) -> list[ShareChange]:
        """Return the changes of a mailbox, with an origin for each that this origin has got too."""
        planned = self.origins.get(mailbox, {}).items()
        entries = filter(None, (_find_entry(view, origin, id, negative=False) for id, origin in planned))
        given = {(one.principal.identifier, False, one.grant.rights): one.mailbox for one in entries}
        return [attrs.evolve(one, origin=given.get((one.identifier, one.is_negative, one.rights))) for one in changes]


async def find_equal_shares(
    context: JmapContext, view: AccountView, patches: Mapping[MailboxId, Mapping[str, Any]]
) -> EqualShares:
    """Return the equal shares in patches that are not checked yet."""
    groups: defaultdict[tuple[str, frozenset[str]], dict[MailboxId, str]] = defaultdict(dict)
    async for mailbox, patch in context.budget.iterate(patches.items()):
        whole = patch.get(SHARE_WITH)
        named = {path.partition("/")[2]: value for path, value in patch.items() if path.startswith(f"{SHARE_WITH}/")}
        async for id, rights in context.budget.iterate((whole if isinstance(whole, dict) else named).items()):
            if isinstance(rights, dict):
                granted = frozenset(name for name, value in rights.items() if value and name != WITH_SUBFOLDERS)
                groups[id, granted][mailbox] = view.mailboxes[mailbox].row.name
    equal = EqualShares()
    async for (id, _), names in context.budget.iterate(groups.items()):
        former = {box: entry.origin for box in names if (entry := _find_entry(view, box, id, negative=False))}
        for mailbox, origin in plan_origins(names, former).items():
            if origin is not None:
                equal.origins[mailbox][id] = origin
                equal.depths[mailbox] = max(equal.depths.get(mailbox, 0), equal.depths.get(origin, 0) + 1)
    return equal


# ------------------------------------------------------------ copyShares


def plan_copies(view: AccountView, mailbox: MailboxId, name: str, wish: Any) -> list[ShareChange]:
    """Return the changes that `copyShares` asks for in a mailbox, which will have this name. Raises `SetError`."""
    above = [view.by_name[parent].row.id for parent in list_names_above(name) if parent in view.by_name]
    source, principals = _read_wish(wish, above)
    if "a" not in view.mailboxes[mailbox].row.rights or (
        view.is_shared and (source is None or "a" not in view.mailboxes[source].row.rights)
    ):
        raise SetError("forbidden", DENIED_TEXT)
    between = above if source is None else above[: above.index(source)]
    kept, replaced = set[tuple[str, bool]](), dict[str, ShareChange]()
    for entry in view.shares.get(mailbox, ()):
        identifier, is_denial = entry.principal.identifier, entry.grant.negative
        if is_denial or principals is not None or entry.origin in (None, *between):
            # A new denial would undo a right that is kept.
            kept |= {(identifier, is_denial), (identifier, True)}
        else:
            replaced[identifier] = ShareChange(identifier, False, NO_RIGHTS)
    denials = []
    for entry in _choose_entries(() if source is None else view.shares.get(source, ()), principals):
        identifier, grant = entry.principal.identifier, entry.grant
        if (identifier, grant.negative) in kept:
            continue
        origin = _find_nearest_copy(view, entry, between)
        copy = ShareChange(identifier, grant.negative, grant.rights, origin=origin.mailbox)
        if mailbox in _trace_entry(view, origin):
            # The source has its own entry from this mailbox.
            replaced.pop(identifier, None)
        elif grant.negative:
            denials.append(copy)
        else:
            replaced[identifier] = copy
    return [*denials, *replaced.values()]


def _read_wish(wish: Any, above: Sequence[MailboxId]) -> tuple[MailboxId | None, frozenset[str] | None]:
    """Return the source and the principals of `copyShares`. Raises `SetError`."""
    if not isinstance(wish, dict) or wish.keys() - {"principals"} != {"from"}:
        raise invalid_properties(f"{COPY_SHARES} needs `from`, and may only have `principals` beside it", COPY_SHARES)
    source = next((id for id in above if write_id(ObjectKind.MAILBOX, id) == wish["from"]), None)
    if source is None and wish["from"] is not None:
        raise invalid_properties(f"{COPY_SHARES}/from is not a mailbox above this one", COPY_SHARES)
    if (principals := wish.get("principals")) is None:
        return source, None
    if not isinstance(principals, list) or not all(isinstance(one, str) for one in principals):
        raise invalid_properties(f"{COPY_SHARES}/principals is not a list of ids", COPY_SHARES)
    return source, frozenset(principals)


def _choose_entries(entries: Sequence[MailboxShare], principals: Collection[str] | None) -> Sequence[MailboxShare]:
    """Return the entries of some principals. A group or everyone comes with the denials that may exclude its people."""
    named = [one for one in entries if principals is None or write_principal_id(one.principal) in principals]
    if all(one.principal.account is not None for one in named):
        return named
    return [one for one in entries if one.grant.negative or one in named]


def _find_nearest_copy(view: AccountView, entry: MailboxShare, mailboxes: Sequence[MailboxId]) -> MailboxShare:
    """Return the first equal copy of an entry in some mailboxes, or else the entry itself."""
    for mailbox in mailboxes:
        copy = _find_entry(view, mailbox, write_principal_id(entry.principal), negative=entry.grant.negative)
        if copy is not None and copy.grant == entry.grant and entry.mailbox in _trace_entry(view, copy):
            return copy
    return entry
