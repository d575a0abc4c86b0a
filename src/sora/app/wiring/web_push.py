"""Builds what Web Push needs: the key, the offer in sessions, and the job that sends."""

import time
from functools import lru_cache, partial
from hmac import digest

from sora.app.wiring.server_services import ServerServices
from sora.auth.sessions import TokenSigningKey
from sora.config.model import Configuration
from sora.config.servers import USER_API
from sora.core.ids import AccountId
from sora.jobs.web_push import WebPushSender
from sora.mail.emails.account_view_cache import AccountViewCache
from sora.mail.mailbox.sharing import MailboxSharing
from sora.mail.quota import QuotaUseCases
from sora.mail.selected.mailbox_state_cache import MailboxStateCache
from sora.protocols.jmap.web_push import ApplicationServerKey, PushDestinations
from sora.relay.push_service import PushServiceClient


@lru_cache(1)
def _make_key(token_key: bytes) -> ApplicationServerKey:
    return ApplicationServerKey(digest(token_key, b"Web Push", "sha256"))


async def read_application_key(key: TokenSigningKey) -> ApplicationServerKey:
    """Return the key that push services know, which all nodes derive from the one in the database."""
    return _make_key(await key.get_key())


def make_destinations(configuration: Configuration) -> PushDestinations:
    """Return where messages may be sent."""
    return PushDestinations(frozenset(host.lower() for host in configuration.web_push.allowed_hosts))


def make_web_push_job(services: ServerServices) -> WebPushSender | None:
    """Return the job that sends; None if Web Push is off."""
    configuration, store, reactor = services.configuration, services.store, services.reactor
    section = configuration.web_push
    if not section.enabled or not configuration.list_started_servers(USER_API):
        return None
    # Only servers with JMAP need these modules.
    from sora.servers.jmap.push.account_states import list_shared_states, list_states, write_object_states
    from sora.servers.jmap.settings.quotas import read_quotas

    # The state of quotas is that of an account's own limits, also for an administrator.
    quotas, key = QuotaUseCases(store.quotas, store.accounts), services.token_key
    sharing = MailboxSharing(
        store.grants, configuration.shared_mailboxes if configuration.shared_mailboxes.enabled else None, None
    )
    views = AccountViewCache(
        store.mailboxes,
        MailboxStateCache(store.mailboxes, store.feed, sharing=sharing),
        services.message_reader,
        store.thread_links,
        store.mailbox_contents,
        clock=reactor,
        find_key=key.get_key,
    )

    async def read_states(account: AccountId) -> dict[str, str]:
        objects = await store.object_changes.read_states(account)
        states = await list_states(await views.read_view(account), reactor) | write_object_states(objects)
        states["Quota"] = (await read_quotas(quotas, account, "")).make_state()
        for access in await sharing.list_shared_accounts(account, counted=False):
            states |= await list_shared_states(access, await views.read_view(access.owner, account), reactor)
        return states

    client = PushServiceClient(
        reactor,
        partial(read_application_key, key),
        make_destinations(configuration),
        contact=section.contact or f"mailto:postmaster@{services.hostname}",
        now=time.time,
    )
    return WebPushSender(store.push_subscriptions, client, read_states, clock=reactor, feed=store.feed)
