"""A user adds and proves second factors in a real browser, which has a virtual passkey."""

import pyotp
from twisted.internet import reactor
from twisted.internet.threads import blockingCallFromThread

from tests.integration.serving import ANNA, HOST, PASSWORD
from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser
from tests.support.long import long_test

AUTHENTICATOR = {"protocol": "ctap2", "transport": "usb", "automaticPresenceSimulation": True}


def enter_password(user: WebmailUser) -> None:
    """Fill in the first form of the sign-in."""
    user.wait("document.querySelector('.sign-in [name=password]') && document.activeElement.name === 'address'")
    user.browser.write(ANNA)
    user.browser.press("Tab")
    user.browser.write(PASSWORD)
    user.browser.press("Enter")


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
            secret = browser.run("document.querySelector('.new-factor .secret').innerText").replace(" ", "")
            user.click("Code from the app")
            browser.write(pyotp.TOTP(secret).now())
            browser.press("Enter")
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
            secret = user.browser.run("document.querySelector('.secret').innerText").replace(" ", "")
            user.click("Code from the app")
            user.browser.write(pyotp.TOTP(secret).now())
            user.browser.press("Enter")
            user.click("I have saved the codes")
            user.wait_for_text("Create a password")

        await self.visit(visit)
