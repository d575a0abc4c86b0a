"""Tests of organisations: their states and limits, locks, and the change of a domain's owner."""

from types import SimpleNamespace
from typing import Any

from twisted.logger import capturedLogs

from sora.core.accounts.organisation_states import ORGANISATION_RULES
from sora.core.errors import LimitReached, NotPermitted
from sora.core.mailbox.rights import NO_RIGHTS, RightsEdit, parse_rights
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.deliveries import NO_ACCOUNT, Delivery, DeliveryFate
from sora.storage.interfaces.model import Actor
from sora.storage.interfaces.submissions import SenderInactive
from tests.unit.administration.operations.organisation_case import ANN, BOB, FIRM, ZOE, OrganisationCase


class OrganisationStateTests(OrganisationCase):
    def test_each_state_allows_what_its_row_says(self) -> None:
        accounts = self.store.accounts
        for state, rules in ORGANISATION_RULES.items():
            self.set_terms(state=state.value)
            recipient = self.successResultOf(accounts.find_recipients([ANN]))[ANN]
            self.assertEqual(self.find_login(ANN).state.rules.signs_in, rules.signs_in, state)
            self.assertEqual(self.call("GET", "/accounts", key="firm").status, 200 if rules.signs_in else 403)
            self.assertEqual(not recipient.refuses_mail, rules.takes_mail, state)
            self.assertEqual(self.successResultOf(accounts.has_domain("firm.example")), rules.is_served, state)
            self.assertEqual(bool(self.successResultOf(accounts.read_rooms(["x@firm.example"]))), rules.is_served)
            self.assertEqual(recipient.state.rules.sends_mail, rules.sends_mail, state)
            if rules.sends_mail:
                self.successResultOf(self.send(ANN))
            else:
                self.failureResultOf(self.send(ANN), SenderInactive)
            self.assertTrue(self.find_login(ZOE).state.rules.signs_in)

    def test_lock_ends_sign_ins_and_unlocking_leaves_each_account_as_it_was(self) -> None:
        self.call_ok("POST", f"/accounts/{BOB}/leave", {"successor": ANN}, key="firm")
        before = self.call_ok("GET", f"/profiles/{BOB}")
        self.set_terms(state="locked", contact="billing@example.org")
        self.assertEqual(self.find_login(ANN).lock_notice, "this account is locked: ask billing@example.org")
        self.assertEqual(self.find_login(BOB).lock_notice, "")
        self.set_terms(state="active")
        self.assertGreater(self.find_login(ANN).generation, 0)
        self.assertEqual(self.call_ok("GET", f"/profiles/{BOB}"), before)

    def test_only_the_provider_sets_terms(self) -> None:
        self.refused(403, "PATCH", FIRM, {"max_accounts": None}, key="firm")
        self.refused(404, "PATCH", "/organisations/mistyped.example", {"state": "locked"})
        self.refused(422, "PATCH", FIRM, {"contact": "a\r\nb"})

    def test_prepared_domain_takes_accounts_and_an_ended_one_does_not(self) -> None:
        self.call_ok("PATCH", "/organisations/new.example", {"state": "prepared"})
        self.call_ok("POST", "/profiles", {"email": "kim@new.example"})
        self.assertFalse(self.successResultOf(self.store.accounts.has_domain("new.example")))
        self.refused(409, "DELETE", "/domains/new.example")
        self.set_terms(state="ended")
        self.refused(409, "POST", "/accounts", {"email": "kim@firm.example"})

    def test_domain_of_the_user_directory_can_be_locked_but_not_ended(self) -> None:
        directory = SimpleNamespace(section=SimpleNamespace(domains=["firm.example"]))
        self.patch(self.services.storage, "user_directory", directory)
        self.assertIn("directory.domains", self.refused(409, "PATCH", FIRM, {"state": "ended"})["detail"])
        self.set_terms(state="locked")

    def test_neither_linking_nor_unlinking_lifts_a_lock(self) -> None:
        self.set_terms(state="locked")
        self.refused(409, "PUT", "/domains/other.example/links/firm.example")
        self.call_ok("PUT", "/domains/new.example/links/firm.example")
        self.call_ok("DELETE", "/domains/firm.example/links")
        page = self.call_ok("GET", "/organisations?limit=2")
        self.assertEqual([one["state"] for one in page["organisations"]], ["locked", "locked"])
        self.assertEqual(page["next_after"], "new.example")


class AccountLockTests(OrganisationCase):
    def test_customer_cannot_change_an_account_that_the_provider_has_suspended(self) -> None:
        self.set_status(ANN, "suspended")
        for call in (
            ("PATCH", f"/accounts/{ANN}", {"status": "active"}),
            ("PATCH", f"/profiles/{ANN}", {"aliases": ["x@firm.example"], "primary": "x@firm.example"}),
            ("POST", "/teams", {"email": ANN, "existing": True}),
            ("POST", f"/accounts/{ANN}/leave", {}),
            ("DELETE", f"/accounts/{ANN}", None),
        ):
            self.assertIn("is locked", self.refused(403, *call, key="firm")["detail"])
        self.successResultOf(self.store.accounts.set_status(self.ids[ANN], AccountStatus.ACTIVE))
        shown = self.call_ok("GET", f"/profiles/{ANN}", key="firm")
        self.assertEqual((shown["account"]["status"], shown["is_locked"]), ("suspended", True))
        self.assertEqual(self.set_status(ANN, "active"), "active")

    def test_customer_cannot_add_a_member_to_a_locked_list(self) -> None:
        self.call_ok("PUT", "/forwards/all@firm.example", {"targets": [ANN]})
        self.set_status("all@firm.example", "suspended")
        self.refused(403, "PATCH", f"/profiles/{BOB}", {"joined_lists": ["all@firm.example"]}, key="firm")

    def test_unlocking_an_account_keeps_the_customers_own_decision(self) -> None:
        self.set_status(ANN, "suspended", key="firm")
        self.set_status(BOB, "suspended")
        self.call_ok("POST", f"/accounts/{BOB}/leave", {})
        for address, state in ((ANN, "suspended"), (BOB, "left")):
            self.set_status(address, "suspended")
            self.assertEqual(self.set_status(address, "active"), state)
            self.assertEqual(self.set_status(address, "active", key="firm"), "active")


class OrganisationLimitTests(OrganisationCase):
    def test_accounts_lists_teams_and_restored_accounts_count(self) -> None:
        self.set_terms(max_accounts=2)
        self.call_ok("DELETE", f"/accounts/{BOB}", key="firm")
        self.call_ok("POST", "/teams", {"email": "help@firm.example"}, key="firm")
        self.call_ok("PUT", f"/accounts/{ANN}/aliases/a@firm.example", key="firm")
        for call in (
            ("POST", "/accounts", {"email": "x@firm.example"}),
            ("POST", "/teams", {"email": "x@firm.example"}),
            ("PUT", "/forwards/x@firm.example", {"targets": [ANN]}),
            ("POST", f"/accounts/{BOB}/restore", None),
        ):
            with capturedLogs() as events:
                self.assertIn("max_accounts", self.call(*call, key="firm").json["detail"])
            self.assertIn("plan-limit-reached", [event.get("event") for event in events])
        self.assertEqual(
            self.call_ok("GET", FIRM, key="firm")["accounts"], {"people": 1, "leavers": 0, "lists": 0, "teams": 1}
        )

    def test_sending_limit_is_for_all_accounts_together_and_for_an_hour(self) -> None:
        self.set_terms(max_recipients=3)
        self.successResultOf(self.send(ANN, 2))
        with capturedLogs() as events:
            self.failureResultOf(self.send(BOB, 2), LimitReached)
        self.assertEqual([event["event"] for event in events], ["plan-limit-reached"])
        self.successResultOf(self.send(BOB))
        self.successResultOf(self.send(ZOE, 4))
        self.clock.advance(3600)
        self.successResultOf(self.send(BOB, 3))

    def test_strangers_see_only_those_with_whom_they_share_and_can_only_end_that(self) -> None:
        grants, ann = self.store.grants, self.ids[ANN]
        inbox = self.successResultOf(self.store.mailboxes.find(ann, "INBOX")).id

        def share(identifier: str, rights: Any) -> Any:
            return grants.change_rights(
                inbox, identifier, RightsEdit.REPLACE, rights, negative=False, by=Actor(ann, ANN, "imap", "")
            )

        def list_principals() -> list[str]:
            return [one.identifier for one in self.successResultOf(grants.read_directory(ann)).principals]

        self.create("cy@firm.example")
        self.successResultOf(share(BOB, parse_rights("lr")))
        self.assertEqual(len(list_principals()), 3)
        self.set_terms(strangers=True)
        self.assertEqual(list_principals(), [ANN, BOB])
        for identifier in ("cy@firm.example", "nobody@firm.example", "anyone"):
            for rights in (NO_RIGHTS, parse_rights("lr")):
                self.failureResultOf(share(identifier, rights), NotPermitted)
        self.failureResultOf(grants.create_domain_mailbox(None, "Ads", parse_rights("lr"), ann), NotPermitted)
        self.successResultOf(share(BOB, NO_RIGHTS))
        self.assertEqual(list_principals(), [ANN])


class DomainOwnerTests(OrganisationCase):
    def purge_accounts(self) -> None:
        for address in (ANN, BOB):
            self.call_ok("DELETE", f"/accounts/{address}?purge=true")

    def test_next_owner_of_an_abandoned_domain_inherits_nothing(self) -> None:
        former = self.set_terms(state="ended", max_accounts=5)
        self.call_ok("PUT", f"/administrators/{ZOE}", {"domains": ["firm.example"]})
        self.call_ok("PATCH", "/domains/firm.example/quota", {"storage": 1000})
        self.call_ok("PUT", "/domains/firm.example/second-factor", {"required": True})
        self.purge_accounts()
        self.create(ANN)
        present = self.call_ok("GET", FIRM)
        self.assertNotEqual(present["permanent_id"], former["permanent_id"])
        self.assertEqual((present["state"], present["max_accounts"]), ("active", None))
        for table in ("api_keys", "administrators", "domain_quotas", "second_factor_domains"):
            self.assertEqual(self.store.sql(f"TABLE {table}"), [])

    def test_purging_a_trial_account_does_not_activate_a_prepared_customer(self) -> None:
        self.set_terms(state="prepared")
        self.purge_accounts()
        self.assertIn("--same-owner", self.refused(409, "POST", "/accounts", {"email": ANN})["detail"])
        self.set_terms(same_owner=True)
        self.create(ANN)
        self.assertEqual(self.call_ok("GET", FIRM, key="firm")["state"], "prepared")

    def test_domain_that_had_only_a_key_at_the_upgrade_needs_a_decision(self) -> None:
        for domain in ("same.example", "next.example", "own.example"):
            self.key(domain, domain=domain)
            self.store.sql("UPDATE domains SET has_had_addresses = NULL WHERE NOT has_had_addresses")
            self.assertIn("--same-owner", self.refused(409, "POST", "/accounts", {"email": f"a@{domain}"})["detail"])
        self.call_ok("PATCH", "/organisations/same.example", {"same_owner": True})
        self.call_ok("DELETE", "/domains/next.example")
        self.create("b@own.example", key="own.example")
        for domain in ("same.example", "next.example", "own.example"):
            self.create(f"a@{domain}")
        keys = self.store.sql("SELECT name FROM api_keys WHERE name = domain ORDER BY 1")
        self.assertEqual(keys, [("own.example",), ("same.example",)])

    def test_preparing_an_abandoned_domain_begins_anew_and_locking_it_does_not(self) -> None:
        former = self.call_ok("GET", FIRM)["permanent_id"]
        self.purge_accounts()
        self.assertEqual(self.set_terms(state="locked")["permanent_id"], former)
        self.assertNotEqual(self.set_terms(state="prepared")["permanent_id"], former)

    def test_customer_without_accounts_goes_on_with_its_own_key(self) -> None:
        self.purge_accounts()
        self.create(ANN, key="firm")
        self.create(BOB)
        self.call_ok("GET", f"/accounts/{BOB}", key="firm")

    def test_abandoned_domain_with_shared_mailboxes_needs_a_decision(self) -> None:
        self.call_ok("POST", "/domains/firm.example/mailboxes", {"name": "Sales"})
        self.purge_accounts()
        self.assertIn("--same-owner", self.refused(409, "POST", "/accounts", {"email": ANN})["detail"])
        self.set_terms(same_owner=True)
        self.create(ANN)
        self.call_ok("GET", f"/accounts/{ANN}", key="firm")

    def test_rename_keeps_id_trace_and_audit_log_from_the_next_owner_of_the_name(self) -> None:
        common: Any = dict.fromkeys(("queue_id", "message_id", "peer", "protocol"), "")
        common |= {
            "at": self.store.now(),
            "sender": ZOE,
            "recipient": ANN,
            "address": ANN,
            "fate": DeliveryFate.REFUSED,
        }
        self.successResultOf(
            self.store.deliveries.add([Delivery(account=one, **common) for one in (self.ids[ANN], NO_ACCOUNT)])
        )
        self.set_status(BOB, "suspended", key="firm")
        former = self.set_terms(max_accounts=5)
        self.call_ok("POST", "/domains/firm.example/rename", {"main_domain": "new.example"})
        self.assertEqual(len(self.call_ok("GET", f"/messages/trace?sender={ZOE}", key="firm")["messages"]), 2)
        self.call_ok("DELETE", "/domains/firm.example/alias")
        self.create(ANN)
        self.key("next", domain="firm.example")
        self.clock.advance(5)
        self.assertEqual(self.call_ok("GET", "/organisations/new.example"), former | {"domains": ["new.example"]})
        self.assertIsNone(self.call_ok("GET", FIRM)["max_accounts"])
        self.assertEqual(
            len(self.call_ok("GET", "/messages/trace?recipient=ann@new.example", key="firm")["messages"]), 1
        )
        self.assertEqual(self.call_ok("GET", f"/messages/trace?sender={ZOE}", key="next")["messages"], [])
        audit = self.call_ok("GET", "/audit", key="firm")
        self.assertEqual(([event["who"] for event in audit["events"]], audit["calls"]), (["firm"], []))
        self.assertEqual(self.call_ok("GET", "/audit", key="next")["events"], [])

    def test_only_an_administrator_of_all_domains_works_across_them(self) -> None:
        team = {"email": "help@firm.example", "members": [BOB, ZOE]}
        self.call_ok("PUT", f"/administrators/{ANN}", {"domains": ["firm.example", "other.example"]})
        self.refused(404, "POST", "/teams", team, **self.sign_as(ANN))
        self.call_ok("PUT", "/domains/firm.example/links/other.example")
        self.refused(404, "POST", "/teams", team, key="firm")
        self.refused(404, "GET", FIRM, key="firm")
        self.call_ok("POST", "/teams", team, **self.sign_as(ANN))
        self.call_ok("PUT", f"/administrators/{ZOE}", {"everything": True})
        self.refused(403, "PUT", f"/accounts/{ZOE}", {"password": "a new password"}, **self.sign_as(ANN))

    def test_every_table_that_names_a_domain_belongs_to_an_organisation(self) -> None:
        """A new table refers to `domains` with ON DELETE CASCADE, so that the next owner of a name inherits nothing."""
        loose = self.store.sql("""
            SELECT relname || '.' || attname FROM pg_attribute JOIN pg_class AS t ON t.oid = attrelid
             WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND relname <> 'domains'
               AND attname ~ 'domains?$' AND NOT EXISTS (
                   SELECT FROM pg_constraint WHERE conrelid = t.oid AND attnum = ANY (conkey)
                      AND confrelid = 'domains'::regclass AND confdeltype = 'c')""")
        ended_otherwise = {
            "administrators.domains": "an array; `remove_domain` takes the name out",
            "masters.domains": "the same",
            "webhooks.domains": "the same",
            "grants.domain": "ends with its mailbox, whose owner is in that domain",
            "domain_usage.domain": "`count_domains` deletes the rows of a domain without a quota",
        }
        self.assertEqual({name for (name,) in loose}, set(ended_otherwise))
