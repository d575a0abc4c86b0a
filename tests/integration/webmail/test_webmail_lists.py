"""Lists in the webmail: actions on many messages, sorting, single messages, folders, and shared mailboxes."""

from email import message_from_bytes, policy
from typing import Any

from sora.protocols.jmap.limits import JmapLimits
from tests.integration.serving import ANNA
from tests.integration.webmail.folder_case import FOLDERS, REPLY, TEAM, FolderTests
from tests.integration.webmail.sample_mail import ONE, make_message
from tests.integration.webmail.webmail_user import WebmailUser, write_import
from tests.support.long import long_test

WITH_FILE = (
    "--x\r\n\r\nSee the file.\r\n--x\r\nContent-Type: text/csv\r\nContent-Disposition: attachment; filename=order.csv"
    "\r\n\r\n17,boots\r\n--x--"
)
INVITATION = (
    "--x\r\n\r\nCome.\r\n--x\r\nContent-Type: application/ics\r\n\r\n"
    "BEGIN:VCALENDAR\r\nMETHOD:REQUEST\r\nBEGIN:VEVENT\r\n"
    f"UID:1\r\nORGANIZER:mailto:bob@example.net\r\nATTENDEE:mailto:{ANNA}\r\nATTENDEE:mailto:{TEAM}\r\n"
    "END:VEVENT\r\nEND:VCALENDAR\r\n--x--"
)


class ListTests(FolderTests):
    """A user who organises mail."""

    @long_test
    async def test_webmail_applies_bulk_actions_to_a_whole_folder_or_to_all_search_results(self) -> None:
        announce = JmapLimits.to_json
        self.patch(JmapLimits, "to_json", lambda limits: announce(limits) | {"maxObjectsInSet": 25})

        def check_range(user: WebmailUser) -> None:
            click = "document.querySelectorAll('.row input')[%d].dispatchEvent(new MouseEvent('click', {shiftKey: %s}))"
            user.wait("document.querySelectorAll('.row input').length > 8")
            user.browser.run(click % (1, "false"))
            user.browser.run(click % (6, "true"))
            user.wait_for_text("6 of 61 selected")
            user.click("Mark as read")
            self.wait_for_count("INBOX", 6, "SEEN")
            user.click("Clear the selection")

        def check_arrow_keys(user: WebmailUser) -> None:
            press = "new KeyboardEvent('keydown', {key: 'Arrow%s', shiftKey: true, bubbles: true, cancelable: true})"
            user.browser.run("document.querySelectorAll('.row a')[2].focus()")
            for key, count in (("Down", 2), ("Down", 3), ("Up", 2), ("Up", 1), ("Up", 2)):
                user.browser.run(f"document.activeElement.dispatchEvent({press % key})")
                user.wait(f"document.querySelector('.list .total').innerText.trim() === '{count} of 61 selected'")
            user.click("Clear the selection")

        def check_stopping(user: WebmailUser) -> None:
            self.select_all(user, 61)
            user.hold_answer("Email/set")
            user.click("Archive (e)")
            user.wait_until_held()
            user.click("Stop")
            user.release_answer()
            user.wait_for_text("Stopped after 25 of 61.")
            self.wait_for_count("Archive", 25)
            user.click("Undo")
            user.wait_for_text("Undone.")
            self.wait_for_count("INBOX", 62)

        def check_search_results(user: WebmailUser) -> None:
            self.search(user, "subject:Alert")
            self.select_all(user, 60)
            user.wait("document.querySelector('.row input:checked')")
            user.browser.run("document.querySelector('.row input').click()")
            # What arrives after the selection is not part of it.
            self.answers.deliver(make_message("Alert of today"))
            user.wait_for_text("59 of 61 selected")
            user.click("Delete")
            user.wait_for_text("59 conversations moved to Trash.")
            user.wait_for_subjects("Alert of today", "Alert 59")

        def check_emptying(user: WebmailUser) -> None:
            with self.connect() as client:
                client.select("INBOX")
                client.copy("1", "Trash")
            self.open_folder(user, "Trash")
            user.wait_for_text("60 conversations")
            user.click("Empty trash")
            self.confirm(user, "Permanently delete all 60 messages in Trash?")
            user.wait_for_text("60 messages permanently deleted.")
            user.wait_for_text("No messages here.")
            # The message that had a copy in the trash is still in the inbox.
            self.wait_for_count("INBOX", 4)
            user.click("Undo")
            user.wait_for_text("60 conversations")
            user.wait_for_text("Undone.")
            user.click("Folder actions")
            user.click("Mark all as read")
            self.wait_for_count("Trash", 0, "UNSEEN")
            self.wait_for_count("INBOX", 3, "UNSEEN")

        def visit(user: WebmailUser) -> None:
            thread = make_message("Plan", more=ONE), make_message("Re: Plan", more=REPLY)
            self.append("INBOX", *thread, *(make_message(f"Alert {number}") for number in range(60)))
            user.sign_in()
            for check in (check_range, check_arrow_keys, check_stopping, check_search_results, check_emptying):
                check(user)

        await self.visit(visit)

    @long_test
    async def test_webmail_warns_if_another_client_expunges_messages_while_they_are_being_archived(self) -> None:
        announce = JmapLimits.to_json
        self.patch(JmapLimits, "to_json", lambda limits: announce(limits) | {"maxObjectsInSet": 25})

        def expunge_oldest(mailbox: str) -> None:
            with self.connect() as client:
                client.select(mailbox)
                client.store("1:5", "+FLAGS", "\\Deleted")
                client.expunge()

        def visit(user: WebmailUser) -> None:
            self.append("INBOX", *(make_message(f"Alert {number}") for number in range(60)))
            user.sign_in()
            self.select_all(user, 60)
            user.hold_answer("Email/set")
            user.click("Archive (e)")
            user.wait_until_held()
            expunge_oldest("INBOX")
            user.release_answer()
            user.wait_for_text("55 conversations moved to Archive. Some messages were no longer there.")
            expunge_oldest("Archive")
            user.click("Undo")
            user.wait_for_text("Not everything was undone. Some messages were no longer there.")
            self.wait_for_count("INBOX", 50)

        await self.visit(visit)

    @long_test
    async def test_webmail_searches_the_folder_and_the_person_that_the_user_means(self) -> None:
        def visit(user: WebmailUser) -> None:
            with self.connect() as client:
                for name in ("Clients/2024", "Clients/Taxes", "Taxes/2024", "Clients/Inbox", "Entw&APw-rfe"):
                    client.create(name)
            with self.connect(TEAM) as client:
                client.setacl("Junk", ANNA, "lr")
            user.sign_in()
            modules = ", ".join(map(write_import, ("mail/search.js", "mail/mailboxes.js", "store.js")))
            user.browser.run(f"Promise.all([{modules}]).then((all) => void (window.own = Object.assign({{}}, ...all)))")
            meant = {"taxes": "Taxes", "clients/2024": "Clients/2024", "cli": "Clients", "entwurfe": "Entwürfe"}
            for typed, path in (meant | {"spam": "Junk"}).items():
                mailbox = f"own.state.mailboxes.get(own.makeFilter('in:{typed}').inMailbox)"
                self.assertEqual(user.browser.run(f"own.mailboxPath({mailbox})"), path)
            self.assertEqual(
                user.browser.run("own.makeFilter('in:inbox').inMailbox === own.findRole('inbox').id"), True
            )
            self.assertEqual(user.browser.run("own.makeFilter('to:Me').conditions[1].conditions"), [{"to": ANNA}])
            self.type_into(user, "#search", "in:2024")
            user.wait_for_text("Several folders fit “2024”.")

        await self.create_team()
        await self.visit(visit)

    @long_test
    async def test_webmail_user_can_sort_the_message_list_and_collapse_folders(self) -> None:
        def choose_view(user: WebmailUser, label: str) -> None:
            user.click("Sort and view")
            user.click(label)

        def check_views(user: WebmailUser) -> None:
            user.wait_for_subjects("Apples", "Re: Plan", "Zebras")
            choose_view(user, "Oldest first")
            user.wait_for_subjects("Zebras", "Plan", "Apples")
            choose_view(user, "By subject")
            user.wait_for_subjects("Apples", "Re: Plan", "Zebras")
            choose_view(user, "Group into conversations")
            user.wait_for_subjects("Apples", "Re: Plan", "Plan", "Zebras")
            user.open_message("Re: Plan")
            self.wait_for_count("INBOX", 1, "SEEN")
            self.assertEqual(user.browser.run("document.querySelectorAll('.message').length"), 1)
            choose_view(user, "Group into conversations")
            user.wait_for_subjects("Apples", "Re: Plan", "Zebras")

        def check_one_message(user: WebmailUser) -> None:
            user.browser.run("document.querySelectorAll('.row a')[1].click()")
            user.wait("document.querySelectorAll('.message:not(.folded)').length === 2")
            self.wait_for_count("INBOX", 2, "SEEN")
            user.click("More")
            user.click("Mark this message as unread")
            self.wait_for_count("INBOX", 1, "SEEN")
            user.click("More")
            user.click("Move this message …")
            user.wait("document.activeElement.matches('.chooser input')")
            user.browser.write("2026")
            lines = "[...document.querySelectorAll('.chooser li')].map((one) => one.innerText.trim()).join()"
            user.wait(f"{lines} === 'Tax / 2026,Work / 2026'")
            user.click("Work / 2026")
            self.wait_for_count("Work/2026", 1, "UNSEEN")
            self.wait_for_count("INBOX", 3)

        def check_tree(user: WebmailUser) -> None:
            lines = f"{FOLDERS}.slice(-3).map((one) => one.innerText.replace(/\\s+/g, ' ').trim()).join()"
            user.wait(f"{lines} === 'Trash,Work,2026 1'")
            user.click("2 more folders")
            user.wait_for_text("Fewer folders")
            user.click("Folders in Work")
            user.wait(f"{lines} === 'Tax,2026,Work 1'")

        def visit(user: WebmailUser) -> None:
            thread = make_message("Plan", more=ONE), make_message("Re: Plan", more=REPLY)
            self.append("INBOX", make_message("Zebras"), *thread, make_message("Apples"))
            with self.connect() as client:
                for name in ("Tax", "Tax/2026", "Work", "Work/2026"):
                    client.create(name)
                    (client.subscribe if name == "Work/2026" else client.unsubscribe)(name)
            user.sign_in()
            for check in (check_views, check_one_message, check_tree):
                check(user)

        await self.visit(visit)

    @long_test
    async def test_webmail_user_can_accept_an_invitation_on_behalf_of_the_owner_of_a_shared_folder(self) -> None:
        def visit(user: WebmailUser) -> None:
            invitation = make_message("Fair", INVITATION, more="Content-Type: multipart/mixed; boundary=x\r\n")
            self.append("Sales", invitation, address=TEAM)
            with self.connect(TEAM) as client:
                client.setacl("Sales", ANNA, "lr")
            user.sign_in()
            self.open_folder(user, "Sales")
            user.open_message("Fair")
            user.wait("document.querySelector('.answers button')")
            user.browser.run("document.querySelector('.answers button').click()")
            self.wait_for_count("Sent", 1, f"FROM {TEAM}")
            with self.connect() as client:
                client.select("Sent")
                self.assertIn(f"ACCEPTED:mailto:{TEAM}".encode(), client.fetch("1", "(BODY[])")[1][0][1])

        await self.create_team()
        await self.visit(visit)

    @long_test
    async def test_webmail_offers_only_the_actions_that_the_acl_of_a_shared_folder_allows(self) -> None:
        await self.create_team()

        def grant(rights: str) -> None:
            with self.connect(TEAM) as client:
                self.assertEqual(client.setacl("Sales", ANNA, rights)[0], "OK")

        def read_sent() -> Any:
            self.wait_for_count("Sent", 1)
            with self.connect() as client:
                client.select("Sent")
                return message_from_bytes(client.fetch("1", "(BODY[])")[1][0][1], policy=policy.default)

        def check_reading_only(user: WebmailUser) -> None:
            grant("lr")
            self.open_folder(user, "Sales")
            user.open_message("Order 17")
            user.wait_for_text("See the file.")
            self.assertIsNone(user.browser.run("document.querySelector('.reader :is(.delete, .move, .star)')"))
            user.click("Forward")
            user.wait("document.activeElement.id === 'write-to'")
            user.browser.write("bob@example.net")
            user.browser.press("Tab")
            user.click("Send")
            user.wait("!document.querySelector('.composer')")
            sent = read_sent()
            self.assertEqual(sent["From"].addresses[0].addr_spec, TEAM)
            self.assertEqual([part.get_content().strip() for part in sent.iter_attachments()], ["17,boots"])
            self.wait_for_count("Sales", 1, "UNSEEN", address=TEAM)

        def check_changing(user: WebmailUser) -> None:
            grant("lrswite")
            user.wait("document.querySelector('.reader .delete')")
            user.browser.run("document.querySelector('.reader .delete').click()")
            self.wait_for_count("Sales", 0, address=TEAM)
            self.wait_for_count("Trash", 1)
            user.browser.press("z")
            self.wait_for_count("Trash", 0)
            self.wait_for_count("Sales", 1, address=TEAM)
            self.append("Sales", make_message("Question"), address=TEAM)
            user.wait("document.querySelectorAll('.row .subject').length === 2")
            self.search(user, "Question")
            user.wait_for_subjects("Question")
            self.open_folder(user, "Sales")
            grant('""')
            user.wait("!document.querySelector('.mailboxes .account')")
            user.wait_for_subjects("Private")

        def check_sharing(user: WebmailUser) -> None:
            def wait_for_rights(letters: str) -> None:
                with self.connect() as client:

                    def has_rights() -> bool:
                        words = client.getacl("INBOX")[1][0].decode().replace('"', "").split()
                        return dict(zip(words[1::2], words[2::2], strict=True)).get(TEAM, "") == letters

                    self.wait_until(has_rights, f"the rights never were {letters!r}")

            user.click("Folder actions")
            user.click("Share …")
            user.wait("document.activeElement.matches('.sharing input')")
            user.browser.write("tea")
            user.wait("document.querySelector('.sharing .found button')")
            user.browser.press("Enter")
            wait_for_rights("lr")
            level = "document.querySelector('.sharing select')"
            user.wait(f"{level}.value === 'read' && !document.querySelector('.sharing input').value")
            user.browser.run(f"{level}.value = 'edit'; {level}.dispatchEvent(new Event('change'))")
            wait_for_rights("lrswipkxtecd")
            user.click(f"Stop sharing with {TEAM}")
            wait_for_rights("")
            user.wait("!document.querySelector('.sharing li') && document.activeElement.closest('dialog')")

        def visit(user: WebmailUser) -> None:
            self.append("INBOX", make_message("Private"))
            order = make_message("Order 17", WITH_FILE, more="Content-Type: multipart/mixed; boundary=x\r\n")
            self.append("Sales", order, address=TEAM)
            user.sign_in()
            user.wait_for_subjects("Private")
            for check in (check_reading_only, check_changing, check_sharing):
                check(user)

        await self.visit(visit)

    @long_test
    async def test_own_mail_that_has_only_blind_copies_is_listed_with_their_recipients(self) -> None:
        def visit(user: WebmailUser) -> None:
            head = f"From: {ANNA}\r\nBcc: Zoe <zoe@example.net>\r\n"
            blind, named = f"{head}Subject: Blind\r\n\r\nHi\r\n", f"{head}To: Al <al@example.net>\r\n\r\nHi\r\n"
            self.append("Sent", blind.encode(), named.encode())
            user.sign_in()
            self.open_folder(user, "Sent")
            user.wait(
                "[...document.querySelectorAll('.people')].map((one) => one.innerText).sort().join() === 'Al,Zoe'"
            )

        await self.visit(visit)
