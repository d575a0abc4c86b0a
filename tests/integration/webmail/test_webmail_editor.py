"""The webmail's editor: recipients, pictures, interrupted and oversized uploads, passed links and expired sign-ins."""

import json
from email import message_from_bytes, policy
from typing import Any
from urllib.parse import quote

from tests.integration.webmail.page_actions import ATTACH, HOLD_UPLOADS, PASTE, SAVE, begin_message
from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

RECIPIENTS = """["to", "cc", "bcc"].map((field) => {
  const chips = document.querySelector(`#write-${field}`)?.parentElement.querySelectorAll(".chip") ?? [];
  return [...chips].map((chip) => chip.title.split("@")[0]).join();
}).join("|")"""
DRAG_TO_CC = """(async () => {
  const options = { bubbles: true, cancelable: true, dataTransfer: new DataTransfer() };
  document.querySelector(".chip").dispatchEvent(new DragEvent("dragstart", options));
  while (!document.querySelector("#write-cc")) await new Promise(requestAnimationFrame);
  document.querySelector("#write-cc").dispatchEvent(new DragEvent("drop", options));
})()"""
PASTE_SCREENSHOT = """(async () => {
  const canvas = new OffscreenCanvas(2880, 400);
  canvas.getContext("2d").fillRect(0, 0, 2880, 400);
  const clipboardData = new DataTransfer();
  clipboardData.items.add(new File([await canvas.convertToBlob()], "image.png", { type: "image/png" }));
  const field = document.querySelector(".composer .text");
  field.focus();
  field.dispatchEvent(new ClipboardEvent("paste", { clipboardData, cancelable: true }));
})()"""
ATTACH_TWO_OF_20_MB = """(() => {
  const files = new DataTransfer();
  for (const name of ["one.bin", "two.bin"]) files.items.add(new File([new Uint8Array(20_000_000)], name));
  Object.assign(document.querySelector(".attach input"), { files: files.files }).dispatchEvent(new Event("change"));
})()"""
CUT_UPLOADS = """(() => {
  const { send } = XMLHttpRequest.prototype;
  XMLHttpRequest.prototype.send = function () { this.dispatchEvent(new Event("error")); };
  window.reconnect = () => {
    XMLHttpRequest.prototype.send = send;
    dispatchEvent(new Event("online"));
  };
})()"""
LIST, BOB = {"email": "club@example.net"}, {"email": "bob@example.net"}
POST = {"header:List-Id:asText": "<club.example.net>", "header:List-Post:asURLs": ["mailto:club@example.net"]}
MODERATED = {"header:List-Post:asURLs": ["mailto:moderator@example.net"]}
HAS_AUTHOR = [
    ({"from": [BOB], "replyTo": [LIST], **POST}, True),
    ({"from": [BOB], "replyTo": [LIST], "to": [LIST]}, True),
    ({"from": [BOB], "to": [LIST], **POST}, False),
    ({"from": [LIST], "replyTo": [BOB], **POST}, False),
    ({"from": [LIST], "replyTo": [BOB], **POST, **MODERATED}, False),
    ({"from": [LIST], "replyTo": [BOB], "to": [LIST], "header:List-Id:asText": "<7.list.test>", **MODERATED}, False),
    ({"from": [BOB], "replyTo": [LIST], "to": [LIST], "cc": [BOB], **POST, **MODERATED}, True),
    ({"from": [BOB], "replyTo": [{"email": "office@example.net"}]}, False),
]
PASTED = [
    "Ann <mailto:a@x.net>; b@x.net<mailto:b@x.net>",
    "'a@x.net'; 'b@x.net' <b@x.net>",
    "Ann <a@x.net, Bob <b@x.net",
    "\u202aa@x.net\u202c, \u200bb@x.net.",
    "a@x.net\uff0cb@x.net",
]


def wait_for_recipients(user: WebmailUser, names: str) -> None:
    """Wait until the fields have these local parts; a bar separates To, Cc and Bcc."""
    user.wait(f"{RECIPIENTS} === {json.dumps(names)}")


class EditorTests(WebmailTests):
    def read_draft(self, user: WebmailUser) -> Any:
        """Save the open draft, and return it as the server has it."""
        user.browser.run(SAVE)
        (draft,) = self.read_all("Drafts")
        return message_from_bytes(draft, policy=policy.default)

    @long_test
    async def test_recipients_are_edited_in_place_and_moved_by_menu_keys_and_dragging(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, '"Lee, Ann" <ann@example.ne>, bob@example.net, cy@example.net')
            user.click("Lee, Ann")
            user.click("Edit ann@example.ne")
            user.wait("document.activeElement.value?.includes('Lee')")
            self.assertIn("ann@example.ne>", self.read_draft(user)["To"])
            user.browser.write("t")
            user.browser.press("Enter")
            wait_for_recipients(user, "ann,bob,cy||")
            user.browser.run(DRAG_TO_CC)
            wait_for_recipients(user, "bob,cy|ann|")
            user.browser.run("document.querySelector('#write-to').focus()")
            for key in ("ArrowLeft", "ArrowDown", "ArrowDown", "ArrowDown", "Enter"):
                user.browser.press(key)
            wait_for_recipients(user, "bob|ann|cy")
            draft = self.read_draft(user)
            self.assertEqual((draft["Cc"], draft["Bcc"]), ('"Lee, Ann" <ann@example.net>', "cy@example.net"))

        await self.visit(visit)

    @long_test
    async def test_pasted_picture_survives_an_outage_and_leaves_with_the_shown_width(self) -> None:
        def visit(user: WebmailUser) -> None:
            picture = "document.querySelector('.composer .text img[width]')"
            user.sign_in()
            begin_message(user, "zoe@example.net")
            user.browser.run(CUT_UPLOADS)
            user.browser.run(PASTE_SCREENSHOT)
            user.browser.run(ATTACH)
            user.wait(picture)
            user.click("Close and keep the draft")
            user.wait_for_text("An attachment is still waiting for the connection.")
            user.browser.run("reconnect()")
            user.wait(f"!{picture}.src.startsWith('data:') && !document.querySelector('.composer progress')")
            draft = self.read_draft(user)
            self.assertEqual({one.get_filename() for one in draft.walk()}, {None, "image.png", "table.csv"})
            width = user.browser.run(f"{picture}.clientWidth")
            self.assertIn(f'width="{width}"', draft.get_body(("html",)).get_content())
            # Firefox gives the `alt` of a selected picture as the text of the selection.
            user.browser.run("void (Selection.prototype.toString = () => 'image.png')")
            user.browser.run(f"{picture}.click()")
            user.wait("document.querySelector('#picture-width')")
            user.browser.press("Tab")
            user.browser.press("ArrowLeft")
            self.assertIn(f'width="{width - 1}"', self.read_draft(user).get_body(("html",)).get_content())

        await self.visit(visit)

    @long_test
    async def test_wide_table_keeps_its_numbers_whole_on_a_phone(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, "zoe@example.net")
            user.browser.set_screen(360, 700)
            table = f"<div><table><tr>{'<td>1234567.89</td>' * 12}</tr></table></div>"
            user.browser.run(PASTE % json.dumps([".composer .text", {"text/html": table}, False]))
            user.wait(cell := "document.querySelector('.composer .text td')")
            lines = f"((range) => (range.selectNodeContents({cell}), range.getClientRects().length))(new Range())"
            self.assertEqual(user.browser.run(lines), 1)
            self.assertTrue(user.browser.run("document.documentElement.scrollWidth <= innerWidth"))

        await self.visit(visit)

    @long_test
    async def test_file_beyond_the_total_size_is_not_uploaded_until_there_is_room(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, "zoe@example.net")
            user.browser.run(HOLD_UPLOADS)
            user.browser.run(ATTACH_TWO_OF_20_MB)
            user.wait_for_text("can have up to 37 MB in total")
            self.assertEqual(user.browser.run("uploads.length"), 1)
            user.click("Remove one.bin")
            user.wait("uploads.length === 2 && !document.querySelector('.files .complaint')")

        await self.visit(visit)

    @long_test
    async def test_private_reply_and_heading_of_a_forward_name_the_right_people(self) -> None:
        def visit(user: WebmailUser) -> None:
            head = "From: bob@example.net\nTo: club@example.net\nCc: cy@example.net\nReply-To: club@example.net"
            self.answers.deliver(f"{head}\nSubject: Trip\n\nHello\n".replace("\n", "\r\n").encode())
            user.sign_in()
            emails = json.dumps([email for email, _ in HAS_AUTHOR])
            found = user.browser.run(
                f"{write_import('writing/answering.js')}.then((it) => {emails}.map(it.hasSeparateAuthor))"
            )
            self.assertEqual(found, [expected for _, expected in HAS_AUTHOR])
            user.open_message("Trip")
            user.click("Reply to the author")
            wait_for_recipients(user, "bob||")
            user.click("Delete the draft")
            user.click("Forward")
            user.wait_for_text("Cc: cy@example.net")

        await self.visit(visit)

    @long_test
    async def test_passed_mailto_link_opens_after_the_sign_in_and_its_text_survives_an_expiry(self) -> None:
        def visit(user: WebmailUser) -> None:
            link = quote("mailto:bob@example.net?cc=cy@example.net&body=50%25%20a/b", safe="")
            user.wait("document.querySelector('.sign-in')")
            user.browser.run(f"history.replaceState(null, '', '#/mailto/{link}')")
            user.sign_in()
            wait_for_recipients(user, "bob|cy|")
            self.assertEqual(user.browser.run("location.hash"), "#/")
            user.browser.run(f"{write_import('session.js')}.then((it) => it.askForSignIn(''))")
            user.wait_for_text(
                "Your sign-in has ended. Sign in again to continue. The text that you were writing is safe."
            )
            user.wait("document.activeElement.name === 'password'")
            user.sign_in_again()
            user.wait_for_text("50% a/b")

        await self.visit(visit)

    @long_test
    async def test_pasted_addresses_and_links_lose_what_other_programs_put_around_them(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            module = write_import("writing/typed-addresses.js")
            reading = f"{module}.then((it) => {json.dumps(PASTED)}.map(it.parseAddresses))"
            found = [[one["email"] for one in people] for people in user.browser.run(reading)]
            self.assertEqual(found, [["a@x.net", "b@x.net"]] * len(PASTED))
            link = "mailto://a@x.net?subject=One%0D%0Atwo"
            draft = user.browser.run(f"{write_import('writing/answering.js')}.then((it) => it.writeToLink('{link}'))")
            self.assertEqual((draft["to"], draft["subject"]), ([{"name": None, "email": "a@x.net"}], "One two"))

        await self.visit(visit)
