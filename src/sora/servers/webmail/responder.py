"""Answers requests for the webmail page, and signs its user in with a cookie that scripts cannot read.

The cookie holds a token of the user API. It is accepted for JMAP only, and only from pages of the same origin: there it
works like `Authorization: Bearer`.
"""

import gzip
import json
from collections.abc import Sequence
from http import HTTPStatus
from typing import Final

import attrs
from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from sora.auth.networks import Network
from sora.core.ids import AccountId
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.protocols.jmap.object_ids import ObjectKind, write_id
from sora.relay.list_unsubscriber import ListUnsubscriber, UnsubscribingFailed, find_one_click_url
from sora.rest.problem import RequestProblem
from sora.self_service.caller import AnonymousCaller, UserServices
from sora.servers.http.browser_sign_in import BrowserSignIn
from sora.servers.http.client_origin import identify_visitor, read_bearer_token
from sora.servers.http.exchange import HttpAnswer, HttpRequestData
from sora.servers.http.operation_runner import encode_json, make_error_answer
from sora.servers.http.page_requests import PageCall, check_body_size, is_same_origin
from sora.servers.http.server import RequestHandler
from sora.servers.jmap.calls.context import CORE, MAIL
from sora.servers.jmap.session import API_PATH, UPLOAD_PATH
from sora.servers.webmail.files import WebmailFiles, accepts_gzip

SIGN_IN_PATH: Final = "/webmail/session"
UNSUBSCRIBE_PATH: Final = "/webmail/unsubscribe"
COOKIE_PATHS: Final = ("/.well-known/jmap", "/jmap/")
"""Beginnings of paths for which the cookie is accepted."""
API_PATHS: Final = (*COOKIE_PATHS, "/.well-known/", "/user/")
"""Beginnings of paths that are never files."""
TARGETS: Final = "header:List-Unsubscribe:asURLs"
WISH: Final = "header:List-Unsubscribe-Post:asText"
COMPRESSED_MIN: Final = 1_000
COMPRESSED_MAX: Final = 500_000
"""Octets of an answer that is compressed: smaller ones gain little, larger ones would take more than 10 ms."""
COMPRESSION_LEVEL: Final = 3
"""A list of 50 conversations shrinks to a fifth in half a millisecond; more effort saves little more."""
_COUNTED_ACCOUNTS_MAX: Final = 10_000
_HOUR: Final = 3_600
COOKIE: Final = "sora"


class WebmailResponder:
    """Answers requests for the page. Requests with its cookie go to the API as signed in."""

    log = Logger()

    def __init__(
        self,
        api: RequestHandler,
        services: UserServices,
        files: WebmailFiles,
        *,
        sign_in: BrowserSignIn,
        unsubscriber: ListUnsubscriber,
        max_unsubscribes: int,
        trusted: Sequence[Network] = (),
    ) -> None:
        """`trusted` are the networks of web servers whose `X-Forwarded-For` is believed."""
        self._unsubscriber = unsubscriber
        self._max_unsubscribes = max_unsubscribes
        self._unsubscribes = BoundedCache[AccountId, tuple[float, int]](_COUNTED_ACCOUNTS_MAX)
        """When the current hour of an account began, and its requests to lists since then."""
        self._api = api
        self._sign_in = sign_in
        self._services = services
        self._files = files
        self._trusted = trusted

    @property
    def body_max(self) -> int:
        return self._api.body_max

    async def find_sender(self, request: HttpRequestData) -> str | None:
        # The path is not known before the body has come.
        return await self._api.find_sender(self._present_cookie(attrs.evolve(request, uri=UPLOAD_PATH)))

    async def answer(self, request: HttpRequestData) -> HttpAnswer:
        """Return the answer to a request."""
        path = request.uri.partition("?")[0]
        own = {SIGN_IN_PATH: self._answer_sign_in, UNSUBSCRIBE_PATH: self._answer_unsubscribing}.get(path)
        if own is not None:
            try:
                check_body_size(request)
                return await own(request)
            except CancelledError:
                raise
            except Exception as error:  # noqa: BLE001  the boundary: a bug must neither end the server nor be told to a peer
                return make_error_answer(error, self.log)
        if request.method in ("GET", "HEAD") and not path.startswith(API_PATHS):
            file_answer = self._files.find(request)
            if file_answer is not None:
                return file_answer
        api_request = self._present_cookie(request)
        answer = await self._api.answer(api_request)
        if api_request is request:
            return answer
        renewed = await self._sign_in.renew_cookie(request, self._identify(request))
        if renewed is not None:
            answer = attrs.evolve(answer, headers=[*answer.headers, renewed])
        return compress_answer(request, answer)

    # ------------------------------------------------------------ the cookie

    async def _answer_sign_in(self, request: HttpRequestData) -> HttpAnswer:
        return await self._sign_in.answer(request, self._identify(request))

    def _present_cookie(self, request: HttpRequestData) -> HttpRequestData:
        """Return a request with the token of its cookie as its authorization, if that is permitted."""
        if request.authorization or not request.uri.startswith(COOKIE_PATHS) or not is_same_origin(request):
            return request
        token = self._sign_in.cookie.read(request, secure=self._identify(request).secure)
        return request if not token else attrs.evolve(request, authorization=[b"Bearer " + token.encode("latin-1")])

    def _identify(self, request: HttpRequestData) -> AnonymousCaller:
        return identify_visitor(request, self._services, self._trusted)

    # ------------------------------------------------------------ leaving lists

    async def _answer_unsubscribing(self, request: HttpRequestData) -> HttpAnswer:
        """Unsubscribe from a message's mailing list: pages must not send requests to other hosts themselves."""
        api_request = self._present_cookie(attrs.evolve(request, uri=API_PATH))
        holder = await self._services.sessions.find_holder(
            read_bearer_token(api_request.authorization), peer=self._identify(api_request).peer
        )
        arguments = {
            "accountId": write_id(ObjectKind.ACCOUNT, holder.account),
            "ids": [PageCall.parse(request, self._identify(request)).read("emailId", str)],
            "properties": [TARGETS, WISH],
        }
        # As a request of the page, so that the same sign-in, rights and limits apply as to its own JMAP calls.
        call = encode_json({"using": [CORE, MAIL], "methodCalls": [["Email/get", arguments, "0"]]})
        headers = {**api_request.headers, "content-type": "application/json"}
        answer = await self._api.answer(
            attrs.evolve(api_request, method="POST", headers=headers, body=call, size=len(call))
        )
        emails = json.loads(answer.body).get("methodResponses", [["", {}, ""]])[0][1].get("list") or [{}]
        url = find_one_click_url(emails[0].get(TARGETS), emails[0].get(WISH))
        if url is None:
            raise RequestProblem(HTTPStatus.UNPROCESSABLE_ENTITY, "the message does not offer one-click unsubscription")
        self._count_unsubscribing(holder.account)
        try:
            await self._unsubscriber.unsubscribe(url)
        except UnsubscribingFailed:
            # The reason would tell which names exist in the operator's network.
            raise RequestProblem(
                HTTPStatus.FAILED_DEPENDENCY, "the list's server has not accepted the unsubscription"
            ) from None
        return HttpAnswer(HTTPStatus.NO_CONTENT)

    def _count_unsubscribing(self, account: AccountId) -> None:
        """Count a request that the server sends for an account. Raises `RequestProblem` beyond the limit."""
        now = self._services.now()
        began, count = self._unsubscribes.get(account) or (now, 0)
        if now - began >= _HOUR:
            began, count = now, 0
        if count >= self._max_unsubscribes:
            detail = f"too many unsubscriptions: the limit is {self._max_unsubscribes} in an hour (max_unsubscribes)"
            retry = (b"retry-after", b"%d" % (began + _HOUR - now + 1))
            raise RequestProblem(HTTPStatus.TOO_MANY_REQUESTS, detail, headers=[retry])
        self._unsubscribes.put(account, (began, count + 1))


async def admit_to_webmail(services: UserServices, account: AccountId, address: str, has_only_inbox: bool) -> None:
    """Prepare the account of a user who signs in."""
    if has_only_inbox:
        await services.mailboxes.create_default_mailboxes(account)


def compress_answer(request: HttpRequestData, answer: HttpAnswer) -> HttpAnswer:
    """Return an answer, compressed if its size is suitable and the browser accepts that."""
    if not COMPRESSED_MIN <= len(answer.body) <= COMPRESSED_MAX or not accepts_gzip(request):
        return answer
    return attrs.evolve(
        answer,
        body=gzip.compress(answer.body, COMPRESSION_LEVEL, mtime=0),
        headers=[*answer.headers, (b"content-encoding", b"gzip")],
    )
