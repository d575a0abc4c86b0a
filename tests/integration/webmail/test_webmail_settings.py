"""Tests of the webmail's settings: filters, vacation replies, and restoring deleted mail."""

import json
from typing import Any

from sora.sieve.compile import compile_script
from tests.integration.webmail.page_actions import RELAY, TYPE
from tests.integration.webmail.sample_mail import make_message
from tests.integration.webmail.webmail_user import TABLE, WebmailTests, WebmailUser, write_import
from tests.support.long import long_test
from tests.support.smtp_sink import SmtpSink

EXTENSIONS = ["comparator-i;unicode-casemap", "mailboxid"]
RULES: list[dict[str, Any]] = [
    {
        "isOn": True,
        "needsAll": False,
        "conditions": [
            {"part": "from", "test": "is", "value": 'a"b\\c'},
            {"part": "subject", "test": "lacks", "value": 'ü"; stop; # rule {\r\n# rule {'},
            {"part": "size", "test": "above", "value": "0.1"},
        ],
        "mailbox": {"id": "F1", "name": 'Work/"new"\\'},
        "isRead": True,
        "isStarred": True,
        "forwardTo": "bob@example.net",
        "stops": False,
    },
    {
        "isOn": False,
        "needsAll": True,
        "conditions": [],
        "mailbox": None,
        "isRead": False,
        "isStarred": False,
        "forwardTo": "",
        "stops": True,
    },
]


class SettingsTests(WebmailTests):
    """A user who changes how incoming mail is handled."""

    def fill(self, user: WebmailUser, selector: str, value: str) -> None:
        """Wait for a field and set its value."""
        user.wait(f"document.querySelector({json.dumps(selector)})")
        user.browser.run(TYPE % json.dumps([selector, value]))

    @long_test
    async def test_webmail_user_can_set_up_a_working_filter_rule_and_vacation_reply(self) -> None:
        sink = self.enterContext(SmtpSink())
        self.tables = TABLE + RELAY.format(port=sink.port)

        def visit(user: WebmailUser) -> None:
            with self.answers.connect() as client:
                client.create("Plans")
            user.sign_in()
            user.click("Settings")
            self.fill(user, "[name=text]", "I am away.")
            user.click("Answer automatically")
            user.click("Save")
            user.wait_for_text("Senders get your answer.")

            user.click("Filters")
            user.click("Add a rule")
            self.fill(user, ".conditions .value", "bob")
            mailbox = "[...document.querySelectorAll('.rule option')].find((one) => one.text === 'Plans').value"
            self.fill(user, ".rule fieldset:last-of-type select", user.browser.run(mailbox))
            user.click("Star")
            user.click("Save")
            user.wait_for_text("Move to Plans · Star")
            user.wait_for_text("Saved.")
            self.answers.deliver(make_message("Meeting"))
            with self.answers.connect() as client:
                client.select("Plans", readonly=True)
                self.assertIn(b"\\Flagged", client.fetch("1", "(FLAGS)")[1][0])  # type: ignore[operator, arg-type]

        await self.visit(visit)
        await self.until(lambda: bool(sink.subjects))
        self.assertEqual(list(sink.subjects), ["Auto: Meeting"])

    @long_test
    async def test_forwarding_and_filters_say_that_the_domain_forbids_outside_addresses(self) -> None:
        self.tables = TABLE + RELAY.format(port=self.enterContext(SmtpSink()).port)
        remark, flaw = "can only send to addresses in example.org.", "so nothing is sent there."

        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.click("Settings")
            user.click("Filters")
            for address in ("zoe@example.net", "Bea@Example.org"):
                user.click("Add a rule")
                self.fill(user, ".conditions .value", "bob")
                self.fill(user, ".rule [type=email]", address)
                user.click("Save")
                user.wait(f"!document.querySelector('.conditions') && document.body.innerText.includes('{address}')")
            self.assertNotRegex(user.browser.run("document.body.innerText"), f"{remark}|{flaw}")

            self.sql("INSERT INTO mail_rules (domain, forbids_forwards) VALUES ('example.org', true)")
            user.click("Forwarding")
            user.wait_for_text(remark)
            self.fill(user, "[name=targets]", "zoe@example.net")
            user.click("Save")
            user.wait_for_text("forbids forwards to outside addresses, such as zoe@example.net")
            self.assertEqual(user.call("Forward/read")["targets"], [])
            user.click("Filters")
            user.click("Discard")
            user.wait_for_text(f"zoe@example.net: Your organisation forbids forwards to outside addresses, {flaw}")
            text = user.browser.run("document.body.innerText")
            self.assertEqual((text.count(flaw), text.count(remark)), (1, 1))

        await self.visit(visit)

    @long_test
    async def test_webmail_converts_filter_rules_to_a_sieve_script_and_back_without_loss(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.click("Settings")
            user.wait("document.querySelector('.settings')")
            module = write_import("settings/rules.js")

            def call(function: str, *arguments: Any) -> Any:
                given = ", ".join(map(json.dumps, arguments))
                return user.browser.run(f"{module}.then((rules) => rules.{function}({given}))")

            script = call("writeScript", RULES, 'other "one"', EXTENSIONS)
            compile_script(script.encode())
            read = {"rules": RULES, "also": 'other "one"', "isChanged": False}
            self.assertEqual(call("readScript", script), read)
            self.assertEqual(call("readScript", script.replace("\n", "\r\n")), read)
            self.assertEqual(call("readScript", script + "keep;"), read | {"isChanged": True})
            self.assertIsNone(call("readScript", "keep;"))

        await self.visit(visit)

    @long_test
    async def test_webmail_can_restore_an_expunged_message(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Precious"))
            with self.answers.connect() as client:
                client.select("INBOX")
                client.store("1", "+FLAGS", "\\Deleted")
                client.expunge()
            user.sign_in()
            user.wait_for_text("No messages here.")
            user.click("Trash")
            user.wait("document.querySelector('.list .title').innerText === 'Trash'")
            user.click("Folder actions")
            user.click("Restore permanently deleted mail")
            user.wait_for_text("Precious")
            user.click("Select all")
            user.click("Restore")
            user.wait_for_text("1 message restored.")
            for key in "gi":
                user.browser.press(key)
            user.wait_for_subjects("Precious")

        await self.visit(visit)
