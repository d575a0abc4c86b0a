"""Tests of the admin page in a real browser: the daily tasks, mistakes, keyboard use, and who may sign in."""

import imaplib
from typing import Any

from sora.core.network.listening import TcpAddress
from tests.integration.serving import ANNA, HOST, PASSWORD, ServiceTests, in_thread, message
from tests.integration.webmail.admin_page_user import KEY, TABLE, AdminPageTests, AdminPageUser, open_imap, send
from tests.support.long import long_test

WEBMAIL = f"""
[servers.http_user_api]
addr = "{HOST}:0"
webmail = true
"""
BEN, EVE, SALES, BOSS, ZOE = *(f"{name}@example.org" for name in ("ben", "eve", "sales", "boss")), "zoe@example.com"
GONE = "gone@example.org"
RULE = b'require "fileinto";\nif header :contains "subject" "Invoice" {\n  fileinto "Archive";\n}\n'


class SessionTests(ServiceTests):
    async def test_admin_page_needs_the_main_password_of_an_active_administrator(self) -> None:
        sora, running = await self.serve(TABLE, WEBMAIL)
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


class DailyTaskTests(AdminPageTests):
    @long_test
    async def test_administrator_of_a_domain_does_the_daily_tasks_on_the_page_alone(self) -> None:
        def work(user: AdminPageUser) -> None:
            for email in (BEN, BOSS, ZOE):
                user.manage("POST", "/accounts", {"email": email})
            user.manage("PUT", f"/forwards/{SALES}", {"targets": [BEN]})
            user.manage("PUT", f"/administrators/{ANNA}", {"domains": ["example.org"]})
            user.manage("PUT", f"/administrators/{BOSS}", {"everything": True})
            user.sign_in(ANNA)
            self.assertNotIn(ZOE, user.read("#accounts"))
            self.assertNotIn("Health", user.read("nav"))
            user.click(f"Change: {BOSS}")
            user.see("rights that you do not have", "#message")
            self.let_join(user)
            self.change_account(user)
            self.trace_and_restore(user)
            self.let_leave(user)

        await self.visit(work)

    def let_join(self, user: AdminPageUser) -> None:
        user.click("New account")
        user.fill(name="Eve Novak", email="eve", colleague="ben")
        user.click("Continue")
        user.see(SALES, "#step")
        user.click("Continue")
        user.see(f"it also gets the mail for {SALES}")
        user.click("Create the account")
        open_imap(user, EVE, user.read(".secret code")).logout()
        self.assertEqual(user.manage("GET", f"/forwards/{SALES}")["targets"], [BEN, EVE])
        user.click("Open the account")

    def change_account(self, user: AdminPageUser) -> None:
        user.fill(password="a new secret", aliases="e.novak", targets="eve@example.net", reader=BEN)
        user.choose("#shared-folder", "Archive")
        user.choose("#limit", "own")
        user.tick("#away")
        user.fill(quota="0.02", away_text="Back in May.")
        user.choose("#last-day", "2099-04-30")
        user.click("Save")
        user.see("Saved.", "#account-message")
        user.see("of 20 MB used")
        profile = user.manage("GET", f"/profiles/{EVE}")
        self.assertEqual(profile["account"]["aliases"], ["e.novak@example.org"])
        self.assertEqual([(one["mailbox"], one["identifier"]) for one in profile["shares"]], [("Archive", BEN)])
        self.assertEqual((profile["vacation"]["enabled"], profile["vacation"]["text"]), (True, "Back in May."))
        self.assertEqual(user.browser.run("document.getElementById('last-day').value"), "2099-04-30")

    def trace_and_restore(self, user: AdminPageUser) -> None:
        user.manage("PUT", f"/accounts/{EVE}/scripts/main?activate=true", RULE)
        for subject in ("Lunch", "Invoice"):
            user.server.deliver(message(subject), EVE)
        with open_imap(user, EVE, "a new secret") as client:
            client.select("INBOX")
            client.store("1", "+FLAGS", "\\Deleted")
            client.expunge()
        user.click("Trace mail")
        user.search_until("A rule filed it in Archive.")
        for words in (f"{EVE} deleted it permanently", "Recipients outside your domain: 1", "It waits to be sent."):
            user.see(words, "#stories")
        self.assertNotIn("Lunch", user.read("main"))
        user.fill(recipient="nobody+club@example.org")
        user.click("Search")
        user.see("nobody@example.org", "#no-trace")
        user.manage("POST", "/accounts", {"email": "former@example.org"})
        user.manage("DELETE", "/accounts/former@example.org")
        user.manage("PUT", f"/accounts/{EVE}/aliases/former@example.org")
        user.fill(recipient="former@example.org")
        user.click("Search")
        user.see("A rule filed it in Archive.", "#stories")
        self.assertEqual(user.read("#message"), "")
        user.fill(recipient="eve")
        user.click("Search")
        user.see("“eve” is not a whole address.", "#message")
        self.assertNotIn("Nothing found", user.read("main"))
        user.fill(recipient="Eve Novak <eve+club@example.org>")
        user.click("Search")
        user.click("Show the rule (“main”, line 3)")
        user.see('if header :contains "subject" "Invoice"')
        user.click("Open the account to restore it", "Show deleted mail")
        user.see("Lunch", "#deleted")
        user.click("Select all", "Restore")
        user.see("1 message is restored.")
        user.click("Sign out everywhere")
        user.see("Signed out.")

    def let_leave(self, user: AdminPageUser) -> None:
        user.manage("POST", "/accounts", {"email": GONE})
        user.manage("PUT", f"/forwards/{GONE}", {"targets": [EVE]})
        user.browser.run("location.reload()")
        user.see(GONE, "main")
        user.click("This person leaves")
        user.fill(successor="nobody")
        user.click("Continue")
        user.see("is not another account", "#step-message")
        user.fill(successor="anna")
        user.tick("#leave-replies")
        user.fill(leave_reply="Please write to Anna.")
        user.click("Continue")
        user.click("Continue")
        user.see("Senders get the automatic reply", "#step")
        user.see("App passwords are revoked for good", "#step")
        user.click("Back")
        user.tick("#passes-lists")
        user.tick("#opens-folders")
        user.click("Continue")
        for words in (f"New mail goes to {ANNA}", "The forward to eve@example.net ends", f"stay open to {BEN}"):
            user.see(words, "#step")
        user.click("Do this now")
        user.see("Has left", "#accounts")
        self.assertEqual(user.manage("GET", f"/profiles/{EVE}")["vacation"]["text"], "Please write to Anna.")
        self.assertRaises(imaplib.IMAP4.error, open_imap, user, EVE, "a new secret")
        self.assertEqual(user.manage("GET", f"/forwards/{SALES}")["targets"], [BEN, ANNA])
        user.server.deliver(message("Question"), EVE)
        self.assertEqual(len(user.server.inbox()), 1)
        with open_imap(user, ANNA, PASSWORD) as client:
            self.assertIn("/eve/Archive", str(client.list()))


class MistakeTests(AdminPageTests):
    @long_test
    async def test_page_with_an_api_key_saves_nothing_that_is_refused_outdated_or_mistyped(self) -> None:
        def work(user: AdminPageUser) -> None:
            user.open_page()
            user.fill(key="wrong")
            user.browser.press("Enter")
            user.see("the key is unknown", "#key-message")
            user.browser.wait("document.activeElement.id === 'key'")
            user.browser.write(KEY)
            user.browser.press("Enter")
            user.see(ANNA, "#accounts")
            self.save_refused_account(user)
            self.suspend_by_keyboard(user)
            self.mistype_domain(user)
            self.save_outdated_account(user)
            self.save_lists(user)
            self.lock_customer(user)
            self.read_records(user)
            self.page_and_search(user)
            self.turn_off_shortcut(user)
            self.change_language(user)

        await self.visit(work)

    def save_refused_account(self, user: AdminPageUser) -> None:
        user.manage("POST", "/accounts", {"email": BEN})
        user.click(f"Change: {ANNA}")
        user.fill(password="short")
        self.assertFalse(user.browser.run("document.getElementById('account-form').checkValidity()"))
        user.fill(password="a new secret", aliases=BEN)
        user.click("Save")
        user.see(f"Nothing was changed: {BEN} is taken", "#account-message")
        open_imap(user, ANNA, PASSWORD).logout()
        user.browser.run("history.back()")
        user.browser.wait("document.getElementById('agree')")
        user.click("Cancel")
        self.assertEqual(user.browser.run("location.hash"), f"#/accounts/{ANNA}")
        user.click("Cancel", "Discard")

    def suspend_by_keyboard(self, user: AdminPageUser) -> None:
        browser = user.browser
        browser.wait(f"document.activeElement.ariaLabel === 'Change: {ANNA}'")
        browser.press("Enter")
        browser.wait("document.activeElement.id === 'account-title'")
        for key in (*["Tab"] * 5, "ArrowDown", "Tab", "Enter"):
            browser.press(key)
        user.see("Saved.", "#account-message")
        browser.press("Escape")
        user.see("Suspended", "#accounts")

    def mistype_domain(self, user: AdminPageUser) -> None:
        user.click("New account")
        user.fill(email="eve@exmaple.org")
        user.browser.press("Escape")
        user.see("Discard your changes?")
        user.click("Cancel")
        user.click("Continue", "Continue", "Create the account")
        user.see("Is exmaple.org your domain, and spelled right?")
        user.click("Cancel")
        user.see("not a domain of this server", "#step-message")
        user.click("Create the account", "Add the domain", "Open the account")

    def save_outdated_account(self, user: AdminPageUser) -> None:
        user.fill(password="a new secret")
        user.manage("DELETE", "/accounts/eve@exmaple.org")
        user.manage("POST", "/accounts", {"email": "eve@exmaple.org"})
        user.click("Delete the account", "Delete")
        user.see("passed to another account", "#account-message")
        user.click("Save")
        user.see("changed this meanwhile", "#account-message")
        user.click("This person leaves")
        user.tick("[value=refuse]")
        user.click("Continue", "Continue", "Do this now")
        user.see("eve@exmaple.org has left.", "#message")

    def save_lists(self, user: AdminPageUser) -> None:
        """Decline to replace a list with another one, and save a list whose member somebody else has removed."""
        user.click("Forwards and lists", "New forward or list")
        for mistyped in ("Anna Ben", f"ben {ANNA}"):
            user.fill(forward_address=SALES, forward_targets=mistyped)
            user.click("Save")
            user.see(f"invalid target '{mistyped}", "#forward-failure")
        user.browser.run("history.back()")
        user.browser.wait("document.getElementById('agree')")
        user.click("Discard")
        user.see("Accounts", "h1")
        user.click("Forwards and lists")
        for member, words in (
            (f"Berg, Anna <{ANNA}>; anna", "is saved."),
            ("zoe@example.net", f"goes to {ANNA} already"),
        ):
            user.click("New forward or list")
            user.fill(forward_address=SALES, forward_targets=member)
            user.click("Save")
            user.see(words)
        user.click("Cancel", "Cancel", "Discard")
        user.manage("PUT", f"/forwards/{SALES}", {"targets": []})
        user.click(f"Change: {SALES}", "Save")
        user.see("changed this meanwhile", "#forward-failure")
        self.assertEqual(user.browser.run("document.getElementById('forward-targets').value"), "")
        user.click("Cancel")

    def save_terms(self, user: AdminPageUser, consequence: str) -> None:
        user.click("Save")
        user.see(consequence)
        user.browser.run("document.getElementById('agree').click()")
        user.see("Done")

    def lock_customer(self, user: AdminPageUser) -> None:
        user.click("Domains")
        user.fill(wanted_domain="customer.example")
        user.click("DNS and rules")
        user.see("Organisation of customer.example")
        self.save_terms(user, "cannot send")
        self.assertEqual(user.manage("GET", "/organisations/customer.example")["state"], "prepared")
        user.choose("#terms-state", "locked")
        user.fill(**{"max-accounts": "5"})
        self.save_terms(user, "Nobody can sign in")
        saved = user.manage("GET", "/organisations/customer.example")
        self.assertEqual((saved["state"], saved["max_accounts"], saved["max_recipients"]), ("locked", 5, None))

    def read_records(self, user: AdminPageUser) -> None:
        user.manage("POST", "/accounts", {"email": "gone@purged.example"})
        user.manage("DELETE", "/accounts/gone@purged.example?purge=true")
        user.manage("POST", "/api-keys", {"name": "billing", "read_only": True})
        user.click("Audit log")
        user.search_until("(name=billing read_only=true)")
        user.see("deleted gone@purged.example for good.")
        user.see(f"turned off forwarding for {SALES}.")
        trail = user.read("#audit")
        self.assertIn(f"The configured API key suspended {ANNA}.", trail)
        self.assertRegex(trail, f"Refused: this did not happen\\s+The configured API key set the password of {ANNA}")
        self.assertNotIn("/api/", trail)
        user.browser.run("location.hash = '/health'")
        user.see("Nothing is waiting.")
        user.browser.wait("document.querySelectorAll('#health li').length > 2")
        user.browser.wait("document.querySelectorAll('#charts svg[aria-label]').length === 6")
        user.browser.set_screen(360, 740, dark=True)
        self.assertLessEqual(user.browser.run("document.documentElement.scrollWidth"), 360)

    def page_and_search(self, user: AdminPageUser) -> None:
        for number in range(50):
            user.manage("POST", "/accounts", {"email": f"user{number:02}@example.org"})
        user.manage("PATCH", "/profiles/user49@example.org", {"name": "Özlem Yilmaz"})
        user.click("Sections", "Accounts")
        user.fill(wanted="example.org")
        user.see("user00", "#accounts")
        self.assertNotIn("user49", user.read("#accounts"))
        user.click("Show more")
        user.see("Özlem Yilmaz", "#accounts")
        user.fill(wanted="özl")
        user.browser.wait("document.querySelectorAll('#accounts tr').length === 1")

    def turn_off_shortcut(self, user: AdminPageUser) -> None:
        event = "new KeyboardEvent('keydown', {key: '/', bubbles: true, cancelable: true})"
        is_handled = f"!document.body.dispatchEvent({event})"
        self.assertTrue(user.browser.run(is_handled))
        user.click("Language and display")
        user.see("Use keyboard shortcuts")
        user.browser.run("document.querySelector('dialog .choice').click()")
        user.browser.press("Escape")
        user.browser.wait("!document.querySelector('dialog')")
        self.assertFalse(user.browser.run(is_handled))

    def change_language(self, user: AdminPageUser) -> None:
        user.click("Language and display")
        user.choose("#language", "de")
        user.see("Konten", "h1")
        user.browser.wait("localStorage.getItem('language') === 'de'")
        user.browser.ask("Page.reload")
        user.see("user00", "#accounts")
        user.see("Neues Konto")


class TeamPageTests(AdminPageTests):
    @long_test
    async def test_administrator_makes_a_group_and_a_team_and_lets_an_assistant_send(self) -> None:
        def visit(user: AdminPageUser) -> None:
            for address in (BEN, EVE, SALES):
                user.manage("POST", "/profiles", {"email": address})
            user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
            user.sign_in(ANNA)
            user.click("Teams and groups", "New group")
            user.fill(group_name="desk@example.org", members="eve")
            user.click("Save")
            user.see(EVE, "#group-rows")
            user.click("New team mailbox")
            user.fill(team_address=SALES, team_name="Sales", members="ben, $desk")
            user.click("Save", "Turn into a team", f"Change: {SALES}")
            self.assertEqual(user.manage("GET", f"/teams/{SALES}")["people"], [BEN, EVE])
            user.click(f"Remove: {BEN}")
            user.fill(senders="anna")
            user.click("Save")
            user.see("Saved", "#account-message")
            team = user.manage("GET", f"/teams/{SALES}")
            self.assertEqual((team["members"], team["people"]), (["$desk@example.org"], [ANNA, EVE]))
            user.see("Team mailbox", "dialog .tag")

        await self.visit(visit)

    @long_test
    async def test_double_click_removes_one_member_of_a_team(self) -> None:
        def visit(user: AdminPageUser) -> None:
            for address in (BEN, EVE):
                user.manage("POST", "/profiles", {"email": address})
            user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
            user.sign_in(ANNA)
            user.click("Teams and groups", "New team mailbox")
            user.fill(team_address=SALES, members="ben, eve, anna")
            user.click("Save", f"Change: {SALES}")
            user.double_click(f"Remove: {BEN}")
            user.click("Save")
            user.see("Saved", "#account-message")
            self.assertEqual(user.manage("GET", f"/teams/{SALES}")["people"], [ANNA, EVE])

        await self.visit(visit)
