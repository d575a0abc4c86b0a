"""The sign-in of the webmail with the store, and a page that calls it."""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from sora.auth.networks import LOOPBACK
from sora.auth.second_factors import SecondFactors
from sora.servers.http.browser_sign_in import BrowserSignIn
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.factor_calls import FactorCalls
from sora.servers.http.page_requests import PageCookie
from sora.servers.user_api.factory import UserApi, UserApiFactory
from sora.servers.webmail.responder import COOKIE, SIGN_IN_PATH, WebmailResponder, admit_to_webmail
from tests.unit.servers.admin_api.api_case import HttpResponse
from tests.unit.servers.jmap.jmap_case import JmapTestCase
from tests.unit.servers.user_api.user_api_case import UserApiTestCase, in_thread

ORIGIN: Final = "https://mail.example.org"


def make_factor_calls(case: UserApiTestCase, keys: Sequence[str] = ()) -> FactorCalls:
    """Return the calls about second factors, with the setting `second_factor_keys`."""
    factors = SecondFactors(case.store.second_factors, now=case.clock.seconds, run_in_thread=in_thread, keys=keys)
    return FactorCalls(factors, case.services.sessions, case.store.audit_trail, now=case.clock.seconds)


def make_sign_in(case: UserApiTestCase) -> BrowserSignIn:
    """Return the sign-in for the services of a test."""
    return BrowserSignIn(
        gate=case.services.gate,
        sessions=case.services.sessions,
        factors=make_factor_calls(case),
        provider=None,
        cookie=PageCookie(COOKIE),
        admit=partial(admit_to_webmail, case.services),
        accounts=case.store.accounts,
        now=case.clock.seconds,
    )


class NoFiles:
    """A page without files."""

    def find(self, request: object) -> None:
        return None


class SignInTestCase(JmapTestCase):
    """A test with a page that keeps its cookies."""

    def setUp(self) -> None:
        super().setUp()
        self.page_sign_in, self.cookies = make_sign_in(self), dict[str, str]()
        unused: Any = NoFiles()
        responder = WebmailResponder(
            self.factory.request_handler,
            self.services,
            unused,
            sign_in=self.page_sign_in,
            unsubscriber=unused,
            max_unsubscribes=1,
        )
        self.factory = UserApiFactory(UserApi(responder, HttpConnectionLimits(LOOPBACK, 50), self.services), self.clock)

    def _make_headers(self) -> dict[str, str]:
        cookies = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        return {"sec-fetch-site": "same-origin", "origin": ORIGIN, "cookie": cookies}

    def send_step(self, action: str, **members: Any) -> HttpResponse:
        """Send a step of the sign-in, and keep the cookie that it sets."""
        body = {"action": action, "page": f"{ORIGIN}/", **members}
        answer = self.call("POST", SIGN_IN_PATH, body, token=None, base="", headers=self._make_headers())
        if "set-cookie" in answer.headers:
            name, _, value = answer.headers["set-cookie"].partition(";")[0].partition("=")
            self.cookies[name] = value
        return answer

    def can_read_mail(self) -> bool:
        """Return whether the page's cookie opens JMAP."""
        return self.call("GET", "/.well-known/jmap", token=None, base="", headers=self._make_headers()).status == 200
