"""Accounts and groups to share mailboxes with, and notifications of changed rights (RFC 9670 2 and 3)."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from sora.core.accounts.account_name import normalize_account_name
from sora.core.errors import AddressInvalid, Temporary
from sora.core.ids import AccountId
from sora.core.language.text import fold_letters
from sora.protocols.jmap.arguments import read_moment, read_string, read_strings, write_moment
from sora.protocols.jmap.mailbox_rights import show_rights
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id
from sora.servers.jmap.calls.context import PRINCIPALS, JmapContext
from sora.servers.jmap.calls.objects import QueryObjects
from sora.servers.jmap.mailbox.mailbox_sharing import EVERYONE, write_principal_id
from sora.servers.jmap.object_queries import QueriedObjectType
from sora.servers.jmap.object_types import JsonObject
from sora.servers.jmap.session import show_accounts
from sora.storage.interfaces.grants import ANYONE, GROUP_PREFIX, DomainPrincipal, ShareNotification

_SOUGHT: Final = {"name": ("name",), "email": ("email",), "text": ("name", "email", "description")}
"""The properties that a condition of a filter looks for a text in."""


class Principals(QueriedObjectType):
    """The type Principal: the accounts and groups of the caller's organisation, and `everyone`."""

    name = "Principal"
    capability = PRINCIPALS
    properties = ("id", "type", "name", "description", "email", "timeZone", "capabilities", "accounts")
    sort_keys = {"name": lambda shown: shown["name"], "type": lambda shown: shown["type"]}

    async def find_log_account(self, context: JmapContext) -> AccountId:
        """Return the account that owns the domain's mailboxes."""
        directory = await context.services.sharing.read_directory(context.user.account)
        return context.user.account if directory is None else directory.log_account

    async def read_objects(self, context: JmapContext, ids: Sequence[str] | None) -> Mapping[str, JsonObject]:
        """Return principals. Without shared mailboxes, callers see only their own account."""
        user = context.user
        directory = await user.services.sharing.read_directory(user.account)
        principals = [DomainPrincipal(user.address, user.account)]
        if directory is not None:
            principals = [*directory.principals, DomainPrincipal(ANYONE)]
        chosen_ids = None if ids is None else frozenset(ids)
        selected_principals = {
            id: principal
            for principal in principals
            if (id := write_principal_id(principal)) and (chosen_ids is None or id in chosen_ids)
        }
        accounts = show_accounts(user, context.services, context.capabilities, await context.list_shared_accounts())
        domains = [user.address.rpartition("@")[2]] if directory is None else directory.domains
        return {id: _show_principal(id, principal, domains, accounts) for id, principal in selected_principals.items()}

    async def query_objects(self, context: JmapContext, command: QueryObjects) -> JsonObject:
        """Answer /query. A search for a colleague's whole address also finds a person who has no account yet."""
        condition, user = command.filter, context.user
        text = condition.get("email", condition.get("text")) if isinstance(condition, dict) else None
        if isinstance(text, str) and context.services.sharing.settings is not None:
            # While the user directory is away, the people with accounts are still found.
            with suppress(AddressInvalid, Temporary):
                address = normalize_account_name(text)
                directory = await context.services.sharing.read_directory(user.account)
                if directory is not None and address.rpartition("@")[2] in directory.domains:
                    await context.services.accounts.locate_address(address)
        return await super().query_objects(context, command)

    def read_condition(self, name: str, value: Any) -> Callable[[JsonObject], bool]:
        """Return a function that tells whether a principal meets a filter's condition.

        Raises `KeyError`, `ValueError`.
        """
        if name == "accountIds":
            accounts = frozenset(read_strings(value))
            return lambda shown: not accounts.isdisjoint(shown["accounts"] or ())
        search_text = read_string(value)
        if name in ("type", "timeZone"):
            return lambda shown: bool(shown[name] == search_text)
        texts, folded = _SOUGHT[name], fold_letters(search_text)
        return lambda shown: any(folded in fold_letters(shown[text] or "") for text in texts)


def _show_principal(
    id: str, principal: DomainPrincipal, domains: Sequence[str], accounts: Mapping[str, JsonObject]
) -> JsonObject:
    name = principal.identifier.removeprefix(GROUP_PREFIX)
    if len(domains) == 1:
        # Linked domains can have the same names.
        name = name.rpartition("@")[0]
    account_id = None if principal.account is None else write_id(ObjectKind.ACCOUNT, principal.account)
    return {
        "id": id,
        "type": "group" if principal.account is None else "individual",
        "name": ", ".join(domains) if id == EVERYONE else name,
        "description": None,
        # Groups receive no mail.
        "email": None if principal.account is None else principal.identifier,
        "timeZone": None,
        "capabilities": {},
        "accounts": {account_id: accounts[account_id]} if account_id and account_id in accounts else None,
    }


class ShareNotifications(QueriedObjectType):
    """The type ShareNotification: changes of the caller's rights in mailboxes of others."""

    name = "ShareNotification"
    capability = PRINCIPALS
    properties = (
        *("id", "created", "changedBy", "objectType", "objectAccountId", "objectId", "oldRights", "newRights", "name"),
    )
    sort_keys = {"created": lambda shown: shown["created"]}

    async def read_objects(self, context: JmapContext, ids: Sequence[str] | None) -> Mapping[str, JsonObject]:
        """Return notifications, the oldest first."""
        notifications = await context.services.sharing.list_notifications(context.user.account)
        objects = (_show_notification(notification) for notification in notifications)
        return {
            notification["id"]: notification for notification in objects if ids is None or notification["id"] in ids
        }

    async def destroy_object(self, context: JmapContext, before: JsonObject) -> None:
        """Dismiss a notification."""
        number = parse_id(ObjectKind.NOTIFICATION, before["id"]) or 0
        await context.services.sharing.dismiss_notification(context.user.account, number)

    def read_condition(self, name: str, value: Any) -> Callable[[JsonObject], bool]:
        """Return a function that tells whether a notification meets a filter's condition.

        Raises `KeyError`, `ValueError`.
        """
        if name in ("after", "before"):
            moment = write_moment(read_moment(value))
            return lambda shown: bool(shown["created"] >= moment) is (name == "after")
        if name not in ("objectType", "objectAccountId"):
            raise KeyError(name)
        text = read_string(value)
        return lambda shown: bool(shown[name] == text)


def _show_notification(notification: ShareNotification) -> JsonObject:
    changer = None if notification.changed_by is None else write_id(ObjectKind.PRINCIPAL, notification.changed_by)
    return {
        "id": write_id(ObjectKind.NOTIFICATION, notification.id),
        "created": write_moment(notification.created_at),
        "changedBy": {
            "name": notification.changed_by_address or "administrator",
            "email": notification.changed_by_address or None,
            "principalId": changer,
        },
        "objectType": "Mailbox",
        "objectAccountId": write_id(ObjectKind.ACCOUNT, notification.owner),
        "objectId": write_id(ObjectKind.MAILBOX, notification.mailbox),
        "oldRights": show_rights(notification.had, with_sharing=True) if notification.had else None,
        "newRights": show_rights(notification.has, with_sharing=True) if notification.has else None,
        "name": notification.mailbox_name,
    }
