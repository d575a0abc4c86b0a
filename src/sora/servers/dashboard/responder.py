"""Serves the admin page beside the API, which its script calls with a key or with the cookie of an administrator."""

import gzip
import html
import re
from functools import lru_cache
from http import HTTPStatus
from importlib.resources import files
from posixpath import dirname, join, normpath
from typing import Final

import attrs
from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from sora.servers.admin_api.calls import DOMAIN_HEADER
from sora.servers.dashboard.people import AdminPageSessions
from sora.servers.http.appearance import PICTURE_POLICY, PageAppearance
from sora.servers.http.exchange import HttpAnswer, HttpRequestData
from sora.servers.http.operation_runner import make_error_answer
from sora.servers.http.server import RequestHandler
from sora.servers.webmail.files import accepts_gzip

PAGE_PATH: Final = "/dashboard"
SIGN_IN_PATH: Final = f"{PAGE_PATH}/session"
_MEDIA_TYPES: Final = {"css": b"text/css; charset=utf-8", "js": b"text/javascript; charset=utf-8"}
_SHARED_FOLDER: Final = "webmail/"
"""The page finds the webmail's files in this folder beside its own."""
_STATIC_IMPORT: Final = re.compile(rb'(?m)^(?:import|export) [^;"]*from "(\.[^"]+)";')
CONTENT_SECURITY_POLICY: Final = "; ".join(
    (
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "connect-src 'self'",
        # QR codes are data.
        "img-src 'self' data:",
        "base-uri 'none'",
        "form-action 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
    )
)
"""The Content-Security-Policy of the page."""
_HEADERS: Final = (
    (b"content-security-policy", CONTENT_SECURITY_POLICY.encode()),
    (b"x-content-type-options", b"nosniff"),
    (b"referrer-policy", b"no-referrer"),
)
_PICTURE_HEADERS: Final = ((b"content-security-policy", "; ".join(PICTURE_POLICY).encode()), *_HEADERS[1:])
# Relative, because a proxy may serve the API below another path.
_REDIRECTS: Final = {"/": b"dashboard", f"{PAGE_PATH}/": b"../dashboard"}


def _read_file(name: str) -> bytes:
    return files("sora").joinpath(name if name.startswith(_SHARED_FOLDER) else f"admin_page/{name}").read_bytes()


def list_languages() -> list[str]:
    """Return the languages in which the page has texts."""
    names = (path.name for path in files("sora").joinpath("admin_page/texts").iterdir())
    return sorted(name.removesuffix(".js") for name in names if name.endswith(".js"))


def read_page_files() -> dict[str, bytes]:
    """Return the style sheets, texts and modules of the page, with those of the webmail that it imports."""
    contents: dict[str, bytes] = {}
    waiting = ["dashboard.js", "dashboard.css", "webmail/styles/base.css", *map("texts/{}.js".format, list_languages())]
    while waiting:
        if (name := waiting.pop()) not in contents:
            contents[name] = _read_file(name)
            waiting += [normpath(join(dirname(name), one.decode())) for one in _STATIC_IMPORT.findall(contents[name])]
    return contents


@lru_cache(maxsize=64)
def _compress(content: bytes) -> bytes:
    return gzip.compress(content, mtime=0)


def _compress_answer(answer: HttpAnswer) -> HttpAnswer:
    if answer.status != HTTPStatus.OK or not answer.media_type.startswith(b"text/"):
        return answer
    headers = [*answer.headers, (b"content-encoding", b"gzip"), (b"vary", b"accept-encoding")]
    return attrs.evolve(answer, body=_compress(answer.body), headers=headers)


class DashboardResponder:
    """Answers requests for the page, which needs no key; other requests go to the API."""

    log = Logger()

    def __init__(self, api: RequestHandler, people: AdminPageSessions, appearance: PageAppearance) -> None:
        self._api = api
        self._people = people
        self._answers = {
            f"{PAGE_PATH}/{name}": HttpAnswer(HTTPStatus.OK, content, _MEDIA_TYPES[name.rpartition(".")[2]], _HEADERS)
            for name, content in read_page_files().items()
        }
        page = _read_file("dashboard.html").replace(b"$languages", " ".join(list_languages()).encode())
        page = page.replace(b"$name", html.escape(appearance.name or "sora").encode())
        page = page.replace(b"$password_help", html.escape(appearance.password_help_url).encode())
        self._answers[PAGE_PATH] = HttpAnswer(HTTPStatus.OK, page, b"text/html; charset=utf-8", _HEADERS)
        self._answers[f"{PAGE_PATH}/theme.css"] = HttpAnswer(
            HTTPStatus.OK, appearance.make_theme(), b"text/css; charset=utf-8", _HEADERS
        )
        for path, picture in (("logo", appearance.make_logo()), ("icon", appearance.make_tab_icon())):
            self._answers[f"{PAGE_PATH}/{path}"] = HttpAnswer(
                HTTPStatus.OK, picture.data, picture.media_type.encode(), _PICTURE_HEADERS
            )
        for path, target in _REDIRECTS.items():
            self._answers[path] = HttpAnswer(
                HTTPStatus.SEE_OTHER, media_type=b"text/plain", headers=[(b"location", target)]
            )

    @property
    def body_max(self) -> int:
        return self._api.body_max

    async def find_sender(self, request: HttpRequestData) -> str | None:
        return await self._api.find_sender(request)

    async def answer(self, request: HttpRequestData) -> HttpAnswer:
        path = request.uri.partition("?")[0]
        if path in self._answers and request.method in ("GET", "HEAD"):
            return _compress_answer(self._answers[path]) if accepts_gzip(request) else self._answers[path]
        try:
            if path == SIGN_IN_PATH:
                return await self._people.answer_sign_in(request)
            return await self._answer_call(request)
        except CancelledError:
            raise
        except Exception as error:  # noqa: BLE001  the boundary: a bug must neither end the server nor be told to a peer
            return make_error_answer(error, self.log)

    async def _answer_call(self, request: HttpRequestData) -> HttpAnswer:
        answer = await self._api.answer(request)
        if request.authorization or DOMAIN_HEADER not in request.headers or answer.status >= HTTPStatus.BAD_REQUEST:
            return answer
        cookie = await self._people.renew_cookie(request)
        return answer if cookie is None else attrs.evolve(answer, headers=[*answer.headers, cookie])
