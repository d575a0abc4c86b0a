"""Tests of moving and deleting what a search finds in one mailbox, and of undoing that."""

from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlencode

from twisted.internet.defer import Deferred, fail

from sora.administration.operations import tidying
from sora.core.errors import DatabaseUnavailable
from sora.core.mailbox import flags
from sora.core.mailbox.flags import FlagChangeMode
from sora.storage.interfaces.api_keys import ApiKeyAccess
from sora.storage.interfaces.model import FetchWant, FlagChange
from tests.contract.mail import make_parsed_message, message
from tests.unit.administration.operations.removal_case import ANN, BOB, BOSS, TEAM, USER, ZOE, RemovalCase

DAY = 86_400
SHOP = "shop@firm.example"
RUN = "run-0123456789ab"


class TidyingCase(RemovalCase):
    def make_path(self, action: str, address: str = ANN, mailbox: str = "INBOX", **chosen: str) -> str:
        return f"/accounts/{address}/messages/{action}?{urlencode({'mailbox': mailbox, **chosen})}"

    def look(self, **chosen: str) -> Any:
        return self.call_ok("GET", self.make_path("preview", **chosen))

    def start(self, **chosen: str) -> Any:
        done = self.call_ok("POST", self.make_path("move" if "into" in chosen else "delete", **chosen))
        self.clock.advance(1)
        return done

    def undo(self, done: Any, address: str = ANN) -> int:
        count = self.call_ok("POST", f"/accounts/{address}/runs/{done['run']}/undo")["messages"]
        self.clock.advance(1)
        return int(count)

    def receive(self, *subjects: str, to: str = ANN) -> None:
        for subject in subjects:
            self.deliver(to, subject=subject, text=subject)

    def upload(self, raw: bytes, bits: int = 0, *keywords: str) -> None:
        new = make_parsed_message(self.find_box(ANN).id, raw)
        new.flags, new.keywords = bits, keywords
        self.successResultOf(self.store.messages.insert_all_or_none([new]))

    def list_subjects(self, address: str = ANN) -> dict[str, list[str]]:
        subjects: dict[str, list[str]] = {}
        for one in self.call_ok("GET", f"/accounts/{address}/messages")["messages"]:
            subjects[one["mailbox_path"]] = sorted([*subjects.get(one["mailbox_path"], ()), one["subject"]])
        return subjects

    def list_flags(self) -> dict[int, list[str]]:
        return {
            one["uid"]: sorted(one["flags"]) for one in self.call_ok("GET", f"/accounts/{ANN}/messages")["messages"]
        }

    def format_now(self) -> str:
        return datetime.fromtimestamp(self.clock.seconds(), UTC).isoformat()


class ConditionTests(TidyingCase):
    def test_conditions_in_a_body_are_refused_and_not_ignored(self) -> None:
        self.receive("stays")
        for path in (self.make_path("delete"), self.make_path("move", into="Archive")):
            self.assertEqual(self.call("POST", path, {"from": "nobody"}).status, 422)
        self.assertEqual(self.list_subjects(), {"INBOX": ["stays"]})

    def test_flood_to_an_alias_leaves_other_addresses_folders_and_accounts_alone(self) -> None:
        for alias in (SHOP, f"work{SHOP}"):
            self.add_alias(ANN, alias)
        self.receive("filed", "flood", to=SHOP)
        self.receive("detail", to=SHOP.replace("@", "+x@"))
        self.receive("own")
        self.receive("longer", to=f"work{SHOP}")
        self.upload(message("imported", Delivered_To=SHOP.upper()))
        self.upload(message("passed", Delivered_To=f"{ANN}\r\nDelivered-To: {SHOP}"))
        self.move(self.find_box(ANN), self.find_box(ANN, "Archive"))
        self.successResultOf(self.store.messages.copy(self.find_box(ANN).id, [2], self.find_box(BOB).id))
        self.assertEqual(self.call_ok("GET", f"/accounts/{ANN}/messages?delivered_to={SHOP}")["total"], 4)
        self.assertEqual(self.start(delivered_to=SHOP, into="Flood")["messages"], 3)
        inbox = ["longer", "own", "passed"]
        expected = {"INBOX": inbox, "Archive": ["filed"], "Flood": ["detail", "flood", "imported"]}
        self.assertEqual((self.list_subjects(), self.list_subjects(BOB)), (expected, {"INBOX": ["flood"]}))

    def test_times_are_exact_and_days_begin_at_midnight(self) -> None:
        self.clock.advance(DAY + 3_600)
        self.receive("early")
        moment = self.format_now()
        self.receive("late")
        counts = [
            self.look(**{name: value})["messages"] for name in ("since", "before") for value in (moment, moment[:10])
        ]
        self.assertEqual(counts, [1, 2, 1, 0])

    def test_old_message_that_was_trashed_today_stays(self) -> None:
        self.receive("trashed long ago", "trashed today")
        self.start(subject="long", into="\\Trash")
        self.clock.advance(40 * DAY)
        limit = self.format_now()
        self.start(into="\\trash")
        for bound, count in ((limit, 1), (limit[:10], 1)):
            self.assertEqual(self.look(mailbox="\\Trash", saved_before=bound)["messages"], count)
        self.start(mailbox="\\Trash", saved_before=limit)
        self.assertEqual(self.list_subjects(), {"Trash": ["trashed today"]})

    def test_preview_names_senders_and_readers_and_later_mail_stays(self) -> None:
        for name, reader in (("INBOX", BOB), ("Archive", BOSS)):
            self.call_ok("PUT", f"/accounts/{ANN}/mailboxes/{name}/acl/{reader}", {"rights": "read"})
        self.receive("one", "two")
        self.upload(message(sender="Eve <EVE@example.net>"))
        shown = self.look(into="Archive/New")
        self.assertEqual([one["messages"] for one in shown["senders"]], [2, 1])
        self.assertEqual((shown["senders"][1]["email"], shown["size"]), ("eve@example.net", self.find_box(ANN).size))
        self.assertEqual((shown["gaining_readers"], shown["losing_readers"]), ([BOSS], [BOB]))
        self.assertLess(shown["first_arrived_at"], shown["last_arrived_at"])
        self.receive("later")
        self.refused(409, "POST", self.make_path("delete", mailbox="Archive", preview=shown["id"]))
        self.assertEqual(
            self.start(into="Archive/New", preview=shown["id"], run=shown["run"]), {"run": shown["run"], "messages": 3}
        )
        self.assertEqual(self.list_subjects()["INBOX"], ["later"])


class AccessTests(TidyingCase):
    def test_teams_leavers_suspended_and_full_accounts_are_tidied(self) -> None:
        self.ids[TEAM] = self.call_ok("POST", "/accounts", {"email": TEAM})["account_id"]
        self.deliver(ANN, BOB, BOSS, TEAM)
        self.call_ok("POST", "/teams", {"email": TEAM, "existing": True})
        self.call_ok("POST", f"/accounts/{BOB}/leave", {})
        self.call_ok("PATCH", f"/accounts/{BOSS}", {"status": "suspended"})
        self.call_ok("PATCH", f"/accounts/{ANN}/quota", {"storage": 1})
        for address in (ANN, BOB, BOSS, TEAM):
            self.assertEqual(self.start(address=address, into="New")["messages"], 1)
            self.assertEqual(self.undo(self.start(address=address, mailbox="New"), address), 1)

    def test_strangers_superiors_reading_keys_public_folders_and_foreign_targets_are_refused(self) -> None:
        self.deliver(ANN, BOSS, ZOE)
        firm = self.key("firm", domain="firm.example")
        self.call_ok("PUT", f"/administrators/{BOSS}", {"everything": True})
        self.call_ok("POST", "/domains/firm.example/mailboxes", {"name": "News"})
        for address, status in ((ZOE, 404), (BOSS, 403)):
            self.refused(status, "GET", self.make_path("preview", address), key=firm)
            self.refused(status, "POST", self.make_path("delete", address), key=firm)
            self.refused(status, "POST", f"/accounts/{address}/runs/run-000000000000/undo", key=firm)
        self.refused(403, "POST", self.make_path("delete"), key=self.key("reader", ApiKeyAccess.READ))
        self.refused(409, "POST", self.make_path("delete", "(shared)@firm.example", "News"))
        for into in ("Shared/News", f"Other Users/{BOB}/INBOX", "inbox"):
            self.refused(409, "POST", self.make_path("move", into=into))
        for wrong in ({"subject": ""}, {"sender": "x"}, {"run": "5f1c09ab37d2"}, {"preview": "1"}):
            self.refused(422, "POST", self.make_path("delete", **wrong))
        self.assertEqual(self.count(ANN, BOSS, ZOE), [1, 1, 1])

    def test_interrupted_run_has_one_record_with_its_count_and_can_be_repeated_and_undone(self) -> None:
        self.patch(tidying, "_AT_ONCE", 2)
        self.receive(*"abcde")
        messages, run = self.store.messages, {"run": RUN}
        attempts = [messages.remove, lambda *_: fail(DatabaseUnavailable("gone"))]
        interruption = self.patch(
            messages, "remove", lambda mailbox, uids, actor: attempts[uids[0] > 1](mailbox, uids, actor)
        )
        self.refused(503, "POST", self.make_path("delete", since="1970-01-01", **run))
        interruption.restore()
        self.assertEqual(self.start(**run)["messages"], 3)
        self.clock.advance(10)
        details = [
            one["detail"] for one in self.call_ok("GET", f"/audit?email={ANN}")["events"] if "run-" in one["detail"]
        ]
        self.assertRegex("\n".join(details), r"\A.* messages=3\n.*since=1970-01-01.* messages=2\Z")
        self.assertEqual(self.call_ok("GET", f"/audit?email={ANN}&action=expunge")["events"], [])
        self.assertEqual((self.undo(run), self.undo(run)), (5, 0))


class UndoTests(TidyingCase):
    def check_undo_during_run(self, method: str, path: str) -> None:
        """Undo a run while a method of the store is at its second batch."""
        self.patch(tidying, "_AT_ONCE", 2)
        self.receive(*"abc")
        pause, change = Deferred[None](), getattr(self.store.messages, method)

        def change_late(mailbox: int, uids: tuple[int, ...], *more: Any) -> Any:
            if tuple(uids) == (3,) and not pause.called:
                return pause.addCallback(lambda _: change(mailbox, uids, *more))
            return change(mailbox, uids, *more)

        self.patch(self.store.messages, method, change_late)
        for one in (path, f"/accounts/{ANN}/runs/{RUN}/undo"):
            protocol, transport = self.connect()
            protocol.dataReceived(self.request("POST", f"/api/v1{one}", None))
            self.clock.advance(1)
        pause.callback(None)
        self.clock.advance(1)
        self.assertIn(b'"messages":3', transport.value())
        self.assertEqual(self.list_subjects(), {"INBOX": ["a", "b", "c"]})

    def test_undo_waits_for_a_deletion_that_still_runs(self) -> None:
        self.check_undo_during_run("remove", self.make_path("delete", run=RUN))

    def test_undo_waits_for_a_move_that_still_runs(self) -> None:
        self.check_undo_during_run("move", self.make_path("move", into="Old", run=RUN))

    def test_undo_of_a_move_takes_only_what_is_still_there_and_only_once(self) -> None:
        self.receive("stays", "filed", "deleted", "copied")
        done, messages = self.start(into="Flood"), self.store.messages
        flood, archive = self.find_box(ANN, "Flood").id, self.find_box(ANN, "Archive").id
        self.successResultOf(messages.move(flood, [2], archive, USER))
        self.successResultOf(messages.remove(flood, [3], USER))
        self.successResultOf(messages.copy(flood, [4], flood))
        self.assertEqual((self.undo(done), self.undo(done)), (2, 0))
        self.assertEqual(
            self.list_subjects(), {"INBOX": ["copied", "stays"], "Archive": ["filed"], "Flood": ["copied"]}
        )

    def test_undo_creates_a_deleted_source_again(self) -> None:
        self.receive("sent")
        self.start(into="Sent Items")
        done = self.start(mailbox="Sent Items", into="\\Sent")
        self.call_ok("DELETE", f"/accounts/{ANN}/mailboxes/Sent%20Items")
        self.undo(done)
        self.assertEqual(self.list_subjects(), {"Sent Items": ["sent"]})

    def test_undo_of_a_deletion_keeps_all_flags_and_doubles_nothing_that_the_user_has_restored(self) -> None:
        self.receive(*map(str, range(40)))
        change = FlagChange((1, 2), FlagChangeMode.ADD, flags.DELETED | flags.SEEN, ("old",))
        self.successResultOf(self.store.messages.store_flags(self.find_box(ANN).id, [change]))
        before, done = self.find_box(ANN), self.start()
        self.call_ok("POST", f"/accounts/{ANN}/messages/restore", {"ids": [f"{before.id}.3"]})
        self.assertEqual(self.undo(done), 39)
        after = self.find_box(ANN)
        self.assertEqual((after.messages, after.unseen, after.deleted), (40, 38, 2))

    def test_undo_returns_nothing_that_a_removal_has_taken_and_nothing_after_the_grace_period(self) -> None:
        self.receive("forged", "real")
        self.call_ok("PUT", f"/accounts/{ANN}/hold", {"reason": "case"})
        moved = self.start(into="Flood")
        deleted = self.start(mailbox="Flood")
        self.remove(self.preview("message_id=forged@x")["groups"][0]["copies"], "message_id=forged@x")
        self.assertEqual((self.undo(deleted), self.undo(moved)), (1, 0))
        self.assertEqual(self.list_subjects(), {"Flood": ["real"]})
        late = self.start(mailbox="Flood")
        self.clock.advance(15 * DAY)
        self.assertEqual(self.undo(late), 0)


class DuplicateTests(TidyingCase):
    def test_oldest_without_deleted_stays_and_gets_the_flags_of_the_others(self) -> None:
        for given in ((flags.DELETED, "first"), (flags.SEEN,), (flags.FLAGGED, "third")):
            self.upload(message("marked"), *given)
        for _ in range(2):
            self.upload(message("all deleted"), flags.DELETED)
        self.upload(message("marked", text="Shall me?\r\n"))
        self.assertEqual(self.look(duplicates="true")["messages"], 3)
        done = self.start(duplicates="true")
        self.assertEqual(self.list_flags(), {2: ["\\Flagged", "\\Seen", "first", "third"], 4: ["\\Deleted"], 6: []})
        self.assertEqual(self.undo(done), 3)

    def test_uploaded_copy_of_a_delivered_message_is_a_duplicate_and_a_second_delivery_is_not(self) -> None:
        self.add_alias(ANN, SHOP)
        self.deliver(ANN, SHOP)
        [first] = self.successResultOf(self.store.messages.fetch(self.find_box(ANN).id, [1], FetchWant.BODY_REF))
        raw = first.trace + self.successResultOf(self.store.bodies.read_staged([first.ref.id]))[first.ref.id]
        for uploaded in (raw, raw, raw.replace(b"\r\n\r\nx", b"\r\n\r\ny")):
            self.upload(uploaded)
        self.start(duplicates="true")
        self.assertEqual(sorted(self.list_flags()), [1, 2, 5])

    def test_last_copy_stays_if_the_user_has_deleted_the_oldest_meanwhile(self) -> None:
        for _ in range(2):
            self.upload(message())
        find = tidying.find_duplicates

        async def find_and_delete(*given: Any) -> Any:
            groups = await find(*given)
            await self.store.messages.remove(self.find_box(ANN).id, [1], USER)
            return groups

        self.patch(tidying, "find_duplicates", find_and_delete)
        self.assertEqual((self.start(duplicates="true")["messages"], self.count(ANN)), (0, [1]))
