"""Tests of the forward that users set themselves, by JMAP and by the user API."""

from twisted.internet.defer import Deferred

from sora.core.errors import NotPermitted
from sora.core.ids import AccountId
from sora.mail.delivery.forwards import ForwardEditor, ForwardRules
from sora.storage.interfaces.audit_trail import AuditQuery
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from tests.unit.servers.jmap.jmap_case import JmapTestCase
from tests.unit.servers.user_api.user_api_case import ANN, BOB, HASH, UserApiTestCase, hashed


class JmapForwardTests(JmapTestCase):
    def test_user_can_turn_mail_forwarding_on_and_off_over_jmap(self) -> None:
        for targets in (["eve@example.net"], []):
            self.method("Forward/change", targets=targets, keepCopy=True)
            self.assertEqual(self.method("Forward/read")["targets"], targets)

    def test_ban_of_the_domain_refuses_only_new_outside_targets(self) -> None:
        self.method("Forward/change", targets=["old@example.net"], keepCopy=True)
        self.successResultOf(self.store.mail_rules.set_forward_ban("example.org", is_on=True))
        self.assertEqual(self.error("Forward/change", targets=["eve@example.net"], keepCopy=True)["type"], "forbidden")
        changed = self.method("Forward/change", targets=["old@example.net", BOB], keepCopy=False)
        self.assertEqual(changed["onlyToDomains"], ["example.org"])

    def test_use_of_a_session_counts_as_signing_in(self) -> None:
        self.clock.advance(60)
        self.store.sql("DELETE FROM last_sign_ins")
        self.clock.advance(300)
        self.method("Forward/read")
        self.clock.advance(60)
        self.assertEqual(self.store.sql("SELECT account_id FROM last_sign_ins"), [(self.ids[ANN],)])

    def test_audit_trail_records_where_a_user_forwards_mail(self) -> None:
        for targets in (["eve@example.net"], []):
            self.method("Forward/change", targets=targets, keepCopy=True)
        events = self.successResultOf(self.store.audit_trail.list_events(AuditQuery(action="forward"), limit=9))
        self.assertEqual([(event.who, event.detail) for event in events], [(ANN, ""), (ANN, "eve@example.net")])

    def test_jmap_refuses_a_forwarding_address_that_is_malformed_or_causes_a_loop(self) -> None:
        for targets in ([ANN], ["eve"], [1], "eve@example.net", ["$all@example.org"]):
            self.assertEqual(self.error("Forward/change", targets=targets, keepCopy=True)["type"], "invalidArguments")

    def test_app_password_allows_reading_but_not_changing_the_forwarding_addresses_over_jmap(self) -> None:
        self.successResultOf(self.store.accounts.set_password(self.ids[ANN], None))
        self.successResultOf(self.store.credentials.add(self.ids[ANN], NewCredential(hash=HASH, name="a"), count_max=5))
        self.assertEqual(self.error("Forward/change", targets=["eve@example.net"], keepCopy=True)["type"], "forbidden")
        self.assertEqual(self.method("Forward/read")["targets"], [])


class UserForwardTests(UserApiTestCase):
    def find_bob(self) -> ForwardTarget:
        return ForwardTarget(BOB, self.successResultOf(self.store.accounts.read_account(BOB)).permanent_id)

    def make_list(self) -> None:
        forward = ForwardRow(targets=(self.find_bob(),), is_list=True)
        self.successResultOf(self.store.accounts.set_forward(self.ids[ANN], forward))

    def test_user_cannot_change_the_members_of_a_mailing_list_while_signed_in_with_an_app_password(self) -> None:
        self.make_list()
        new = NewCredential(hash=hashed("for reading"), name="reader")
        self.successResultOf(self.store.credentials.add(self.ids[ANN], new, count_max=5))
        token = self.sign_in(password="for reading")
        for targets in ([BOB, "eve@example.net"], []):
            self.assertEqual(self.call("PUT", "/forward", {"targets": targets}, token=token).status, 403)

    def test_mailing_list_remains_a_list_when_the_owner_replaces_all_members(self) -> None:
        self.make_list()
        self.call_ok("PUT", "/forward", {"targets": ["eve@example.net"]})
        self.assertTrue(self.successResultOf(self.store.accounts.find_forward(self.ids[ANN])).is_list)

    def test_adding_a_forward_target_revokes_the_right_of_all_targets_to_send_as_the_user(self) -> None:
        forward = ForwardRow(targets=(self.find_bob(),), members_may_send=True)
        self.successResultOf(self.store.accounts.set_forward(self.ids[ANN], forward))
        for targets, may_send in (([BOB], True), ([BOB, "eve@example.net"], False)):
            self.call_ok("PUT", "/forward", {"targets": targets})
            stored = self.successResultOf(self.store.accounts.find_forward(self.ids[ANN]))
            self.assertEqual(stored.members_may_send, may_send)

    def test_user_can_set_up_mail_forwarding_through_the_user_api(self) -> None:
        self.call_ok("PUT", "/forward", {"targets": ["eve@example.net"], "keep_copy": False})
        expected = {
            "targets": ["eve@example.net"],
            "keep_copy": False,
            "permitted": "anywhere",
            "only_to_domains": None,
        }
        self.assertEqual(self.call_ok("GET", "/forward"), expected)

    def test_operator_can_forbid_users_to_forward_mail_to_other_domains(self) -> None:
        for rule in ("domain", "never"):
            editor = ForwardEditor(self.store.accounts, ForwardRules(user_forwards=rule))
            change = editor.set_own_forward(ANN, AccountId(1), ["eve@example.net"], keep_copy=True)
            self.failureResultOf(Deferred.fromCoroutine(change), NotPermitted)
