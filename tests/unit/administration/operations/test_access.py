"""Tests of the list of an account's access, of ending its entries, and of securing the account."""

from urllib.parse import unquote

from sora.administration.operations.access import RUNNING_REQUESTS_TIME
from sora.core.accounts.access_kinds import SERVER_KINDS, AccessKind
from sora.storage.interfaces.account_parts import AccountPart
from sora.storage.interfaces.identities import IdentitySettings
from sora.storage.interfaces.mailbox_events import SCRIPT_ENTRY
from sora.storage.interfaces.outbox import OutgoingReason
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from sora.storage.interfaces.submissions import SenderInactive
from sora.storage.interfaces.vacations import VacationRow
from tests.unit.administration.operations.access_case import ANN, BOB, BOSS, REDIRECT, THIEF, AccessCase


class AccessListTests(AccessCase):
    def test_each_kind_belongs_to_a_part_of_the_account_or_to_the_server(self) -> None:
        declared = {kind for part in AccountPart for kind in part.value.access}
        self.assertEqual(declared, set(AccessKind) - set(SERVER_KINDS))

    def test_scripts_say_why_they_run_and_what_they_can_do(self) -> None:
        self.put_script("inner", REDIRECT)
        self.put_script("unused", REDIRECT)
        self.put_script("events", 'require "fileinto"; fileinto "Other Users/ann/INBOX";')
        self.put_script(
            "own", 'require ["fileinto", "variables"]; fileinto "lists/${1}"; if false { redirect "a@b.example"; }'
        )
        self.put_script("main", 'require ["include", "reject"]; include "inner"; reject "no";', activate=True)
        inbox = self.successResultOf(self.store.mailboxes.find(self.bob, "INBOX")).id
        self.successResultOf(self.store.annotations.write(inbox, self.bob, {SCRIPT_ENTRY: b"own"}))
        found = {one["name"]: (one["is_on"], one["traits"], one["addresses"]) for one in self.list_entries("script")}
        expected = {
            "events": (True, ["run_by_server", "files_into_other_account"], []),
            "inner": (True, ["included", "sends"], [THIEF]),
            "main": (True, ["active", "rejects"], []),
            "own": (True, [], []),
            "unused": (False, [], []),
        }
        self.assertEqual(found, expected)
        scripts = self.call_ok("GET", "/sending-scripts")["scripts"]
        self.assertEqual(scripts, [{"email": BOB, "name": "inner", "recipients": [THIEF], "forbidden": []}])
        self.refused(409, "POST", f"/accounts/{BOB}/access/end", {"kind": "script", "id": "inner"})
        self.call_ok("POST", f"/accounts/{BOB}/secure")
        found = {one["name"]: one["is_on"] for one in self.list_entries("script")}
        self.assertEqual(found, dict.fromkeys(["events (switched off)", "inner", "main", "own", "unused"], False))

    def test_several_entries_end_by_one_call_although_one_of_them_is_gone(self) -> None:
        ids = [str(self.call_ok("POST", f"/accounts/{BOB}/credentials", {"name": name})["id"]) for name in "abcd"]
        self.end("app_password", ids[0])
        answer = self.call("POST", f"/accounts/{BOB}/access/end", {"kind": "app_password", "ids": ids[:3]})
        self.assertEqual([one["name"] for one in self.list_entries("app_password")], ["d"])
        self.assertEndsWith(unquote(answer.headers["sora-notice"]), f"lacks it: {ids[0]}")
        self.refused(404, "POST", f"/accounts/{BOB}/access/end", {"kind": "app_password", "ids": ids[:3]})

    def test_no_entry_ends_if_one_of_several_is_refused(self) -> None:
        self.put_script("inner", REDIRECT)
        self.put_script("main", 'require "include"; include "inner";', activate=True)
        self.refused(409, "POST", f"/accounts/{BOB}/access/end", {"kind": "script", "ids": ["main", "inner"]})
        self.assertEqual([one["is_on"] for one in self.list_entries("script")], [True, True])

    def test_folders_that_a_group_opens_are_among_those_that_the_account_reaches(self) -> None:
        self.call_ok("PUT", "/groups/$sales@one.example")
        self.call_ok("PUT", f"/groups/$sales@one.example/members/{BOB}")
        self.share(ANN, "INBOX", "$sales@one.example")
        [entry] = self.list_entries("folders")
        self.assertEqual((entry["name"], entry["folders"][0]["is_direct"]), (ANN, False))
        self.assertIn(
            "acl revoke",
            self.refused(409, "POST", f"/accounts/{BOB}/access/end", {"kind": "folders", "id": ANN})["detail"],
        )

    def test_domain_key_sees_neither_masters_nor_the_folders_of_a_higher_administrator(self) -> None:
        self.call_ok("POST", "/masters", {"name": "helpdesk"})
        self.call_ok("PUT", f"/administrators/{BOSS}", {"everything": True})
        self.share(BOSS, "INBOX", BOB)
        key = self.key("tenant", domain="one.example")
        self.assertEqual([len(self.list_entries(kind)) for kind in ("master", "folders")], [1, 1])
        self.assertEqual([len(self.list_entries(kind, key=key)) for kind in ("master", "folders")], [0, 0])
        self.refused(404, "POST", f"/accounts/{BOB}/access/end", {"kind": "master", "id": "helpdesk"}, key=key)

    def test_expired_app_password_is_no_way_in(self) -> None:
        self.call_ok("POST", f"/accounts/{BOB}/credentials", {"name": "phone", "expires_at": "2027-01-16T00:00:00Z"})
        self.assertEqual([one["name"] for one in self.list_entries("app_password")], ["phone"])
        self.clock.advance(2 * 86_400)
        self.assertEqual(self.list_entries("app_password"), [])

    def test_list_says_if_a_process_has_not_named_its_connections(self) -> None:
        row = {"email": BOB, "protocol": "imap", "peer": "192.0.2.7", "session": "abc", "duration": 5.0}
        self.worker_replies["connections list"] = [{"total": 1, "connections": [row]}, None]
        self.assertFalse(self.call_ok("GET", f"/accounts/{BOB}/access")["has_all_connections"])
        self.end("connection", "abc")
        self.assertEqual(self.commands[-1], ("connections kick", {"name": BOB, "session": "abc"}))


class EndingTests(AccessCase):
    def setUp(self) -> None:
        super().setUp()
        store = self.store
        self.call_ok("POST", f"/accounts/{BOB}/credentials", {"name": "tablet"})
        self.call_ok("PUT", f"/forwards/{BOB}", {"targets": [ANN]})
        self.call_ok("PUT", f"/accounts/{BOB}/senders/{ANN}")
        self.share(BOB, "INBOX", ANN)
        self.put_script("main", REDIRECT, activate=True)
        self.successResultOf(store.vacations.set_vacation(self.bob, VacationRow(text="Pay to my new bank")))
        [own] = self.successResultOf(store.identities.list_identities(self.bob))
        settings = IdentitySettings(name="Bob", reply_to=((None, THIEF),), bcc=((None, THIEF),), text_signature="Bob")
        self.successResultOf(store.identities.set_identity(self.bob, own.id, settings))
        factors = [NewFactor(id="key", kind=FactorKind.PASSKEY), NewFactor(id="code", kind=FactorKind.RECOVERY)]
        self.successResultOf(store.second_factors.add_factors(self.bob, factors, are_first=True))
        self.queue(OutgoingReason.SUBMISSION)

    def list_all(self) -> list[tuple[str, str]]:
        entries = self.call_ok("GET", f"/accounts/{BOB}/access")["entries"]
        return [(one["kind"], one["id"]) for one in entries if one["is_on"] and one["can_end"]]

    def test_each_entry_ends_by_itself_and_no_other_with_it(self) -> None:
        entries = sorted(self.list_all(), key=lambda entry: entry[1] != "recovery")
        self.assertEqual(len(entries), 12)
        while entries:
            self.end(*entries.pop(0))
            self.assertEqual(sorted(self.list_all()), sorted(entries))

    def test_securing_ends_the_ways_of_a_thief_keeps_all_texts_and_names_the_rest(self) -> None:
        answer = self.call("POST", f"/accounts/{BOB}/secure")
        self.assertIn("blocked senders", answer.headers["sora-notice"])
        reviewed = [one["kind"] for one in answer.json["to_review"]]
        self.assertEqual(reviewed, ["second_factor", "second_factor", "share", "sender", "signature"])
        self.assertEqual({kind for kind, _ in self.list_all()}, {"second_factor", "share", "sender"})
        self.assertEqual(
            (answer.json["stopped_mail"], self.call_ok("GET", f"/accounts/{BOB}")["status"]), (1, "suspended")
        )
        self.assertEqual(self.successResultOf(self.store.vacations.find(self.bob)).text, "Pay to my new bank")
        self.assertEqual(self.call("GET", f"/accounts/{BOB}/scripts/main").body.decode(), REDIRECT)
        [own] = self.successResultOf(self.store.identities.list_identities(self.bob))
        self.assertEqual(own.settings, IdentitySettings(name="Bob", text_signature="Bob"))
        self.clock.advance(2)
        [record] = self.call_ok("GET", "/audit?action=end%20access")["events"]
        self.assertIn(f"Reply-To or Bcc {BOB} ({THIEF})", record["detail"])
        self.assertNotIn("bank", record["detail"])

    def test_securing_also_ends_what_a_running_request_sets_after_the_suspension(self) -> None:
        def finish_requests() -> None:
            self.assertEqual(self.successResultOf(self.store.accounts.read_account(BOB)).status.value, "suspended")
            self.successResultOf(self.store.scripts.activate(self.bob, "main"))
            self.queue(OutgoingReason.SUBMISSION)

        self.clock.callLater(RUNNING_REQUESTS_TIME / 2, finish_requests)
        done = self.call_ok("POST", f"/accounts/{BOB}/secure")
        self.assertEqual({kind for kind, _ in self.list_all()}, {"second_factor", "share", "sender"})
        scripts = [one["id"] for one in done["ended"] if one["kind"] == "script"]
        self.assertEqual((scripts.count("main"), done["stopped_mail"]), (1, 2))

    def test_administrator_cannot_end_the_password_with_which_she_signs_in(self) -> None:
        for address in (BOB, BOSS):
            self.call_ok("PUT", f"/administrators/{address}", {"everything": True})
        [password] = self.list_entries("password")
        path, entry = f"/accounts/{BOB}/access/end", {"kind": "password", "id": password["id"]}
        self.refused(409, "POST", path, entry, **self.sign_as(BOB))
        self.call_ok("POST", path, entry, **self.sign_as(BOSS))

    def test_stopped_mail_neither_expires_nor_leaves_with_all_failed_mail(self) -> None:
        self.call_ok("POST", f"/accounts/{BOB}/secure")
        self.clock.advance(400 * 86_400)
        self.assertEqual(self.successResultOf(self.store.outbox.delete_expired(failed=60.0)), 0)
        self.assertEqual(self.call_ok("POST", "/relay/retry")["messages"], 0)
        [stopped] = self.list_entries("waiting_mail")
        self.assertFalse(stopped["is_on"])
        self.assertEqual(self.call_ok("POST", f"/relay/queue/{stopped['id']}/retry")["state"], "pending")

    def test_securing_stops_mail_that_an_earlier_suspension_has_made_fail_but_no_bounced_mail(self) -> None:
        self.queue(OutgoingReason.SUBMISSION)
        due, bounced = (int(one["id"]) for one in self.list_entries("waiting_mail"))
        self.successResultOf(self.store.outbox.give_up(due, str(SenderInactive())))
        self.successResultOf(self.store.outbox.give_up(bounced, "550 5.1.1 no such user"))
        self.assertEqual(self.call_ok("POST", f"/accounts/{BOB}/secure")["stopped_mail"], 1)
        self.assertEqual(self.call_ok("POST", "/relay/retry")["messages"], 1)
        states = {int(one["id"]): one["is_on"] for one in self.list_entries("waiting_mail")}
        self.assertEqual(states, {due: False, bounced: True})

    def test_suspension_and_new_password_clear_nothing(self) -> None:
        before = {one for one in self.list_all() if one[0] != "password"}
        self.call_ok("PATCH", f"/accounts/{BOB}", {"status": "suspended", "password": "another long password"})
        self.assertEqual({one for one in self.list_all() if one[0] != "password"}, before)

    def test_administrator_cannot_secure_her_own_account(self) -> None:
        self.call_ok("PUT", f"/administrators/{BOB}", {"everything": True})
        before = self.list_all()
        self.refused(409, "POST", f"/accounts/{BOB}/secure", **self.sign_as(BOB))
        self.assertEqual(self.list_all(), before)

    def test_secured_list_keeps_its_members_and_their_mail(self) -> None:
        self.call_ok("PUT", "/forwards/all@one.example", {"targets": [ANN, BOSS]})
        self.bob = self.successResultOf(self.store.accounts.read_account("all@one.example")).id
        self.queue(OutgoingReason.REDIRECT)
        done = self.call_ok("POST", "/accounts/all@one.example/secure")
        self.assertEqual((done["ended"], done["stopped_mail"], done["to_review"][0]["addresses"]), ([], 0, [ANN, BOSS]))

    def test_replacing_the_active_script_names_the_rules_that_stop(self) -> None:
        self.assertNotIn("sora-notice", self.put_script("main", "keep;", activate=True).headers)
        self.assertNotIn(
            "sora-notice", self.put_script("both", 'require "include"; include "main";', activate=True).headers
        )
        self.assertIn("main", self.put_script("firm", "keep;", activate=True).headers["sora-notice"])


class InheritedRightsTests(AccessCase):
    def create(self, *names: str) -> None:
        for name in names:
            self.call_ok("POST", f"/accounts/{BOB}/mailboxes", {"name": name})

    def read_rights(self) -> dict[str, str]:
        return {one["name"]: one["rights"] for entry in self.list_entries("share") for one in entry["folders"]}

    def test_change_reaches_inherited_copies_but_adds_no_row_and_spares_deliberate_shares(self) -> None:
        self.create("P", "P/private")
        self.share(BOB, "P", ANN, "write")
        self.create("P/a", "P/a/deep", "P/own", "P/own/deep", "P/moved", "Q")
        self.share(BOB, "P%2Fown", ANN, "lrsw")
        self.successResultOf(self.store.mailboxes.rename(self.bob, "P/moved", "P/a/moved"))
        self.successResultOf(self.store.mailboxes.rename(self.bob, "P/a", "P/b"))
        kept = {"P/own": "lrsw", "P/own/deep": "lrsw"}
        self.assertIn("P/own", unquote(self.share(BOB, "P", ANN).headers["sora-notice"]))
        self.assertEqual(self.read_rights(), kept | dict.fromkeys(["P", "P/b", "P/b/deep", "P/b/moved"], "lr"))
        notice = unquote(self.call("DELETE", f"/accounts/{BOB}/mailboxes/P/acl/{ANN}").headers["sora-notice"])
        self.assertEqual(self.read_rights(), kept)
        self.assertEqual([name in notice for name in (*kept, "P/b/deep")], [True, True, False])

    def test_subfolders_are_included_only_on_request_and_name_their_origin_and_level(self) -> None:
        self.create("P", "P/old")
        self.share(BOB, "P", ANN, "lr")
        self.assertEqual(self.read_rights(), {"P": "lr"})
        self.call_ok("PUT", f"/accounts/{BOB}/mailboxes/P/acl/{ANN}", {"rights": "read", "subfolders": True})
        [entry] = self.list_entries("share")
        folders = [(one["name"], one["level"], one["origin"]) for one in entry["folders"]]
        self.assertEqual(folders, [("P", "read", None), ("P/old", "read", "P")])

    def test_profile_names_only_the_subfolders_that_are_shared_after_all_its_changes(self) -> None:
        self.create("P", "P/a", "P/b", "P-other")

        def change(rights: str | None, *names: str) -> str:
            shares = [{"identifier": ANN, "mailbox": name, "rights": rights} for name in names]
            version = self.call_ok("GET", f"/profiles/{BOB}")["version"]
            answer = self.call("PATCH", f"/profiles/{BOB}", {"version": version, "shares": shares})
            self.assertEqual(answer.status, 200, answer.body)
            return unquote(answer.headers.get("sora-notice", ""))

        self.assertEqual([change(level, "P", "P/a", "P/b", "P-other") for level in ("write", "read")], ["", ""])
        # Equal rights of one call are copies, which end with their origin.
        change("write", "P/b")
        self.assertEqual(change(None, "P", "P/a"), f"these subfolders are still shared with {ANN}: P/b")

    def test_level_read_leaves_the_owners_read_marks_alone_unless_readers_have_their_own(self) -> None:
        self.create("A", "B", "C")
        self.share(BOB, "A", ANN, "READ")
        self.share(BOB, "B", ANN, "lrs")
        self.change_services(configured=type(self.services.configured)((), {"seen_per_user": True}))
        self.share(BOB, "C", ANN, "read")
        self.assertEqual(self.read_rights(), {"A": "lr", "B": "lrs", "C": "lrs"})
