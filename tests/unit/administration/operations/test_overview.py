"""Tests of the list of accounts with their details."""

import csv
from typing import Any

from sora.administration.operations import overview
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from tests.unit.administration.operations.access_case import ANN, BOB, BOSS, REDIRECT, THIEF, AccessCase


class OverviewTests(AccessCase):
    def read_details(self) -> Any:
        return self.call_ok("GET", f"/account-overview?search={BOB}")["accounts"][0]["details"]

    def test_last_sign_in_outlasts_its_password_and_is_not_since_before(self) -> None:
        self.assertEqual((self.read_details()["last_sign_in"], bool(self.read_details()["not_since"])), (None, True))
        self.call_ok("POST", f"/accounts/{BOB}/credentials", {"name": "Phone"})
        self.assertIsNotNone(self.read_details()["oldest_app_password"])
        [(phone,)] = self.store.sql("SELECT id FROM secrets WHERE name = 'Phone'")
        self.successResultOf(self.store.accounts.record_credential_uses([phone]))
        self.end("app_password", str(phone))
        details = self.read_details()
        self.assertTrue(details["last_sign_in"])
        self.assertEqual((details["not_since"], details["oldest_app_password"]), (None, None))

    def test_main_password_is_no_sign_in_while_a_second_factor_must_follow(self) -> None:
        self.call_ok("PATCH", f"/accounts/{BOB}", {"password": "a long enough password"})
        for is_required in (True, False):
            self.successResultOf(self.store.second_factors.set_required("one.example", is_required=is_required))
            self.clock.advance(600)
            mains = [id for (id,) in self.store.sql("SELECT id FROM secrets WHERE kind = 'main'")]
            self.successResultOf(self.store.accounts.record_credential_uses(mains))
            self.assertEqual(self.read_details()["last_sign_in"] is None, is_required)

    def test_mail_leaves_by_an_outside_forward_and_by_a_script_that_runs(self) -> None:
        self.call_ok("PUT", f"/forwards/{BOB}", {"targets": [ANN]})
        self.put_script("inner", REDIRECT)
        self.put_script("main", f'redirect "{ANN.upper()}"; # redirect "{THIEF}";', activate=True)
        self.assertEqual(self.read_details()["mail_leaves_by"], [])
        self.put_script("main", 'require "include"; include "inner";', activate=True)
        self.call_ok("PUT", f"/forwards/{BOB}", {"targets": [ANN, THIEF]})
        self.assertEqual(self.read_details()["mail_leaves_by"], ["forward", "script"])
        self.call_ok("PUT", "/domains/one.example/forward-ban", {"forbidden": True})
        self.assertEqual(self.read_details()["mail_leaves_by"], ["forward"])

    def test_csv_has_all_accounts_and_its_texts_stay_texts(self) -> None:
        self.patch(overview, "_CSV_PAGE_SIZE", 2)
        self.call_ok("PATCH", f"/profiles/{BOB}", {"name": '=SUM(1);"Bób"', "storage": 5_000})
        factor = NewFactor(id="a", kind=FactorKind.PASSKEY)
        self.successResultOf(self.store.second_factors.add_factors(self.bob, [factor], are_first=True))
        answer = self.call("GET", "/account-overview.csv")
        rows = {row["email"]: row for row in csv.DictReader(answer.body.decode("utf-8-sig").splitlines())}
        self.assertEqual(list(rows), [ANN, BOB, BOSS])
        cells = [rows[BOB][name] for name in ("name", "quota", "second_factor", "mail_leaves")]
        self.assertEqual(cells, ['\'=SUM(1);"Bób"', "5000", "yes", "no"])
