"""The admin page in a browser: the server's refusals come in the page's language, and lose no detail."""

from tests.integration.serving import ANNA
from tests.integration.webmail.admin_page_user import AdminPageTests, AdminPageUser
from tests.support.long import long_test

INFO, SALES = "info@example.org", "sales@example.org"


def save_forward(user: AdminPageUser, address: str, target: str) -> None:
    user.fill(forward_address=address, forward_targets=target)
    user.browser.run("document.querySelector('#forward-form').requestSubmit()")


def open_forward(user: AdminPageUser, label: str) -> None:
    user.browser.run("location.hash = '/addresses'")
    user.click(label)


@long_test
class RefusalTests(AdminPageTests):
    async def test_german_page_translates_refusals_and_quotes_those_without_a_cause(self) -> None:
        def use(user: AdminPageUser) -> None:
            user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
            user.manage("PUT", f"/forwards/{SALES}", {"targets": [ANNA]})
            user.manage("PATCH", "/organisations/example.org", {"max_accounts": 1})
            user.open_page()
            user.browser.run("localStorage.setItem('language', 'de')")
            user.open_page()
            user.fill(address=ANNA, own_password="not the password")
            user.browser.press("Enter")
            user.see("Nicht angemeldet: Die Adresse oder das Passwort ist falsch.")
            user.sign_in(ANNA)
            open_forward(user, "Neue Weiterleitung oder Liste")
            for address, target, words in (
                (INFO, "a@b..example", "Nichts wurde geändert: „a@b..example“ ist keine gültige Adresse"),
                (INFO, "nobody@example.org", "Kein Konto hat die Adresse nobody@example.org."),
                (ANNA, SALES, f"{SALES} führt zurück zu {ANNA}."),
                (INFO, ANNA, "Eine Obergrenze ist erreicht (the organisation of example.org may have at most 1 "),
                ("a", ANNA, "Eine Angabe ist ungültig (email: must have 3 to "),
            ):
                save_forward(user, address, target)
                user.see(words, "#forward-failure")
            save_forward(user, "info@new.example", ANNA)
            user.see("Ist new.example Ihre Domain")
            user.click("Abbrechen")
            user.see("new.example ist keine Domain dieses Servers.", "#forward-failure")

        await self.visit(use)

    async def test_english_page_shows_the_words_of_the_server(self) -> None:
        def use(user: AdminPageUser) -> None:
            user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
            user.sign_in(ANNA)
            open_forward(user, "New forward or list")
            save_forward(user, INFO, "a@b..example")
            user.see("Nothing was changed: targets: the domain is malformed", "#forward-failure")

        await self.visit(use)
