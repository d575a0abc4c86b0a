"""Forms change only what their user has changed, complaints stay, and a domain has two spellings."""

import json
from typing import Any

from tests.integration.serving import ANNA
from tests.integration.webmail.folder_case import FolderTests
from tests.integration.webmail.page_actions import CHOOSE_FILE, SAVE, begin_message
from tests.integration.webmail.sample_mail import make_message
from tests.integration.webmail.webmail_user import WebmailUser, write_import
from tests.support.long import long_test

NAMES = [
    # the display name, the first and the last name, the change, and the new display name
    ("Gus (plumber)", "Gus", "Smith", {"surname": "Smyth"}, "Gus (plumber)"),
    ("Gus (plumber)", "Gus", "Smith", {"given": "August"}, "August (plumber)"),
    ("山田太郎", "太郎", "山田", {"given": "次郎"}, "山田次郎"),
    ("Jansen, Jan", "Jan", "Jansen", {"given": "Piet"}, "Jansen, Piet"),
    ("Lee, Kim", "Kim", "Lee", {"given": "Lee", "surname": "Kim"}, "Kim, Lee"),
    ("Lee, Kim", "Kim", "Lee", {"given": ""}, "Lee"),
    ("Eva Berg", "Eva", "Berg", {"surname": "Stein"}, None),
]
DOMAINS = ["müller.example", "bücher-öl.example", "日本語.example", "пример.рф", "ü.example"]
COMPLAINT = "document.querySelector('.composer .complaint')"


def call(user: WebmailUser, module: str, function: str, *arguments: object) -> Any:
    return user.browser.run(f"{write_import(module)}.then((it) => it.{function}(...{json.dumps(arguments)}))")


@long_test
class EditTests(FolderTests):
    async def test_display_name_keeps_its_order_and_what_it_says_beside_the_changed_part(self) -> None:
        def visit(user: WebmailUser) -> None:
            for full, given, surname, change, expected in NAMES:
                parts = {"surname": surname, "given": given}
                name = {"full": full, "components": [{"kind": kind, "value": value} for kind, value in parts.items()]}
                changed = call(user, "contacts/edits.js", "changeNameParts", name, change)
                self.assertEqual(changed.get("full"), expected)
                values = [one["value"] for one in changed["components"]]
                self.assertEqual(values, list(filter(None, (parts | change).values())))

        await self.visit(visit)

    async def test_import_and_its_undo_keep_the_changes_of_another_tab(self) -> None:
        def list_numbers(user: WebmailUser) -> list[str]:
            [card] = user.call("ContactCard/get")["list"]
            return sorted(phone["number"] for phone in card["phones"].values())

        def visit(user: WebmailUser) -> None:
            user.sign_in()
            eva = {"name": {"full": "Eva Berg"}, "emails": {"k1": {"address": "eva@example.net"}}}
            eva |= {"phones": {"k1": {"number": "111"}}, "addressBookIds": {"B0": True}}
            id = user.call("ContactCard/set", create={"new": eva})["created"]["new"]["id"]
            user.browser.run("location.hash = '/contacts/'")
            user.wait_for_text("Eva Berg")
            user.browser.run(CHOOSE_FILE % json.dumps(["a.csv", "Name,Email,Phone\nEva Berg,eva@example.net,333\n"]))
            user.wait("document.querySelector('dialog[open] form')")
            user.call("ContactCard/set", update={id: {"phones/k2": {"number": "222"}, "phones/k1": None}})
            user.browser.run("document.querySelector('dialog[open] .primary').click()")
            user.wait_for_text("Undo the import")
            self.assertEqual(list_numbers(user), ["222", "333"])
            user.call("ContactCard/set", update={id: {"phones/later": {"number": "444"}}})
            user.click("Undo the import")
            self.wait_until(lambda: list_numbers(user) == ["222", "444"], "the import was not undone")

        await self.visit(visit)

    async def test_refusal_to_send_outlasts_saving_and_typing_and_ends_with_its_cause(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, "bob.example.net")
            user.click("Send")
            user.wait(COMPLAINT)
            self.type_into(user, "#write-subject", "Another")
            user.browser.run(SAVE)
            self.assertIn("is not an email address", user.browser.run(f"{COMPLAINT}.innerText"))
            user.click("Remove bob.example.net")
            user.browser.run("document.querySelector('#write-to').focus()")
            user.browser.write("bob@example.net,")
            user.wait(f"!{COMPLAINT}")

        await self.create_team()
        await self.visit(visit)

    async def test_refusal_of_the_server_comes_in_the_language_of_the_page(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            call(user, "texts/texts.js", "loadTexts", "de")
            create = '{ name: "Archive", parentId: null }'
            creating = f"{write_import('mail/mailboxes.js')}.then((it) => it.createMailbox({create}))"
            text = user.browser.run(
                f"{write_import('mail/changes.js')}.then((it) => {creating}.catch(it.describeFailure))"
            )
            self.assertEqual(text, "Dieser Name ist schon vergeben oder nicht erlaubt.")

        await self.visit(visit)

    async def test_restore_succeeds_although_another_tab_has_restored_one_of_the_messages(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.append("INBOX", *map(make_message, "ABC"))
            user.sign_in()
            user.call("Email/set", destroy=user.call("Email/query")["ids"])
            user.browser.run("location.hash = '/settings/deleted'")
            user.click("Select all")
            user.wait_for_text("Selected: 3")
            user.call("DeletedEmail/restore", ids=user.call("DeletedEmail/query")["ids"][:1])
            user.click("Restore")
            user.wait_for_text("2 messages restored.")

        await self.visit(visit)

    async def test_domain_is_found_in_both_spellings_and_a_strangers_is_shown_in_a_labels(self) -> None:
        def visit(user: WebmailUser) -> None:
            for domain in DOMAINS:
                both = [f"jo@{domain}", f"jo@{domain.encode('idna').decode()}"]
                for spellings in (both, both[::-1]):
                    self.assertEqual(
                        call(user, "content/domain-spellings.js", "listDomainSpellings", spellings[0]), spellings
                    )
            for text in ("Müller", "jö@example.org", "xn--9999999999.example", "xn--a-9.example", "a b.ü"):
                self.assertEqual(call(user, "content/domain-spellings.js", "listDomainSpellings", text), [text])
            rule = {"isOn": True, "conditions": [{"part": "from", "test": "is", "value": "jo@müller.example"}]}
            self.assertIn('"jo@xn--mller-kva.example"]', call(user, "settings/rules.js", "writeScript", [rule], "", []))
            offer = make_message("Offer").replace(b"Bob <bob@example.net>", b"jo@xn--mller-kva.example")
            self.append("INBOX", offer, make_message("Other"))
            user.sign_in()
            for text in ("from:jo@müller.example", "müller.example"):
                self.type_into(user, "#search", "other")
                user.wait_for_subjects("Other")
                self.type_into(user, "#search", text)
                user.wait_for_subjects("Offer")
            self.assertEqual(
                user.browser.run("document.querySelector('.people').innerText"), "jo@xn--mller-kva.example"
            )

        await self.visit(visit)

    async def test_introduction_of_a_quotation_has_umlauts_only_for_an_own_domain(self) -> None:
        def visit(user: WebmailUser) -> None:
            own = make_message("Own").replace(b"bob@example.net", b"jo@xn--mller-kva.example")
            self.append("INBOX", own, make_message("Other").replace(b"bob@example.net", b"jo@xn--bcher-kva.example"))
            user.sign_in()
            for subject, address in (("Own", "jo@müller.example"), ("Other", "jo@xn--bcher-kva.example")):
                user.open_message(subject)
                user.click("Reply")
                user.wait(f"document.querySelector('.composer .quotation')?.textContent.includes('<{address}> wrote:')")

        await self.store.accounts.add_alias(
            (await self.store.accounts.read_account(ANNA)).id, "a@xn--mller-kva.example"
        )
        await self.create_team()
        await self.visit(visit)
