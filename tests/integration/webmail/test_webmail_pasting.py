"""What leaves of pasted text and of typed addresses."""

import json
import re
from email import message_from_bytes, policy
from typing import Any

from tests.integration.webmail.page_actions import PASTE, SAVE, begin_message
from tests.integration.webmail.sample_mail import make_message
from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

FIELD = "document.querySelector('.composer .text')"
DOCUMENT = """<b style="font-weight: normal; font-family: Arial"><p><font size="7">Now</font>
<span style="text-decoration: line-through; font-size: 30pt">900</span> <span style="font-weight: 700">700</span>
<span hidden>secret</span></p></b>"""
SHEET = """<style>td { color: black; font-size: 11pt } .loss { color: red; background: yellow; text-align: right }
</style><table width="900"><tr><td>Rent<td class="loss">-5</table>"""
WORD_LIST = "".join(
    f"<p style='mso-list:l0 level{level} lfo1'><![if !supportLists]><span>{mark}&nbsp;</span><![endif]>{text}</p>"
    for level, mark, text in ((1, "3.", "Fruit"), (2, "o", "Pears"), (1, "4.", "Tea"), (2, "4.1", "Green"))
)
WORD_PICTURES = """<!--<v:shape id="Logo" o:spid="_x0000_i2">--><img src="file:///a.png" v:shapes="Logo">
<img src="file:///cropped.png" v:shapes="_x0000_i1">"""
RTF = r"{\pict\shplid1\piccropl9\pngblip 89504e4701}{\pict\shplid2\piccropl0\pngblip 89504e4702}"
HOSTILE = """<style>p { background: url(https://example.net/a); position: fixed }</style><script>window.ran = 1</script>
<p class="quotation" data-style="position: fixed"><a href="javascript:window.ran = 1">Text</a>
<img src="https://example.net/b" onerror="window.ran = 1"></p>"""
ADDRESSES = """<p>(www.example.net/a), https://example.net/<b>b</b><sup>1</sup> http://[broken</p>
<p>cy@example.net <a href="https://example.net/c">https://example.net/d</a></p>"""
COLOURED = {
    '<p style="color: #eee; background: rgba(255, 255, 255, .05)">Parcel</p>': [],
    '<p style="color: oklch(0.9 0.02 250); background: #111">Parcel</p>': [],
    '<span style="color: #336699; background: #fdf6e3">Parcel</span>': [],
    '<div style="background: #111"><h2 style="color: #fff">A</h2><p style="color: #ccc">Parcel</p></div>': [],
    '<p style="color: #1f497d">Now <span style="color: red">900 euros</span></p>': ["31, 73, 125", "255, 0, 0"],
    '<p style="color: #64748b">See <a href="https://example.net/">our terms</a></p>': [],
    '<h2 style="color: #111">Terms</h2><p style="color: #555">Parcel</p>': [],
    'Pay <b style="color: red">immediately</b>': ["255, 0, 0"],
    '<p style="color: #eee; background: #111">Pay <span style="color: #ff0">now</span></p>': ["134, 134, 0"],
    'Pay <span style="color: black; background: yellow">today</span>': ["0, 0, 0", "255, 255, 0"],
    '<table><tr><td style="color: white; background: navy">Sum</table>': ["0, 0, 128", "255, 255, 255"],
    '<table style="color: #eee; background: #111"><tr><td>Sum<td style="color: red">-5000</table>': ["255, 0, 0"],
}
"""Pastes, and the colours that leave."""
COPY_ALL = f"""((type) => {{
  const clipboardData = new DataTransfer();
  getSelection().selectAllChildren({FIELD});
  {FIELD}.dispatchEvent(new ClipboardEvent(type, {{ clipboardData, cancelable: true }}));
  return [clipboardData.getData("text/plain"), clipboardData.getData("text/html")];
}})"""
IS_TYPING_PLAIN = "!getSelection().focusNode.parentElement.closest('.text :is(b, font, [style*=color])')"


def paste(user: WebmailUser, markup: str, rtf: str = "") -> None:
    user.browser.run(PASTE % json.dumps([".composer .text", {"text/html": markup, "text/rtf": rtf}, ""]))


def forget_policy_notes(user: WebmailUser) -> None:
    """Chromium logs the styles that its own editor tries to write, and each `onerror` that it only parses."""
    notes = ("inline style", "Blocked script execution")
    user.browser.errors[:] = [one for one in user.browser.errors if not any(note in one for note in notes)]


@long_test
class PastingTests(WebmailTests):
    def take_draft(self, user: WebmailUser) -> tuple[str, str, Any]:
        """Return the HTML, the plain text and the whole of the open draft as the server has it, and empty the text."""
        user.browser.run(SAVE)
        draft: Any = message_from_bytes(self.read_all("Drafts")[0], policy=policy.default)
        user.browser.run(f"{FIELD}.replaceChildren(), {FIELD}.focus()")
        return draft.get_body(("html",)).get_content(), draft.get_body(("plain",)).get_content(), draft

    def paste_formats(self, user: WebmailUser) -> None:
        paste(user, DOCUMENT + SHEET)
        user.browser.write("Regards")
        markup, text, _ = self.take_draft(user)
        self.assertRegex(markup, r"<p>Now\s+<s>900</s> <b>700</b>")
        self.assertRegex(markup, r'right; background-color: rgb\(255, 255, 0\);"><span style="color: rgb\(255, 0, 0')
        self.assertRegex(markup, "</table>.*Regards")
        self.assertNotRegex(markup, "font|secret|width")
        self.assertIn("Now ~~900~~ 700", text)

    def paste_from_word(self, user: WebmailUser) -> None:
        paste(user, WORD_LIST + WORD_PICTURES, RTF)
        user.wait_for_text("Some pictures could not be pasted.")
        user.wait(f"{FIELD}.querySelector('img').src.startsWith('http')")
        _, text, draft = self.take_draft(user)
        self.assertEqual(text.splitlines(), ["3. Fruit", "   * Pears", "4. Tea", "4.1\xa0Green"])
        self.assertEqual([one.get_content() for one in draft.walk() if one.get_filename()], [b"\x89PNG\x02"])

    def paste_within_line(self, user: WebmailUser) -> None:
        user.browser.write("ab")
        user.browser.press("ArrowLeft")
        paste(user, '<p style="color: red">one</p><p style="color: blue">two</p>')
        user.browser.run("document.execCommand('undo'), document.execCommand('redo')")
        markup, text, _ = self.take_draft(user)
        self.assertRegex(markup, r'255, 0, 0\);">one.*0, 0, 255\);">two')
        self.assertEqual(text.split(), ["aone", "twob"])

    async def test_pasted_text_keeps_its_formats_and_loses_fonts_sizes_and_active_content(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, "zoe@example.net")
            self.paste_formats(user)
            self.paste_from_word(user)
            self.paste_within_line(user)
            paste(user, HOSTILE)
            markup, text, _ = self.take_draft(user)
            self.assertNotRegex(markup, "example.net|fixed|window|quotation")
            self.assertEqual((text.strip(), user.browser.run("'ran' in window")), ("Text", False))
            forget_policy_notes(user)

        await self.visit(visit)

    async def test_paste_loses_the_colours_of_its_page_and_typing_continues_as_before(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.browser.set_screen(1_280, 800, dark=True)
            begin_message(user, "zoe@example.net")
            for source, colours in COLOURED.items():
                user.browser.run(f"{FIELD}.focus()")
                user.browser.write("Hello ")
                paste(user, source)
                for words in ("same line", "next line"):
                    user.browser.write(words)
                    self.assertTrue(user.browser.run(IS_TYPING_PLAIN), user.browser.run(f"{FIELD}.innerHTML"))
                    user.browser.press("Enter")
                markup, text, _ = self.take_draft(user)
                self.assertEqual(re.findall(r"color: \w+\((.*?)\)", markup), colours, markup)
                self.assertNotIn("\ufeff", markup + text)
            forget_policy_notes(user)

        await self.visit(visit)

    async def test_lone_heading_becomes_bold_text_and_is_copied_without_an_invisible_character(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, "zoe@example.net")
            user.browser.run(f"{FIELD}.replaceChildren(), {FIELD}.focus()")
            user.browser.write("Order ")
            paste(user, '<h1 style="font-weight: 300">Chair 7</h1>')
            user.browser.write(" today")
            for action in ("copy", "cut"):
                text, markup = user.browser.run(f"{COPY_ALL}('{action}')")
                self.assertEqual(text, "Order Chair 7 today")
                self.assertRegex(markup, "<b>Chair 7</b>")
                self.assertNotRegex(markup, "<h1|\ufeff")
            self.assertEqual(user.browser.run(f"{FIELD}.textContent"), "")
            paste(user, "<h1>Chair 7</h1><p>It has wheels.</p>")
            self.assertIn("<h1", self.take_draft(user)[0])
            forget_policy_notes(user)

        await self.visit(visit)

    async def test_addresses_are_links_in_shown_html_and_in_a_reply(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Plan", ADDRESSES, more="Content-Type: text/html\r\n"))
            user.sign_in()
            user.open_message("Plan")
            user.wait(frame := "document.querySelector('iframe.mail[data-filled]')")
            self.assertEqual(
                user.browser.run(f"[...{frame}.contentDocument.links].map((one) => one.href.replace('https://', ''))"),
                ["www.example.net/a", "example.net/b", "example.net/b", "mailto:cy@example.net", "example.net/c"],
            )
            text = "'a@b.example' r&d@shop.grün.example a@b.xn--p1ai [www.a.example](www.b.example) `www.c.example`"
            text += " logo@2x.png sftp://sam@files.example.net git@code.example:team/a.git"
            found = user.browser.run(f'{write_import("content/links.js")}.then((it) => it.findAddresses("{text}"))')
            self.assertEqual(
                " ".join(text[one["start"] : one["end"]] for one in found),
                "a@b.example r&d@shop.grün.example a@b.xn--p1ai www.a.example www.b.example www.c.example",
            )
            user.click("Reply")
            user.wait("document.activeElement.matches('.text')")
            user.browser.write("See https://example.org/typed. ")
            user.click("Link")
            user.wait("document.activeElement.name === 'address'")
            user.browser.write("https://example.org/13")
            user.browser.press("Enter")
            user.wait(f"{FIELD}.querySelector('a').href.endsWith('/13')")
            user.browser.press("ArrowLeft")
            user.browser.write("2")
            markup, _, draft = self.take_draft(user)
            for address in ("https://example.org/typed", "https://example.org/123"):
                self.assertIn(f'<a href="{address}">{address}</a>', markup)
            self.assertRegex(markup, "<blockquote [^>]*border-left")
            self.assertEqual(draft["Accept-Language"], "en")
            forget_policy_notes(user)

        await self.visit(visit)
