"""Builds the user API of one server from the objects that the other servers of the process use."""

import time
from functools import partial

import attrs

from sora.app.wiring.appearance import make_appearance
from sora.app.wiring.autoconfig import make_autoconfig
from sora.app.wiring.browser_sign_in import make_browser_sign_in
from sora.app.wiring.server_services import ServerServices
from sora.app.wiring.web_push import make_destinations, read_application_key
from sora.auth.login import Authenticator
from sora.auth.networks import LOOPBACK
from sora.auth.new_password import make_hasher
from sora.auth.plaintext_rule import permits_plaintext
from sora.auth.sessions import TokenSessions
from sora.auth.sign_in_gate import SignInGate
from sora.auth.throttle import ThrottleRules
from sora.config.model import Configuration
from sora.config.servers import AUTOCONFIG, HTTP_API, ServerSection
from sora.mail.emails.account_view_cache import AccountViewCache
from sora.mail.mailbox.mailboxes import MailboxUseCases
from sora.mail.mailbox.recovery import MailRecovery
from sora.mail.storing.uploaded_blobs import BlobKeeper
from sora.protocols.jmap.limits import JmapLimits
from sora.relay.list_unsubscriber import ListUnsubscriber
from sora.servers.http.autoconfig import SharedPortResponder
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.memory import SendingMemory
from sora.servers.http.server import HttpServerLimits, RequestHandler
from sora.servers.jmap.calls.context import JmapServices, WebPushServices
from sora.servers.jmap.responder import JmapResponder
from sora.servers.use_cases.caller import RunInThread, UserEventListener, UserServices
from sora.servers.user_api.calls import UserApiCallHandler
from sora.servers.user_api.factory import UserApi
from sora.servers.user_api.table import OPERATIONS
from sora.servers.webmail.files import OwnWebmailFiles, WebmailFiles
from sora.servers.webmail.responder import COOKIE, WebmailResponder, admit_to_webmail


def make_user_api(
    process: ServerServices,
    configuration: Configuration,
    server: ServerSection,
    *,
    authenticator: Authenticator,
    rules: ThrottleRules,
    run_in_thread: RunInThread,
    sending_memory: SendingMemory,
    event_listeners: set[UserEventListener],
) -> UserApi:
    """Return the user API of a server. `rules` are its throttle rules; all servers share the other keywords."""
    store, reactor = process.store, process.reactor
    gate = SignInGate(
        authenticator,
        "http",
        partial(
            permits_plaintext,
            insecure_auth=configuration.insecure_auth(server),
            trusted_networks=configuration.auth.trusted_networks,
        ),
        max_connections_per_user=server.max_connections_per_user,
        max_connections_per_user_per_ip=server.max_connections_per_user_per_ip,
        # A web application on this host signs in for all users, so loopback is throttled too.
        rules=attrs.evolve(rules, exempt_loopback=False),
    )
    sessions = TokenSessions(
        store.sessions,
        process.login_account_cache,
        now=time.time,
        is_feed_current=lambda: store.feed.is_connected,
        key=process.token_key,
        secret=None if server.jwt_secret is None else server.jwt_secret.reveal(),
        token_lifetime=server.token_duration,
        age_max=server.session_duration,
    )
    auth = configuration.auth
    services = UserServices(
        clock=reactor,
        now=time.time,
        run_in_thread=run_in_thread,
        run_parsing=process.parsing.run_by_size,
        gate=gate,
        sessions=sessions,
        mailboxes=MailboxUseCases(process.namespaced_store.mailboxes),
        mailbox_store=process.namespaced_store.mailboxes,
        sharing=process.namespaced_store.sharing,
        messages=process.namespaced_store.messages,
        mailbox_states=process.mailbox_states,
        reader=process.message_reader,
        searcher=process.searcher,
        orders=process.message_orders,
        changer=process.message_changer,
        appender=process.appender,
        quota_watch=process.quota_watch,
        scripts=process.make_scripts(),
        extensions=process.sieve_extensions,
        vacations=store.vacations,
        forward_rules=process.forward_rules,
        has_relay=bool(configuration.relay.type),
        accounts=store.accounts,
        password_changes=server.password_changes,
        credentials=store.credentials,
        hashing=make_hasher(auth),
        credentials_max=auth.credentials_max,
        recovery=MailRecovery(store),
        quota_store=store.quotas,
        grace_period=configuration.cleanup.grace_period,
        call_records=store.api_keys,
        audit_trail=store.audit_trail,
        calls_kept=max(
            [api_server.audit_kept for api_server in configuration.list_started_servers(HTTP_API)],
            default=server.audit_kept,
        ),
        wake_uploader=process.wake_uploader,
        sending_memory=sending_memory,
        event_listeners=event_listeners,
    )
    calls = UserApiCallHandler(
        OPERATIONS,
        services,
        message_max=configuration.limits.message_max,
        allowed_origins=server.allowed_origins,
        trusted=configuration.trusted_networks(server),
    )
    jmap = JmapServices(
        **attrs.asdict(services, recurse=False),
        store=process.namespaced_store,
        views=AccountViewCache(
            store.mailboxes,
            process.mailbox_states,
            services.reader,
            store.thread_links,
            clock=reactor,
            find_key=process.token_key.get_key,
        ),
        departures=store.departures,
        texts=store.texts,
        leases=store.leases,
        object_changes=store.object_changes,
        identities=store.identities,
        contacts=store.contacts,
        submissions=store.submissions,
        quotas=process.quotas,
        bodies=process.storage.bodies,
        blobs=BlobKeeper(
            store.blobs,
            store.bodies,
            process.storage.objects,
            staging_max=configuration.storage.staging_max,
            is_sealing=configuration.storage.sealing.enabled,
        ),
        background=process.parsing.run,
        limits=JmapLimits(
            max_size_upload=configuration.limits.message_max,
            max_size_request=server.max_size_request,
            max_size_response=server.max_size_response,
            max_size_read=server.max_size_read,
            max_size_stored=server.max_size_stored,
            max_steps_in_request=server.max_steps_in_request,
            max_concurrent_requests=server.max_concurrent_requests,
            max_calls_in_request=server.max_calls_in_request,
            max_objects_in_get=server.max_objects_in_get,
            max_objects_in_set=server.max_objects_in_set,
            max_contacts=server.max_contacts,
            max_size_contact=server.max_size_contact,
            max_size_contacts=server.max_size_contacts,
        ),
        sending=configuration.submission,
        web_push=WebPushServices(
            store.push_subscriptions,
            make_destinations(configuration),
            partial(read_application_key, process.token_key),
            configuration.web_push.new_subscriptions_per_hour,
        )
        if configuration.web_push.enabled
        else None,
    )
    trusted = configuration.trusted_networks(server)
    responder: RequestHandler = JmapResponder(jmap, calls, allowed_origins=server.allowed_origins, trusted=trusted)
    if server.webmail:
        files = (
            OwnWebmailFiles(appearance=make_appearance(configuration.appearance))
            if server.webmail is True
            else WebmailFiles(server.webmail)
        )
        responder = WebmailResponder(
            responder,
            services,
            files,
            sign_in=make_browser_sign_in(
                configuration,
                store,
                gate,
                sessions,
                reactor,
                run_in_thread=run_in_thread,
                cookie=COOKIE,
                admit=partial(admit_to_webmail, services),
            ),
            unsubscriber=ListUnsubscriber(reactor),
            trusted=trusted,
            max_unsubscribes=server.max_unsubscribes,
        )
    if server.tls and configuration.list_started_servers(AUTOCONFIG):
        # Mail programs look for settings on port 443 too, which may be the webmail's.
        autoconfig = make_autoconfig(configuration, server, process.address_lookup.has_domain, reactor)
        responder = SharedPortResponder(autoconfig, responder)
    connection_limits = HttpConnectionLimits(
        server.allowed_hosts or LOOPBACK,
        configuration.max_connections(server),
        per_address_max=server.max_connections_per_ip,
    )
    return UserApi(
        responder, connection_limits, services, HttpServerLimits(min_upload_per_minute=server.min_upload_per_minute)
    )
