"""Tests of what support does about one account: debugging, protocols, and the space of deleted mail."""

from functools import partial
from typing import Any
from unittest.mock import AsyncMock, Mock

import attrs

from sora.administration.operations.connections import is_about_other_cell
from sora.auth.login import SignedIn, is_sign_in_valid
from sora.auth.usable_credentials import PAGE_PROTOCOL
from sora.core.errors import Impossible
from sora.mail.account_settings import read_settings, restore_settings
from sora.mail.mailbox.mailboxes import MailboxUseCases
from sora.storage.interfaces.audit_trail import AuditQuery
from sora.storage.interfaces.model import Actor
from tests.unit.servers.admin_api.removal_case import ANN, BOB, BOSS, USER, ZOE, RemovalCase

DAY = 86_400


class SupportCase(RemovalCase):
    def setUp(self) -> None:
        super().setUp()
        self.firm = self.key("firm", domain="firm.example")

    def list_actions(self, address: str) -> list[tuple[str, str]]:
        self.clock.advance(10)
        return [(one["action"], one["mailbox"]) for one in self.call_ok("GET", f"/audit?email={address}")["events"]]


class DebugTests(SupportCase):
    def test_debug_is_recorded_and_ends_by_itself_after_a_day_at_most(self) -> None:
        path = f"/accounts/{ANN}/debug"
        self.refused(422, "PUT", path, {"seconds": DAY + 1})
        self.assertIsNotNone(self.call_ok("PUT", path, {"seconds": 60}, key=self.firm)["until"])
        self.assertEqual(self.list_actions(ANN)[0][0], "start debug")
        self.assertTrue(self.successResultOf(self.store.accounts.find_login_account(ANN)).debug_until)
        self.clock.advance(60)
        self.assertIsNone(self.call_ok("GET", path)["until"])
        self.assertEqual(self.successResultOf(self.store.accounts.find_login_account(ANN)).debug_until, 0)

    def test_administrator_of_a_domain_reaches_neither_a_stranger_nor_a_superior(self) -> None:
        self.call_ok("PUT", f"/administrators/{BOSS}", {"everything": True})
        for address, status in ((ZOE, 404), (BOSS, 403)):
            for method, rest, body in (
                ("PUT", "/debug", {"seconds": 60}),
                ("GET", "/debug", None),
                ("DELETE", "/debug", None),
                ("GET", "/deleted-usage", None),
                ("PATCH", "", {"without_protocols": ["pop3"]}),
            ):
                self.refused(status, method, f"/accounts/{address}{rest}", body, key=self.firm)

    def test_silent_worker_is_named(self) -> None:
        self.assertEqual(self.call_ok("GET", f"/accounts/{ANN}/debug")["missing_nodes"], ["mx.example.org"])


class ConnectionTests(SupportCase):
    def test_tallies_of_an_http_client_are_added_and_a_shortened_row_has_none(self) -> None:
        def make_row(protocol: str, session: str, seconds: float | None = None) -> dict[str, Any]:
            row: dict[str, Any] = {"email": ANN, "protocol": protocol, "peer": "192.0.2.1", "session": session}
            figures = (seconds or 0, 1, 0, 1, 0, 2, 0, 0, "", "Client", "1.3")
            return row if seconds is None else row | {"tally": [*figures, "of a later release"]}

        self.worker_replies["connections list"] = [
            {"total": 1, "connections": [make_row("imap", "old")]},
            {"total": 1, "connections": [make_row("http", "web")], "requests": [make_row("http", "web", 2)]},
            {"total": 1, "connections": [make_row("imap", "new", 3)], "requests": [make_row("http", "web", 2)]},
        ]
        listing = self.call_ok("GET", "/connections?busiest=true")
        found = [(one["session"], one["tally"] and one["tally"]["bodies"]) for one in listing["connections"]]
        self.assertEqual((found, listing["total"]), ([("web", 4), ("new", 2), ("old", None)], 3))

    def test_former_requests_are_no_open_connections_of_an_account(self) -> None:
        row = {"email": ANN, "protocol": "http", "peer": "192.0.2.1", "session": "web"}
        self.worker_replies["connections list"] = [{"total": 0, "connections": [], "requests": [row]}]
        listing = self.call_ok("GET", f"/connections/user/{ANN}")
        self.assertEqual((listing["connections"], listing["count"]), ([], 0))

    def test_workers_of_a_former_release_name_no_cell_and_that_is_no_error(self) -> None:
        self.services.storage.cell_router, self.services.storage.cell_name = Mock(), "two"
        for answer, is_other in ((["one"], True), (Impossible("unknown request"), False)):
            services = attrs.evolve(self.services, ask_processes=AsyncMock(side_effect=[answer]))
            self.assertIs(self.successResultOf(is_about_other_cell(Mock(services=services))), is_other)


class ProtocolTests(SupportCase):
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


class DeletedMailTests(SupportCase):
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


class RenameTests(SupportCase):
    def test_rename_of_a_shared_mailbox_is_in_the_audit_log_of_its_owner(self) -> None:
        self.call_ok("POST", f"/accounts/{ANN}/mailboxes", {"name": "Work/Old"})
        for name in ("Work", "Work%2FOld"):
            self.call_ok("PUT", f"/accounts/{ANN}/mailboxes/{name}/acl/{BOB}", {"rights": "lrkx"})
        mailboxes: MailboxUseCases = self.services.visible_mailboxes
        names = [one.name for one in self.successResultOf(mailboxes.list_mailboxes(self.ids[BOB])).mailboxes]
        [old] = [name for name in names if name.endswith("Old")]
        actor = Actor(self.ids[BOB], BOB, "imap", "s")
        self.successResultOf(mailboxes.rename(self.ids[BOB], old, old.replace("Old", "New"), actor))
        self.call_ok("POST", f"/accounts/{ANN}/mailboxes/Work/rename", {"name": "Jobs"})
        self.clock.advance(10)
        events = self.successResultOf(self.store.audit_trail.list_events(AuditQuery(action="rename mailbox"), limit=9))
        self.assertEqual(len(events), 2)
        self.assertEqual((events[1].who, events[1].mailbox, events[1].detail), (BOB, "Work/Old", "into Work/New"))
        self.assertEqual(self.list_actions(ANN).count(("rename mailbox", "Work/Old")), 1)
