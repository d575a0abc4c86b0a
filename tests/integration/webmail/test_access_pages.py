"""Both pages in a browser: they say truly who has access, and end it."""

from sora.storage.interfaces.api_keys import ApiKeyAccess, NewApiKey
from tests.integration.serving import ANNA
from tests.integration.webmail.admin_page_user import AdminPageTests, AdminPageUser
from tests.integration.webmail.folder_case import TEAM, FolderTests
from tests.integration.webmail.webmail_user import WebmailUser
from tests.support.long import long_test

BEA, CARL, DAN = "bea@example.org", "carl@example.org", "dan@example.org"
THIEF = "thief@example.net"


@long_test
class AdminPageAccessTests(AdminPageTests):
    def open_account(self, user: AdminPageUser) -> None:
        user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
        for address in (BEA, CARL):
            user.manage("POST", "/accounts", {"email": address, "password": "a long password"})
        user.manage("POST", f"/accounts/{BEA}/credentials", {"name": "Phone"})
        user.manage("PUT", f"/forwards/{BEA}", {"targets": [THIEF]})
        user.manage("PUT", f"/accounts/{BEA}/mailboxes/INBOX/acl/{CARL}", {"rights": "lrs"})
        user.sign_in(ANNA)
        user.browser.run(f"location.hash = '/accounts/{BEA}'")

    def list_kinds(self, user: AdminPageUser) -> list[str]:
        return [one["kind"] for one in user.manage("GET", f"/accounts/{BEA}/access")["entries"] if one["name"] != ANNA]

    async def test_new_password_names_the_app_passwords_and_securing_shows_first_what_it_ends(self) -> None:
        def use(user: AdminPageUser) -> None:
            self.open_account(user)
            user.fill(password="another long password")
            user.click("Give own read marks: carl@example.org, Inbox", "Save")
            user.see("stay valid until you revoke them: Phone", "#account-message")
            self.assertEqual(user.manage("GET", f"/profiles/{BEA}")["shares"][0]["level"], "read")
            user.click("Revoke all app passwords")
            user.tick("#agree")
            user.browser.wait("!document.querySelector('#revoke-all')")
            self.assertEqual(self.list_kinds(user), ["password", "share", "forward"])

            user.click("Secure the account")
            user.browser.wait("document.querySelector('#agree')")
            user.see(THIEF, "dialog:has(#agree)")
            self.assertEqual(user.manage("GET", f"/accounts/{BEA}")["status"], "active")
            user.tick("#agree")
            user.see(f"check it with the owner: Shared with: {CARL}", "#account-message")
            self.assertEqual(self.list_kinds(user), ["share"])
            user.click(f"End: Shared with: {CARL}")
            user.tick("#agree")
            user.see("Nobody else may open these folders", "#sharing")
            self.assertEqual(self.list_kinds(user), [])

        await self.visit(use)

    async def test_share_that_is_narrowed_to_a_subfolder_keeps_that_subfolder(self) -> None:
        def use(user: AdminPageUser) -> None:
            self.open_account(user)
            user.manage("PUT", f"/accounts/{BEA}/mailboxes/INBOX/acl/{CARL}", {"rights": "read"})
            for name in ("INBOX/kept", "INBOX/other"):
                user.manage("POST", f"/accounts/{BEA}/mailboxes", {"name": name})
            user.browser.run("location.reload()")
            user.browser.wait("document.querySelector('#sharing')?.innerText.includes('other')")
            user.tick("#sharing li button")
            user.choose("#shared-folder", "INBOX/kept")
            user.fill(reader=CARL)
            user.click("Save")
            user.see("Saved", "#account-message")
            shares = user.manage("GET", f"/profiles/{BEA}")["shares"]
            self.assertEqual([(one["mailbox"], one["rights"]) for one in shares], [("INBOX/kept", "lr")])

        await self.visit(use)

    async def test_new_share_includes_the_subfolders_as_copies_if_they_are_ticked(self) -> None:
        def use(user: AdminPageUser) -> None:
            self.open_account(user)
            user.manage("POST", f"/accounts/{BEA}/mailboxes", {"name": "P/old"})
            user.browser.run("location.reload()")
            user.browser.wait("document.querySelector('#shared-folder')?.innerText.includes('old')")
            user.choose("#shared-folder", "P")
            user.see("Include the existing subfolders: P/old", "#sharing")
            user.tick("#subfolders")
            user.fill(reader=ANNA)
            user.click("Save")
            user.see("Read: P, P/old (from P)", "#ways")

        await self.visit(use)

    async def test_subfolders_are_saved_as_shown_if_shares_are_changed_again_before_saving(self) -> None:
        def add(user: AdminPageUser, reader: str, folder: str, level: str, *, is_ticked: bool = False) -> None:
            user.choose("#shared-folder", folder)
            user.choose("#level", level)
            if is_ticked:
                user.tick("#subfolders")
            user.fill(reader=reader)
            user.browser.press("Enter")
            user.browser.wait(
                "!document.querySelector('#reader').value && !document.querySelector('#subfolders')?.checked"
            )

        def use(user: AdminPageUser) -> None:
            self.open_account(user)
            user.manage("POST", f"/accounts/{BEA}/mailboxes", {"name": "P/a/x"})
            user.manage("POST", "/accounts", {"email": DAN, "password": "a long password"})
            user.browser.run("location.reload()")
            user.browser.wait("document.querySelector('#shared-folder')?.innerText.includes('P/a')")
            add(user, ANNA, "", "read")
            add(user, ANNA, "P", "edit")
            add(user, CARL, "P", "read", is_ticked=True)
            add(user, CARL, "P", "edit", is_ticked=True)
            add(user, DAN, "P", "read", is_ticked=True)
            add(user, DAN, "P/a", "all")
            user.click(f"Remove: {DAN}, P/a", "Save")
            user.see("Saved", "#account-message")
            shares = [one for one in user.manage("GET", f"/profiles/{BEA}")["shares"] if one["mailbox"][0] == "P"]
            saved = {(one["identifier"], one["mailbox"]): (one["level"], one["origin"]) for one in shares}
            self.assertEqual(
                [[saved.get((reader, name)) for name in ("P", "P/a", "P/a/x")] for reader in (ANNA, CARL, DAN)],
                [
                    [("edit", None), ("read", None), ("read", "P/a")],
                    [("edit", None), ("edit", "P"), ("edit", "P/a")],
                    [("read", None), None, ("read", "P")],
                ],
            )

        await self.visit(use)

    async def test_securing_ends_the_ticked_key_of_an_administrator_and_names_the_other_first(self) -> None:
        for name in ("kept", "stolen"):
            await self.store.api_keys.add(NewApiKey(name=name, hash=name.encode(), access=ApiKeyAccess.WRITE))

        def use(user: AdminPageUser) -> None:
            self.open_account(user)
            user.manage("PUT", f"/administrators/{BEA}", {"everything": True})
            user.click("Secure the account")
            user.browser.wait("document.querySelector('#agree')")
            user.tick("dialog:has(#agree) li:nth-child(2) input")
            user.tick("#agree")
            user.see("Maker unknown: API key kept. The account is suspended", "#account-message")
            self.assertEqual([one["name"] for one in user.manage("GET", "/api-keys")["keys"]], ["kept"])

        await self.visit(use)


@long_test
class WebmailAccessTests(FolderTests):
    def read_rights(self, mailbox: str) -> str:
        with self.connect() as client:
            words = client.getacl(mailbox)[1][0].decode().replace('"', "").split()
        return dict(zip(words[1::2], words[2::2], strict=True)).get(TEAM, "")

    async def test_share_dialog_takes_no_similar_address_and_names_what_stays_shared(self) -> None:
        def visit(user: WebmailUser) -> None:
            with self.connect() as client:
                client.setacl("INBOX", TEAM, "lrs")
                for name in ("INBOX/copy", "INBOX/own"):
                    client.create(name)
                client.setacl("INBOX/own", TEAM, "lr")
            user.sign_in()
            user.click("Folder actions")
            user.click("Share …")
            user.wait_for_text("is marked as read for everybody")
            user.click("Give own read marks")
            self.wait_until(lambda: self.read_rights("INBOX/copy") == "lr", "the subfolder follows")
            user.click(f"Stop sharing with {TEAM}")
            user.wait_for_text("has further rights in these subfolders: own.")
            self.assertEqual([self.read_rights(one) for one in ("INBOX", "INBOX/copy", "INBOX/own")], ["", "", "lr"])
            user.click("Stop sharing these too")
            self.wait_until(lambda: not self.read_rights("INBOX/own"), "the subfolder's share ends")

            user.browser.run("document.querySelector('.sharing input').focus()")
            user.browser.write(TEAM[1:])
            user.browser.press("Enter")
            user.wait("document.querySelector('.sharing .found button')")
            user.call("Mailbox/get")
            self.assertEqual(self.read_rights("INBOX"), "")

        await self.create_team()
        await self.visit(visit)

    async def test_share_dialog_opens_the_subfolders_that_a_person_lacks(self) -> None:
        def visit(user: WebmailUser) -> None:
            with self.connect() as client:
                client.create("INBOX/old")
            user.sign_in()
            user.click("Folder actions")
            user.click("Share …")
            user.wait("document.activeElement.matches('.sharing input')")
            user.browser.write(TEAM)
            user.browser.press("Enter")
            user.wait_for_text("Subfolders without this share: old.")
            user.click("Share these too")
            self.wait_until(lambda: self.read_rights("INBOX/old") == "lr", "the subfolder is shared")
            user.browser.run("location.hash = '/settings/access'")
            user.wait_for_text("Read: Inbox, Inbox/old (from Inbox)")

        await self.create_team()
        await self.visit(visit)

    async def test_undo_of_a_deletion_brings_the_share_back_or_says_that_it_is_gone(self) -> None:
        def visit(user: WebmailUser) -> None:
            with self.connect() as client:
                client.create("Plans")
                client.setacl("Plans", TEAM, "lr")
            user.sign_in()
            for is_another_share_changed in (False, True):
                user.browser.run("location.hash = '/settings/mailboxes'")
                user.click("Delete: Plans")
                user.wait("document.activeElement.matches('dialog .primary')")
                user.browser.press("Enter")
                user.wait_for_text("“Plans” deleted.")
                if is_another_share_changed:
                    with self.connect() as client:
                        client.setacl("INBOX", TEAM, "lr")
                user.click("Undo")
                user.wait_for_text("No longer shared: Plans." if is_another_share_changed else "· shared")
                self.assertEqual(self.read_rights("Plans"), "" if is_another_share_changed else "lr")

        await self.create_team()
        await self.visit(visit)

    async def test_owner_ends_a_reply_address_and_signs_out_her_mail_client(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            id = user.call("Identity/get")["list"][0]["id"]
            user.call("Identity/set", update={id: {"replyTo": [{"email": THIEF}]}})
            user.browser.run("location.hash = '/settings/access'")
            user.wait_for_text(f"Replies go to (Reply-To) · {THIEF}")
            user.browser.run("document.querySelector('[aria-labelledby=further-access] button').click()")
            user.wait("document.activeElement.matches('dialog .primary')")
            user.browser.press("Enter")
            user.wait_for_text("Nothing is shared, and nothing passes mail on.")
            client = self.connect()
            self.addCleanup(client.shutdown)
            user.click("Sign out all others")
            self.assertIn(b"BYE", client.readline())
            user.wait_for_text("Mail clients with a valid password connect again.")
            self.assertIsNone(user.call("Identity/get")["list"][0]["replyTo"])

        await self.visit(visit)
