"""The session object: the URLs, accounts and capabilities for a client (RFC 8620 2)."""

import hashlib
import json
import re
from collections.abc import Iterable
from typing import Any, Final

from sora.core.ids import AccountId
from sora.core.limits import MAILBOX_DEPTH_MAX, MAILBOX_NAME_MAX
from sora.mail.mailbox.sharing import SharedAccount
from sora.protocols.jmap.blob_data import DIGESTS, SOURCES_MAX
from sora.protocols.jmap.email_filters import KEYWORD_SORT_PROPERTIES, SORT_PROPERTIES
from sora.protocols.jmap.limits import make_submission_capability
from sora.protocols.jmap.object_ids import ObjectKind, write_id
from sora.self_service.caller import SignedInCaller
from sora.servers.http.exchange import HttpRequestData
from sora.servers.jmap.blob_methods import REFERRING_TYPES
from sora.servers.jmap.calls.context import (
    ACCOUNT,
    BLOB,
    CONTACTS,
    CORE,
    MAIL,
    PRINCIPAL_OWNER,
    PRINCIPALS,
    SHARE,
    SHARED_CAPABILITIES,
    SIEVE,
    SUBMISSION,
    JmapServices,
    is_read_only,
    write_account_id,
)
from sora.servers.jmap.settings.sieve_scripts import describe_sieve

SESSION_PATH: Final = "/.well-known/jmap"
API_PATH: Final = "/jmap/api"
UPLOAD_PATH: Final = "/jmap/upload/"
DOWNLOAD_PATH: Final = "/jmap/download/"
EVENTS_PATH: Final = "/jmap/events"
WEBSOCKET_PATH: Final = "/jmap/ws"
TICKET_PATH: Final = "/jmap/ws/ticket"
WEBSOCKET: Final = "urn:ietf:params:jmap:websocket"
TICKET: Final = "urn:apache:james:params:jmap:ws:ticket"
"""Tickets for web pages, as Apache James announces them: no standard has a way for these."""
WEB_PUSH: Final = "urn:ietf:params:jmap:webpush-vapid"
CONNECTION_CAPABILITIES: Final = frozenset((WEBSOCKET, TICKET, WEB_PUSH))
"""Capabilities of the server without methods."""
_HOST: Final = re.compile(r"[A-Za-z0-9._\[\]:-]{1,255}\Z", re.ASCII)


def find_base_url(request: HttpRequestData, *, secure: bool) -> str:
    """Return the scheme and the host by which a client has reached the server."""
    host = request.headers.get("host", "")
    return f"{'https' if secure else 'http'}://{host if _HOST.match(host) else 'localhost'}"


def show_accounts(
    user: SignedInCaller, services: JmapServices, capabilities: Iterable[str], shared_accounts: Iterable[SharedAccount]
) -> dict[str, Any]:
    """Return the accounts that a user may use, by their ids; `shared_accounts` are those of others."""
    account_id, names = write_id(ObjectKind.ACCOUNT, user.account), sorted(capabilities)
    limits = services.limits
    described: dict[str, dict[str, Any]] = {
        MAIL: {
            "maxMailboxesPerEmail": None,
            "maxMailboxDepth": MAILBOX_DEPTH_MAX,
            "maxSizeMailboxName": MAILBOX_NAME_MAX,
            # Base64 writes 57 octets as a line of 78; a hundredth is left for the text and the header.
            "maxSizeAttachmentsPerEmail": limits.max_size_upload * 57 // 78 * 99 // 100,
            "emailQuerySortOptions": [*SORT_PROPERTIES, *KEYWORD_SORT_PROPERTIES],
            "mayCreateTopLevelMailbox": True,
        },
        BLOB: {
            "maxSizeBlobSet": limits.max_size_upload,
            "maxDataSources": SOURCES_MAX,
            "supportedTypeNames": list(REFERRING_TYPES),
            "supportedDigestAlgorithms": list(DIGESTS),
        },
        SHARE: {"mayShareMailboxes": user.services.sharing.settings is not None},
        SIEVE: describe_sieve(user),
        CONTACTS: {"maxAddressBooksPerCard": 1, "mayCreateAddressBook": True},
        ACCOUNT: {
            "mayChangePassword": user.services.password_changes,
            "minPasswordLength": user.services.hashing.form_min_length,
            "mayCreateAppPassword": user.holder.is_owner,
            "hasOwnReadMarks": user.services.sharing.find_seen_reader(user.account) is not None,
            "maySearchColleagues": services.suggestions.enabled,
        },
        SUBMISSION: make_submission_capability(services.sending, limits.max_size_upload),
        PRINCIPALS: {"currentUserPrincipalId": write_id(ObjectKind.PRINCIPAL, user.account)},
    }

    def describe_owner(owner: AccountId) -> dict[str, Any]:
        return {"accountIdForPrincipal": account_id, "principalId": write_id(ObjectKind.PRINCIPAL, owner)}

    accounts = {
        account_id: {
            "name": user.address,
            "isPersonal": True,
            "isReadOnly": False,
            "accountCapabilities": {
                **{name: described.get(name, {}) for name in names},
                **({PRINCIPAL_OWNER: describe_owner(user.account)} if PRINCIPALS in names else {}),
            },
        }
    }
    for access in shared_accounts:
        offered = {name: described.get(name, {}) for name in names if name in SHARED_CAPABILITIES}
        offered[MAIL] = {**described[MAIL], "mayCreateTopLevelMailbox": access.allows_top_level}
        if not access.is_of_domain:
            offered[PRINCIPAL_OWNER] = describe_owner(access.owner)
        accounts[write_account_id(access)] = {
            "name": access.owner_address.rpartition("@")[2] if access.is_of_domain else access.owner_address,
            "isPersonal": False,
            "isReadOnly": is_read_only(access),
            "accountCapabilities": offered,
        }
    return accounts


def show_session(
    user: SignedInCaller,
    services: JmapServices,
    base_url: str,
    capabilities: Iterable[str],
    shared_accounts: Iterable[SharedAccount] = (),
    push_key: str | None = None,
) -> dict[str, Any]:
    """Return the session object; `push_key` is the public key for Web Push, None if that is off."""
    names = sorted(capabilities)
    on_server: dict[str, dict[str, Any]] = {
        CORE: services.limits.to_json(),
        **({SIEVE: {"implementation": "sora"}} if SIEVE in names else {}),
        WEBSOCKET: {"url": f"ws{base_url.removeprefix('http')}{WEBSOCKET_PATH}", "supportsPush": True},
        **({} if user.is_master else {TICKET: {"generationEndpoint": base_url + TICKET_PATH}}),
        **({} if push_key is None else {WEB_PUSH: {"applicationServerKey": push_key}}),
    }
    session = {
        "capabilities": {name: on_server.get(name, {}) for name in sorted({*names, *on_server})},
        "accounts": show_accounts(user, services, names, shared_accounts),
        # RFC 8620 2 advises against an entry for the core, but mujmap reads no session without one.
        "primaryAccounts": dict.fromkeys(names, write_id(ObjectKind.ACCOUNT, user.account)),
        "username": user.address,
    }
    return {
        **session,
        "apiUrl": base_url + API_PATH,
        "downloadUrl": f"{base_url}{DOWNLOAD_PATH}{{accountId}}/{{blobId}}/{{name}}?type={{type}}",
        "uploadUrl": f"{base_url}{UPLOAD_PATH}{{accountId}}",
        "eventSourceUrl": f"{base_url}{EVENTS_PATH}?types={{types}}&closeafter={{closeafter}}&ping={{ping}}",
        "state": hashlib.blake2s(json.dumps(session).encode(), digest_size=8).hexdigest(),
    }
