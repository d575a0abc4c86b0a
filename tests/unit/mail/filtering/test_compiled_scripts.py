"""Tests of storing Sieve scripts: unchanged octets, and warnings about foreign senders."""

from sora.mail.filtering.compiled_scripts import ScriptPrograms, ScriptUseCases
from tests.unit.mail.delivery.deliver_case import DeliverCase

ROUNDCUBE = (
    b'require ["vacation"];\r\n# rule:[Ferien \xe2\x80\xa6]\r\nif false # true\r\n'
    b'{\r\n\tvacation :from "boss@example.org" text:\r\nWeg.\r\n..\r\n.\r\n;\r\n}\r\n\r\n'
)


class ScriptTests(DeliverCase):
    """An account and its colleague."""

    def setUp(self) -> None:
        super().setUp()
        self.owner = self.account("a@example.org", "alias@example.org")
        self.account("boss@example.org")
        self.scripts = ScriptUseCases(
            self.store.scripts, ScriptPrograms(self.store.scripts), self.store.audit_trail, accounts=self.store.accounts
        )

    def warnings(self, text: str) -> tuple[str, ...]:
        return self.run_now(self.scripts.put_script(self.owner, "mine", text.encode())).warnings

    def test_sieve_script_is_stored_octet_for_octet(self) -> None:
        self.run_now(self.scripts.put_script(self.owner, "roundcube", ROUNDCUBE))
        self.assertEqual(self.run_now(self.scripts.get_script(self.owner, "roundcube")), ROUNDCUBE)

    def test_sieve_compiler_warns_if_a_notify_action_uses_the_address_of_someone_else_as_sender(self) -> None:
        self.assertEqual(
            self.warnings('require "enotify";\nnotify :from "boss@example.org" "mailto:b@example.net";'),
            ("line 2: boss@example.org does not belong to this account, so its main address will be used",),
        )
        self.assertEqual(self.warnings('require "vacation"; vacation :from "Ann <Alias+x@example.org>" "x";'), ())

    def test_sieve_check_warns_of_a_forged_vacation_sender_only_if_the_script_owner_is_known(self) -> None:
        text = b'require "vacation"; vacation :from "boss@example.org" "x";'
        self.assertEqual(self.run_now(self.scripts.check(text)).warnings, ())
        self.assertEqual(len(self.run_now(self.scripts.check(text, self.owner)).warnings), 1)
