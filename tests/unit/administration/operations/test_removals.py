"""Tests of removing a message from all accounts, and of undoing that."""

from typing import Any
from urllib.parse import quote, unquote

import attrs

from sora.core.mailbox import flags
from sora.core.mailbox.flags import FlagChangeMode
from sora.core.mailbox.quota import QuotaLimits
from sora.migration.maildir.held_mail import list_held_mailboxes
from sora.storage.interfaces.audit_trail import AuditQuery
from sora.storage.interfaces.model import FlagChange, NewMailbox
from sora.storage.interfaces.recovery import ExpungedChoice
from tests.unit.administration.operations.removal_case import (
    ANN,
    BOB,
    BOSS,
    FORGER,
    LINKED,
    PARTNER,
    SOUGHT,
    TEAM,
    USER,
    ZOE,
    RemovalCase,
)


class RemovalTests(RemovalCase):
    def test_only_the_picked_group_goes_and_only_the_copies_that_were_shown(self) -> None:
        self.deliver(ANN, BOB)
        self.deliver(ANN, sender=PARTNER, text="real")
        self.deliver(ANN, sender=PARTNER, subject="Lunch", text="lunch")
        forged, real, lunch = self.preview()["groups"]
        self.assertEqual(
            [(one["sender"], one["author"]) for one in (forged, real)], [(FORGER, PARTNER), (PARTNER,) * 2]
        )
        self.assertEqual(lunch["subject"], "Lunch")
        self.deliver(BOSS)
        done = self.remove(forged["copies"])
        self.assertEqual((done["copies"], done["accounts"], done["missed"]), (2, 2, 0))
        self.assertEqual(self.count(ANN, BOB, BOSS), [2, 0, 1])
        self.assertEqual(self.remove(forged["copies"]), {"id": None, "copies": 0, "accounts": 0, "missed": 2})
        self.assertEqual(self.preview()["groups"][0]["without_copy"], [])
        self.assertEqual([one["email"] for one in self.preview()["groups"][0]["removed"]], [ANN, BOB])

    def test_copy_that_is_made_while_the_removal_runs_goes_too(self) -> None:
        self.deliver(ANN, BOB)
        removals, inbox, archive = self.store.removals, self.find_box(ANN), self.find_box(ANN, "Archive")
        remove = removals.remove_copies

        def copy_first(*arguments: Any, **options: Any) -> Any:
            self.successResultOf(self.store.messages.copy(inbox.id, [1], archive.id))
            return remove(*arguments, **options)

        self.patch(removals, "remove_copies", copy_first)
        done = self.remove(self.preview()["groups"][0]["copies"])
        self.assertEqual((done["copies"], done["missed"], self.count(ANN, BOB)), (3, 0, [0, 0]))

    def test_teams_leavers_suspended_accounts_and_moved_copies_are_reached(self) -> None:
        self.ids[TEAM] = self.call_ok("POST", "/accounts", {"email": TEAM})["account_id"]
        self.deliver(ANN, BOB, BOSS, TEAM)
        self.call_ok("POST", "/teams", {"email": TEAM, "existing": True})
        self.call_ok("POST", f"/accounts/{BOB}/leave", {})
        self.call_ok("PATCH", f"/accounts/{BOSS}", {"status": "suspended"})
        self.move(self.find_box(ANN), self.find_box(LINKED, "Archive"))
        copies = self.preview()["groups"][0]["copies"]
        self.move(self.find_box(BOSS), self.find_box(BOSS, "Trash"))
        self.assertEqual([one["email"] for one in copies], [ANN, BOB, BOSS, LINKED, TEAM])
        self.assertEqual(self.remove(copies)["copies"], 5)
        self.assertEqual(self.count(ANN, BOB, BOSS, LINKED, TEAM), [0] * 5)

    def test_recipient_limits_the_removal_although_others_have_the_same_body(self) -> None:
        self.deliver(ANN, BOB)
        everybody = self.preview()["groups"][0]["copies"]
        self.assertEqual(self.remove(everybody, f"{SOUGHT}&recipient={ANN}")["missed"], 1)
        self.assertEqual(self.count(ANN, BOB), [0, 1])

    def test_preview_says_who_has_read_and_answered_and_is_in_the_audit_log(self) -> None:
        self.deliver(ANN, BOB)
        change = FlagChange((1,), FlagChangeMode.ADD, flags.SEEN | flags.ANSWERED, ())
        self.successResultOf(self.store.messages.store_flags(self.find_box(BOB).id, [change]))
        preview = self.preview("message_id=x@x")
        marks = [(one["is_read"], one["is_answered"]) for one in preview["groups"][0]["copies"]]
        self.assertEqual(marks, [(False, False), (True, True)])
        self.assertIsNotNone(preview["traced_since"])
        removal = self.remove_all()
        events = self.successResultOf(self.store.audit_trail.list_events(AuditQuery(action="remov"), limit=9))
        self.assertIn("message_id=x@x", events[-1].detail)
        self.assertIn(f"id={removal} copies=2 accounts=2", [event.detail for event in events])

    def test_purged_recipient_is_not_taken_for_one_that_has_moved_to_another_cell(self) -> None:
        self.deliver(ANN, BOB)
        self.call_ok("DELETE", f"/accounts/{BOB}?purge=true")
        answer = self.call("GET", f"/messages/copies?{SOUGHT}")
        self.assertEqual((answer.json["groups"][0]["without_copy"], answer.headers.get("sora-notice")), ([BOB], None))

    def test_removal_needs_a_sender_or_an_id_and_the_trace(self) -> None:
        self.refused(422, "GET", f"/messages/copies?recipient={ANN}")
        self.refused(422, "POST", f"/messages/remove?{SOUGHT}", {"copies": []})
        self.change_services(cleanup=attrs.evolve(self.services.cleanup, delivery_retention=0))
        self.assertIn("trace, which is off", self.call("GET", f"/messages/copies?{SOUGHT}").json["detail"])

    def test_no_restore_but_the_undoing_brings_a_copy_back_and_a_hold_keeps_it(self) -> None:
        self.deliver(ANN, sender="own@example.net", text="own")
        self.deliver(ANN, BOB)
        inbox = self.find_box(ANN).id
        self.successResultOf(self.store.messages.remove(inbox, [1], USER))
        removal = self.remove(self.preview()["groups"][1]["copies"])["id"]
        [listed] = self.call_ok("GET", f"/accounts/{ANN}/messages/deleted")["messages"]
        self.assertEqual(listed["id"], f"{inbox}.1")
        for choice in (ExpungedChoice(ids=((inbox, 2),)), ExpungedChoice(at=self.store.sql("SELECT now()")[0][0])):
            self.assertEqual(
                self.successResultOf(self.store.recoveries.restore(inbox, choice, inbox, limit=9)).messages, 0
            )
        view = self.successResultOf(self.store.deleted_mail.open_view(self.ids[ANN], inbox, grace=1e9))
        self.assertEqual(view.messages, 1)
        self.assertEqual(len(self.successResultOf(list_held_mailboxes(self.store, self.ids[BOB], taken=()))), 1)
        [traced] = self.call_ok("GET", f"/messages/trace?recipient={BOB}")["messages"]
        self.assertEqual((traced["removed"]["is_removal"], traced["removed"]["session"]), (True, removal))

        self.assertEqual(self.call_ok("POST", f"/removals/{removal}/undo", {"email": BOB})["copies"], 1)
        self.assertEqual(self.count(ANN, BOB), [0, 1])
        self.assertEqual([one["copies"] for one in self.call_ok("GET", "/removals")["removals"]], [1])
        self.assertEqual(
            self.call_ok("POST", f"/removals/{removal}/undo"),
            {"copies": 1, "accounts": 1, "failures": [], "deleted": 0},
        )
        self.assertEqual(self.count(ANN, BOB), [1, 1])
        self.refused(404, "POST", f"/removals/{removal}/undo")

    def test_id_of_a_preview_stands_for_what_it_has_shown(self) -> None:
        self.deliver(ANN, BOB)
        shown = self.preview()
        self.deliver(BOSS, text="later")
        self.assertEqual(shown["totals"], {"copies": 2, "accounts": 2, "read": 0, "answered": 0})
        self.assertEqual(self.preview(f"{SOUGHT}&shown={shown['id']}&since=2099-01-01T00:00:00Z"), shown)
        self.assertIn("no preview", self.call("GET", f"/messages/copies?sender=x&shown={shown['id']}").json["detail"])

    def test_sender_is_found_with_a_detail_a_final_dot_or_a_capital_umlaut(self) -> None:
        for author in ("a+77@bänk.example", "a@bänk.example.", "A@BÄNK.example", "ab@bänk.example"):
            message = f"From: {author}\r\nSubject: Pay\r\n\r\nx\r\n"
            self.call_ok("POST", "/mail/deliver", {"recipients": [ANN], "from": FORGER, "message": message})
        self.clock.advance(1)
        self.assertEqual(self.preview(f"sender={quote('a@bänk.example')}")["totals"]["copies"], 3)

    def test_further_version_that_the_trace_names_is_removed_too(self) -> None:
        self.deliver(ANN, text="changed")
        [(changed,)] = self.store.sql("DELETE FROM deliveries RETURNING body_id")
        self.deliver(ANN)
        self.store.sql(f"UPDATE deliveries SET further_bodies = '{changed}'")  # noqa: S608
        self.remove_all()
        self.assertEqual(self.count(ANN), [0])

    def test_copy_that_waits_for_a_full_member_is_named(self) -> None:
        self.call_ok("PUT", f"/forwards/{TEAM}", {"targets": [ANN, BOB]})
        self.successResultOf(self.store.quotas.set_limits(self.ids[ANN], QuotaLimits(storage=1)))
        self.deliver(TEAM)
        self.assertEqual([(one["email"], one["to"]) for one in self.preview()["waiting"]], [(TEAM, [ANN])])

    def test_copy_that_was_deleted_or_moved_before_cannot_be_restored_until_the_undoing(self) -> None:
        for number in range(40):
            self.deliver(ANN, sender="own@example.net", text=str(number))
        self.store.sql("DELETE FROM deliveries")
        self.deliver(ANN, BOB)
        anns, bobs = self.find_box(ANN).id, self.find_box(BOB).id
        [(before,)] = self.store.sql("SELECT now()")
        self.clock.advance(1)
        self.successResultOf(
            self.store.messages.store_flags(anns, [FlagChange((41,), FlagChangeMode.ADD, flags.SEEN, ())])
        )
        self.successResultOf(self.store.messages.remove(anns, range(1, 42), USER))
        self.move(self.find_box(BOB), self.find_box(BOB, "Junk"))

        def count_restorable() -> tuple[int, int]:
            moved = self.successResultOf(
                self.store.recoveries.count_by_mailbox(self.ids[BOB], ExpungedChoice(at=before))
            )
            view = self.successResultOf(self.store.deleted_mail.open_view(self.ids[ANN], anns, grace=1e9))
            return view.messages, sum(one.messages for one in moved if one.mailbox == bobs)

        removal = self.remove_all()
        self.assertEqual(count_restorable(), (40, 0))
        copies = self.call_ok("GET", f"/removals/{removal}")["copies"]
        self.assertEqual([(one["is_read"], one["is_deleted"]) for one in copies], [(True, True), (False, False)])
        done = self.call_ok("POST", f"/removals/{removal}/undo")
        self.assertEqual((done["copies"], done["deleted"], self.count(ANN, BOB)), (1, 1, [0, 1]))
        self.assertEqual(count_restorable(), (41, 1))
        self.remove_all()
        self.assertEqual(count_restorable(), (40, 0))

    def test_what_only_a_hold_keeps_is_neither_shown_nor_marked(self) -> None:
        self.deliver(ANN, BOB)
        self.successResultOf(self.store.messages.copy(self.find_box(BOB).id, [1], self.find_box(BOB, "Junk").id))
        for address in (ANN, BOB):
            self.successResultOf(self.store.messages.remove(self.find_box(address).id, [1], USER))
        self.store.sql("UPDATE tombstones SET expunged_at = now() - interval '15 days'")
        self.assertEqual(self.preview()["groups"][0]["without_copy"], [ANN])
        self.remove_all()
        self.assertEqual(self.store.sql("SELECT count(*) FROM tombstones WHERE how = 'remove'"), [(1,)])

    def test_undoing_goes_on_beside_a_full_account_and_makes_a_deleted_folder_again(self) -> None:
        self.deliver(ANN, BOB)
        self.successResultOf(self.store.mailboxes.create(self.ids[BOB], NewMailbox("Bills")))
        self.move(self.find_box(BOB), self.find_box(BOB, "Bills"))
        removal = self.remove_all()
        self.call_ok("DELETE", f"/accounts/{BOB}/mailboxes/Bills")
        self.successResultOf(self.store.quotas.set_limits(self.ids[ANN], QuotaLimits(storage=1)))
        done = self.call_ok("POST", f"/removals/{removal}/undo")
        self.assertEqual([one["email"] for one in done["failures"]], [ANN])
        self.assertEqual(self.find_box(BOB, "Bills").messages, 1)


class DomainAdministratorTests(RemovalCase):
    """Ann administers firm.example, which is linked with another domain. Her boss administers everything."""

    def setUp(self) -> None:
        super().setUp()
        self.call_ok("PUT", "/domains/firm.example/links/linked.example")
        self.call_ok("PUT", f"/administrators/{ANN}", {"domains": ["firm.example"]})
        self.call_ok("PUT", f"/administrators/{BOSS}", {"everything": True})
        self.ann = self.sign_as(ANN, "firm.example")

    def check_hidden(self, path: str) -> Any:
        answer = self.call_ok("GET", path, **self.ann)
        for address in (BOSS, LINKED, ZOE):
            self.assertNotIn(address, str(answer))
        return answer

    def test_she_neither_sees_nor_removes_nor_restores_the_copies_of_others(self) -> None:
        self.deliver(ANN, BOB, BOSS, LINKED, ZOE)
        self.deliver(BOSS, LINKED, ZOE, subject="Secret", text="secret")
        self.move(self.find_box(BOB), self.find_box(LINKED, "Archive"))
        [group] = self.check_hidden(f"/messages/copies?{SOUGHT}")["groups"]
        self.assertEqual(([one["email"] for one in group["copies"]], group["without_copy"]), ([ANN, BOB], []))
        everything = [one for group in self.preview()["groups"] for one in group["copies"]]
        own = self.remove(everything, **self.ann)
        self.assertEqual((own["copies"], self.count(BOSS, LINKED, ZOE)), (2, [2, 3, 2]))
        for address in (BOSS, LINKED, ZOE):
            self.assertIn(
                self.call("GET", f"/messages/copies?{SOUGHT}&recipient={address}", **self.ann).status, (403, 404)
            )
        foreign = self.remove_all()
        self.assertEqual([one["id"] for one in self.check_hidden("/removals")["removals"]], [own["id"]])
        self.refused(404, "POST", f"/removals/{foreign}/undo", **self.ann)

    def test_accounts_that_the_provider_has_locked_stay_as_they_are_and_only_her_own_are_named(self) -> None:
        self.deliver(ANN, BOB, BOSS, LINKED)
        for address in (BOB, BOSS, LINKED):
            self.call_ok("PATCH", f"/accounts/{address}", {"status": "suspended"})
        answer = self.call("GET", f"/messages/copies?{SOUGHT}", **self.ann)
        self.assertEqual([one["email"] for one in answer.json["groups"][0]["copies"]], [ANN])
        self.assertRegex(unquote(answer.headers["sora-notice"]), f"has locked keep their copies: {BOB}$")
        removal = self.remove_all()
        self.assertEqual([one["email"] for one in self.check_hidden(f"/removals/{removal}")["copies"]], [ANN])

    def test_she_undoes_her_own_removal_but_not_the_providers(self) -> None:
        self.deliver(ANN, BOB)
        own = self.remove(self.preview()["groups"][0]["copies"], **self.ann)["id"]
        self.call_ok("PATCH", f"/accounts/{BOB}", {"status": "suspended"})
        done = self.call_ok("POST", f"/removals/{own}/undo", **self.ann)
        self.assertEqual(([one["email"] for one in done["failures"]], self.count(ANN, BOB)), ([BOB], [1, 0]))
        self.refused(403, "POST", f"/removals/{self.remove_all()}/undo", **self.ann)

    def test_she_reaches_no_rules_forwards_or_details_of_others(self) -> None:
        for address in (BOB, BOSS, LINKED, ZOE):
            self.call_ok("PUT", f"/forwards/{address}", {"targets": ["out@example.net"]})
        self.assertEqual(
            [one["email"] for one in self.check_hidden("/domains/firm.example/forward-ban")["forwards"]], [BOB]
        )
        for address in (BOSS, LINKED, ZOE):
            self.assertIn(self.call("DELETE", f"/accounts/{address}/outside-forward", **self.ann).status, (403, 404))
        for domain in ("linked.example", "other.example"):
            self.refused(403, "GET", f"/domains/{domain}/blocked-senders", **self.ann)
            self.refused(403, "PATCH", f"/domains/{domain}/blocked-senders", {"blocked": [FORGER]}, **self.ann)
            self.refused(403, "PUT", f"/domains/{domain}/forward-ban", {"forbidden": True}, **self.ann)
            self.refused(403, "GET", f"/account-overview.csv?domain={domain}", **self.ann)
        rows = self.call_ok("GET", "/account-overview", **self.ann)["accounts"]
        details = {one["account"]["email"]: one["details"] is not None for one in rows}
        self.assertEqual({one: details[one] for one in details if one[0] != "("}, {ANN: True, BOB: True, BOSS: False})
        self.assertIn(
            f"{BOSS},,active,0,0,,,,,,,,\r\n", self.call("GET", "/account-overview.csv", **self.ann).body.decode()
        )
