"""What the webmail shows of a message, what it folds, and what a forward passes on."""

import json
from typing import Any

from tests.integration.webmail.sample_mail import FRAME, HTML, PICTURE, make_message
from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

MODULES = ["store.js", "templates.js", "writing/answering.js", "writing/draft.js", "content/parse-html.js"]
MODULES += ["views/message-content.js", "content/link-domains.js"]
SCRIPT = """Promise.all([%s]).then(async (modules) => {
  const page = Object.assign({}, ...modules);
  await page.prepareParser();
  const [given, ...earlier] = %s;
  const emails = [...earlier, given].map((value, at) => {
    const parts = [{ partId: "1", type: value.startsWith("<") ? "text/html" : "text/plain" }];
    const email = { id: `M${at}`, threadId: "T9", keywords: {}, mailboxIds: {}, sentAt: "2027-01-08T00:00:00Z" };
    return { ...email, textBody: parts, htmlBody: parts, bodyValues: { 1: { value } } };
  });
  for (const email of emails) page.state.emails.set(email.id, email);
  page.state.threads.set("T9", emails.map((email) => email.id));
  %s
})"""
FORWARD = """const { text, html } = page.toEmail(await page.forwardEmail(emails[0]), "B1").bodyValues;
  return [text.value.slice(text.value.indexOf("\\n\\n") + 2), html.value];"""
SHOW = """const box = document.body.appendChild(document.createElement("div"));
  page.render(page.messageContent(emails.at(-1)), box);
  const frame = box.querySelector("iframe");
  if (frame) await new Promise((resolve) => frame.addEventListener("load", resolve));
  const shown = frame?.contentDocument.body ?? box.querySelector(".content");
  const result = %s;
  box.remove();
  return result;"""

QUESTION = "Shall we meet at the harbour on Tuesday or Wednesday afternoon? It costs 40."
FOLDED = {
    f"Yes\nAnn:\n> {QUESTION[:20]}\n> {QUESTION[20:]}": "Yes Ann: Quoted text",
    f"<p>Sí</p><hr><div>De: Ann</div><p>{QUESTION}</p>": "Sí De: Ann Quoted text",
    f"<p>Yes</p><pre>Ann:\n{QUESTION}</pre>": "Yes Ann: Quoted text",
    '<p>Look</p><blockquote type="cite" class="gmail_quote">News</blockquote>': "Look News",
    f"<p>Below</p><blockquote>{QUESTION}<br>Wednesday afternoon</blockquote>": f"Below {QUESTION} Wednesday afternoon",
    f"Fine\n> {QUESTION.replace('40', '90')}": f"Fine {QUESTION.replace('40', '90')}",
    f'<p>So</p><blockquote>{QUESTION} <img alt="Map" src="https://example.net/m"></blockquote>': f"So {QUESTION} Map",
    QUESTION: QUESTION,
}
"""Answers to the question, and what is seen of them."""
EXACT = "  Tea     2\n\tMilk         3\n\n\n \n>5 days\nwww.example.net\n> a\n>>   b\n> > c\n-- \nBob"
FORWARDED = {
    EXACT: EXACT,
    '<ol type="a" start="3"><li><p>x<ol type="I" reversed><li>y<li>z</ol><li value="27">w</ol>': (
        "c. x\n   II. y\n   I. z\naa. w"
    ),
    "<table><tr><th rowspan=2>May<th>In<th>Out<tr><td><td>40<tr><td colspan=2>Sum<td>40</table>": (
        "May   In   Out\n           40\nSum        40"
    ),
    """<style>p:not(.a) { display: none } @media (min-width: 9px) { i { opacity: 0 } }</style>
    <style media="print">.a { display: none }</style><div style="max-height: 0; overflow: hidden">1</div><p>2</p>
    <i>3</i><u hidden>4</u><b style="visibility: hidden">5</b>
    <p class="a" style="font-size: 0">6<b style="font-size: 9pt">Seen</b>""": "Seen",
}
"""Messages, and the plain text of their forwards."""
LINKS = [
    ("www.shop.co.uk", "click.shop.co.uk", None),
    ("Costs.xlsx, setup.py, v1.2, ann.de@example.com", "example.net", None),
    ("münchen.de", "www.xn--mnchen-3ya.de", None),
    ("www.city.kobe.jp", "mail.city.kobe.jp", None),
    ("Sign in at shop.co.uk.", "other.co.uk", "shop.co.uk"),
    ("ann.github.io", "bob.github.io", "ann.github.io"),
    ("a.b.kobe.jp", "c.b.kobe.jp", "a.b.kobe.jp"),
    ("a.公司.cn", "b.公司.cn", "a.xn--55qx5d.cn"),
    ("https://bank.example@example.net", "example.net", "bank.example"),
    ("http://10.0.2.1", "10.9.2.1", "10.0.2.1"),
]
"""The text of a link, its host, and the host that it pretends."""


@long_test
class QuotationTests(WebmailTests):
    def begin(self, user: WebmailUser) -> None:
        user.sign_in()
        user.wait("document.querySelector('.empty')")

    def evaluate(self, user: WebmailUser, script: str, *texts: str) -> Any:
        """Run a script for a message, which earlier ones of its conversation may follow."""
        return user.browser.run(SCRIPT % (", ".join(map(write_import, MODULES)), json.dumps(texts), script))

    async def test_webmail_folds_only_text_that_an_earlier_message_has(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.begin(user)
            read = SHOW % r"shown.innerText.trim().replace(/\s+/g, ' ')"
            for answer, expected in FOLDED.items():
                self.assertEqual(self.evaluate(user, read, answer, f"<p>{QUESTION.replace(' ', '&nbsp;')}"), expected)
                self.assertNotIn("Quoted text", self.evaluate(user, read, answer))
            lines = [f"Point{number}" for number in range(10)]
            answer = "\n> ".join(["Ann:", *lines]) + "\nNo"
            seen = self.evaluate(user, read, answer, "\n".join(lines))
            self.assertEqual(seen, "Ann: Quoted text Point7 Point8 Point9 No")

        await self.visit(visit)

    async def test_webmail_forward_keeps_columns_marks_and_backgrounds_and_leaves_out_hidden_text(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.begin(user)
            user.click("Compose")
            user.wait("document.querySelector('.composer')")
            for original, expected in FORWARDED.items():
                self.assertEqual(self.evaluate(user, FORWARD, original)[0], expected)
            card = "<style>p { --c: red; color: var(--c); width: 50%; background: url(//example.net/a) }</style><p>Hi"
            markup = self.evaluate(user, FORWARD, card)[1]
            for style in ("color: rgb(255, 0, 0)", "width: 50%", "url(&quot;https://example.net/a&quot;)"):
                self.assertIn(style, markup)

        await self.visit(visit)

    async def test_webmail_shows_mail_with_its_own_sizes_directions_and_links(self) -> None:
        logo = f'<img src="data:image/png;base64,{PICTURE}"'
        last = "[...shown.querySelectorAll('div, p, img')].at(-1)"
        style = f"getComputedStyle({last})"
        wide = '<div style="overflow: auto"><table width="900"><tr><td><p align="right">Sum</table></div>'
        night = "<style>p { background: #fff; color: #000 } @media (prefers-color-scheme: dark) { p { color: #eee } }"
        cases = [
            (f'{logo} height="24">', f"{style}.height", "24px"),
            (f"<style>* > * > * > * {{ height: 30px }}</style>{logo}>", f"{style}.height", "30px"),
            (f"{night}</style><p>Hi", f"{style}.color", "rgb(0, 0, 0)"),
            (wide, f"{last}.getBoundingClientRect().right < 390", True),
            ('<a href="https://example.net"><img src="https://example.net/a"></a>', "shown.innerText", "Picture"),
            ("Hi Ann,\nשלום", f"{style}.direction", "rtl"),
            ("<p>Hi Ann,<p>שלום", f"{style}.direction", "rtl"),
        ]

        def visit(user: WebmailUser) -> None:
            self.begin(user)
            user.browser.set_screen(390, 800, dark=True)
            for message, expression, expected in cases:
                self.assertEqual(self.evaluate(user, SHOW % expression, message), expected, message)

        await self.visit(visit)

    async def test_webmail_compares_the_registered_domains_of_a_link_and_its_text(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.begin(user)
            message = "".join(f'<a href="https://{host}/">{text}</a>' for text, host, _ in LINKS)
            find = SHOW % "[...shown.querySelectorAll('a')].map((link) => page.findPretendedHost(link) ?? null)"
            found = self.evaluate(user, f"await page.loadSuffixes(); {find}", message)
            self.assertEqual(found, [pretended for *_, pretended in LINKS])

        await self.visit(visit)

    async def test_webmail_shows_a_background_that_is_a_part_of_the_message(self) -> None:
        parts = (
            f'--x\r\n{HTML}\r\n<p style="background: url(cid:wall)">Hi</p>\r\n--x\r\nContent-Type: image/png\r\n'
            f"Content-ID: <wall>\r\nContent-Transfer-Encoding: base64\r\n\r\n{PICTURE}\r\n--x--"
        )

        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Card", parts, more="Content-Type: multipart/related; boundary=x\r\n"))
            user.sign_in()
            user.open_message("Card")
            user.wait(f"getComputedStyle({FRAME}.querySelector('p')).backgroundImage.includes('/download/')")

        await self.visit(visit)
