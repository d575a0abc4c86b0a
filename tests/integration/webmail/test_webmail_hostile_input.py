"""What the webmail's modules make of mail, invitations and contacts that were written to mislead."""

import json
from typing import Any

from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

MODULES = [
    "store.js",
    "writing/answering.js",
    "content/parse-html.js",
    "content/html-to-text.js",
    "content/zip.js",
    "content/calendar.js",
    "invitations/replying.js",
    "views/sender-warnings.js",
    "contacts/csv-table.js",
    "contacts/importing.js",
    "templates.js",
    "invitations/card.js",
    "views/editor.js",
    "writing/draft.js",
    "mail/bulk.js",
    "jmap/connection.js",
]
INVITATION = """BEGIN:VCALENDAR BEGIN:VTIMEZONE TZID:Z BEGIN:X END:VTIMEZONE BEGIN:VEVENT UID:hidden END:VEVENT END:X
BEGIN:VEVENT UID:shown UID:hidden DTEND;X=a\rCOMMENT;hidden=b:1 END:VEVENT
BEGIN:VEVENT UID:hidden UID:shown END:VEVENT END:VCALENDAR""".replace(" ", "\n")
CASES: dict[str, tuple[str, Any]] = {
    "no part of a message leaves its quotation, however often that is parsed": (
        """const found = [];
        for (const start of ["<li><section><li>x</li></section></li>", "<dd><main><dt>x</dt></main></dd>",
          "<li><div><table><li>x</li></table></div></li>", "<li><div><table><li><section><li>x</table></div></li>"]) {
          let markup = await quote(`${start}<p style="font-size: 2px">I agree.</p>`);
          for (let round = 0; round < 3; round++) markup = page.toHtml(page.parseHtml(markup).body);
          found.push(page.toText(page.parseHtml(markup).body).split("\\n").at(-1));
        }
        return found;""",
        ["> I agree."] * 4,
    ),
    "a link cannot add an unquoted line to the plain text": (
        """const markup = await quote('<a href="https://example.net/&#10;I agree.&#x2028;Yes">Link</a>');
        return page.toText(page.parseHtml(markup).body).split("\\n").at(-1);""",
        "> Link <https://example.net/I agree.Yes>",
    ),
    "no kind of line break begins an unquoted line, in plain replies and in formatted ones": (
        r"""const found = [];
        for (const isPlain of [true, false]) {
          if (isPlain) localStorage.setItem("plain-text", "");
          const from = [{ name: "B\u2028I agree", email: "b@example.net" }];
          const draft = await answer("<pre>a&#13;b\u2029c</pre>d\fe\x85f\vg", { from });
          localStorage.removeItem("plain-text");
          const lines = page.toEmail(draft, "B1").bodyValues.text.value.trim().split(/[\p{Cc}\u2028\u2029]/u);
          found.push(lines.slice(1));
        }
        return found;""",
        [["> a", "> b", "> c", "> d e f g"]] * 2,
    ),
    "a reply takes along neither hidden elements nor files that are no pictures": (
        """const unknown = "application/octet-stream";
        const types = ["image/png", unknown, "image/png", "text/html", unknown];
        const names = ["a.png", "b.jpg", "c.png", "d.png", "e.exe"];
        const attachments = await Promise.all(types.map(async (type, at) => {
          const { blobId } = await (await fetch(page.uploadUrl(), { method: "POST", body: names[at] })).json();
          return { type, name: names[at], cid: `c${at}`, blobId };
        }));
        const markup = `<style>p { display: none }</style><img src=cid:c0><img src=cid:c1><p>Hidden<img src=cid:c2></p>
          <img src=cid:c3><img src=cid:c4>`;
        const draft = await answer(markup, { attachments });
        return [draft.attachments.map((one) => one.name), draft.html.includes("Hidden")];""",
        [["a.png", "b.jpg"], False],
    ),
    "a quotation cannot cover the words above it in the message that is sent": (
        """const draft = await answer('<span style="padding: 300px 500px 0 0; background-color: red">x</span>');
        const { body } = page.parseHtml(page.toEmail(draft, "B1").bodyValues.html.value);
        return body.querySelector(".quotation").style.overflow;""",
        "auto",
    ),
    "undoing goes on behind a refused step, and tells of missing messages": (
        """const ran = [];
        const steps = ["", "notFound", "forbidden", ""].map((type, at) => async () => {
          ran.push(at);
          if (type) throw new page.MethodError(type);
        });
        const job = await page.undoInParts("", [], steps);
        return [ran, steps.length, job.error.type, job.isIncomplete];""",
        [[3, 2, 1, 0], 1, "forbidden", True],
    ),
    "a quotation keeps its look if a second reading settles its nesting": (
        """return (await quote("<p><button><div><b>Bold</b></div></button></p>")).includes("<b>Bold</b>");""",
        True,
    ),
    "style sheets cannot multiply a quotation": (
        """const sheet = `<style>b { font-family: ${"a".repeat(100000)} }</style>`;
        const markup = await quote(sheet + "<b>x</b>".repeat(40));
        return [markup.length < 1100000, markup.includes("font-family")];""",
        [True, True],
    ),
    "the answer to an invitation repeats nothing that the page has not shown": (
        f"""const {{ events, zones }} = page.readCalendar({json.dumps(INVITATION)});
        const shown = events.find((event) => event.uid === "shown");
        const reply = page.writeReply(shown, zones, {{ email: "a@example.org" }}, "accepted");
        return reply.match(/hidden|BEGIN:VEVENT|UID:shown|TZID:Z/g);""",
        ["TZID:Z", "BEGIN:VEVENT", "UID:shown"],
    ),
    "a calendar that speaks for somebody else than its sender has a warning": (
        r"""const event = "BEGIN:VEVENT\nORGANIZER:mailto:O@x\nATTENDEE:mailto:a@x\nEND:VEVENT";
        return ["CANCEL", "REPLY", "PUBLISH"].map((method) => ["o@x", "a@x"].map((email) => {
          const box = document.createElement("div");
          const own = [{ part: { blobId: "G1" }, calendar: page.readCalendar(`METHOD:${method}\n${event}`) }];
          page.render(page.calendarCards({ from: [{ email }] }, own, []), box);
          return box.querySelectorAll(".warning").length;
        }));""",
        [[0, 1], [1, 0], [0, 0]],
    ),
    "a quotation with many embedded pictures begins few uploads": (
        """const html = '<img src="data:image/png;base64,AAAA">'.repeat(60);
        const [draft, box] = [{ html, key: 1, attachments: [], version: 0 }, document.createElement("div")];
        XMLHttpRequest.prototype.send = () => {};
        page.render(page.editor(draft), box);
        return [draft.attachments.length, box.querySelectorAll("img").length];""",
        [50, 60],
    ),
    "a sender cannot hide that DMARC has failed": (
        """return [
          [["mx; spf=none (a (b); dmarc=pass); dmarc=fail"], []],
          [['mx; spf=none smtp.helo=a"b; dmarc=fail'], []],
          [[`mx;${" dkim=fail header.d=example.net;".repeat(400)} dmarc=fail`], []],
          [[], ["DMARC_POLICY_SOFTFAIL(0.10)", "default: False"]],
        ].map(([results, symbols]) => page.failsDmarc(
          { "header:Authentication-Results:asText:all": results, "header:X-Spamd-Result:asText:all": symbols }));""",
        [True] * 4,
    ),
    "an exported cell has no formula, whatever the separator is, and is imported as it was": (
        r"""const cells = ["=1", "a;=1", "a\n-cmd|x", "a\t@SUM(1)", "a\n- milk", "+49 (30) 1"];
        const read = [...page.splitRows(page.joinRows([cells]).slice(1, -2), ",")][0].cells;
        return [cells.map((cell) => page.joinRows([[cell]]).includes("'")), read.join() === cells.join()];""",
        [[True, True, True, True, False, False], True],
    ),
    "an imported card cannot become the list of senders whose pictures are shown": (
        """const uid = "urn:sora:picture-senders";
        return page.planImport([{ card: { uid }, groups: [] }]).added.map(({ card }) => card.uid === uid);""",
        [False],
    ),
    "all systems can create the files of an archive": (
        r"""const names = ["../a", "NUL.txt", "console", "\u00e9", "e\u0301", `${"\u65e5".repeat(200)}.pdf`];
        const text = await page.makeZip(names.map((name) => ({ name, octets: new Uint8Array() })), new Date()).text();
        return text.split("PK\x01")[0].split("PK\x03").slice(1).map((entry) => entry.split("\0").at(-1));""",
        ["_._a", "_NUL.txt", "console", "é", "é (2)", "日" * 78 + ".pdf"],
    ),
}
"""What must be true: a script, and its result."""
SCRIPT = """Promise.all([%s]).then(async (modules) => {
  const page = Object.assign({}, ...modules);
  await page.prepareParser();
  const answer = async (value, more = {}) => {
    const parts = [{ partId: "1", type: "text/html" }];
    const email = { id: "M9", threadId: "T9", keywords: {}, mailboxIds: {}, sentAt: "2027-01-08T00:00:00Z" };
    Object.assign(email, more);
    page.state.emails.set("M9", { ...email, textBody: parts, htmlBody: parts, bodyValues: { 1: { value } } });
    page.state.threads.set("T9", ["M9"]);
    return page.answerEmail(email);
  };
  const quote = async (value) => (await answer(value)).html;
  %s
})"""


class HostileInputTests(WebmailTests):
    @long_test
    async def test_webmail_does_not_let_hostile_html_break_out_of_the_quoted_text_in_a_reply(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.wait_for_text("No messages here.")
            for statement, (script, expected) in CASES.items():
                found = user.browser.run(SCRIPT % (", ".join(map(write_import, MODULES)), script))
                self.assertEqual(found, expected, statement)

        await self.visit(visit)
