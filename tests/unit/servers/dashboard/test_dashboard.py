"""Tests of the dashboard: its response headers, and that it calls only documented API operations."""

import gzip
import re
from pathlib import Path

from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure

from sora.auth.networks import LOOPBACK
from sora.servers.dashboard.people import AdminPagePeople
from sora.servers.dashboard.responder import PAGE_PATH, DashboardResponder, list_languages, read_page_files
from sora.servers.http.appearance import PageAppearance, PagePicture
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.server import ApiFactory
from tests.unit.servers.admin_api.api_case import ApiTestCase, HttpResponse, parse_responses
from tests.unit.webmail.script_reading import OWN_FOLDER, list_exports, list_imports, read_texts
from tests.unit.webmail.translations import LANGUAGES, find_fault

FOLDER = OWN_FOLDER.with_name("admin_page")
FILES = read_page_files()
SIZE_MAX = 140_000
"""Octets that a browser loads, compressed and in one language."""
CALL = re.compile(r'(?m)^  (\w+): \["([A-Z]+)", "(/[^"]+)"\],$')


class DashboardTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        people = AdminPagePeople(self.store.administrators, lambda _: self.fail("nobody signs in"))
        limits = HttpConnectionLimits(LOOPBACK, 50)
        self.appearance = PageAppearance("Mail <&> Co", "#0b7a5c", PagePicture(".svg", b"<svg></svg>"))
        responder = DashboardResponder(self.calls, people, self.appearance)
        self.factory = ApiFactory(responder, reactor=self.clock, connection_limits=limits)

    def get(self, path: str, method: str = "GET", **headers: str) -> HttpResponse:
        """Return the response to a request without a key."""
        protocol, transport = self.connect()
        protocol.dataReceived(self.request(method, path, key=None, headers=headers))
        [answer] = parse_responses(bytes(transport.value()))
        protocol.connectionLost(Failure(ConnectionDone()))  # type: ignore[no-untyped-call]
        return answer

    def text(self, ending: str) -> str:
        """Return the page's own files of one kind, without its texts."""
        paths = [f"{PAGE_PATH}/{name}" for name in FILES if name.endswith(ending) and "/" not in name]
        return "".join(self.get(path).body.decode() for path in paths or [PAGE_PATH])

    def test_admin_page_shows_the_configured_branding(self) -> None:
        theme = self.get("/dashboard/theme.css").body
        self.assertEqual(theme, self.appearance.make_theme())
        used = set(re.findall(r"var\((--[\w-]+)", self.text(".css")))
        self.assertEqual({name for name in used if f"{name}:" not in theme.decode()}, {"--second", "--good", "--tone"})
        self.assertIn('content="Mail &lt;&amp;&gt; Co"', self.text(".html"))
        logo = self.get("/dashboard/logo")
        self.assertEqual((logo.body, logo.headers["content-type"]), (b"<svg></svg>", "image/svg+xml"))
        self.assertIn("sandbox", logo.headers["content-security-policy"])

    def test_root_path_redirects_to_the_dashboard(self) -> None:
        for path, place in (("/", "dashboard"), ("/dashboard/", "../dashboard")):
            answer = self.get(path)
            self.assertEqual((answer.status, answer.headers["location"]), (303, place))

    def test_admin_page_is_served_without_an_api_key_and_with_a_strict_content_security_policy(self) -> None:
        kinds = {"": "html", ".css": "css", ".js": "javascript"}
        for path in (PAGE_PATH, *(f"{PAGE_PATH}/{name}" for name in FILES)):
            media_type = f"text/{kinds[Path(path).suffix]}; charset=utf-8"
            answer = self.get(f"{path}?x=1")
            self.assertEqual((answer.status, answer.headers["content-type"]), (200, media_type))
            self.assertEqual(answer.headers["x-content-type-options"], "nosniff")
            policy = dict(one.split(" ", 1) for one in answer.headers["content-security-policy"].split("; "))
            self.assertEqual(policy["default-src"], "'none'")
            self.assertEqual({policy[one] for one in ("script-src", "style-src", "connect-src")}, {"'self'"})
            self.assertEqual(policy["frame-ancestors"], "'none'")

    def test_total_file_size_of_the_admin_page_stays_below_a_limit(self) -> None:
        bodies = {name: self.get(f"{PAGE_PATH}/{name}", **{"Accept-Encoding": "gzip"}).body for name in FILES}
        self.assertEqual({name: gzip.decompress(body) for name, body in bodies.items()}, FILES)
        sizes = {name: len(body) for name, body in bodies.items()}
        texts = [sizes.pop(f"texts/{one}.js") + sizes.pop(f"webmail/texts/{one}/access.js") for one in list_languages()]
        self.assertLess(sum(sizes.values()) + max(texts), SIZE_MAX)

    def test_admin_page_leaves_requests_for_other_paths_to_the_admin_api(self) -> None:
        self.assertEqual(self.get("/api/v1/accounts").status, 401)
        self.assertEqual(self.get(PAGE_PATH, "POST").status, 401)
        self.assertEqual(self.get("/dashboard/served.py").status, 401)
        self.assertEqual(self.call_ok("GET", "/accounts"), {"accounts": [], "next_after": None})

    def test_dashboard_has_no_external_resources_or_inline_code(self) -> None:
        page = self.text(".html")
        self.assertEqual(
            sorted(re.findall(r'(?:href|src|action)="(?!#)([^"]*)"', page)),
            [
                f"dashboard/{name}"
                for name in ("dashboard.css", "dashboard.js", "icon", "theme.css", "webmail/styles/base.css")
            ],
        )
        self.assertNotRegex(page, r"(?i)\s(on\w+|style)=|<style|<script>|javascript:")
        self.assertNotRegex(self.text(".css"), r"(?i)url\(|@import")
        script = self.text(".js")
        self.assertEqual(set(re.findall(r"\w+://[^\"'`\s]+", script)), set())
        self.assertNotRegex(
            script,
            r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\b|localStorage(?!.setItem\(.language)|cookie",
        )

    def test_admin_page_calls_only_operations_that_are_in_the_openapi_document(self) -> None:
        script = self.text(".js")
        paths = self.call_ok("GET", "/openapi.json")["paths"]
        calls = {name: (method, path) for name, method, path in CALL.findall(script)}
        # The other request is the sign-out.
        self.assertEqual(script.count("fetch("), 2)
        self.assertEqual(set(re.findall(r'\bcall\("(\w+)"', script)), set(calls))
        for method, path in calls.values():
            self.assertIn(method.lower(), paths[path])

    def test_modules_of_the_admin_page_are_all_served_and_have_no_broken_or_unused_imports(self) -> None:
        for path in FOLDER.glob("*.js"):
            self.assertIn(path.name, FILES)
            for one in list_imports(path):
                name = one.source.relative_to(FOLDER.resolve()).as_posix()
                source = OWN_FOLDER.parent / name if name.startswith("webmail/") else one.source
                self.assertEqual(set(one.names) - list_exports(source), set(), path.name)
                unused = [local for local in one.local_names if len(re.findall(rf"\b{local}\b", path.read_text())) < 2]
                self.assertEqual(unused, [], path.name)

    def test_admin_page_has_every_text_in_every_language_of_the_webmail(self) -> None:
        self.assertEqual(list_languages(), LANGUAGES)
        self.assertIn(f'content="{" ".join(LANGUAGES)}"', self.text(".html"))
        english = dict(read_texts(FOLDER / "texts/en.js"))
        for language in LANGUAGES:
            texts = read_texts(FOLDER / f"texts/{language}.js")
            self.assertEqual(sorted(key for key, _ in texts), sorted(english), language)
            faults = {key: fault for key, text in texts if (fault := find_fault(language, text, english[key]))}
            self.assertEqual(faults, {}, language)

    def test_admin_page_has_no_missing_or_unused_texts(self) -> None:
        english, script = {key for key, _ in read_texts(FOLDER / "texts/en.js")}, self.text(".js")
        beginnings = "|".join({key.partition(".")[0] for key in english if "." in key})
        asked = re.findall(r'\b(?:t|sentence)\("([\w.-]+)"', script) + re.findall(
            rf'"((?:{beginnings})\.[\w-]+)"', script
        )
        shared = {key for key, _ in read_texts(OWN_FOLDER / "texts/en/access.js")}
        self.assertEqual((set(asked) - english - shared, english & shared), (set(), set()))
        script += FILES["webmail/settings/access-entries.js"].decode()
        computed = tuple(re.findall(r"`([a-z]+\.[a-z-]*)\$\{", script))
        self.assertEqual(
            {key for key in english if f'"{key}"' not in script and not key.startswith(computed)}, {"direction"}
        )
