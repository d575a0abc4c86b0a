"""The webmail's readers of calendars and contacts: the page shows what they have read, and what they have not."""

import json
from email import message_from_bytes, policy
from typing import Any

from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from tests.integration.serving import ANNA, PASSWORD_HASH, fetched
from tests.integration.webmail.folder_case import REPLY, TEAM, FolderTests
from tests.integration.webmail.page_actions import CHOOSE_FILE
from tests.integration.webmail.sample_mail import ONE, make_message
from tests.integration.webmail.webmail_user import WebmailUser, write_import
from tests.support.long import long_test

MODULES = [
    *("templates.js", "content/calendar.js", "invitations/card.js", "invitations/repetition.js", "views/avatar.js"),
    *(
        f"contacts/{name}.js"
        for name in ("import-file", "importing", "cards", "merging", "csv-writing", "vcard-writing")
    ),
]
SET_UP = """Promise.all([%s]).then((modules) => {
  Object.assign(window, ...modules);
  window.read = (text) => readContactFile(text.map ? Uint8Array.from(text) : new TextEncoder().encode(text));
  window.showCards = (text, sender, later = []) => {
    const prepare = (text, email) => ({
      email: { from: [{ email }], keywords: {}, receivedAt: "2037-01-01T00:00:00Z" },
      part: { blobId: "G1" },
      calendar: readCalendar(text),
    });
    const [own, box] = [prepare(text, sender), document.createElement("div")];
    render(calendarCards(own.email, [own], later.map((one) => prepare(...one))), box);
    return box.textContent.replace(/\\s+/g, " ");
  };
})"""
ADD_ENTRIES = """(() => {
  let listings = 0;
  const emails = { k2: {} };
  const card = { emails: new Proxy(emails, { ownKeys: () => (listings += 1) && Reflect.ownKeys(emails) }) };
  for (const address of "abc") addEntry(card, "emails", { address });
  return { listings, keys: Object.keys(emails) };
})()"""
"""Adds entries to a card, and counts how often all of them are listed for that."""
BOB = "bob@example.net"
START = "DTSTART:20370106T090000Z"
WEEKLY = f"{START}\nRRULE:FREQ=WEEKLY"
SUMMER = """BEGIN:VTIMEZONE TZID:GMT
BEGIN:STANDARD DTSTART:16011028T020000 TZOFFSETFROM:+0100 TZOFFSETTO:+0000 RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=10
END:STANDARD
BEGIN:DAYLIGHT DTSTART:16010325T010000 TZOFFSETFROM:+0000 TZOFFSETTO:+0100 RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=3
END:DAYLIGHT END:VTIMEZONE""".replace(" ", "\n")


def write_calendar(*events: str, method: str = "REQUEST", more: str = "") -> str:
    """Return a calendar whose events have Bob as their organizer and one UID, unless they name others first."""
    usual = {"UID": "UID:1", "ORGANIZER": f"ORGANIZER:mailto:{BOB}", "ATTENDEE": f"ATTENDEE:mailto:{ANNA}"}
    lines = [f"BEGIN:VCALENDAR\nMETHOD:{method}", more]
    for event in events:
        lines += ["BEGIN:VEVENT", event, *(line for name, line in usual.items() if name not in event), "END:VEVENT"]
    return "\n".join([*lines, "END:VCALENDAR"])


def write_vcards(*cards: str) -> str:
    """Return a file whose cards are given with a bar between their lines."""
    return "".join(f"BEGIN:VCARD\nVERSION:3.0\n{card.replace('|', chr(10))}\nEND:VCARD\n" for card in cards)


SHOWN = {
    write_calendar(WEEKLY, "RECURRENCE-ID:20370120T090000Z\nDTSTART:20370122T144700Z\nLOCATION:Hall"): (
        "January 20, 2037 at 9:00 AM moves to Thursday, January 22, 2037 at 2:47 PM Hall"
    ),
    write_calendar(WEEKLY, "RECURRENCE-ID:20370120T090000Z\nSTATUS:CANCELLED"): "Cancelled: Tuesday, January 20",
    write_calendar("RECURRENCE-ID;RANGE=THISANDFUTURE:20370120T090000Z", method="CANCEL"): "and all later dates",
    write_calendar("RECURRENCE-ID:20370120T090000Z", method="CANCEL"): "Cancelled: part of a series",
    write_calendar(f"{WEEKLY};INTERVAL=2\nEXDATE:20370106T090000Z,20370120T090000Z"): "WhenTuesday, February 3, 2037",
    write_calendar(
        f"{START}\nRRULE:FREQ=MONTHLY;BYDAY=TU;BYSETPOS=1\nEXDATE;VALUE=DATE:20370106"
    ): "WhenTuesday, February 3",
    write_calendar(f"{WEEKLY};COUNT=1\nEXDATE:20370106T090000Z\nRDATE:20370301T090000Z"): "WhenSunday, March 1",
    write_calendar(f"{START}\nDESCRIPTION:Bring\\, please\nCOMMENT:Late"): "CommentLate DescriptionBring, please",
    write_calendar(START, "UID:2\nSUMMARY:Second"): "Second",
    write_calendar("DTSTART:20370231T090000Z\nRESOURCES:Van\nX-A:b\nodd"): "DTSTART:20370231T090000ZRESOURCES:Vanodd",
    write_calendar(f"{START}\nRRULE:FREQ=HOURLY"): "may show them. RRULE:FREQ=HOURLY",
    write_calendar(more="BEGIN:VTODO\nSUMMARY:Pay\nEND:VTODO"): "BEGIN:VTODOSUMMARY:Pay",
    write_calendar("DTSTART;TZID=GMT:20370701T100000", more=SUMMER): "July 1, 2037 at 9:00 AM",
    write_calendar(f'ORGANIZER;SENT-BY="mailto:{BOB}":mailto:boss@example.net'): "on behalf of boss@example.net",
    write_calendar("DTSTART;TZID=Europe/Berlin:20370328T100000\nDURATION:P1D"): "March 29, 2037 at 8:00 AM",
    write_calendar(f"{START}\nDURATION:P99999999999D"): "may show them. DURATION:P99999999999D",
    write_calendar("LOCATION:Hall\u2028West"): "WhereHall West",
    write_calendar("ORGANIZER:mailto:bob%2Bcal@example.net?subject=x"): "Organizerbob+cal@example.net ",
    write_calendar("ORGANIZER:mailto:bob%0D%0AX@example.net"): "Organizerbob%0D%0AX@example.net",
    write_calendar("ORGANIZER:mailto:100%@example.net"): "Organizer100%@example.net",
    "nothing": "No event could be read",
}
LATER = {
    (write_calendar("SEQUENCE:2", method="CANCEL"), BOB): ("has cancelled this event", False),
    (write_calendar("SEQUENCE:2"), BOB): ("has updated this event", False),
    (write_calendar("SEQUENCE:2\nRECURRENCE-ID:20370120T090000Z", method="CANCEL"), BOB): ("a date of this", True),
    (write_calendar("SEQUENCE:0", method="CANCEL"), BOB): ("", True),
    (write_calendar("SEQUENCE:2", method="CANCEL"), "stranger@example.net"): ("", True),
}
"""A later calendar and its sender, the remark on an invitation with SEQUENCE 1, and whether that can be answered."""
ONE_DATE = "SEQUENCE:1\nRECURRENCE-ID:20370120T090000Z"
ENDS_ONE_DATE = {
    ("RECURRENCE-ID:20370113T090000Z", "RECURRENCE-ID:20370120T090000Z"): True,
    ("RECURRENCE-ID;RANGE=THISANDFUTURE:20370113T090000Z",): True,
    ("RECURRENCE-ID;RANGE=THISANDFUTURE:20370127T090000Z", "RECURRENCE-ID:20370113T090000Z"): False,
}
"""The dates that a later message cancels, and whether `ONE_DATE` is among them."""
DIFFERENT = [
    ("addresses", {"full": "Main St 12, Flat 3"}, {"full": "Main St 3"}),
    ("addresses", {"full": "Main St 12"}, {"coordinates": "geo:1,2"}),
    ("onlineServices", {"service": "Forum", "user": "jo"}, {"service": "Chat", "user": "jo"}),
]
"""Entries that look alike, and that merging must keep."""
MEANINGS = {
    "Name,Title,Email (work),Telefonnummer,Pet\nJo,Head of Sales,j@x.org,030 12345,cat": (
        "full,job?,email work?,phone other?,unknown?"
    ),
    "Name,Title,E-mail,Assistant\nJo,Dr.,j@x.org,a@x.org": "full,title,email other,unknown?",
    "Name,Birth Year,Birth Month,Birth Day\nJo,1990,1,31": "full,birthYear,birthMonth,birthDay",
    "Jo;j@x.org;Mobile\nAl;a@x.org;Mobile": "unknown?,email other?,unknown?",
    "Förnamn;E-post\nJo;j@x.org": "unknown?,email other?",
}
JO = "FN:Jo Roth|EMAIL:j@x.org"
PLANS = {
    write_vcards(*(f"FN:{name}|TEL:1" for name in ("राम", "रमा", "カン", "ガン", "Zoë", "Zoe"))): [5, "present"],
    write_vcards("FN:Jo|ADR:;;;Bonn", "FN:Jo|ADR:;;;Leeds", "FN:Jo|ADR:;;;bonn"): [2, "present"],
    write_vcards(JO, f"{JO}|TEL:1", f"{JO}|NOTE:New", f"{JO}|X-PET:cat", JO): [1, "extends,extends,extends,present"],
    write_vcards(f"{JO}|BDAY:1950-01-02", f"{JO}|BDAY:1988-03-04"): [2, ""],
    write_vcards(JO, "FN:Al Roth|EMAIL:j@x.org", "FN:Jo Roth|EMAIL:k@x.org"): [3, ""],
    write_vcards(*(f"N:{name}|EMAIL:j@x.org|BDAY:1950-01-02" for name in ("Roth;Jo", "Lang;Jo"))): [1, "extends"],
    write_vcards(*(f"N:{name}|EMAIL:j@x.org|BDAY:1950-01-02" for name in ("Roth;Jo", "Roth;Al"))): [2, ""],
    write_vcards(*(f"N:{name}|EMAIL:j@x.org" for name in ("Roth;Jo", "Lang;Jo"))): [2, ""],
}
RICH = write_vcards(
    "FN:Mr. Jo Roth Jr.|N:Roth;Johannes;;Mr.;Jr.|EMAIL:1@x|EMAIL:2@x|EMAIL:3@x|EMAIL:4@x|TEL:+491711234567|TEL:030-12"
    "|URL:http://a|URL:http://b|ADR:;;Weg 1;Dresden;;01067;|ADR:;;2 Elm St;Salem;OR;97301;|NOTE:=a\\nb|X-PET:cat"
    "|X-MS-ANNIVERSARY:20100605|BDAY:--0229|ORG:Acme;Sales;East",
    "ORG:Acme",
    "TEL:0301234567",
)
IMPORT_AGAIN = """(() => {
  const present = planImport(read(%s).contacts).added.map(({ card }) => card);
  return [writeVcards, writeGoogleTable, writeOutlookTable, writeSpreadsheetTable].map((write) =>
    planImport(read(write(present.map((card) => ({ card, groups: [] })))).contacts, present).presentCount);
})()"""


class ReaderTests(FolderTests):
    """A user who gets invitations and files of contacts."""

    def check_calendars(self, user: WebmailUser) -> None:
        """Each part of a calendar is on its card, in words or as a line that was not understood."""
        user.browser.ask("Emulation.setTimezoneOverride", timezoneId="UTC")
        for text, words in SHOWN.items():
            self.assertIn(words, user.browser.run(f"showCards(...{json.dumps([text, BOB])})"))
        for later, (words, can_answer) in LATER.items():
            shown = user.browser.run(f"showCards(...{json.dumps([write_calendar('SEQUENCE:1'), BOB, [later]])})")
            self.assertEqual(("A later" in shown, words in shown, "Accept" in shown), (bool(words), True, can_answer))
        for dates, is_ended in ENDS_ONE_DATE.items():
            later = (write_calendar(*(f"SEQUENCE:2\n{one}" for one in dates), method="CANCEL"), BOB)
            shown = user.browser.run(f"showCards(...{json.dumps([write_calendar(ONE_DATE), BOB, [later]])})")
            self.assertEqual("Accept" in shown, not is_ended, dates)

    def check_merging(self, user: WebmailUser) -> None:
        """Merging keeps what differs, and no translation that belongs to the other card's entries."""
        for name, first, second in DIFFERENT:
            other = {name: {"a": second, "b": first}, "localizations": {"de": {f"{name}/a": second}}}
            merged = user.browser.run(f"mergeCards(...{json.dumps([{name: {'a': first}}, [other]])})")
            self.assertEqual(merged, {"card": {name: {"a": first, "k2": second}}, "dropped": ["localizations"]})
        one, other = ({"notes": {"a": {"note": note}}} for note in ("Group A-", "group  a-\nGroup A+"))
        merged = user.browser.run(f"mergeCards(...{json.dumps([one, [other]])})")
        self.assertEqual(merged["card"]["notes"], {"a": {"note": "Group A-\nGroup A+"}})
        uses = ({}, {"label": "Club", "contexts": {"work": True}}, {"label": "club"}, {"label": "Old"})
        first, *others = ({"emails": {"a": {"address": "j@x.org", **use}}} for use in uses)
        merged = user.browser.run(f"mergeCards(...{json.dumps([first, others])})")
        self.assertEqual(merged["card"]["emails"], {"a": {"address": "j@x.org", **uses[1], "label": "Club, Old"}})
        yearless, whole, later = (
            {"anniversaries": {"a": {"kind": "birth", "date": {"month": 1, "day": 2, **year}}}}
            for year in ({}, {"year": 1950}, {"year": 1988})
        )
        for one, other, dropped in ((yearless, whole, []), (whole, yearless, []), (whole, later, ["birth"])):
            merged = user.browser.run(f"mergeCards(...{json.dumps([one, [other]])})")
            self.assertEqual(merged, {"card": whole, "dropped": dropped})

    def check_contacts(self, user: WebmailUser) -> None:
        """Columns, encodings and duplicates are recognized, and what sora has exported is imported without any."""

        def run(script: str, *arguments: Any) -> Any:
            return user.browser.run(script % json.dumps(arguments)[1:-1])

        for text, meanings in MEANINGS.items():
            found = run("read(%s).table.columns", text)
            self.assertEqual(",".join(one["meaning"] + "?" * bool(one["doubt"]) for one in found), meanings)
        for text, expected in PLANS.items():
            plan = run("planImport(read(%s).contacts)", text)
            self.assertEqual([len(plan["added"]), ",".join(one["kind"] for one in plan["remarks"])], expected, text)
        self.assertEqual(run(IMPORT_AGAIN, RICH), [3] * 4)
        self.assertEqual(user.browser.run(ADD_ENTRIES), {"listings": 1, "keys": ["k2", "k3", "k4", "k5"]})
        names = {"windows-1250": "Łukasz Żółty", "windows-1251": "Пётр"}
        mixed = b"".join(write_vcards(f"FN;CHARSET={one}:{name}").encode(one) for one, name in names.items())
        found = run("read(%s)", list(mixed))
        self.assertEqual([one["card"]["name"]["full"] for one in found["contacts"]], list(names.values()))
        self.assertFalse(found["isEncodingAssumed"])
        found = run("read(%s)", list(write_vcards("FN:Jörg").encode().replace(b"\xc3", b"\xc3\r\n ")))
        self.assertEqual((found["contacts"][0]["card"]["name"]["full"], found["isEncodingAssumed"]), ("Jörg", False))
        jo = f"read({json.dumps(RICH)}).contacts[0].card"
        addresses = user.browser.run(f"listEntries({jo}, 'addresses').map(writePostalAddress)")
        self.assertEqual(addresses, ["Weg 1\n01067 Dresden", "2 Elm St\nSalem, OR 97301"])
        facts = (
            f"[readPlainTitle({jo}), findInitials({{ name: readName({jo}) }}), writeDate(readDate({jo}, 'wedding'))]"
        )
        self.assertEqual(user.browser.run(facts), ["Jo Roth", "JR", "2010-06-05"])
        self.assertIn("+49 1711234567", run("writeOutlookTable(read(%s).contacts)", RICH))
        self.assertIn('"=""01067"""', run("writeSpreadsheetTable(read(%s).contacts)", RICH))

    def answer_calendars(self, user: WebmailUser) -> None:
        """A cancellation in the conversation ends the invitation, and an organizer can accept a proposed time."""
        user.open_message("Meeting")
        user.wait_for_text("has cancelled this event")
        user.wait_for_text("Grüße")
        self.assertIsNone(user.browser.run("document.querySelector('.answers')"))
        user.open_message("Proposal")
        user.click("Accept")
        user.click("Send")
        user.wait_for_text(f"Your answer was sent to {BOB}.")
        with self.connect() as client:
            client.select("Sent", readonly=True)
            [sent] = (message_from_bytes(one, policy=policy.default) for one in fetched(client))
        [calendar] = (one.get_content() for one in sent.walk() if one.get_content_type() == "text/calendar")
        self.assertLessEqual({"METHOD:REQUEST", "SEQUENCE:4", START}, set(calendar.splitlines()))

    @long_test
    async def test_webmail_shows_all_of_a_calendar_and_reads_all_of_a_file_of_contacts(self) -> None:
        def make_invitation(subject: str, calendar: str, more: str = "") -> bytes:
            return make_message(subject, calendar.replace("\n", "\r\n"), more=f"Content-Type: text/calendar\r\n{more}")

        def visit(user: WebmailUser) -> None:
            people = f"ORGANIZER:mailto:{ANNA}\nATTENDEE:mailto:{BOB}"
            self.append(
                "INBOX",
                make_invitation("Meeting", write_calendar(START), ONE),
                make_invitation("Meeting", write_calendar("SEQUENCE:1\nSUMMARY:Grüße", method="CANCEL"), REPLY).replace(
                    "ü".encode(), b"\xc3\r\n \xbc"
                ),
                make_invitation("Proposal", write_calendar(f"{START}\nSEQUENCE:3\n{people}", method="COUNTER")),
            )
            user.sign_in()
            self.answer_calendars(user)
            user.browser.run(SET_UP % ", ".join(map(write_import, MODULES)))
            self.check_calendars(user)
            self.check_contacts(user)
            self.check_merging(user)

        await self.create_team()
        await self.visit(visit)

    @long_test
    async def test_webmail_user_can_correct_columns_and_merge_and_delete_several_contacts(self) -> None:
        def wait_for_list(user: WebmailUser, *names: str) -> None:
            shown = "[...document.querySelectorAll('.contact-list bdi')].map((one) => one.textContent).join()"
            user.wait(f"document.querySelector('.contact-list') && {shown} === {json.dumps(','.join(names))}")

        def import_files(user: WebmailUser) -> None:
            user.open_message("Card")
            user.click("jo.vcf")
            user.click("Import")
            user.click("Done")
            user.click("Contacts")
            wait_for_list(user, "Jo Roth")
            user.browser.run(CHOOSE_FILE % json.dumps(["a.csv", "Namn;E-post;Stad;Grupp\nJ. Roth;k@x.org;Lund;Choir"]))
            user.wait_for_text("whose values go to the notes: 3")
            for position, meaning in ((0, "full"), (2, "address private locality"), (3, "groups")):
                self.type_into(user, f"#column-{position}", meaning)
                user.wait(f"!document.querySelector('.doubtful #column-{position}')")
            user.click("Import")
            user.click("Done")
            user.browser.run(CHOOSE_FILE % json.dumps(["b.vcf", write_vcards(f"{JO}|TEL:5")]))
            user.wait_for_text("Line 1 adds details to the contact “Jo Roth”.")
            user.click("Import")
            user.wait_for_text("1 contact was updated.")
            user.click("Done")
            self.type_into(user, ".contacts nav input", "lund")
            wait_for_list(user, "J. Roth")
            self.type_into(user, ".contacts nav input", "")

        def edit_birthday(user: WebmailUser) -> None:
            user.click("Edit")
            user.wait("document.querySelector('[name=birth-day]').value === '29'")
            self.type_into(user, "[name=birth-year]", "2023")
            user.click("Save")
            user.wait_for_text("This date does not exist.")
            self.type_into(user, "[name=birth-year]", "2024")
            user.click("Save")
            user.wait_for_text("February 29, 2024")

        def visit(user: WebmailUser) -> None:
            card = write_vcards(f"{JO}|BDAY:--0229|X-PET:cat")
            self.append("INBOX", make_message("Card", card, more="Content-Type: application/x-any; name=jo.vcf\r\n"))
            user.sign_in()
            import_files(user)
            wait_for_list(user, "Choir", "J. Roth", "Jo Roth")
            user.click("Select all")
            user.click("Merge")
            user.wait("document.querySelector('dialog[open] .merged')")
            user.browser.run("document.querySelectorAll('dialog [name=kept]')[1].click()")
            user.browser.run("document.querySelector('dialog .primary').click()")
            wait_for_list(user, "Choir", "Jo Roth")
            kept = json.dumps(["j@x.org", "k@x.org", "5", "Lund", "J. Roth", "February 29", "Choir", "cat"])
            user.wait(f"{kept}.every((one) => document.querySelector('.contact-pane').innerText.includes(one))")
            user.click("Undo")
            wait_for_list(user, "Choir", "J. Roth", "Jo Roth")
            user.wait("!/Lund|Choir/.test(document.querySelector('.contact-pane').innerText)")
            edit_birthday(user)
            user.click("Select all")
            user.click("Delete the selected contacts")
            wait_for_list(user, "Choir")
            user.click("Undo")
            wait_for_list(user, "Choir", "J. Roth", "Jo Roth")

        await self.visit(visit)

    @long_test
    async def test_own_answer_does_not_mark_the_invitation_of_a_colleague(self) -> None:
        boss = "boss@example.org"

        def visit(user: WebmailUser) -> None:
            for owner, name in ((boss, "Board"), (TEAM, "Fair")):
                calendar = write_calendar(f"ATTENDEE:mailto:{owner}\nATTENDEE:mailto:{ANNA}").replace("\n", "\r\n")
                with self.connect(owner) as client:
                    client.create(name)
                    message = make_message(name, calendar, more="Content-Type: text/calendar\r\n")
                    client.append(name, "(invitation-declined)", "", message)
                    client.setacl(name, ANNA, "lrswite")
            user.sign_in()
            answers = (("Board", "Accept"), ("Board", "Decline"), ("Board", "Accept"), ("Fair", "Accept"))
            for count, (name, answer) in enumerate(answers, 1):
                self.open_folder(user, name)
                user.open_message(name)
                user.click(answer)
                self.wait_for_count("Sent", count)
                user.wait("document.querySelector('.answers').ariaBusy !== 'true'")
            self.wait_for_count("Fair", 1, "KEYWORD invitation-accepted", address=TEAM)
            self.wait_for_count("Board", 1, "KEYWORD invitation-declined", address=boss)

        await self.create_team()
        await self.store.accounts.create(boss, PASSWORD_HASH, DEFAULT_MAILBOXES)
        await self.visit(visit)
