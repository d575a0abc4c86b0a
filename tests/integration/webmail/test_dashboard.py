"""Tests of the operators' dashboard in a real browser: its content, keyboard use, and absence of errors."""

import json
import re
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from sora.core.listening import TcpAddress
from tests.integration.serving import ANNA, HOST, PASSWORD, ServiceTests, in_thread
from tests.integration.webmail.browser import Browser, program

KEY = "a-key-of-operators"
TABLE = f"""
[servers.http_api]
addr = "{HOST}:0"
api_key = "{KEY}"

[servers.http_user_api]
addr = "{HOST}:0"
webmail = true
"""
FOCUS = (
    "(() => { const at = document.activeElement; return at.getAttribute('aria-label') ?? at.id ?? at.textContent; })()"
)


def send(port: int, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, str, Any]:
    """Send a request as a page of the same origin does, and return the status, the new cookie and the content."""
    fields = {"Sec-Fetch-Site": "same-origin", "Sora-Domain": "*", "Content-Type": "application/json"}
    connection = HTTPConnection(HOST, port, timeout=60)
    try:
        fields |= {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, path, None if body is None else json.dumps(body), fields)
        answer = connection.getresponse()
        return answer.status, answer.getheader("set-cookie", "").partition(";")[0], json.loads(answer.read() or "0")
    finally:
        connection.close()


class DashboardTests(ServiceTests):
    async def test_admin_page_needs_the_main_password_of_an_active_administrator(self) -> None:
        sora, running = await self.serve(TABLE)
        assert sora.roles.apis is not None
        bound = sora.roles.apis.listeners["http_api"].bound_address
        assert isinstance(bound, TcpAddress)
        await in_thread(self.try_sessions, bound.port, running.ports["http_user_api"])

    def try_sessions(self, port: int, webmail_port: int) -> None:
        def manage(method: str, path: str, body: Any = None) -> Any:
            status, _, content = send(port, method, f"/api/v1{path}", body, Authorization=f"Bearer {KEY}")
            self.assertLess(status, 300, content)
            return content

        def sign_in(password: str = PASSWORD, address: str = ANNA) -> str:
            return send(port, "POST", "/dashboard/session", {"address": address, "password": password})[1]

        def list_accounts(cookie: str, **headers: str) -> int:
            return send(port, "GET", "/api/v1/accounts", Cookie=cookie, **headers)[0]

        self.assertEqual(sign_in(), "")
        manage("PUT", f"/administrators/{ANNA}", {"everything": True})
        cookie = sign_in()
        self.assertEqual(list_accounts(cookie), 200)
        self.assertEqual(list_accounts(cookie, Sec_Fetch_Site="same-site"), 401)
        webmail_cookie = send(webmail_port, "POST", "/webmail/session", {"address": ANNA, "password": PASSWORD})[1]
        token = webmail_cookie.removeprefix("sora=")
        self.assertTrue(token)
        self.assertEqual([list_accounts(f"{name}={token}") for name in ("sora", "sora-admin")], [401, 401])
        self.assertEqual(list_accounts("", Authorization=f"Bearer {token}"), 401)
        manage("DELETE", f"/administrators/{ANNA}")
        self.assertEqual(list_accounts(cookie), 401)
        manage("PUT", f"/administrators/{ANNA}", {"domains": ["example.org"]})
        cookie = sign_in()
        self.assertEqual(list_accounts(cookie), 200)
        self.assertEqual(sign_in(manage("POST", f"/accounts/{ANNA}/credentials", {"name": "phone"})["password"]), "")
        self.assertEqual(sign_in(manage("POST", "/masters", {"name": "help"})["password"], f"{ANNA}*help"), "")
        manage("PATCH", f"/accounts/{ANNA}", {"status": "suspended"})
        self.assertEqual(list_accounts(cookie), 401)

    async def test_administrator_can_use_the_keyboard_to_suspend_an_account_on_the_admin_page(self) -> None:
        if program() is None:
            self.skipTest("there is no Chromium")
        sora, _ = await self.serve(TABLE)
        assert sora.roles.apis is not None
        bound = sora.roles.apis.listeners["http_api"].bound_address
        assert isinstance(bound, TcpAddress)
        await in_thread(self.browse, f"http://{HOST}:{bound.port}/dashboard")

    def browse(self, url: str) -> None:
        """Log in to the dashboard, check its content and suspend an account."""
        browser = Browser(Path(self.mktemp()).absolute())
        try:
            browser.set_screen(1_280, 900)
            browser.go(url)
            browser.wait("document.activeElement.id === 'address'")
            browser.run("document.getElementById('key').focus()")
            browser.write("wrong")
            browser.press("Enter")
            browser.wait("document.getElementById('key-message').textContent.includes('key')")
            browser.wait("document.activeElement.id === 'key'")
            browser.errors.clear()
            browser.write(KEY)
            browser.press("Enter")
            browser.wait("document.querySelectorAll('#health li').length > 2 && document.querySelector('#accounts tr')")
            self.assertIn(ANNA, browser.run("document.getElementById('accounts').textContent"))
            self.suspend(browser)
            self.make_list_twice(browser)
            self.save_outdated_list(browser)
            self.mistype_domain(browser)
            self.save_outdated_account(browser)
            browser.run("location.hash = '/health'")
            browser.wait("document.querySelectorAll('#charts svg[aria-label]').length === 6")
            browser.set_screen(360, 740, dark=True)
            self.assertLessEqual(browser.run("document.documentElement.scrollWidth"), 360)
            # The page learns from a refusal that nobody has signed in, that an address has no forward,
            # and that a domain is new.
            self.assertEqual(
                [error for error in browser.errors if not re.search("401|404.*/forwards/|409.*/accounts$", error)], []
            )
        finally:
            browser.close()

    def make_list_twice(self, browser: Browser) -> None:
        """Make a list, and decline to replace it with another one of the same address."""
        browser.run("window.confirm = (text) => void (window.question = text); location.hash = '/addresses'")
        browser.wait("document.getElementById('forward-form')?.parentNode.parentNode.checkVisibility()")
        saved = "document.getElementById('message').textContent.startsWith('Mail for')"
        for member, condition in ((ANNA, saved), ("zoe@example.net", "window.question")):
            browser.wait("!document.querySelector('#forward-form [aria-disabled]')")
            browser.run("document.querySelector('#forwards .head button').click()")
            browser.write("info@example.org")
            browser.press("Tab")
            browser.write(member)
            browser.run("document.getElementById('forward-form').requestSubmit()")
            browser.wait(condition)
        self.assertIn(f"goes to {ANNA} already", browser.run("window.question"))
        browser.press("Escape")

    def change_elsewhere(self, browser: Browser, method: str, path: str, body: Any = None) -> None:
        port = int(browser.run("location.port"))
        self.assertLess(send(port, method, f"/api/v1{path}", body, Authorization=f"Bearer {KEY}")[0], 300)

    def save_outdated_list(self, browser: Browser) -> None:
        """Save a list from which somebody else has removed the member."""
        self.change_elsewhere(browser, "PUT", "/forwards/info@example.org", {"targets": []})
        browser.run("document.querySelector('#forward-rows button').click()")
        browser.run("document.getElementById('forward-form').requestSubmit()")
        browser.wait("document.getElementById('forward-failure').textContent.includes('changed meanwhile')")
        self.assertEqual(browser.run("document.getElementById('forward-form').elements.targets.value"), "")
        browser.press("Escape")

    def save_outdated_account(self, browser: Browser) -> None:
        """Save an account whose address has passed to another one."""
        self.change_elsewhere(browser, "DELETE", "/accounts/eve@exmaple.org")
        self.change_elsewhere(browser, "POST", "/accounts", {"email": "eve@exmaple.org"})
        browser.run("document.querySelector('#accounts button').click()")
        browser.wait("document.getElementById('account').open")
        browser.run("document.getElementById('account-form').requestSubmit()")
        browser.wait("document.getElementById('account-message').textContent.includes('passed to another account')")
        browser.press("Escape")

    def mistype_domain(self, browser: Browser) -> None:
        """Create an account in a new domain: decline the question first, and then confirm it."""
        browser.run("location.hash = '/accounts'; document.getElementById('create').click()")
        browser.run("document.getElementById('email').value = 'eve@exmaple.org'")
        browser.run("document.getElementById('account-form').requestSubmit()")
        browser.wait("document.getElementById('account-message').textContent.includes('not a domain of this server')")
        self.assertIn("spelled right?", browser.run("window.question"))
        browser.wait("!document.querySelector('#account-form [aria-disabled]')")
        browser.run("window.confirm = () => true; document.getElementById('account-form').requestSubmit()")
        browser.wait("document.getElementById('message').textContent === 'Created: eve@exmaple.org.'")

    def suspend(self, browser: Browser) -> None:
        """Find an account and suspend it, using only the keyboard."""
        for _ in range(40):
            if browser.run(FOCUS) == f"Change: {ANNA}":
                break
            browser.press("Tab")
        else:
            self.fail("no key leads to the account")
        browser.press("Enter")
        browser.wait("document.getElementById('account').open")
        browser.run("document.getElementById('status').focus()")
        browser.press("ArrowDown")
        browser.press("Tab")
        browser.press("Enter")
        browser.wait("document.getElementById('message').textContent.startsWith('Changed')")
        self.assertIn("suspended", browser.run("document.getElementById('accounts').textContent"))
