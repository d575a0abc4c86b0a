"""A tab closes while an administrator changes something."""

import json
from collections.abc import Callable
from typing import Any

from twisted.internet import reactor
from twisted.internet.threads import blockingCallFromThread

from sora.app.wiring import api
from sora.core.processes.process_requests import THROTTLE_CLEAR, THROTTLE_LIST
from sora.storage.interfaces.api_keys import ApiKeyAccess, NewApiKey
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from tests.integration.serving import ANNA, HOST, PASSWORD
from tests.integration.webmail.admin_page_user import AdminPageTests, AdminPageUser, open_imap
from tests.integration.webmail.cutting import CutChecks, Prepared
from tests.integration.webmail.sample_mail import make_message
from tests.support.long import long_test

CHOOSE_TABLE = """(() => {
  const [field, transfer] = [document.querySelector("#table"), new DataTransfer()];
  transfer.items.add(new File([%s], "people.csv"));
  field.files = transfer.files;
  field.dispatchEvent(new Event("change"));
})()"""
QUEUE_FAILED_MAIL = """INSERT INTO outbox (reason, sender, head, failed_at, recipient)
VALUES ('redirect', '', 'Subject: x', now(), %s)"""
AGREE = "#agree"


@long_test
class AdminPageCutTests(CutChecks, AdminPageTests):
    group = "admin_page"
    loaded = "document.querySelector('#accounts a')"

    async def perform(self, check: Callable[[], object]) -> None:
        def use(user: AdminPageUser) -> None:
            self.user = user
            user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
            user.sign_in(ANNA)
            self.begin_cuts(user.browser, f"http://{HOST}:{user.port}/dashboard")
            check()

        await self.visit(use)

    def read(self, path: str) -> Any:
        return self.user.manage("GET", path)

    def describe_presence(self, name: str, path: str) -> Callable[[], str]:
        return lambda: "stored" if name in str(self.read(path)) else "missing"

    def add_account(self, name: str) -> str:
        return str(
            self.user.manage("POST", "/accounts", {"email": f"{name}@example.org", "password": PASSWORD})["email"]
        )

    def count_entries(self, email: str, kind: str) -> Callable[[], int]:
        return lambda: sum(one["kind"] == kind for one in self.read(f"/accounts/{email}/access")["entries"])

    def ask(self, place: str, button: str) -> None:
        """Press a button that asks a question."""
        self.go_to(place)
        self.press(button)
        self.browser.wait(f"document.querySelector('{AGREE}')")

    def prepare_securing(self, name: str) -> Prepared:
        email = self.add_account(name)
        self.user.manage("PUT", f"/administrators/{email}", {"everything": True})
        key = NewApiKey(name=name, hash=name.encode(), access=ApiKeyAccess.WRITE)
        blockingCallFromThread(reactor, self.store.api_keys.add, key)
        self.ask(f"/accounts/{email}", "Secure the account")
        self.press(".choice input")

        def read_state() -> str:
            has_key = name in str(self.read("/api-keys"))
            return f"{self.read(f'/accounts/{email}')['status']}, {'key' if has_key else 'no key'}"

        return [AGREE], read_state

    def prepare_revoking_app_passwords(self, name: str) -> Prepared:
        email = self.add_account(name)
        for device in ("Phone", "Tablet", "Laptop"):
            self.user.manage("POST", f"/accounts/{email}/credentials", {"name": device})
        self.ask(f"/accounts/{email}", "Revoke all app passwords")
        return [AGREE], self.count_entries(email, "app_password")

    def prepare_resetting_factors(self, name: str) -> Prepared:
        email = self.add_account(name)
        account = blockingCallFromThread(reactor, self.store.accounts.read_account, email)
        factors = [NewFactor(id="key", kind=FactorKind.PASSKEY)]
        blockingCallFromThread(reactor, self.store.second_factors.add_factors, account.id, factors, are_first=True)
        self.ask(f"/accounts/{email}", "Reset two-factor authentication")
        return [AGREE], self.count_entries(email, "second_factor")

    def prepare_restoring_a_folder(self, name: str) -> Prepared:
        email = self.add_account(name)
        with open_imap(self.user, email, PASSWORD) as client:
            client.create("Club")
            client.append("Club", None, None, make_message("Rehearsal"))
            client.delete("Club")
        self.go_to(f"/accounts/{email}")
        self.press("Show deleted mail")
        self.see("Rehearsal")
        return [
            "Restore: Club"
        ], lambda: "there" if "Club" in str(self.read(f"/accounts/{email}/mailboxes")) else "gone"

    def prepare_restoring_all_except_one(self, name: str) -> Prepared:
        email = self.add_account(name)
        with open_imap(self.user, email, PASSWORD) as client:
            for number in range(21):
                client.append("INBOX", r"(\Deleted)", None, make_message(f"Letter {number}"))
            client.select("INBOX")
            client.expunge()
        self.go_to(f"/accounts/{email}")
        self.press("Show deleted mail", "Select all")
        self.see("Selected: 21")
        self.press("#deleted li input")
        self.see("Selected: 20")
        return ["#restore-messages"], lambda: len(self.read(f"/accounts/{email}/messages/deleted")["messages"])

    def prepare_saving_after_another_change(self, name: str) -> Prepared:
        email = self.add_account(name)
        self.user.manage("PATCH", f"/profiles/{email}", {"name": "Bea"})
        self.go_to(f"/accounts/{email}")
        self.user.fill(name="Bea Lee")
        self.user.manage("PATCH", f"/profiles/{email}", {"storage": 5_000_000})
        return ["Save"], lambda: self.read(f"/profiles/{email}")["name"]

    def prepare_deleting_an_account(self, name: str) -> Prepared:
        email = self.add_account(name)
        self.ask(f"/accounts/{email}", "#remove")
        return [AGREE], lambda: self.read(f"/accounts/{email}")["status"]

    def prepare_restoring_an_account(self, name: str) -> Prepared:
        email = self.add_account(name)
        self.user.manage("DELETE", f"/accounts/{email}")
        self.reload()
        return [f"Restore: {email}"], lambda: self.read(f"/accounts/{email}")["status"]

    def prepare_importing_accounts(self, name: str) -> Prepared:
        self.press("Import accounts")
        self.browser.wait("document.querySelector('#table')")
        self.browser.run(CHOOSE_TABLE % json.dumps(f"email\n{name}1@example.org\n{name}2@example.org\nnobody\n"))
        self.press("Continue")
        self.see("Not created")
        return ["Import accounts"], lambda: len(self.read(f"/account-summaries?search={name}")["accounts"])

    def prepare_new_forward(self, name: str) -> Prepared:
        self.go_to("/addresses")
        self.press("#new-forward")
        self.user.fill(forward_address=f"{name}@example.org", forward_targets=ANNA)
        return ["Save"], self.describe_presence(name, "/forward-reviews")

    def prepare_new_team(self, name: str) -> Prepared:
        self.go_to("/teams")
        self.press("#new-team")
        self.user.fill(team_address=f"{name}@example.org", members=ANNA)
        return ["#members-form .primary"], self.describe_presence(name, "/teams")

    def prepare_deleting_a_group(self, name: str) -> Prepared:
        self.user.manage("PUT", f"/groups/${name}@example.org", {"members": [ANNA]})
        self.ask("/teams", f"Delete: ${name}@example.org")
        return [AGREE], self.describe_presence(name, "/groups")

    def prepare_removing_an_administrator(self, name: str) -> Prepared:
        email = self.add_account(name)
        self.user.manage("PUT", f"/administrators/{email}", {"everything": True})
        self.ask("/administrators", f"Remove: {email}")
        return [AGREE], self.describe_presence(name, "/administrators")

    def prepare_requiring_factors(self, name: str) -> Prepared:
        self.user.manage("POST", "/accounts", {"email": f"{name}@example.com", "new_domain": True})
        self.go_to("/domains")
        self.press("DNS and rules: example.com")
        self.ask("/domains", "Require it: example.com")
        return [
            AGREE
        ], lambda: "required" if self.read("/domains/example.com/second-factor")["required"] else "optional"

    def show_block(self, user_name: str, *, cleared_by: str | None) -> Callable[[], int]:
        """Show a block that a request with some name ends, and return a function that counts the blocks."""
        blocks = [{"name": user_name, "network": "192.0.2.1/32", "failures": 9, "delay": 0.0, "blocked": 60.0}]

        send_control_request = api.send_control_request

        def answer_as_workers(state: Any, request: Any, details: Any) -> list[Any]:
            if request not in (THROTTLE_LIST, THROTTLE_CLEAR):
                return send_control_request(state, request, details)
            if request is THROTTLE_CLEAR and details.get("name") == cleared_by:
                blocks.clear()
            return [blocks[:]]

        self.patch(api, "send_control_request", answer_as_workers)
        self.go_to("/health")
        return lambda: len(blocks)

    def prepare_unblocking(self, name: str) -> Prepared:
        return ["#throttle button"], self.show_block(ANNA, cleared_by=ANNA)

    def prepare_unblocking_a_network(self, name: str) -> Prepared:
        count_blocks = self.show_block("no address", cleared_by=None)
        self.browser.wait("document.querySelector('#throttle button')")
        self.browser.run("document.querySelector('#throttle button').click()")
        self.browser.wait(f"document.querySelector('{AGREE}')")
        return [AGREE], count_blocks

    def queue_failed_mail(self, name: str) -> None:
        self.sql(QUEUE_FAILED_MAIL, [f"{name}@example.net"])

    def prepare_retrying_all_mail(self, name: str) -> Prepared:
        self.queue_failed_mail(name)
        self.go_to("/health")
        return ["Try all that were given up"], lambda: f"{self.read('/relay/stats')['failed']} failed"

    def prepare_deleting_queued_mail(self, name: str) -> Prepared:
        self.queue_failed_mail(name)
        self.ask("/health", f"Delete: {name}@example.net")
        return [AGREE], self.describe_presence(name, "/relay/queue")

    async def test_each_action_may_stop_after_each_request(self) -> None:
        await self.perform(self.check_cuts)

    async def test_action_is_completed_although_its_tab_closes(self) -> None:
        await self.perform(lambda: self.check_closed_tabs(self.user.port, "securing", "revoking_app_passwords"))
