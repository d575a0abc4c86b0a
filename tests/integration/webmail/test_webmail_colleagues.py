"""The address field of the webmail suggests colleagues."""

from sora.storage.interfaces.identities import IdentitySettings, make_address_id
from tests.integration.serving import PASSWORD_HASH
from tests.integration.webmail.webmail_user import TABLE, WebmailTests, WebmailUser
from tests.support.long import long_test

SUGGESTIONS = "[...document.querySelectorAll('#people-to li')].map((one) => one.innerText.replace(/\\s+/g, ' '))"


class ColleagueSuggestionTests(WebmailTests):
    tables = TABLE + "\n[address_suggestions]\nenabled = true\n"

    @long_test
    async def test_colleague_who_has_never_written_is_suggested_by_name_and_chosen_with_enter(self) -> None:
        for address in ("jm@example.org", "jm@example.net"):
            account = await self.store.accounts.create(address, PASSWORD_HASH, [])
            settings = IdentitySettings(name="Jörg Müller")
            await self.store.identities.set_identity(account, make_address_id(address), settings)

        def use(user: WebmailUser) -> None:
            user.sign_in()
            user.browser.press("c")
            user.wait("document.activeElement.id === 'write-to'")
            user.browser.write("muller")
            user.wait(f"{SUGGESTIONS}.length")
            self.assertEqual(user.browser.run(SUGGESTIONS), ["Jörg Müller jm@example.org"])
            user.browser.press("Enter")
            user.wait("document.querySelector('.addresses .chip')?.title === 'jm@example.org'")

        await self.visit(use)
