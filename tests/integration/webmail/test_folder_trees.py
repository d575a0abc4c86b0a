"""The webmail and trees of folders: sharing, moving and deleting them, and bringing them back."""

import json
from collections.abc import Callable

from tests.integration.serving import ANNA
from tests.integration.webmail.folder_case import TEAM, FolderTests
from tests.integration.webmail.webmail_user import WebmailUser
from tests.support.long import long_test

MESSAGE = b"From: bob@example.net\r\nSubject: Plans\r\n\r\nText\r\n"


@long_test
class FolderTreeTests(FolderTests):
    async def visit_tree(self, visit: Callable[[WebmailUser], None], sharing: str = "") -> None:
        """Show the list of folders. Proj is shared, and has handed that down to Proj/New and Proj/New/Deep."""

        def begin(user: WebmailUser) -> None:
            with self.connect() as client:
                for name in ("Private", "Loose", "Loose/Sub", "Proj"):
                    client.create(name)
                client.setacl("Proj", TEAM, "lr")
            for name in ("Proj/New", "Proj/New/Deep"):
                self.append(name, MESSAGE, MESSAGE)
            user.sign_in()
            user.browser.run("location.hash = '/settings/mailboxes'")
            visit(user)

        await self.create_team()
        self.tables = self.tables.replace("[shared_mailboxes]\n", f"[shared_mailboxes]\n{sharing}\n")
        await self.visit(begin)

    def list_folders(self) -> dict[str, str]:
        """Return the folders that the tests make, each with the team's rights there."""
        with self.connect() as client:
            names = [line.decode().partition('"/" ')[2].strip('"') for line in client.list()[1]]
            entries = {name: client.getacl(name)[1][0].decode().replace('"', "").split() for name in names}
        rights = {
            name: dict(zip(words[1::2], words[2::2], strict=True)).get(TEAM, "") for name, words in entries.items()
        }
        return {name: letters for name, letters in rights.items() if name.startswith(("Pr", "Loose"))}

    def wait_for_shared(self, *names: str) -> None:
        def list_shared() -> list[str]:
            return sorted(name for name, letters in self.list_folders().items() if letters)

        self.wait_until(lambda: list_shared() == sorted(names), f"the shared folders are not {names}")

    def choose_parent(self, user: WebmailUser, name: str, parent: str) -> None:
        user.click(f"Rename or move: {name}")
        user.wait("document.querySelector('dialog select')")
        user.browser.run(f"""(() => {{
          const select = document.querySelector('dialog select');
          select.value = [...select.options].find((one) => one.text === {json.dumps(parent)}).value;
          select.dispatchEvent(new Event('change'));
        }})()""")

    def tick_following(self, user: WebmailUser) -> None:
        user.wait_for_text("Share like the new parent")
        # The box stands beside its text, and not above it.
        self.assertEqual(user.browser.run("getComputedStyle(document.querySelector('dialog .choice')).display"), "flex")
        user.browser.run("document.querySelector('dialog [name=follow]').click()")

    def confirm(self, user: WebmailUser, question: str) -> None:
        user.wait_for_text(question)
        user.wait("document.activeElement.matches('dialog .primary')")
        user.browser.press("Enter")

    async def test_move_names_the_readers_changes_no_right_and_the_share_dialog_names_what_differs(self) -> None:
        def visit(user: WebmailUser) -> None:
            for name, parent, text in (
                ("New", "Private", f"New: shared with {TEAM} (Read). Private: not shared."),
                ("Loose", "Proj", f"Loose: not shared. Proj: shared with {TEAM} (Read)."),
            ):
                self.choose_parent(user, name, parent)
                user.wait_for_text(f"The move changes no rights. {text}")
                user.click("Save")
                user.wait("!document.querySelector('dialog')")
            self.wait_for_shared("Proj", "Private/New", "Private/New/Deep")
            with self.connect() as client:
                client.setacl("Proj/Loose/Sub", f"-{TEAM}", "lr")
            user.click("Share …: Proj")
            user.wait_for_text("shared until this share ends: Private / New (Read), Private / New / Deep (Read).")
            user.wait_for_text("Subfolders without this share: Loose, Loose/Sub.")
            user.wait_for_text("you have your own read marks, which start as the folder’s.")
            user.click("Share these too")
            user.wait_for_text("stay closed, because the right is denied there: Loose/Sub.")
            self.assertEqual(self.list_folders()["Proj/Loose"], "lr")
            user.browser.run("document.querySelector('.sharing input').focus()")
            user.browser.write(TEAM)
            user.wait_for_text(f"{TEAM} is in the list already.")
            user.click(f"Stop sharing with {TEAM}")
            self.wait_for_shared()

        await self.visit_tree(visit)

    async def test_moved_folder_is_shared_like_its_new_parent_except_for_what_was_set_there(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.choose_parent(user, "Loose", "Proj")
            self.tick_following(user)
            user.click("Save")
            user.wait_for_text(f"Loose: shared with {TEAM} (Read).")
            self.wait_for_shared("Proj", "Proj/New", "Proj/New/Deep", "Proj/Loose", "Proj/Loose/Sub")
            with self.connect() as client:
                client.setacl("Proj/New/Deep", TEAM, "lrswi")
            self.choose_parent(user, "New", "No other folder")
            self.tick_following(user)
            self.type_into(user, "dialog [name=name]", "Private")
            user.click("Save")
            user.wait("document.querySelector('dialog .complaint')")
            self.assertEqual(self.list_folders()["Proj/New"], "lr")
            self.type_into(user, "dialog [name=name]", "Promoted")
            user.click("Save")
            user.wait_for_text(f"Promoted: not shared. Deep: shared with {TEAM}")
            self.wait_for_shared("Proj", "Promoted/Deep", "Proj/Loose", "Proj/Loose/Sub")

            self.choose_parent(user, "Proj", "Private")
            user.wait_for_text(f"Proj: shared with {TEAM} (Read). Private: not shared.")
            self.assertFalse(user.browser.run("Boolean(document.querySelector('dialog [name=follow]'))"))

        await self.visit_tree(visit)

    async def test_reader_who_gets_a_moved_tree_in_another_way_keeps_his_marks(self) -> None:
        def count_unread(name: str) -> bytes:
            with self.connect(TEAM) as client:
                return client.status(f'"Other Users/{ANNA.partition("@")[0]}/{name}"', "(UNSEEN)")[1][0].split()[-1]

        def visit(user: WebmailUser) -> None:
            with self.connect() as client:
                self.assertEqual(client.setacl("Private", "anyone", "lr")[0], "OK")
                self.sql("UPDATE grants SET has_own_marks = true")
                for name in ("Proj/New", "Proj/New/Deep"):
                    client.select(name)
                    client.store("1:*", "+FLAGS", "\\Seen")
            self.assertEqual(count_unread("Proj/New/Deep"), b"2)")
            user.browser.run("location.reload()")
            self.choose_parent(user, "New", "Private")
            self.tick_following(user)
            user.click("Save")
            user.wait_for_text("New: shared with")
            self.wait_for_shared("Proj")
            self.assertEqual([count_unread(name) for name in ("Private/New", "Private/New/Deep")], [b"2)", b"2)"])

        await self.visit_tree(visit, "allow_anyone_identifier = true")

    async def test_tree_is_deleted_after_one_question_and_undo_brings_back_exactly_that(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.append("Proj/Old", MESSAGE)
            user.click("Delete: Old")
            self.confirm(user, "Delete “Old” and all messages in it?")
            user.wait_for_text("“Old” deleted.")
            before = self.list_folders()
            user.click("Delete: Proj")
            self.confirm(user, "Delete “Proj”, 2 subfolders and 4 messages?")
            user.wait_for_text("“Proj” deleted.")
            self.assertEqual(sorted(self.list_folders()), ["Loose", "Loose/Sub", "Private"])
            user.click("Undo")
            self.wait_until(lambda: self.list_folders() == before, "the tree is back with its shares")
            self.wait_for_count("Proj/New/Deep", 2)

        await self.visit_tree(visit)

    async def test_tree_that_changes_during_the_question_is_asked_about_again(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.click("Delete: Proj")
            user.wait_for_text("2 subfolders")
            with self.connect() as client:
                client.rename("Proj/New/Deep", "Private/Deep")
            self.confirm(user, "2 subfolders")
            self.confirm(user, "Delete “Proj”, 1 subfolder and 2 messages?")
            user.wait_for_text("“Proj” deleted.")
            self.wait_for_count("Private/Deep", 2)

        await self.visit_tree(visit)

    async def test_tree_with_a_special_folder_or_of_another_account_is_not_deleted(self) -> None:
        def visit(user: WebmailUser) -> None:
            with self.connect() as client:
                client.rename("Archive", "Loose/Sub/Archive")
            user.click("Delete: Loose")
            user.wait_for_text(
                "Nothing was deleted. “Loose” contains folders with a special use: Loose / Sub / Archive."
            )
            self.assertIn("Loose/Sub", self.list_folders())
            with self.connect(TEAM) as client:
                client.create("Cases")
                client.setacl("Cases", ANNA, "lrswipkxte")
                client.create("Cases/Open")
                client.subscribe("Cases")
            user.browser.run("location.hash = '/'")
            self.open_folder(user, "Cases")
            user.click("Folder actions")
            user.click("Delete the folder")
            user.wait_for_text("Nothing was deleted. “Cases” belongs to another account")

        await self.visit_tree(visit)

    async def test_restoring_all_mail_of_a_tree_brings_its_folders_and_a_part_names_the_lost_share(self) -> None:
        def delete_tree(user: WebmailUser) -> None:
            with self.connect() as client:
                for name in ("Proj/New/Deep", "Proj/New", "Proj"):
                    client.delete(name)
            user.browser.run("location.hash = '/settings/deleted'")
            user.wait("document.querySelectorAll('.emails input').length === 4")

        def restore(user: WebmailUser, selector: str, text: str) -> None:
            user.browser.run(f"document.querySelector('{selector}').click()")
            user.wait("!document.querySelector('.above .primary').disabled")
            user.browser.run("document.querySelector('.above .primary').click()")
            user.wait_for_text(text)

        def visit(user: WebmailUser) -> None:
            before = self.list_folders()
            delete_tree(user)
            restore(user, ".above input", "4 messages restored.")
            user.wait_for_text("There is nothing to restore.")
            self.assertEqual(self.list_folders(), before)
            self.assertFalse(user.browser.run("document.body.innerText.includes('0 messages')"))
            user.browser.run("location.hash = '/settings/mailboxes'")
            user.wait_for_text("New folder")
            delete_tree(user)
            restore(user, ".emails input", "1 message restored. No longer shared: Proj/New")
            user.wait("document.querySelectorAll('.emails input').length === 3")

        await self.visit_tree(visit)
