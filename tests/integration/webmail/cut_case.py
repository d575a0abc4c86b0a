"""The base of the tests that cut actions of the webmail."""

import json
from collections.abc import Callable
from typing import Any

from tests.integration.serving import ANNA
from tests.integration.webmail.cutting import CutChecks
from tests.integration.webmail.folder_case import FolderTests
from tests.integration.webmail.sample_mail import make_message
from tests.integration.webmail.webmail_user import WebmailUser, write_import


class WebmailCutTests(CutChecks, FolderTests):
    """A user who is in a team, and whose mail waits for an hour before it leaves."""

    loaded = "document.querySelector('link[rel=manifest]').href && document.querySelector('.mailboxes [aria-current]')"

    async def _set_up(self) -> None:
        await super()._set_up()
        await self.create_team()
        self.tables += '[submission]\nundo_delay = "1h"\n'

    async def perform(self, check: Callable[[], object]) -> None:
        """Sign in, and run a check."""

        def visit(user: WebmailUser) -> None:
            self.user = user
            user.sign_in()
            self.begin_cuts(user.browser, user.url)
            check()

        await self.visit(visit)

    async def check_with_closed_tabs(self, *rows: str) -> None:
        await self.perform(lambda: self.check_closed_tabs(self.answers.ports["http_user_api"], *rows))

    def use_module(self, path: str, script: str) -> Any:
        """Return the value of an expression, which has a module as `it` and the page's `state`."""
        modules = f"Promise.all([{write_import(path)}, {write_import('store.js')}])"
        return self.browser.run(f"{modules}.then(async ([it, {{ state }}]) => {script})")

    def list_objects(self, type: str) -> list[Any]:
        """Return all objects of a type of JMAP."""
        return list(self.user.call(f"{type}/get", ids=None)["list"])

    def create(self, type: str, **properties: Any) -> str:
        """Create an object of JMAP, and return its id."""
        return str(self.user.call(f"{type}/set", create={"k": properties})["created"]["k"]["id"])

    def find_places(self, subject: str, key: str = "ALL", *, address: str = ANNA) -> str:
        """Return the folders of an account that have a message with a subject."""
        with self.connect(address) as client:
            names = [line.decode().rpartition('"/" ')[2].strip('"') for line in client.list(pattern="%")[1]]
            found = [
                name
                for name in names
                if " " not in name
                and client.select(name, readonly=True)[0] == "OK"
                and client.search(None, key, "SUBJECT", subject)[1][0]
            ]
        return "+".join(found) or "nowhere"

    def has_message(self, subject: str, key: str) -> bool:
        """Whether a message with a subject meets a condition of IMAP."""
        return self.find_places(subject, key) != "nowhere"

    def open_new(self, name: str, message: bytes = b"", *, flags: str = "", folder: str = "INBOX") -> None:
        """Open a read message from a sender of its own."""
        with self.connect() as client:
            message = message or make_message(name).replace(b"bob@", f"{name}@".encode())
            client.append(folder, rf"(\Seen {flags})".replace(" )", ")"), "", message)
        self.open_folder(self.user, "Inbox" if folder == "INBOX" else folder)
        self.user.open_message(name)

    def read_scripts(self) -> Any:
        """Return the rules, the blocked senders and the scripts that the server has."""
        return self.use_module("settings/scripts.js", "it.readScripts()")

    def store_rule(self, subject: str, **actions: Any) -> Any:
        """Make a rule for a subject the only one, and return it."""
        given = json.dumps({"conditions": [{"part": "subject", "test": "contains", "value": subject}], **actions})
        rule = self.use_module("settings/rules.js", f"it.makeRule({given})")
        self.use_module("settings/scripts.js", f"it.storeRules(await it.readScripts(), [{json.dumps(rule)}], '', true)")
        return rule
