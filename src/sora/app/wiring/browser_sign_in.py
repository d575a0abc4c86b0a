"""Builds the sign-in of a page: the webmail or the admin page."""

import time

from sora.aio import Reactor
from sora.app.wiring.tokens import make_issuer_client
from sora.auth.second_factors import SecondFactors
from sora.auth.sessions import TokenSessions
from sora.auth.sign_in_gate import SignInGate
from sora.auth.single_sign_on import SingleSignOn
from sora.config.model import Configuration
from sora.self_service.caller import RunInThread
from sora.servers.http.browser_sign_in import AdmitUser, BrowserSignIn
from sora.servers.http.factor_calls import FactorCalls
from sora.servers.http.page_requests import PageCookie
from sora.storage.interfaces.mail_store import MailStore


def make_browser_sign_in(
    configuration: Configuration,
    store: MailStore,
    gate: SignInGate,
    sessions: TokenSessions,
    reactor: Reactor,
    *,
    run_in_thread: RunInThread,
    cookie: str,
    admit: AdmitUser,
    owners_only: bool = False,
) -> BrowserSignIn:
    """Return the sign-in of a page whose cookie has the name `cookie`. Raises `ConfigurationInvalid`."""
    section, provider = configuration.single_sign_on, None
    if section.issuer is not None:
        provider = SingleSignOn(make_issuer_client(section, "single_sign_on", reactor), section, clock=reactor.seconds)
    keys = [key.reveal() for key in configuration.auth.second_factor_keys]
    factors = SecondFactors(store.second_factors, now=time.time, run_in_thread=run_in_thread, keys=keys)
    return BrowserSignIn(
        gate=gate,
        sessions=sessions,
        factors=FactorCalls(factors, sessions, store.audit_trail, now=time.time),
        provider=provider,
        cookie=PageCookie(cookie),
        admit=admit,
        accounts=store.accounts,
        now=time.time,
        owners_only=owners_only,
    )
