"""Filter rules that an earlier release has stored."""

import json

from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

LIST_SCRIPT = (
    "# The rules of the webmail page. Change them there: it does not read what is changed below.\n"
    '# sum b7bf2b84\n\nrequire ["imap4flags"];\n\n'
    '# rule {"isOn":true,"needsAll":true,"conditions":[{"part":"list","test":"is","value":"news.example.net"}],'
    '"mailbox":null,"isRead":false,"isStarred":true,"forwardTo":"","stops":true}\n'
    'if header :is "list-id" "news.example.net" {\n    addflag ["\\\\Flagged"];\n    stop;\n}\n'
)
"""As release 1.2 writes it."""


@long_test
class OldRuleTests(WebmailTests):
    async def test_list_rule_has_a_warning_until_it_is_saved_again(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            script = {"name": "webmail", "blobId": "#text"}
            calls = [
                ["Blob/upload", {"create": {"text": {"data": [{"data:asText": LIST_SCRIPT}]}}}],
                ["SieveScript/set", {"create": {"rules": script}, "onSuccessActivateScript": "#rules"}],
            ]
            user.browser.run(f"{write_import('jmap/connection.js')}.then((it) => it.call(...{json.dumps(calls)}))")
            user.browser.run("location.hash = '#/settings/filters'")
            user.wait_for_text("Open it and save it again.")
            user.browser.run("document.querySelector('.rules button').click()")
            user.wait("document.querySelector('.rule .value')")
            user.browser.run("document.querySelector('.rule .value').form.requestSubmit()")
            user.wait("document.querySelector('.rules') && !document.querySelector('main .warning')")
            scripts = user.browser.run(f"{write_import('settings/scripts.js')}.then((it) => it.readScripts())")
            self.assertIn(':contains "list-id" "<news.example.net>"', scripts["own"]["text"])

        await self.visit(visit)
