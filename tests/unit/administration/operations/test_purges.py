"""Tests of the space that deleted mail takes, and of its purge."""

from functools import partial
from typing import Any

from tests.unit.administration.operations.firm_key_case import FirmKeyCase
from tests.unit.administration.operations.removal_case import ANN, USER

DAY = 86_400


class DeletedMailTests(FirmKeyCase):
    def delete(self, count: int, name: str = "INBOX") -> None:
        """Deliver some messages to Ann, and delete them from a mailbox."""
        first, box = self.find_box(ANN).uid_next, self.find_box(ANN, name)
        for number in range(first, first + count):
            self.deliver(ANN, text=str(number))
        if name != "INBOX":
            self.successResultOf(
                self.store.messages.move(self.find_box(ANN).id, range(first, first + count), box.id, USER)
            )
        self.successResultOf(self.store.messages.remove(box.id, range(box.uid_next, box.uid_next + count), USER))

    def test_sums_name_the_removed_copies_and_the_trace_offers_no_purged_one(self) -> None:
        self.delete(1)
        self.deliver(ANN, sender="other@example.net", text="forged")
        self.remove(self.preview("message_id=forged@x")["groups"][0]["copies"], "message_id=forged@x")
        [inbox] = self.call_ok("GET", f"/accounts/{ANN}/deleted-usage")["mailboxes"]
        self.assertEqual((inbox["messages"], inbox["removed"]), (2, 1))
        self.call_ok("POST", f"/accounts/{ANN}/messages/purge", {"mailbox": "INBOX"})
        traced = self.call_ok("GET", f"/messages/trace?recipient={ANN}")["messages"]
        self.assertEqual([(one["removed"], one["now"]) for one in traced], [(None, [])] * 2)

    def read_usage(self, **given: Any) -> dict[str, int]:
        usage = self.call_ok("GET", f"/accounts/{ANN}/deleted-usage", **given)
        [listed] = self.call_ok("GET", f"/account-overview?search={ANN}", **given)["accounts"]
        self.assertEqual(listed["details"]["deleted_size"], usage["size"])
        return {one["mailbox"]: one["messages"] for one in usage["mailboxes"]}

    def count_kept_bodies(self) -> int:
        self.successResultOf(self.store.bodies.collect_garbage(grace=14 * DAY, generation=DAY, limit=1_000))
        return int(self.store.sql("SELECT count(*) FROM bodies WHERE condemned_at IS NULL")[0][0])

    def test_hold_does_not_show_in_the_size_and_forbids_a_purge(self) -> None:
        self.call_ok("PUT", f"/accounts/{ANN}/hold", {"reason": "case"})
        self.delete(2)
        self.clock.advance(15 * DAY)
        self.delete(1)
        self.assertEqual(self.read_usage(key=self.firm), {"INBOX": 1})
        self.refused(409, "POST", f"/accounts/{ANN}/messages/purge", {"mailbox": "INBOX"})
        self.assertEqual(self.count_kept_bodies(), 3)

    def test_purge_frees_one_mailbox_up_to_the_preview_also_if_its_mail_was_moved_there(self) -> None:
        self.delete(1)
        self.delete(40, "Trash")
        self.delete(2, "Trash")
        self.deliver(ANN, text="kept")
        trash = self.call_ok("GET", f"/accounts/{ANN}/deleted-usage")["mailboxes"][0]
        self.delete(1, "Trash")
        path, body = f"/accounts/{ANN}/messages/purge", {"mailbox": "Trash", "until": trash["last_deleted_at"]}
        self.refused(403, "POST", path, body, key=self.firm)
        done = self.call_ok("POST", path, body)
        self.assertEqual((done["messages"], done["size"]), (42, trash["size"]))
        self.assertEqual((self.read_usage(), self.count_kept_bodies()), ({"INBOX": 1, "Trash": 1}, 3))
        self.assertEqual(self.list_actions(ANN)[:2], [("purge messages", "Trash"), ("purge of messages", "Trash")])
        result = self.call_ok("GET", f"/audit?email={ANN}")["events"][1]
        self.assertEqual(result["detail"], f"messages=42 bytes={trash['size']}")
        self.refused(404, "POST", path, body)

    def test_purged_mail_is_neither_listed_nor_restored_while_it_waits_for_the_collector(self) -> None:
        self.call_ok("POST", f"/accounts/{ANN}/mailboxes", {"name": "Old"})
        self.deliver(ANN, text="old")
        self.move(self.find_box(ANN), self.find_box(ANN, "Old"))
        self.call_ok("DELETE", f"/accounts/{ANN}/mailboxes/Old")
        self.delete(2)
        open_view = partial(self.store.deleted_mail.open_view, self.ids[ANN], self.find_box(ANN).id, grace=14 * DAY)
        self.assertEqual(self.successResultOf(open_view()).messages, 2)
        self.delete(40, "Trash")
        for name in ("INBOX", "Trash", "Old"):
            self.call_ok("POST", f"/accounts/{ANN}/messages/purge", {"mailbox": name})
        self.assertEqual(self.successResultOf(open_view()).messages, 0)
        self.assertEqual(self.call_ok("GET", f"/accounts/{ANN}/messages/deleted")["messages"], [])
        restored = self.call_ok("POST", f"/accounts/{ANN}/deleted-mailboxes/restore", {"mailbox": "Old"})
        self.assertEqual(restored["messages"], 0)
        self.delete(1, "Trash")
        self.assertEqual(self.call_ok("POST", f"/accounts/{ANN}/messages/restore", {"mailbox": "Trash"})["messages"], 1)
        self.assertEqual(self.store.sql("SELECT uid FROM tombstones WHERE restored_at IS NOT NULL"), [(41,)])

    def test_hold_that_follows_a_purge_keeps_what_is_left(self) -> None:
        self.delete(2)
        self.call_ok("POST", f"/accounts/{ANN}/messages/purge", {"mailbox": "inbox"})
        self.call_ok("PUT", f"/accounts/{ANN}/hold", {"reason": "case"})
        self.assertEqual((self.read_usage(), self.count_kept_bodies()), ({}, 2))
        self.assertEqual(self.call_ok("POST", f"/accounts/{ANN}/messages/restore", {"mailbox": "INBOX"})["messages"], 2)
