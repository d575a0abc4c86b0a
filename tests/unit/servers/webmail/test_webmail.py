"""Tests of the webmail server: cookie sessions, unsubscribing, downloads and static files."""

import gzip
import json
import re
from pathlib import Path
from typing import Any
from urllib.parse import quote

from sora.auth.networks import LOOPBACK
from sora.relay.list_unsubscriber import UnsubscribingFailed
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.exchange import HttpRequestData
from sora.servers.user_api.factory import UserApi, UserApiFactory
from sora.servers.webmail.files import COMPRESSED_AT_ONCE_MAX, OwnWebmailFiles, WebmailFile, WebmailFiles
from sora.servers.webmail.responder import WebmailResponder
from tests.unit.servers.admin_api.api_case import HttpResponse
from tests.unit.servers.jmap.jmap_case import JmapTestCase
from tests.unit.servers.user_api.user_api_case import ANN, PASSWORD
from tests.unit.servers.webmail.sign_in_case import make_sign_in

SESSION = "/webmail/session"
HERE = {"sec_fetch_site": "same-origin"}


class FakeUnsubscriber:
    """Records the URLs of unsubscribe requests."""

    def __init__(self) -> None:
        self.left: list[str] = []

    async def unsubscribe(self, url: str) -> None:
        if "broken" in url:
            raise UnsubscribingFailed(f"{url} has no address")
        self.left.append(url)


class WebmailTests(JmapTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.lists: Any = FakeUnsubscriber()
        self.serve(OwnWebmailFiles())

    def serve(self, files: WebmailFiles) -> None:
        responder = WebmailResponder(
            self.factory.request_handler,
            self.services,
            files,
            sign_in=make_sign_in(self),
            unsubscriber=self.lists,
            max_unsubscribes=4,
            trusted=LOOPBACK[:1],
        )
        self.factory = UserApiFactory(UserApi(responder, HttpConnectionLimits(LOOPBACK, 50), self.services), self.clock)

    def ask(self, method: str, path: str, body: Any = None, **headers: str) -> HttpResponse:
        """Return the answer to a request of a page; `_` in names of header fields stands for `-`."""
        given = {name.replace("_", "-"): value for name, value in headers.items()}
        return self.call(method, path, body, token=None, base="", headers=given)

    def sign_in_for_cookie(self, *, stay: bool = False, **headers: str) -> str:
        """Sign in and return the cookie."""
        answer = self.ask(
            "POST",
            SESSION,
            {"address": ANN, "password": PASSWORD, "stay": stay},
            **(headers or {"sec_fetch_site": "same-origin"}),
        )
        self.assertEqual((answer.status, answer.json), (200, {"address": ANN}))
        self.set_cookie = answer.headers["set-cookie"]
        return self.set_cookie.partition(";")[0]

    def status(self, cookie: str, path: str = "/.well-known/jmap", method: str = "GET", **headers: str) -> int:
        return self.ask(method, path, cookie=cookie, **headers).status

    def add_message(self, head: str) -> str:
        """Store a message with further header fields, and return its id."""
        before = set(self.emails())
        self.upload(f"From: list@example.org\r\n{head}\r\nText\r\n".encode())
        [added] = set(self.emails()) - before
        return added

    # ------------------------------------------------------------ signing in

    def test_session_cookie_works_only_for_same_origin_jmap_requests(self) -> None:
        cookie = self.sign_in_for_cookie()
        self.assertEqual(self.status(cookie, sec_fetch_site="same-origin"), 200)
        for other in ("same-site", "cross-site"):
            self.assertEqual(self.status(cookie, sec_fetch_site=other), 401)
        self.assertEqual(self.status(cookie, "/user/v1/account", sec_fetch_site="same-origin"), 401)

    def test_webmail_post_without_a_sec_fetch_site_header_needs_a_matching_origin(self) -> None:
        cookie = self.sign_in_for_cookie()
        self.assertEqual(self.status(cookie, "/jmap/api", "POST", origin="http://elsewhere.example.org"), 401)
        self.assertEqual(self.status(cookie, "/jmap/api", "POST"), 401)
        host = self.ask("GET", "/.well-known/jmap", cookie=cookie).json["apiUrl"].removesuffix("/jmap/api")
        self.assertEqual(self.status(cookie, "/jmap/api", "POST", origin=host), 400)

    def test_session_cookie_is_http_only_and_same_site_strict(self) -> None:
        self.sign_in_for_cookie()
        self.assertIn("; Path=/; HttpOnly; SameSite=Strict", self.set_cookie)
        self.assertNotIn("Max-Age", self.set_cookie)
        self.sign_in_for_cookie(stay=True)
        self.assertIn("; Max-Age=2592000", self.set_cookie)

    def test_https_login_sets_a_session_cookie_with_the_secure_attribute(self) -> None:
        inside = {"x_forwarded_for": "192.0.2.1", "x_forwarded_proto": "https", "sec_fetch_site": "same-origin"}
        cookie = self.sign_in_for_cookie(**inside)
        self.assertTrue(cookie.startswith("__Host-sora="))
        self.assertIn("; Secure", self.set_cookie)
        self.assertEqual(self.status(cookie, **inside), 200)
        self.assertEqual(self.status(cookie, sec_fetch_site="same-origin"), 401)

    def test_cross_site_login_to_the_webmail_gets_403(self) -> None:
        body = {"address": ANN, "password": PASSWORD}
        self.assertEqual(self.ask("POST", SESSION, body, sec_fetch_site="cross-site").status, 403)
        self.assertEqual(self.ask("POST", SESSION, body).status, 403)
        self.assertEqual(self.ask("GET", SESSION).status, 405)

    def test_webmail_login_answers_401_to_a_wrong_password_and_400_to_a_malformed_request(self) -> None:
        wrong = self.ask("POST", SESSION, {"address": ANN, "password": "no"}, sec_fetch_site="same-origin")
        self.assertEqual(wrong.status, 401)
        for body in ({}, [], {"address": ANN, "password": 5}, {"address": ANN, "password": "", "stay": 1}):
            self.assertEqual(self.ask("POST", SESSION, body, sec_fetch_site="same-origin").status, 400)

    def test_webmail_can_log_out_of_the_current_session_or_of_all_sessions(self) -> None:
        first, second, third = (self.sign_in_for_cookie() for _ in range(3))
        gone = self.ask("DELETE", SESSION, cookie=first, sec_fetch_site="same-origin")
        self.assertEqual(gone.status, 204)
        self.assertIn("Max-Age=0", gone.headers["set-cookie"])
        self.assertEqual([self.status(one) for one in (first, second, third)], [401, 200, 200])
        self.ask("DELETE", f"{SESSION}?everywhere", cookie=second, sec_fetch_site="same-origin")
        self.assertEqual([self.status(one) for one in (first, second, third)], [401, 401, 401])

    def test_session_cookie_close_to_expiry_is_renewed(self) -> None:
        cookie = self.sign_in_for_cookie()
        self.assertNotIn("set-cookie", self.ask("GET", "/.well-known/jmap", cookie=cookie).headers)
        self.clock.advance(2_000)
        renewed = self.ask("GET", "/.well-known/jmap", cookie=cookie).headers["set-cookie"].partition(";")[0]
        self.clock.advance(2_000)
        self.assertEqual([self.status(one) for one in (cookie, renewed)], [401, 200])

    def test_jmap_accepts_a_large_upload_that_is_authenticated_by_the_webmail_cookie(self) -> None:
        answer = self.ask(
            "POST", f"/jmap/upload/{self.account_id}", b"x" * 300_000, cookie=self.sign_in_for_cookie(), **HERE
        )
        self.assertEqual((answer.status, answer.json["size"]), (201, 300_000))

    def test_authorization_header_takes_precedence_over_the_cookie(self) -> None:
        self.assertEqual(self.status(self.sign_in_for_cookie(), authorization="Bearer wrong"), 401)

    # ------------------------------------------------------------ unsubscribing

    def test_one_click_unsubscribe_posts_to_the_list_unsubscribe_url_of_the_message(self) -> None:
        cookie = self.sign_in_for_cookie()

        def leave(id: str, **headers: str) -> int:
            return self.ask("POST", "/webmail/unsubscribe", {"emailId": id}, **(headers or HERE), cookie=cookie).status

        wish = "List-Unsubscribe-Post: List-Unsubscribe=One-Click\r\n"
        head = "List-Unsubscribe: <mailto:a@example.org>, <https://list.example.org/%s>\r\n"
        ids = [self.add_message(text) for text in (head % 5 + wish, head % 5, head % "broken" + wish)]
        self.assertEqual([leave(id) for id in ids], [204, 422, 424])
        self.assertEqual(leave("M999"), 422)
        self.assertEqual(leave(ids[0], sec_fetch_site="cross-site"), 401)
        self.assertEqual(self.lists.left, ["https://list.example.org/5"])

    def test_one_click_unsubscribe_answers_every_failure_with_424_until_the_rate_limit_is_reached(self) -> None:
        head = "List-Unsubscribe: <https://broken.%s/>\r\nList-Unsubscribe-Post: List-Unsubscribe=One-Click\r\n"
        ids = [self.add_message(head % host) for host in ("example", "internal")]

        def leave(id: str, cookie: str) -> HttpResponse:
            return self.ask("POST", "/webmail/unsubscribe", {"emailId": id}, **HERE, cookie=cookie)

        cookie = self.sign_in_for_cookie()
        answers = [leave(ids[number % 2], cookie) for number in range(4)]
        self.assertEqual({(told.status, told.json["detail"]) for told in answers}, {(424, answers[0].json["detail"])})
        self.assertEqual(leave(ids[0], self.sign_in_for_cookie()).status, 429)
        self.clock.advance(3_600)
        self.assertEqual(leave(ids[0], self.sign_in_for_cookie()).status, 424)

    def test_webmail_refuses_an_oversized_request_body_before_parsing_it(self) -> None:
        for path in (SESSION, "/webmail/unsubscribe"):
            self.assertEqual(self.ask("POST", path, {"address": "x" * 70_000}, **HERE).status, 413)

    # ------------------------------------------------------------ downloads

    def download(self, name: str, type: str) -> HttpResponse:
        """Return the answer to the download of an upload."""
        blob = self.http("POST", f"/jmap/upload/{self.account_id}", b"alert(1)").json["blobId"]
        return self.http("GET", f"/jmap/download/{self.account_id}/{blob}/{name}?type={quote(type, safe='')}")

    def test_jmap_serves_executable_downloads_such_as_javascript_as_octet_stream(self) -> None:
        scripts = (
            "text/javascript",
            "Application/X-EcmaScript; a=b",
            "text/plain; a=b, text/javascript",
            "text/jscript",
        )
        for type in (*scripts, "text/css", "text/html", "application/wasm"):
            answer = self.download("a", type)
            self.assertEqual(answer.headers["content-type"], "application/octet-stream", type)
            self.assertEqual(answer.headers["x-content-type-options"], "nosniff")
        for type in ("image/png", "text/plain; charset=utf-8", "application/postscript"):
            self.assertEqual(self.download("a", type).headers["content-type"], type)

    def test_webmail_replaces_control_characters_in_the_file_name_of_a_download(self) -> None:
        disposition = self.download("a%00%0D%0A%7F%C2%85%E2%80%AEb", "text/plain").headers["content-disposition"]
        self.assertEqual(disposition, "attachment; filename=\"a______b\"; filename*=UTF-8''a______b")

    # ------------------------------------------------------------ files

    def test_browser_must_revalidate_the_webmail_page_but_may_cache_its_assets_forever(self) -> None:
        page = self.ask("GET", "/")
        self.assertEqual((page.status, page.headers["cache-control"]), (200, "no-cache"))
        self.assertEqual(self.ask("GET", "/", if_none_match=page.headers["etag"]).status, 304)
        addresses = re.findall(r'(?:href|src)="([^"]+)"', page.body.decode())
        self.assertEqual(
            sorted(one.rpartition(".")[2] for one in addresses), ["css", "js", "png", "svg", "webmanifest"]
        )
        for address in addresses:
            answer = self.ask("GET", f"/{address}")
            self.assertEqual((answer.status, answer.headers["x-content-type-options"]), (200, "nosniff"), address)
            is_for_installing = address.startswith("webmail/app")
            self.assertIn("no-cache" if is_for_installing else "immutable", answer.headers["cache-control"])
        old = re.sub("/[0-9a-f]{12}/", "/000000000000/", addresses[0])
        self.assertEqual(self.ask("GET", f"/{old}").headers["cache-control"], "no-cache")

    def test_webmail_csp_allows_only_its_own_scripts_and_styles(self) -> None:
        policy = self.ask("GET", "/").headers["content-security-policy"]
        for wanted in ("default-src 'none'", "script-src 'self'", "style-src 'self'", "frame-ancestors 'none'"):
            self.assertIn(wanted, policy.split("; "))
        self.assertNotIn("unsafe", policy)
        frame = self.ask("GET", "/webmail/000000000000/frames/message.html").headers["content-security-policy"]
        self.assertIn("default-src 'none'", frame)
        self.assertNotIn("script-src", frame)
        self.assertNotIn("http", frame)

    def test_webmail_responses_are_gzipped_if_the_client_accepts_it(self) -> None:
        answer = self.ask("GET", "/", accept_encoding="gzip, br")
        self.assertEqual(answer.headers["content-encoding"], "gzip")
        session = self.ask("GET", "/.well-known/jmap", cookie=self.sign_in_for_cookie(), accept_encoding="gzip")
        self.assertEqual(session.headers["content-encoding"], "gzip")
        self.assertIn("apiUrl", json.loads(gzip.decompress(session.body)))

    def test_large_static_webmail_file_is_gzipped_in_the_background(self) -> None:
        file = WebmailFile(b"x" * (COMPRESSED_AT_ONCE_MAX + 1), "text/javascript")
        request = HttpRequestData("GET", "/", "", [], {"accept-encoding": "gzip"}, b"", 0)
        self.assertEqual(file.answer(request, b"no-cache").body, file.data)
        assert file.compression is not None
        file.compression.join()
        self.assertEqual(gzip.decompress(file.answer(request, b"no-cache").body), file.data)

    def test_webmail_serves_no_files_outside_its_folder(self) -> None:
        for path in ("/webmail/000000000000/../responder.py", "/webmail/000000000000/%2e%2e/version.py", "/nothing"):
            self.assertEqual(self.ask("GET", path).status, 404)

    def test_custom_webmail_is_served_from_the_configured_folder(self) -> None:
        folder = Path(self.mktemp())
        (folder / "assets").mkdir(parents=True)
        (folder / "index.html").write_text("<p>page</p>")
        (folder / "assets" / "a b.js").write_text("1")
        self.serve(WebmailFiles(folder))
        self.assertEqual(self.ask("GET", "/assets/a%20b.js").headers["content-type"], "text/javascript; charset=utf-8")
        for path in ("/", "/inbox/5", "/../../etc/passwd"):
            self.assertEqual(self.ask("GET", path).body, b"<p>page</p>")
        self.assertEqual(self.ask("GET", "/.well-known/jmap").status, 401)
