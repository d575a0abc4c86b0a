"""The admin page in a browser: importing and sorting accounts, limits with units, and the kinds of audit events."""

import json

from tests.integration.serving import ANNA, PASSWORD
from tests.integration.webmail.admin_page_user import AdminPageTests, AdminPageUser, open_imap
from tests.support.long import long_test
from tests.support.waiting import wait_until

CARL, DORA = "carl@example.org", "dora@example.org"
TABLE = (
    f"email;password;quota;room;name;enable_pop\n{CARL};{PASSWORD};2gb;7;Carl Berg;0\n"
    f"{DORA};;;\n{ANNA};;;\neve@example.org;;12;\n"
)
CHOOSE_FILE = """(() => {
  const [field, transfer] = [document.querySelector("#table"), new DataTransfer()];
  transfer.items.add(new File([%s], "people.csv"));
  field.files = transfer.files;
  field.dispatchEvent(new Event("change"));
})()"""
ANSWER_WITH = """void (window.fetch = async () => Response.json({events: %s.map(([action, detail], at) => (
  {action, detail, at: new Date(at), who: "root", email: "a@x", protocol: "admin", messages: 1, status: 200}))}))"""
OLD_RECORDS = (
    ("accounts update", "email=b@x make_primary=True", "made b@x the main address."),
    ("accounts update", "added=c@x,d@x quota=2gb", "added c@x, d@x to the addresses of a@x."),
    ("accounts delete", "purge=True", "deleted a@x for good."),
    ("accounts leave", "successor=b@x", "forwarded a@x to b@x."),
    ("acl revoke", "identifier=b@x mailbox=Old plans", "stopped sharing Old plans of a@x with b@x."),
    ("add member", "PUT /api/v1/groups/%24all%40x/members/a@x", "added a@x to $all@x."),
    ("update profile", "PATCH /api/v1/profiles/a@x: shares=b@x:Plans:lrs", "shared Plans of a@x with b@x"),
    ("update profile", "PATCH /api/v1/profiles/a@x: targets=", "turned off forwarding for a@x."),
    ("second-factor require", "domain=x off=True", "made the second factor optional in x."),
)
"""Records of release 1.2, with their sentences."""


class AccountListTests(AdminPageTests):
    """An administrator who takes over many accounts."""

    def import_table(self, user: AdminPageUser) -> None:
        """The preview names what is left out, and a generated password works."""
        user.click("Import accounts")
        user.see("CSV file", "dialog")
        for content, answer in (("new Uint8Array([252])", "UTF-8"), ("'a,b'", "no line of headings")):
            user.browser.run(CHOOSE_FILE % content)
            user.click("Continue")
            user.see(answer, "#step-message")
        user.browser.run(CHOOSE_FILE % json.dumps(TABLE))
        user.click("Continue")
        for text in ("Accounts in the file: 4.", "ignored: room", "Line 5: its quota"):
            user.see(text, "dialog")
        user.click("Import accounts")
        user.see("Line 4:", "dialog")
        user.see("Created: 2 of 4", "dialog")
        self.assertEqual(user.manage("GET", f"/profiles/{CARL}")["name"], "Carl Berg")
        self.assertEqual(user.manage("GET", f"/accounts/{CARL}")["protocols_off"], ["pop3"])
        open_imap(user, DORA, user.read("dialog code")).logout()
        user.see("Close", "dialog .buttons")
        user.click("Close")
        user.see("Close without saving the passwords?")
        user.tick("#agree")

    def sort_by_storage(self, user: AdminPageUser) -> None:
        """The largest account comes first, and equal ones follow by address, page by page."""
        with open_imap(user, CARL, PASSWORD) as client:
            for _ in range(2):
                client.append("INBOX", "", "", b"Subject: Plan\r\n\r\nText\r\n")
            client.select()
            client.xatom("MOVE", "1", "Junk")
        user.choose("#order", "true")
        user.see(CARL, "#accounts tr")
        found, after = [], ""
        while after is not None:
            page = user.manage("GET", f"/account-summaries?largest_first=true&limit=1&after={after}")
            found, after = [*found, page["accounts"][0]["email"]], page["next_after"]
        self.assertEqual(found, [CARL, ANNA, DORA])

    def change_limit(self, user: AdminPageUser) -> None:
        """A limit is shown in the unit that fits it."""
        user.click(f"Change: {CARL}")
        user.browser.wait("document.querySelector('#quota').value + document.querySelector('#quota-unit').value")
        self.assertEqual(user.browser.run("document.querySelector('#quota-unit').value"), "GiB")
        user.fill(quota="2.5")
        user.choose("#quota-unit", "TB")
        user.click("Save")
        user.see("Saved")
        self.assertEqual(user.manage("GET", f"/profiles/{CARL}")["quota"]["limits"]["storage"], 2_500_000_000_000)

    def read_trail(self, user: AdminPageUser) -> None:
        """Administration stands apart from moved mail, and a share is told once."""
        share = {"owner": CARL, "mailbox": "Junk", "rights": "read"}
        user.manage("PATCH", f"/profiles/{DORA}", {"received_shares": [share]})
        user.manage("PUT", f"/accounts/{DORA}/aliases/dora.berg@example.org")
        user.manage("PATCH", "/accounts/dora.berg@example.org", {"make_primary": True})
        user.manage("GET", f"/accounts/{CARL}/messages")
        user.browser.run("location.hash = '/audit'")
        user.search_until(f"searched the mail of {CARL}.")
        user.see("made dora.berg@example.org the main address.")
        self.assertEqual(user.read("#audit").count("Spam"), 1)
        self.assertNotIn("moved", user.read("#audit"))
        user.choose("#audit-kind", "true")
        user.search_until("moved")
        self.assertNotIn("created", user.read("#audit"))
        user.see("Spam", "#audit")
        user.browser.run(ANSWER_WITH % json.dumps([record[:2] for record in OLD_RECORDS]))
        user.choose("#audit-kind", "")
        for _, _, sentence in OLD_RECORDS:
            user.see(sentence, "#audit")

    def open_row_in_tab(self, user: AdminPageUser) -> None:
        """The middle button opens an account in another tab, and this one keeps the list."""
        browser = user.browser
        box = browser.run("document.querySelector('#accounts .who').getBoundingClientRect().toJSON()")
        link, before = browser.run("[document.querySelector('#accounts .opener').href, location.href]")
        place = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}
        for kind in ("mousePressed", "mouseReleased"):
            browser.ask("Input.dispatchMouseEvent", type=kind, button="middle", clickCount=1, **place)
        wait_until(lambda: link in [one["url"] for one in browser.ask("Target.getTargets")["targetInfos"]], "a new tab")
        self.assertEqual(browser.run("location.href"), before)

    @long_test
    async def test_middle_click_on_a_row_opens_the_account_in_another_tab(self) -> None:
        def work(user: AdminPageUser) -> None:
            user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
            user.sign_in(ANNA)
            self.open_row_in_tab(user)

        await self.visit(work)

    @long_test
    async def test_administrator_imports_and_sorts_accounts_and_reads_the_trail(self) -> None:
        def work(user: AdminPageUser) -> None:
            user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
            user.sign_in(ANNA)
            self.import_table(user)
            self.sort_by_storage(user)
            self.change_limit(user)
            self.read_trail(user)

        await self.visit(work)
