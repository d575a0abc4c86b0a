"""A tab closes while its user changes settings or folders."""

import json

import pyotp

from sora.relay.push_service import PushServiceClient
from tests.integration.serving import ANNA, PASSWORD
from tests.integration.webmail.admin_page_user import send
from tests.integration.webmail.cut_case import WebmailCutTests
from tests.integration.webmail.cutting import Prepared
from tests.integration.webmail.folder_case import TEAM
from tests.integration.webmail.page_actions import PUSH_HOST, SUBSCRIPTION
from tests.integration.webmail.sample_mail import make_message
from tests.support.long import long_test

IMITATE_PUSH = f"""(() => {{
  const subscribe = async () => ({{ toJSON: () => ({json.dumps(SUBSCRIPTION)}) }});
  const ready = Promise.resolve({{ pushManager: {{ subscribe, getSubscription: async () => null }} }});
  Object.defineProperty(navigator, "serviceWorker", {{ value: {{ ready, register: () => ready }} }});
  crypto.subtle.digest = async () => new ArrayBuffer(32);
}})()"""
SWITCH_RULE, DELETE_RULE = ".rules input", ".rules [title=Delete]"


@long_test
class SettingsCutTests(WebmailCutTests):
    group = "settings"

    async def _set_up(self) -> None:
        await super()._set_up()
        self.tables += f'[web_push]\nallowed_hosts = ["{PUSH_HOST}"]\n'

        async def push(*_: object) -> None:
            """Send nothing."""

        self.patch(PushServiceClient, "push", push)

    def describe_rule(self, name: str) -> str:
        found = ["on" if one["isOn"] else "off" for one in self.read_scripts()["rules"] if name in str(one)]
        return "+".join(found) or "missing"

    def prepare_filter(self, name: str) -> Prepared:
        self.go_to("/settings/filters")
        self.press("Add a rule")
        self.fill(".rule .value", name)
        return ["Save"], lambda: self.describe_rule(name)

    def prepare_two_changes_of_filters(self, name: str) -> Prepared:
        self.store_rule(name)
        self.go_to("/settings/filters")
        self.see(name)
        return [SWITCH_RULE, DELETE_RULE, lambda: self.user.wait_for_text("Saving")], lambda: self.describe_rule(name)

    def prepare_undo_of_deleting_a_filter(self, name: str) -> Prepared:
        _, read_state = self.prepare_two_changes_of_filters(name)
        self.press(DELETE_RULE)
        self.see("Rule deleted.")
        return ["Undo"], read_state

    def prepare_other_script(self, name: str) -> Prepared:
        blob = self.user.call("Blob/upload", create={"k": {"data": [{"data:asText": "keep;"}]}})["created"]["k"]["id"]
        self.create("SieveScript", name=name, blobId=blob)
        self.go_to("/settings/filters")
        return [f"Only “{name}”"], lambda: "active" if self.read_scripts()["others"][0]["isActive"] else "inactive"

    def prepare_forward(self, name: str) -> Prepared:
        self.go_to("/settings/forwarding")
        self.fill("[name=targets]", f"{name}@example.net")
        return ["Save"], lambda: "forwarded" if self.user.call("Forward/read")["targets"] else "none"

    def describe_identity(self, name: str) -> str:
        return "stored" if name in str(self.list_objects("Identity")) else "missing"

    def prepare_new_identity(self, name: str) -> Prepared:
        self.go_to("/settings/names")
        self.press("Add a name")
        self.fill("[name=email]", f"anna+{name}@example.org")
        return [".card:has([name=email]) .primary"], lambda: self.describe_identity(name)

    def prepare_deleting_an_identity(self, name: str) -> Prepared:
        self.create("Identity", email=f"anna+{name}@example.org")
        self.go_to("/settings/names")
        self.press(f".card[aria-label*={name}] > .buttons .named")
        self.browser.wait("document.querySelector('dialog[open]')")
        return [".primary"], lambda: self.describe_identity(name)

    def prepare_app_password_after_a_lost_answer(self, name: str) -> Prepared:
        self.go_to("/settings/access")
        self.fill(".inline [name=name]", name)
        self.lose("the answer")
        self.press("Create a password")
        self.browser.wait("document.querySelector('.notice').innerText")
        return ["Create a password"], lambda: len(self.list_objects("AppPassword"))

    def prepare_revoking_app_passwords(self, name: str) -> Prepared:
        self.create("AppPassword", name=name)
        self.go_to("/settings/access")
        self.press("Revoke all app passwords")
        self.browser.wait("document.querySelector('dialog[open]')")
        return [".primary"], lambda: len(self.list_objects("AppPassword"))

    def prepare_signing_out_a_device(self, name: str) -> Prepared:
        signing_in = {"action": "sign-in", "address": ANNA, "password": PASSWORD}
        self.assertEqual(send(self.answers.ports["http_user_api"], "POST", "/webmail/session", signing_in)[0], 200)
        self.go_to("/settings/access")
        self.see("This device")
        return [".card:has(#devices) .things button"], lambda: len(self.list_objects("SignIn"))

    def prepare_push(self, name: str) -> Prepared:
        self.browser.run(IMITATE_PUSH)
        steps = [lambda: self.use_module("mail/push.js", "void it.subscribe()")]
        return steps, lambda: len(self.list_objects("PushSubscription"))

    def prepare_end_of_push(self, name: str) -> Prepared:
        return [lambda: self.use_module("mail/push.js", "void it.unsubscribe()")], self.prepare_push(name)[1]

    def describe_factors(self) -> str:
        return "factor" if self.use_module("session.js", "it.requests.send('list-factors')")["factors"] else "none"

    def prepare_second_factor_with_a_lost_answer(self, name: str) -> Prepared:
        self.go_to("/settings/access")
        self.press("Add a second factor")
        self.browser.wait("document.querySelector('.secret')")
        secret = self.browser.run("document.querySelector('.secret').innerText").replace(" ", "")
        self.lose("the answer")
        return [lambda: self.fill("[name=code]", pyotp.TOTP(secret).now()), "Add the app"], self.describe_factors

    def prepare_new_recovery_codes(self, name: str) -> Prepared:
        self.go_to("/settings/access")
        self.press("New recovery codes")
        self.see("The current ones stop working.")
        return [".primary"], self.describe_factors

    def prepare_removing_a_second_factor(self, name: str) -> Prepared:
        self.go_to("/settings/access")
        self.press("Remove Authenticator app")
        self.see("Remove “Authenticator app”?")
        return [".primary"], self.describe_factors

    async def test_each_action_may_stop_after_each_request(self) -> None:
        await self.perform(self.check_cuts)

    async def test_action_is_completed_although_its_tab_closes(self) -> None:
        await self.check_with_closed_tabs("filter", "undo_of_deleting_a_filter")

    async def test_undo_that_fails_stays_on_offer(self) -> None:
        await self.perform(lambda: self.check_failed_undos("undo_of_deleting_a_filter"))

    async def test_repeated_undo_adds_no_second_rule_if_only_its_answer_was_lost(self) -> None:
        def check() -> None:
            steps, read_state = self.prepare("undo_of_deleting_a_filter")
            self.lose("the answer")
            self.press(*steps)
            self.see("Not everything was undone.")
            self.press("Undo")
            self.browser.wait("!document.querySelector('.notice button') && !cut.running")
            self.assertEqual(read_state(), "on")

        await self.perform(check)

    async def test_filter_is_neither_stored_nor_listed_if_its_state_is_outdated_or_its_upload_is_refused(self) -> None:
        def check() -> None:
            for spoiling in (('"ifInState":"', "$&9"), ("data:asText", "data:asNothing")):
                steps, read_state = self.prepare("filter")
                self.spoil(*spoiling)
                self.press(*steps)
                self.browser.wait("/another device|refused/.test(document.body.innerText) && !cut.running")
                self.browser.wait("!document.querySelector('.rules .what')")
                self.assertEqual(read_state(), "missing")

        await self.perform(check)


@long_test
class FolderCutTests(WebmailCutTests):
    group = "folders"

    def open_folders(self, name: str) -> str:
        """Make a folder, and return its id."""
        id = self.create("Mailbox", name=name, isSubscribed=True)
        self.go_to("/settings/mailboxes")
        return id

    def find_folder(self, name: str) -> dict[str, object]:
        return next((one for one in self.list_objects("Mailbox") if one["name"] == name), {})

    def prepare_subscribing(self, name: str) -> Prepared:
        self.open_folders(name)
        return [f"Subscribed {name}"], lambda: "shown" if self.find_folder(name)["isSubscribed"] else "hidden"

    def prepare_renaming(self, name: str) -> Prepared:
        self.open_folders(name)
        self.press(f"Rename or move: {name}")
        self.fill("dialog [name=name]", f"{name}2")
        return ["Save"], lambda: "new name" if self.find_folder(f"{name}2") else "old name"

    def prepare_deleting(self, name: str) -> Prepared:
        self.store_rule(name, mailbox={"id": self.open_folders(name), "name": name})
        self.press(f"Delete: {name}")
        self.browser.wait("document.querySelector('dialog[open]')")
        return [".primary"], lambda: "there" if self.find_folder(name) else "gone"

    def prepare_undo_of_deleting(self, name: str) -> Prepared:
        self.press(*self.prepare_deleting(name)[0])
        self.see("Undo")

        def read_state() -> str:
            id = self.find_folder(name).get("id")
            return id and f"rule has the {'id' if json.dumps(id) in self.read_scripts()['own']['text'] else 'name'}"

        return ["Undo"], read_state

    def prepare_restoring_all_its_mail(self, name: str) -> Prepared:
        with self.connect() as client:
            client.create(name)
            client.append(name, "", "", make_message(name))
            client.delete(name)
        self.go_to("/settings/deleted")
        self.see(name)
        self.press(".above input")
        return [".above .primary"], lambda: "there" if self.find_folder(name) else "gone"

    def prepare_end_of_sharing(self, name: str) -> Prepared:
        self.open_folders(name)
        with self.connect() as client:
            client.setacl(name, TEAM, "lr")
        self.see("· shared")
        self.press(f"Share …: {name}")
        return [f"Stop sharing with {TEAM}"], lambda: "shared" if self.find_folder(name)["shareWith"] else "private"

    async def test_each_action_may_stop_after_each_request(self) -> None:
        await self.perform(self.check_cuts)
