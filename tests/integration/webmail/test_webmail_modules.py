"""Functions of the webmail that need no mail, called in a browser."""

import json
import re
import urllib.request
from collections.abc import Callable
from typing import Any

from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

EVENT = """BEGIN:VCALENDAR
METHOD:CANCEL
BEGIN:VTIMEZONE
TZID:Odd
DTSTART:19700101T000000
END:VTIMEZONE
BEGIN:VEVENT
DTSTART%s
SUMMARY;LANGUAGE=en:A\\, b\\n
 c
ORGANIZER;CN="Doe: J.":mailto:j@example.org
BEGIN:VALARM
SUMMARY:no
END:VALARM
END:VEVENT
END:VCALENDAR"""

ZONED = """BEGIN:VCALENDAR BEGIN:VEVENT DTSTART;TZID=Own:2027%s END:VEVENT BEGIN:VTIMEZONE TZID:Own
BEGIN:STANDARD DTSTART:16010101T020000 TZOFFSETTO:-0800 RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=10 END:STANDARD
BEGIN:DAYLIGHT DTSTART:16010101T020000 TZOFFSETTO:-0700 RRULE:FREQ=YEARLY;BYDAY=2SU;BYMONTH=3 END:DAYLIGHT
END:VTIMEZONE END:VCALENDAR""".replace(" ", "\n")
ABOLISHED = """BEGIN:VCALENDAR BEGIN:VEVENT DTSTART;TZID=Own:20270701T100000 END:VEVENT BEGIN:VTIMEZONE TZID:Own
BEGIN:STANDARD DTSTART:19890917T020000 TZOFFSETFROM:+0900 TZOFFSETTO:+0800 RRULE:FREQ=YEARLY;BYMONTH=9;BYDAY=3SU;%s
END:STANDARD BEGIN:DAYLIGHT DTSTART:19910414T020000 TZOFFSETFROM:+0800 TZOFFSETTO:+0900 END:DAYLIGHT
END:VTIMEZONE END:VCALENDAR""".replace(" ", "\n")
RULE_ENDS = {"UNTIL=19910914T170000Z": 2, "UNTIL=19910915": 2, "COUNT=3": 2, "COUNT=2": 1, "UNTIL=19910914T170000": 1}
"""The end of the rule for standard time in `ABOLISHED`, and the event's hour in UTC."""
SEARCH_PROBLEMS = {
    "colour:red is:big has:wings is:constructor": "unknown unknown unknown unknown",
    "(a OR b) c": "unknown",
    "until:2026-02-30 before:soon after:01/02/2026 on:31-Foo-2026": "date date ambiguous date",
    "a OR larger:big": "size",
    "-label:kepp NOT label:constructor label:travel -label:$label1": "no-label no-label",
    '* subject:*** from:"*" "*"': "incomplete incomplete",
    "* \u2039\u203a": "incomplete incomplete",
    'OR a "" from:': "incomplete incomplete",
    "offer form:bob category:social -colour:red (from:bob": "unknown unknown unknown unknown",
}
SEARCH_CONDITIONS = {
    "Re: „annual report“ 10:30 http://example.org": [{"text": 'Re: "annual report" 10:30 http://example.org'}],
    'a OR -b subject: "c d': [
        {"operator": "OR", "conditions": [{"text": "a"}, {"operator": "NOT", "conditions": [{"text": "b"}]}]},
        {"subject": '"c d"'},
    ],
    "is:read AND filename:a.pdf larger:1.5MB": [
        {"hasKeyword": "$seen"},
        {"attachmentName": "a.pdf"},
        {"minSize": 1_572_864},
    ],
    'to:*@x.org filename:*.pdf cc:"me"': [{"to": "@x.org"}, {"attachmentName": ".pdf"}, {"cc": "me"}],
    **{
        pasted: [{"text": pasted}]
        for pasted in (
            "Re: [list] Offer (second version) {draft",
            "Crash in std::vector error:42 at C:\\temp",
            'make --jobs -> -10 dB on a 5" disk',
        )
    },
    'fix * "the rest': [{"text": 'fix "the rest"'}],
    "word " * 60: [{"text": " ".join(["word"] * 40)}],
    "Crash on: startup": [
        {"text": "Crash"},
        {
            "operator": "OR",
            "conditions": [
                {"text": "on startup"},
                {"subject": '"Crash on: startup"', "header": ["Subject", "Crash on: startup"]},
            ],
        },
    ],
    "list:dev@x.org deliveredto:a@x.org": [
        {"header": ["List-Id", "dev.x.org"]},
        {"header": ["Delivered-To", "a@x.org"]},
    ],
    "until:2025": [{"before": "2025-12-31T23:00:00Z"}],
}
PASTED = {
    "a@x.net\r\nb@x.net c@x.net": [(None, "a@x.net"), (None, "b@x.net"), (None, "c@x.net")],
    "Ann A\ta@x.net\nb@x.net\tBob": [("Ann A", "a@x.net"), ("Bob", "b@x.net")],
    '"A, Ann" <a@x.net> Bob <b@x.net>; Carl': [("A, Ann", "a@x.net"), ("Bob", "b@x.net"), (None, "Carl")],
    'a"@x.net, b@x.net Carl <c@x.net>': [(None, 'a"@x.net'), (None, "b@x.net"), ("Carl", "c@x.net")],
    "Doe, Jo <j@x.net>; Roe, Al B. <a@x.net>": [("Doe, Jo", "j@x.net"), ("Roe, Al B.", "a@x.net")],
    "Doe, Jo <j@x.net>, Al <a@x.net>, Roe, Bo <b@x.net>": [
        ("Doe, Jo", "j@x.net"),
        ("Al", "a@x.net"),
        ("Roe, Bo", "b@x.net"),
    ],
}


class ModuleTests(WebmailTests):
    """What functions return, for texts as other programs write them."""

    def check_search_terms(self, call: Callable[..., Any]) -> None:
        """Check what the search field understands and refuses, in the time zone of Berlin."""
        for typed, kinds in SEARCH_PROBLEMS.items():
            found = call("mail/search.js", "readSearch", typed)
            self.assertEqual([one["kind"] for one in found["problems"]], kinds.split(), typed)
            self.assertEqual(found["filter"], {"hasKeyword": "$seen", "notKeyword": "$seen"})
        for typed, conditions in SEARCH_CONDITIONS.items():
            found = call("mail/search.js", "makeFilter", typed)
            self.assertEqual([one for one in found.get("conditions", [found]) if one], conditions, typed)
        for day in ("2026-01-31", "2026/1/31", "31.1.2026", "31/01/2026", "1/31/2026", '"Jan 31st, 2026"'):
            found = call("mail/search.js", "makeFilter", f"on:{day}")["conditions"][1]
            self.assertEqual(found, {"after": "2026-01-30T23:00:00Z", "before": "2026-01-31T23:00:00Z"}, day)

    @long_test
    async def test_javascript_modules_of_the_webmail_parse_input_such_as_invitations_correctly(self) -> None:
        def visit(user: WebmailUser) -> None:
            page = urllib.request.urlopen(user.url).read().decode()  # noqa: S310  our own server
            [version] = set(re.findall(r"webmail/([0-9a-f]{12})/", page))

            def call(module: str, function: str, *arguments: Any, then: str = "") -> Any:
                given = ", ".join(map(json.dumps, arguments))
                return user.browser.run(
                    f"import('/webmail/{version}/{module}').then((module) => module.{function}({given}){then})"
                )

            def read_event(text: str, then: str = "") -> Any:
                return call("content/calendar.js", "readCalendar", text, then=f".events[0]{then}")

            def start(written: str) -> str:
                return str(read_event(EVENT % written, then=".start.date.toISOString()"))

            self.assertEqual(start(":20270108T143000Z"), "2027-01-08T14:30:00.000Z")
            self.assertEqual(start(";TZID=America/New_York:20270708T143000"), "2027-07-08T18:30:00.000Z")
            self.assertEqual(start(";TZID=America/New_York:20270314T023000"), "2027-03-14T07:30:00.000Z")
            self.assertEqual(start(";TZID=Europe/Berlin:20271031T023000"), "2027-10-31T00:30:00.000Z")
            self.assertEqual(start(";TZID=Europe/Berlin:20271031T090000"), "2027-10-31T08:00:00.000Z")
            lasting = (EVENT % ":20270108T143000Z\nDURATION:+P1DT1H").replace("J.", "^'J^'")
            found = read_event(lasting, then=".end.date.toISOString()")
            self.assertEqual(found, "2027-01-09T15:30:00.000Z")
            self.assertEqual(read_event(lasting, then=".organizer.name"), 'Doe: "J"')
            event = read_event(EVENT % ";TZID=Odd:20270108T143000")
            self.assertEqual((event["method"], event["summary"]), ("CANCEL", "A, b\nc"))
            self.assertEqual((event["organizer"]["name"], event["start"]["zone"]), ("Doe: J.", "Odd"))
            self.assertIsNone(call("content/calendar.js", "readCalendar", "nothing", then=".events[0]"))
            for written, meant in (("REQUEST", "CANCEL"), ("PUBLISH", "CANCEL"), ("REPLY", "REPLY")):
                cancelled = EVENT.replace("CANCEL", written) % ":20270108T143000Z\nSTATUS:CANCELLED"
                self.assertEqual(read_event(cancelled, then=".method"), meant)
            for time, moment in (("0112T090000", "01-12T17"), ("0314T030000", "03-14T10"), ("1031T090000", "10-31T17")):
                found = read_event(ZONED % time, then=".start.date.toISOString()")
                self.assertEqual(found, f"2027-{moment}:00:00.000Z")
            found = {end: read_event(ABOLISHED % end, then=".start.date.getUTCHours()") for end in RULE_ENDS}
            self.assertEqual(found, RULE_ENDS)

            user.browser.ask("Emulation.setTimezoneOverride", timezoneId="Europe/Berlin")
            for last, after in (("March 28", "2027, 2, 29"), ("October 31", "2027, 10, 1"), ("June 1", "2027, 5, 2")):
                days = ", ".join(f"{{date: new Date({day}), isWholeDay: true}}" for day in ("2027, 0, 4", after))
                shown = user.browser.run(f"{write_import('times.js')}.then((times) => times.formatRange({days}))")
                self.assertIn(f"{last}, 2027", shown)

            for text, people in PASTED.items():
                found = call("writing/typed-addresses.js", "parseAddresses", text)
                self.assertEqual([(one["name"], one["email"]) for one in found], people, text)
            link = call("writing/answering.js", "writeToLink", "mailto:a+1@x.net?subject=leave+k7%20x&BCC=b@x.net")
            self.assertEqual(
                (link["subject"], link["to"][0]["email"], link["bcc"][0]["email"]),
                ("leave+k7 x", "a+1@x.net", "b@x.net"),
            )

            found = call("mail/search.js", "makeFilter", "from:a plan from:b cc:c -draft before:2027-01-08")
            main, cc, excluded, before, senders = found["conditions"]
            self.assertEqual((main, cc, list(before)), ({"text": "plan"}, {"cc": "c"}, ["before"]))
            self.assertEqual(excluded, {"operator": "NOT", "conditions": [{"text": "draft"}]})
            self.assertEqual(senders, {"operator": "OR", "conditions": [{"from": "a"}, {"from": "b"}]})

            self.check_search_terms(call)
            age = f"{write_import('mail/search-dates.js')}.then((it) => it.readAge('1m', new Date(2027, 2, 31)).start)"
            self.assertEqual(user.browser.run(f"{age}.then((day) => day.toDateString())"), "Sun Feb 28 2027")

            for address, route in (
                ("#/F1/T2", ("mail", "F1", "T2", "")),
                ("#/inbox/T2", ("mail", "", "T2", "")),
                ("#/search/a%2Fb/T2", ("search", "", "T2", "a/b")),
                ("#/%zz", ("mail", "", "", "")),
                ("", ("mail", "", "", "")),
            ):
                found = call("routes.js", "parseAddress", address)
                self.assertEqual(tuple(found[one] for one in ("page", "mailbox", "thread", "query")), route)
                if route[0] == "search":
                    self.assertEqual(call("routes.js", "address", found), address)

            search = 'From:"Bob M" is:unread  has:attachment is:starred "two words" x'
            found = call("mail/search.js", "parseSearch", search)
            self.assertEqual((found["text"], found["from"], found["is"]), ('"two words" x', "Bob M", "unread starred"))
            written = 'from:"Bob M" has:attachment is:unread is:starred "two words" x'
            self.assertEqual(call("mail/search.js", "writeSearch", found), written)
            self.assertEqual(call("mail/search.js", "parseSearch", written), found)
            self.assertEqual(
                call("mail/snippets.js", "splitSnippet", "a &lt;<mark>&amp;lt;</mark>"), ["a <", "&lt;", ""]
            )

        await self.visit(visit)
