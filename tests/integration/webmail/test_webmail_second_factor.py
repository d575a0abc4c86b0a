"""A user adds and proves second factors in a real browser, which has a virtual passkey."""

import json

import pyotp
from twisted.internet import reactor
from twisted.internet.threads import blockingCallFromThread

from tests.integration.serving import ANNA, HOST, PASSWORD
from tests.integration.webmail.page_actions import TYPE
from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser
from tests.support.long import long_test

AUTHENTICATOR = {"protocol": "ctap2", "transport": "usb", "automaticPresenceSimulation": True}
ASKS_BEFORE_LEAVING = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"
CHANGED = "The password is changed."
NEW_PASSWORD = "lantern-and-kite-17"


def enter_password(user: WebmailUser) -> None:
    """Fill in the first form of the sign-in."""
    user.wait("document.querySelector('.sign-in [name=password]') && document.activeElement.name === 'address'")
    user.browser.write(ANNA)
    user.browser.press("Tab")
    user.browser.write(PASSWORD)
    user.browser.press("Enter")


def open_access(user: WebmailUser) -> None:
    """Go to the settings for passwords and second factors."""
    user.browser.run("location.hash = '#/settings/access'")
    user.wait_for_text("Add a second factor")


def enter_app_code(user: WebmailUser) -> None:
    """Add the authenticator app that the page offers."""
    user.wait("document.querySelector('.secret')")
    secret = user.browser.run("document.querySelector('.secret').innerText").replace(" ", "")
    user.click("Code from the app")
    user.browser.write(pyotp.TOTP(secret).now())
    user.browser.press("Enter")


def read_codes(user: WebmailUser) -> list[str]:
    """Return the recovery codes that the page shows."""
    user.wait("document.querySelector('.made pre')")
    return str(user.browser.run("document.querySelector('.made pre').innerText")).split()


def change_password(user: WebmailUser) -> None:
    """Fill in the form for a new password, and send it."""
    user.wait("document.querySelector('[name=current]')")
    for name, text in (("current", PASSWORD), ("wanted", NEW_PASSWORD), ("repeated", NEW_PASSWORD)):
        user.browser.run(TYPE % json.dumps([f"[name={name}]", text]))
    user.click("Change the password")


def drop_sign_in_errors(user: WebmailUser) -> None:
    """Forget the refused requests that the browser logs when a sign-in has ended."""
    user.browser.errors[:] = [error for error in user.browser.errors if "status of 401" not in error]


class WebmailSecondFactorTests(WebmailTests):
    @long_test
    async def test_webmail_user_can_add_a_passkey_as_second_factor_and_sign_in_with_it(self) -> None:
        def visit(user: WebmailUser) -> None:
            browser, url = user.browser, user.url.replace(HOST, "localhost")
            browser.ask("WebAuthn.enable")
            browser.ask("WebAuthn.addVirtualAuthenticator", options=AUTHENTICATOR)
            browser.go(url + "#/settings/access")
            user.wait("location.hostname === 'localhost'")
            enter_password(user)
            user.click("Add a second factor")
            user.wait("document.querySelector('.new-factor img')?.naturalWidth")
            enter_app_code(user)
            user.wait_for_text("create an app password for each of them")
            user.click("Add a second factor")
            user.click("Add a passkey")
            user.wait("document.querySelectorAll('[aria-labelledby=second-factor] li').length === 2")
            browser.run("localStorage.clear()")
            browser.ask("Page.reload")
            enter_password(user)
            user.click("Use a passkey")
            user.wait_for_text("Unused recovery codes: 10")

        await self.visit(visit)

    @long_test
    async def test_webmail_offers_app_passwords_after_mandatory_two_factor_setup(self) -> None:
        def visit(user: WebmailUser) -> None:
            factors, domain = self._sora.roles.storage.store.second_factors, ANNA.partition("@")[2]
            blockingCallFromThread(reactor, factors.set_required, domain, is_required=True)
            enter_password(user)
            user.wait_for_text("requires a second factor")
            enter_app_code(user)
            read_codes(user)
            self.assertTrue(user.browser.run(ASKS_BEFORE_LEAVING))
            user.click("I have saved the codes")
            user.wait_for_text("Create a password")
            user.wait(f"!({ASKS_BEFORE_LEAVING})")

        await self.visit(visit)

    @long_test
    async def test_recovery_codes_stay_and_leaving_asks_until_the_user_has_saved_them(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            open_access(user)
            user.click("Add a second factor")
            enter_app_code(user)
            codes = read_codes(user)
            user.click("Filters")
            user.wait("!document.querySelector('.made')")
            self.assertTrue(user.browser.run(ASKS_BEFORE_LEAVING))
            open_access(user)
            self.assertEqual((len(codes), read_codes(user)), (10, codes))
            user.click("I have saved the codes")
            user.wait("!document.querySelector('.made')")
            self.assertFalse(user.browser.run(ASKS_BEFORE_LEAVING))

        await self.visit(visit)

    @long_test
    async def test_signing_out_asks_while_recovery_codes_are_not_saved(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            open_access(user)
            user.click("Add a second factor")
            enter_app_code(user)
            codes = read_codes(user)
            for label, answer in (("Sign out on all devices", "Cancel"), ("Sign out", "Sign out anyway")):
                self.assertEqual(read_codes(user), codes)
                user.click(ANNA)
                user.click(label)
                user.wait_for_text("Have you saved your new recovery codes?")
                user.click(answer)
            user.wait("document.querySelector('.sign-in [name=password]')")
            drop_sign_in_errors(user)

        await self.visit(visit)

    @long_test
    async def test_codes_are_shown_after_a_lost_answer_and_the_question_for_one_confirms_a_new_password(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            open_access(user)
            user.click("Add a second factor")
            user.wait("document.querySelector('.secret')")
            user.hold_answer('"code"')
            enter_app_code(user)
            user.wait_until_held()
            user.release_answer(is_lost=True)
            codes = read_codes(user)
            user.click("I have saved the codes")
            change_password(user)
            user.wait("document.activeElement.matches('.sign-in [name=code]')")
            self.assertIn(CHANGED, user.browser.run("document.querySelector('.sign-in').innerText"))
            user.browser.write(codes[0])
            user.browser.press("Enter")
            user.wait("!document.querySelector('.sign-in')")
            drop_sign_in_errors(user)

        await self.visit(visit)

    @long_test
    async def test_changed_password_is_confirmed_although_the_answer_is_lost(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            open_access(user)
            user.hold_answer("Password/change")
            change_password(user)
            user.wait_until_held()
            user.release_answer(is_lost=True)
            user.wait(f"!document.querySelector('.sign-in') && document.body.innerText.includes('{CHANGED}')")
            self.assertIsNone(user.browser.run("document.querySelector('.complaint')?.innerText"))
            drop_sign_in_errors(user)

        await self.visit(visit)

    @long_test
    async def test_password_is_not_called_changed_if_the_request_is_lost(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            open_access(user)
            user.hold_request("Password/change")
            change_password(user)
            user.wait_until_held()
            user.release_answer(is_lost=True)
            user.wait("document.querySelector('[aria-labelledby=change-password] .complaint')")
            self.assertNotIn(CHANGED, user.browser.run("document.body.innerText"))

        await self.visit(visit)
