"""The webmail reads files by their content: contacts, attached messages and invitations, and imported messages."""

import base64
import json
from email.message import EmailMessage
from typing import Any

from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

READ_CONTACTS = f"""Promise.all([{write_import("contacts/import-file.js")}, {write_import("contacts/cards.js")}])
  .then(([{{ readContactFile }}, {{ listAddresses, readName }}]) => %s.map((text) => {{
    try {{
      const {{ contacts, remarks }} = readContactFile(new TextEncoder().encode(text));
      window.card = contacts[0]?.card;
      const describe = ({{ card, groups }}) => [readName(card), ...listAddresses(card), ...groups].join("|");
      return [...contacts.map(describe), ...remarks.map(({{ line }}) => line)];
    }} catch (error) {{
      return error.kind ?? String(error);
    }}
  }}))"""
CHOOSE_MESSAGES = """((contents) => {
  const files = new DataTransfer();
  for (const [name, octets] of Object.entries(contents)) files.items.add(new File([Uint8Array.from(octets)], name));
  Object.assign(document.querySelector("#message-files"), { files: files.files }).dispatchEvent(new Event("change"));
})(%s)"""
LDIF = f"""version: 1

dn: ou=People,dc=example
objectclass: organizationalUnit
ou: People

dn: cn=Zoe,mail=zoe@example.net
objectclass: person
cn:: {base64.b64encode("Zoë Král".encode()).decode()}
mail: zoe@exam
 ple.net
mobile: +420 601
userPassword: secret
pwdHistory: older secret
objectGUID:: q83vq83vq83vq83vq83vqw==
birthmonth: 02
birthday: 03
mozillaCustom1: Chess

search: 2
result: 0 Success

dn: cn=Club
objectclass: groupOfNames
cn: Club
member: cn=Another name,mail=zoe@example.net
member: cn=Nobody
"""
MESSAGE = "From: Bob <bob@example.net>\nSubject: Minutes\nDate: Mon, 5 Jan 2015 10:00:00 +0000\n\nWe met.\n"
CALENDAR = "BEGIN:VCALENDAR\nBEGIN:VEVENT\nUID:1\nDTSTART:20370106T090000Z\nSUMMARY:%s\nEND:VEVENT\nEND:VCALENDAR\n"
CONTACTS: dict[str, Any] = {
    'My club\nAnn Lee <ann@a.net>\n"Král, Jan" <jan@a.net>; cy@a.net\n': [
        *("Ann Lee|ann@a.net", "Král, Jan|jan@a.net", "|cy@a.net", 1)
    ],
    "To: Lee, Ann <ann@a.net>, bob@a.net (Bob)": ["Lee, Ann|ann@a.net", "Bob|bob@a.net"],
    "ann@a.net, bob@a.net": ["|ann@a.net", "|bob@a.net"],
    "Name,Email\nAnn,A. Lee <ann@a.net>\n": ["Ann|ann@a.net"],
    "Dear Ann, first, the good news\nWe won\nBob\n": [2, 3],
    '[\n{"name": "Ann",\n"email": "ann@a.net"}\n]': "headings",
    "- name: Ann\n  mobile: 0170\n- name: Bob\n  mobile: 0171\n": "headings",
    "<html>\n<title>\nAnn\n</html>": "headings",
    "Mobile\nplease call me\n": [2],
    "name, title\n" + "Words, more words, still more\n" * 30 + "Words, more\n": "headings",
    "alias ann Ann <ann@a.net>\nBob [mailto:bob@a.net]": ["Ann|ann@a.net", "Bob|bob@a.net"],
    f"Ann <ann@a.net>\n{'x' * 1_000} <bob@a.net>": ["Ann|ann@a.net", 2],
    "dn:cn=Ann Lee,dc=a\n# A comment\ncn:Ann Lee\nmail:ann@a.net\n": ["Ann Lee|ann@a.net"],
    "dn: cn=Nobody\nobjectclass: top\n\ndn:: Y249QQ==\ncn: Ann\n": ["Ann", 1],
    MESSAGE: "mail",
    CALENDAR: "mail",
    LDIF: ["Zoë Král|zoe@example.net|Club", 3, 27],
}


class FileContentTests(WebmailTests):
    @long_test
    async def test_contact_files_are_read_by_their_content_or_refused(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.wait("document.querySelector('.sign-in')")
            found = user.browser.run(READ_CONTACTS % json.dumps(list(CONTACTS)))
            self.assertEqual(found, list(CONTACTS.values()))
            card = user.browser.run("card")
            self.assertEqual(card["notes"], {"k1": {"note": "mozillaCustom1: Chess"}})
            self.assertEqual(card["phones"]["k1"], {"number": "+420 601", "features": {"mobile": True}})
            self.assertEqual(card["anniversaries"]["k1"]["date"], {"month": 2, "day": 3})

        await self.visit(visit)

    @long_test
    async def test_attached_messages_and_invitations_are_shown_despite_wrong_types_and_charsets(self) -> None:
        message = EmailMessage()
        message["From"], message["Subject"] = "bob@example.net", "Files"
        message.set_content("Here they are.")
        for name, kind, charset, content in (
            ("a.ics", "text/calendar", "utf-8", (CALENDAR % "Café €").encode("cp1252")),
            ("b.ics", "text/calendar", "iso-8859-1", (CALENDAR % "Größe").encode()),
            ("c.ics", "text/calendar", "koi8-r", (CALENDAR % "Обед").encode("koi8-r")),
            ("ATT1.dat", "application/octet-stream", "", (CALENDAR % "Señor").encode("utf-16")),
            ("minutes", "application/octet-stream", "", MESSAGE.encode("utf-8-sig")),
        ):
            message.add_attachment(
                content, *kind.split("/"), filename=name, params={"charset": charset} if charset else {}
            )

        def visit(user: WebmailUser) -> None:
            self.answers.deliver(message.as_bytes().replace(b"\n", b"\r\n"))
            user.sign_in()
            user.open_message("Files")
            for summary in ("Café €", "Größe", "Обед", "Señor"):
                user.wait_for_text(summary)
            user.wait("document.querySelector('.attachments [data-kind=unread]')")
            user.click("minutes")
            user.wait_for_text("We met.")
            user.wait_for_text("Bob <bob@example.net>")

        await self.visit(visit)

    @long_test
    async def test_message_files_are_imported_once_and_other_files_are_refused_with_a_reason(self) -> None:
        separator = "From bob@example.net Mon Jan  5 10:00:00 2015\n"
        other = "Received: from a by b\n" + MESSAGE.replace("We met", "We ate")
        files = {
            "one.eml": b"\xef\xbb\xbf" + MESSAGE.encode(),
            "again.txt": (separator + MESSAGE).replace("\n", "\r\n").encode(),
            "other.eml": other.encode("utf-16"),
            "all.mbox": f"{separator}{MESSAGE}\n{separator}{MESSAGE}".encode(),
            "tight.mbox": f"{separator}{MESSAGE}{separator}{MESSAGE}".encode(),
            "outlook.eml": bytes([208, 207, 17, 224, 0]),
            "calendar.eml": CALENDAR.encode(),
        }

        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.wait("document.querySelector('#message-files')")
            user.browser.run(CHOOSE_MESSAGES % json.dumps({name: list(content) for name, content in files.items()}))
            user.wait_for_text("Imported messages: 2.")
            for reason in (
                "again.txt: The folder already",
                "all.mbox: This mbox",
                "tight.mbox: This mbox",
                "of Outlook",
                "calendar.eml: This is not",
            ):
                user.wait_for_text(reason)
            stored = MESSAGE.replace("\n", "\r\n").encode()
            self.assertEqual(self.read_all("INBOX"), [stored, other.replace("\n", "\r\n").encode()])
            user.wait("document.querySelector('.row time')?.dateTime.startsWith('2015-01-05')")

        await self.visit(visit)
