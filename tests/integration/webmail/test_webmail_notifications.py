"""Notifications by Web Push in a real browser. The test takes the place of the push service."""

import json
import queue
import re
from collections.abc import Mapping
from typing import Any

from sora.relay.push_service import PushServiceClient
from sora.storage.interfaces.push_subscriptions import PushSubscription
from tests.integration.serving import ANNA, TIMEOUT
from tests.integration.webmail.page_actions import PUSH_HOST, SUBSCRIPTION
from tests.integration.webmail.sample_mail import END_SIGN_IN, make_message
from tests.integration.webmail.webmail_user import TABLE, WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

FAKE_PUSH_MANAGER = f"""(() => {{
  const given = {json.dumps(SUBSCRIPTION)};
  const subscription = {{ ...given, toJSON: () => given, unsubscribe: async () => localStorage.removeItem("pushed") }};
  PushManager.prototype.subscribe = async () => (localStorage.setItem("pushed", "yes"), subscription);
  PushManager.prototype.getSubscription = async () => (localStorage.getItem("pushed") ? subscription : null);
}})()"""
RECORD_SHOWN = """globalThis.shown ??= (() => {
  const [shown, show] = [[], registration.showNotification.bind(registration)];
  registration.showNotification = (title, more) => show(title, more).then(() => shown.push([title, more.body]));
  return shown;
})()"""
LIST_SUBSCRIPTIONS = f"""{write_import("jmap/connection.js")}
  .then(({{ call }}) => call(["PushSubscription/get", {{}}]))
  .then(([answer]) => answer.list.map((one) => Boolean(one.verificationCode)))"""


class WebPushPageTests(WebmailTests):
    needs_complete_browser = True
    tables = f'{TABLE}\n[web_push]\nallowed_hosts = ["{PUSH_HOST}"]\n'

    @long_test
    async def test_browser_shows_a_push_notification_for_new_mail_while_the_webmail_is_closed(self) -> None:
        sent: queue.Queue[Mapping[str, Any]] = queue.Queue()

        async def push(_: object, subscription: PushSubscription, message: Mapping[str, Any]) -> None:
            sent.put(message)

        self.patch(PushServiceClient, "push", push)

        def visit(user: WebmailUser) -> None:
            browser = user.browser

            def wait_for(script: str, expected: object) -> None:
                browser.wait(f"JSON.stringify(await {script}) === JSON.stringify({json.dumps(expected)})")

            def wait_for_shown(*expected: list[str | None]) -> None:
                tab = browser.use_worker()
                wait_for("shown", expected)
                browser.use_tab(tab)

            browser.allow("notifications")
            browser.ask("Page.addScriptToEvaluateOnNewDocument", source=FAKE_PUSH_MANAGER)
            browser.run(FAKE_PUSH_MANAGER)
            user.sign_in()
            browser.deliver_push(user.url, json.dumps(sent.get(timeout=TIMEOUT)))
            wait_for(LIST_SUBSCRIPTIONS, [True])
            tab = browser.use_worker()
            browser.run(RECORD_SHOWN)
            browser.use_tab(tab)

            browser.go(f"{user.url}webmail/app-icon.png")
            user.wait("document.contentType === 'image/png'")
            self.answers.deliver(make_message("Lunch"), ANNA)
            change = json.dumps(sent.get(timeout=TIMEOUT))
            browser.deliver_push(user.url, change)
            wait_for_shown(["Bob", "Lunch"])

            # The first message is still unread, and is not announced again.
            self.answers.deliver(make_message("Dinner"), ANNA)
            browser.deliver_push(user.url, change)
            wait_for_shown(["Bob", "Lunch"], ["Bob", "Dinner"])

            # Without a valid cookie, the notification names nobody.
            browser.run(END_SIGN_IN)
            browser.deliver_push(user.url, change)
            wait_for_shown(["Bob", "Lunch"], ["Bob", "Dinner"], ["New mail", None])

            # What the worker has kept for one user goes when another one signs in.
            browser.run("localStorage.removeItem('signed-in'), localStorage.setItem('account', 'A999')")
            browser.go(f"{user.url}#/settings/display")
            user.sign_in()
            user.wait_for_text("also while this page is closed")
            self.assertEqual(browser.run("caches.keys()"), [])
            browser.run("caches.open('notifications').then(() => true)")
            user.click("Stop notifications")
            wait_for(LIST_SUBSCRIPTIONS, [])
            wait_for("navigator.serviceWorker.getRegistrations()", [])
            wait_for("caches.keys()", [])
            user.wait_for_text("This device does not tell you of new mail.")
            # The browser may log the refusal of the expired cookie, and that the picture has no icon.
            browser.errors[:] = [error for error in browser.errors if not re.search("status of 401|favicon", error)]

        await self.visit(visit)
