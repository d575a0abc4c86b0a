"""A return and a restore lead back to the state before, and a leaving names what it ends."""

from typing import Any
from urllib.parse import unquote

from sora.storage.interfaces.model import NewMailbox
from tests.unit.administration.operations.organisation_case import ANN, BOB, FIRM, OrganisationCase

CY, INFO, CREW, DESK = "cy@firm.example", "info@firm.example", "$crew@firm.example", "desk@firm.example"


class ReturnCase(OrganisationCase):
    def setUp(self) -> None:
        super().setUp()
        self.create(CY)

    def read_notice(self, method: str, path: str, body: Any = None) -> str:
        answer = self.call(method, path, body)
        self.assertLess(answer.status, 300, answer.body)
        return unquote(answer.headers.get("sora-notice", ""))

    def leave(self, **choices: Any) -> str:
        return self.read_notice("POST", f"/accounts/{ANN}/leave", choices)

    def share(self, reader: str, mailbox: str, rights: str, owner: str = ANN) -> None:
        share = {"identifier": reader, "mailbox": mailbox, "rights": rights}
        self.call_ok("PATCH", f"/profiles/{owner}", {"shares": [share]})

    def read_shares(self) -> set[tuple[str, str, str]]:
        shares = self.call_ok("GET", f"/profiles/{ANN}")["shares"]
        return {(one["identifier"], one["mailbox"], one["rights"]) for one in shares}

    def read_readers(self) -> set[str]:
        return {reader for reader, _, rights in self.read_shares() if "r" in rights}


class SuccessorTests(ReturnCase):
    def test_return_ends_the_successors_rights_also_in_a_later_subfolder(self) -> None:
        self.leave(successor=BOB, open_folders=True)
        self.successResultOf(self.store.mailboxes.create(self.ids[ANN], NewMailbox("Archive/Later")))
        self.assertIn((BOB, "Archive/Later", "lrs"), self.read_shares())
        self.set_status(ANN, "active")
        self.assertEqual(self.read_shares(), set())

    def test_return_brings_back_the_rights_from_before_and_names_their_holders(self) -> None:
        self.share(BOB, "INBOX", "lp")
        self.share(CY, "Sent", "lrs")
        before = self.read_shares()
        self.leave(successor=BOB, open_folders=True)
        self.assertIn((BOB, "INBOX", "lrsp"), self.read_shares())
        notice = self.read_notice("PATCH", f"/accounts/{ANN}", {"status": "active"})
        self.assertEqual(self.read_shares(), before)
        self.assertEqual(notice, f"folders of {ANN} stay shared with {BOB}, {CY}")

    def test_right_that_was_set_after_the_leaving_outlasts_the_return(self) -> None:
        self.leave(successor=BOB, open_folders=True)
        self.share(BOB, "Sent", "lrsw")
        self.set_status(ANN, "active")
        self.assertEqual(self.read_shares(), {(BOB, "Sent", "lrsw")})

    def test_only_the_next_successor_ends_the_rights_of_the_former_one(self) -> None:
        self.leave(successor=BOB, open_folders=True)
        self.leave(refuse=True)
        self.assertEqual(self.read_readers(), {BOB})
        self.leave(successor=CY, open_folders=True)
        self.assertEqual(self.read_readers(), {CY})
        self.leave(successor=BOB)
        self.assertEqual(self.read_readers(), set())

    def test_successors_rights_end_with_a_return_after_a_deletion_and_a_restore(self) -> None:
        self.leave(successor=BOB, open_folders=True)
        self.call_ok("DELETE", f"/accounts/{ANN}")
        self.call_ok("POST", f"/accounts/{ANN}/restore")
        self.assertEqual(self.read_readers(), {BOB})
        self.set_status(ANN, "active")
        self.assertEqual(self.read_readers(), set())


class EndedRightsTests(ReturnCase):
    def setUp(self) -> None:
        super().setUp()
        self.phone = self.call_ok("POST", f"/accounts/{ANN}/credentials", {"name": "phone"})["id"]
        self.call_ok("PUT", f"/forwards/{ANN}", {"targets": [CY]})
        self.call_ok("PUT", f"/forwards/{INFO}", {"targets": [ANN, CY]})
        self.call_ok("PUT", f"/groups/{CREW}", {"members": [ANN]})
        self.call_ok("POST", "/teams", {"email": DESK, "members": [ANN, CY]})
        self.call_ok("PATCH", f"/profiles/{CY}", {"added_senders": [ANN]})
        self.share(ANN, "Sent", "lrs", owner=BOB)
        self.call_ok("PUT", f"/administrators/{ANN}", {"domains": ["firm.example"]})
        for name, script in (("home", b'redirect "ann@example.net";'), ("plain", b"keep;")):
            self.successResultOf(self.store.scripts.store_script(self.ids[ANN], name, script, count_max=9))
        self.ended = {
            "app_passwords": [self.phone],
            "forwarded_to": [CY],
            "filters": ["home"],
            "lists": [INFO],
            "groups": [CREW],
            "teams": [DESK],
            "sent_as": [CY],
            "folders": [{"owner": BOB, "mailbox": "Sent", "rights": "lrs"}],
            "administered": ["firm.example"],
        }

    def read_records(self) -> list[Any]:
        events = self.call_ok("GET", f"/audit?email={ANN}")["events"]
        return [event["operations"][0]["values"] for event in events if event["action"] == "end rights"]

    def test_leaving_names_and_records_all_that_it_ends(self) -> None:
        summary = (
            f"ended for good: app passwords (1); the forward to {CY}; the filter home; "
            f"membership of {CREW}, {DESK}, {INFO}; sending as {CY}; rights in folders of {BOB}; "
            "administration of firm.example"
        )
        self.assertEqual(self.leave(successor=BOB, pass_lists=True), summary)
        self.assertEqual(self.read_records(), [self.ended | {"successor": BOB}])

    def test_leaving_by_a_change_of_the_profile_has_the_same_record(self) -> None:
        leaving = {"status": "suspended", "targets": [], "left_lists": [INFO], "left_groups": []}
        self.assertIn(DESK, self.read_notice("PATCH", f"/profiles/{ANN}", leaving))
        self.assertEqual(self.read_records(), [self.ended])

    def test_repeated_leaving_that_ends_nothing_has_no_such_record(self) -> None:
        self.leave()
        self.assertEqual((self.leave(), len(self.read_records())), ("", 1))


class RestoreTests(ReturnCase):
    def delete_and_restore(self) -> tuple[str, bool]:
        for _ in range(2):
            self.call_ok("DELETE", f"/accounts/{ANN}")
        self.call_ok("POST", f"/accounts/{ANN}/restore")
        profile = self.call_ok("GET", f"/profiles/{ANN}")
        return profile["account"]["status"], profile["is_locked"]

    def test_restored_account_has_the_status_and_the_lock_of_its_deletion(self) -> None:
        self.set_status(ANN, "suspended", key="firm")
        self.assertEqual(self.delete_and_restore(), ("suspended", False))
        self.set_status(ANN, "active", key="firm")
        self.assertEqual(self.delete_and_restore(), ("active", False))
        self.set_status(ANN, "suspended")
        self.assertEqual(self.delete_and_restore(), ("suspended", True))
        self.assertEqual(self.set_status(ANN, "active"), "active")

    def test_each_way_of_taking_a_deleted_accounts_address_gives_a_notice(self) -> None:
        for name, method, path, body in (
            ("a", "POST", "/accounts", {"email": "a@firm.example"}),
            ("b", "POST", "/profiles", {"email": "b@firm.example"}),
            ("c", "PUT", "/forwards/c@firm.example", {"targets": [BOB]}),
            ("d", "POST", "/teams", {"email": "d@firm.example", "members": [BOB]}),
            ("e", "PUT", f"/accounts/{BOB}/aliases/e@firm.example", None),
            ("f", "PATCH", f"/profiles/{BOB}", {"aliases": ["f@firm.example"]}),
        ):
            self.create(f"{name}@firm.example")
            self.call_ok("DELETE", f"/accounts/{name}@firm.example")
            self.assertIn(f"{name}@firm.example belonged to a deleted account", self.read_notice(method, path, body))

    def test_restore_takes_its_primary_address_from_another_deleted_account_and_names_lost_ones(self) -> None:
        self.add_alias(ANN, INFO)
        self.call_ok("DELETE", f"/accounts/{ANN}")
        self.add_alias(BOB, INFO)
        self.create(ANN)
        self.call_ok("DELETE", f"/accounts/{ANN}")
        notice = self.read_notice("POST", f"/accounts/(deleted-{self.ids[ANN]}){ANN}/restore")
        self.assertIn(f"has not got back what other accounts have now: {INFO}", notice)
        self.assertEqual(self.call_ok("GET", f"/accounts/{ANN}")["account_id"], self.ids[ANN])


class OwnAccountTests(ReturnCase):
    def test_administrator_cannot_close_the_account_of_her_own_session(self) -> None:
        for address in (ANN, BOB):
            self.call_ok("PUT", f"/administrators/{address}", {"everything": True})
        for method, path, body in (
            ("PATCH", f"/accounts/{ANN}", {"status": "suspended"}),
            ("PATCH", f"/profiles/{ANN}", {"status": "suspended"}),
            ("POST", f"/accounts/{ANN}/leave", {}),
            ("DELETE", f"/accounts/{ANN}", None),
        ):
            self.assertIn("no longer sign in", self.refused(409, method, path, body, **self.sign_as(ANN))["detail"])
        self.assertEqual(self.set_status(ANN, "suspended", **self.sign_as(BOB)), "suspended")

    def test_rights_that_nobody_can_use_are_refused_or_get_a_notice(self) -> None:
        self.leave()
        self.call_ok("PUT", f"/forwards/{INFO}", {"targets": [BOB]})
        for address in (ANN, INFO):
            self.refused(409, "PUT", f"/administrators/{address}", {"everything": True})
        notice = self.read_notice("PUT", f"/administrators/{BOB}", {"domains": ["firm.example", "frim.example"]})
        self.assertEqual(notice, "frim.example has no accounts; check its spelling")


class LastAccountTests(ReturnCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok("DELETE", f"/accounts/{CY}?purge=true")

    def assert_replacement_needs_a_decision(self) -> None:
        for address in (ANN, BOB):
            self.call_ok("DELETE", f"/accounts/{address}?purge=true")
        self.assertIn("--same-owner", self.refused(409, "POST", "/accounts", {"email": CY})["detail"])
        self.set_terms(same_owner=True)
        self.create(CY)

    def test_replacing_the_last_account_keeps_the_second_factor_rule(self) -> None:
        self.call_ok("PUT", "/domains/firm.example/second-factor", {"required": True})
        self.assert_replacement_needs_a_decision()
        self.assertTrue(self.call_ok("GET", "/domains/firm.example/second-factor")["required"])

    def test_replacing_the_last_account_keeps_the_lock(self) -> None:
        self.set_terms(state="locked")
        self.assert_replacement_needs_a_decision()
        self.assertEqual(self.call_ok("GET", FIRM)["state"], "locked")
