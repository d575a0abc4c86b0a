"""Tests of the dashboard: its response headers, and that it calls only documented API operations."""

import re

from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure

from sora.auth.networks import LOOPBACK
from sora.servers.dashboard.people import AdminPagePeople
from sora.servers.dashboard.responder import FILES_BY_PATH, PAGE_PATH, DashboardResponder
from sora.servers.http.appearance import PageAppearance, PagePicture
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.server import ApiFactory
from tests.unit.servers.admin_api.api_case import ApiTestCase, HttpResponse, parse_responses

SIZE_MAX = 150_000
CALL = re.compile(r'(?m)^  (\w+): \["([A-Z]+)", "(/[^"]+)"\],$')


class DashboardTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        people = AdminPagePeople(self.store.administrators, lambda _: self.fail("nobody signs in"))
        limits = HttpConnectionLimits(LOOPBACK, 50)
        self.appearance = PageAppearance("Mail <&> Co", "#0b7a5c", PagePicture(".svg", b"<svg></svg>"))
        responder = DashboardResponder(self.calls, people, self.appearance)
        self.factory = ApiFactory(responder, reactor=self.clock, connection_limits=limits)

    def get(self, path: str, method: str = "GET") -> HttpResponse:
        """Return the response to a request without a key."""
        protocol, transport = self.connect()
        protocol.dataReceived(self.request(method, path, key=None))
        [answer] = parse_responses(bytes(transport.value()))
        protocol.connectionLost(Failure(ConnectionDone()))  # type: ignore[no-untyped-call]
        return answer

    def text(self, ending: str) -> str:
        """Return the page's own files of one kind; requests.js is the webmail's."""
        paths = [path for path, (name, _) in FILES_BY_PATH.items() if name.endswith(ending) and name != "requests.js"]
        return "".join(self.get(path).body.decode() for path in paths)

    def test_admin_page_shows_the_configured_branding(self) -> None:
        theme = self.get("/dashboard/theme.css").body
        self.assertEqual(theme, self.appearance.make_theme())
        used = set(re.findall(r"var\((--[\w-]+)", self.text(".css")))
        self.assertEqual({name for name in used if f"{name}:" not in theme.decode()}, {"--second", "--good"})
        self.assertIn("<span>Mail &lt;&amp;&gt; Co</span>", self.text(".html"))
        logo = self.get("/dashboard/logo")
        self.assertEqual((logo.body, logo.headers["content-type"]), (b"<svg></svg>", "image/svg+xml"))
        self.assertIn("sandbox", logo.headers["content-security-policy"])

    def test_root_path_redirects_to_the_dashboard(self) -> None:
        for path, place in (("/", "dashboard"), ("/dashboard/", "../dashboard")):
            answer = self.get(path)
            self.assertEqual((answer.status, answer.headers["location"]), (303, place))

    def test_admin_page_is_served_without_an_api_key_and_with_a_strict_content_security_policy(self) -> None:
        for path, (_, media_type) in FILES_BY_PATH.items():
            answer = self.get(f"{path}?x=1")
            self.assertEqual((answer.status, answer.headers["content-type"]), (200, media_type.decode()))
            self.assertEqual(answer.headers["x-content-type-options"], "nosniff")
            policy = dict(one.split(" ", 1) for one in answer.headers["content-security-policy"].split("; "))
            self.assertEqual(policy["default-src"], "'none'")
            self.assertEqual({policy[one] for one in ("script-src", "style-src", "connect-src")}, {"'self'"})
            self.assertEqual(policy["frame-ancestors"], "'none'")

    def test_total_file_size_of_the_admin_page_stays_below_a_limit(self) -> None:
        self.assertLess(sum(len(self.get(path).body) for path in FILES_BY_PATH), SIZE_MAX)

    def test_admin_page_leaves_requests_for_other_paths_to_the_admin_api(self) -> None:
        self.assertEqual(self.get("/api/v1/accounts").status, 401)
        self.assertEqual(self.get(PAGE_PATH, "POST").status, 401)
        self.assertEqual(self.get("/dashboard/served.py").status, 401)
        self.assertEqual(self.call_ok("GET", "/accounts"), {"accounts": [], "next_after": None})

    def test_dashboard_has_no_external_resources_or_inline_code(self) -> None:
        page = self.text(".html")
        self.assertEqual(
            sorted(re.findall(r'(?:href|src|action)="(?!#)([^"]*)"', page)),
            [f"dashboard/{name}" for name in ("dashboard.css", "dashboard.js", "icon", "logo", "theme.css")],
        )
        self.assertNotRegex(page, r"(?i)\s(on\w+|style)=|<style|<script>|javascript:")
        self.assertNotRegex(self.text(".css"), r"(?i)url\(|@import")
        script = self.text(".js")
        # The SVG namespace is an identifier and is never fetched.
        self.assertEqual(set(re.findall(r"\w+://[^\"'`\s]+", script)), {"http://www.w3.org/2000/svg"})
        self.assertNotRegex(
            script, r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\b|localStorage|cookie"
        )

    def test_admin_page_calls_only_operations_that_are_in_the_openapi_document(self) -> None:
        script = self.text(".js")
        paths = self.call_ok("GET", "/openapi.json")["paths"]
        calls = {name: (method, path) for name, method, path in CALL.findall(script)}
        # The other request is the sign-out.
        self.assertEqual(script.count("fetch("), 2)
        self.assertEqual(set(re.findall(r'\bcall\("(\w+)"', script)) | {"retry", "drop"}, set(calls))
        for method, path in calls.values():
            self.assertIn(method.lower(), paths[path])

    def test_javascript_of_the_admin_page_refers_only_to_element_ids_that_exist(self) -> None:
        there = set(re.findall(r'\bid="([\w-]+)"', self.text(".html")))
        there |= set(re.findall(r'\bid: "([\w-]+)"', self.text(".js")))
        wanted = set(re.findall(r'\b(?:find|write|fillTable)\(\s*"([\w-]+)"', self.text(".js")))
        self.assertGreater(len(wanted), 15)
        self.assertEqual(wanted - there, set())
