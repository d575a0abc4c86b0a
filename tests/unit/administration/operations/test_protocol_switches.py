"""Tests of switching an account's protocols off."""

from typing import Any

from sora.auth.login import SignedIn, is_sign_in_valid
from sora.auth.usable_credentials import PAGE_PROTOCOL
from sora.mail.account_settings import read_settings, restore_settings
from tests.unit.administration.operations.firm_key_case import FirmKeyCase
from tests.unit.administration.operations.removal_case import ANN, BOB


class ProtocolTests(FirmKeyCase):
    def switch(self, **lists: list[str]) -> Any:
        return self.call_ok("PATCH", f"/accounts/{ANN}", lists, key=self.firm)["protocols_off"]

    def test_only_the_named_protocols_end(self) -> None:
        self.assertEqual(self.switch(without_protocols=["pop3", "imap"]), ["imap", "pop3"])
        self.assertEqual(self.switch(without_protocols=["http"], with_protocols=["imap"]), ["http", "pop3"])
        self.refused(422, "PATCH", f"/accounts/{ANN}", {"without_protocols": ["imap"], "with_protocols": ["imap"]})
        self.refused(422, "PATCH", f"/accounts/{ANN}", {"without_protocols": ["lmtp"]})
        login = self.successResultOf(self.store.accounts.find_login_account(ANN))
        for protocol, is_valid in (("imap", True), ("smtp", True), ("pop3", False), (PAGE_PROTOCOL, False)):
            user = SignedIn(
                login.account, ANN, generation=login.generation, permanent_id=login.permanent_id, protocol=protocol
            )
            self.assertEqual(is_sign_in_valid(user, login), is_valid, protocol)

    def test_administrator_cannot_lock_herself_out(self) -> None:
        self.call_ok("PUT", f"/administrators/{ANN}", {"everything": True})
        self.refused(409, "PATCH", f"/accounts/{ANN}", {"without_protocols": ["http"]}, **self.sign_as(ANN))

    def test_restored_account_has_its_protocols_off(self) -> None:
        self.switch(without_protocols=["pop3"])
        former, returning = (self.successResultOf(self.store.accounts.read_account(one)) for one in (ANN, BOB))
        settings = self.successResultOf(read_settings(self.store, former))
        self.successResultOf(restore_settings(self.store, returning, (), settings, sets_domain_rules=False))
        self.assertEqual(self.call_ok("GET", f"/accounts/{BOB}")["protocols_off"], ["pop3"])
