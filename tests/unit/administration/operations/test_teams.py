"""Operations on team mailboxes, and on the right to send as another account."""

from functools import partial

from twisted.internet.defer import Deferred

from sora.administration.caller import EnabledFeatures
from sora.core.accounts.password_marker import UNKNOWN_STAMP, make_marker
from sora.mail.address_directory import AddressDirectory
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.vacations import VacationRow
from tests.unit.servers.admin_api.api_case import ApiTestCase

TEAM, ANN, BOB, GROUP = "support@example.org", "ann@example.org", "bob@example.org", "$sales@example.org"


class TeamTestCase(ApiTestCase):
    """Ann and Bob have accounts, and Bob is in a group."""

    def setUp(self) -> None:
        super().setUp()
        self.change_services(configured=EnabledFeatures((), {"shared_mailboxes": True}))
        create = self.store.accounts.create
        self.ids = {one: self.successResultOf(create(one, "", [NewMailbox("INBOX")])) for one in (ANN, BOB)}
        self.call_ok("PUT", f"/groups/{GROUP}")
        self.call_ok("PUT", f"/groups/{GROUP}/members/{BOB}")

    def list_folders(self, reader: str) -> set[str]:
        return {one.row.name for one in self.successResultOf(self.store.grants.list_shared_mailboxes(self.ids[reader]))}

    def ask_sender_map(self, address: str) -> str | None:
        directory = AddressDirectory(partial(resolve_recipients, self.store.accounts), self.store.accounts)
        return self.successResultOf(Deferred.fromCoroutine(directory.find_senders(address)))


class TeamOperationTests(TeamTestCase):
    def test_one_call_creates_a_team_whose_members_have_its_folders_and_send(self) -> None:
        team = self.call_ok("POST", "/teams", {"email": TEAM, "members": [ANN, GROUP], "name": "Support"})
        self.assertEqual((team["state"], team["name"], team["people"]), ("team", "Support", [ANN, BOB]))
        self.assertEqual(
            self.call_ok("GET", "/teams")["teams"], [{"email": TEAM, "members": [GROUP, ANN], "is_unread": False}]
        )
        self.assertLessEqual({"INBOX", "Sent"}, self.list_folders(ANN) & self.list_folders(BOB))
        self.assertEqual(self.ask_sender_map(TEAM), f"{TEAM},{ANN},{BOB}")
        self.call_ok("PATCH", f"/teams/{TEAM}", {"removed_members": [GROUP]})
        self.assertEqual((self.list_folders(BOB), self.ask_sender_map(TEAM)), (set(), f"{TEAM},{ANN}"))

    def convert_account_with(self, mailbox: NewMailbox) -> dict[str, str | None]:
        """Turn Bob's account into a team after he has created a mailbox, and return the special uses by name."""
        self.successResultOf(self.store.mailboxes.create(self.ids[BOB], mailbox))
        self.call_ok("POST", "/teams", {"email": BOB, "members": [ANN], "existing": True})
        listing = self.successResultOf(self.store.mailboxes.read_listing(self.ids[BOB]))
        return {row.name: row.special_use for row in listing.mailboxes if row.name != "INBOX"}

    def test_account_that_becomes_a_team_gets_its_missing_sent_mailbox(self) -> None:
        self.assertEqual(self.convert_account_with(NewMailbox("Offers")), {"Offers": None, "Sent": "\\Sent"})

    def test_account_that_becomes_a_team_uses_its_plain_mailbox_named_sent(self) -> None:
        self.assertEqual(self.convert_account_with(NewMailbox("Sent")), {"Sent": "\\Sent"})

    def test_account_that_becomes_a_team_keeps_its_sent_mailbox_with_another_name(self) -> None:
        self.assertEqual(
            self.convert_account_with(NewMailbox("Gesendet", special_use="\\Sent")), {"Gesendet": "\\Sent"}
        )

    def test_teams_are_listed_in_pages(self) -> None:
        for address in ("info@example.org", TEAM):
            self.call_ok("POST", "/teams", {"email": address})
        after = self.call_ok("GET", "/teams?limit=1")["next_after"]
        last = self.call_ok("GET", f"/teams?limit=1&after={after}")
        self.assertEqual((after, last["teams"][0]["email"], last["next_after"]), ("info@example.org", TEAM, None))

    def test_alias_does_not_turn_its_account_into_a_team(self) -> None:
        self.successResultOf(self.store.accounts.add_alias(self.ids[BOB], TEAM))
        problem = self.refused(409, "POST", "/teams", {"email": TEAM, "members": [ANN], "existing": True})
        self.assertIn(f"alias of {BOB}", problem["detail"])

    def test_profile_names_the_teams_that_depend_on_the_person(self) -> None:
        self.call_ok("POST", "/teams", {"email": TEAM, "members": [ANN, GROUP]})
        self.assertEqual(self.call_ok("GET", f"/profiles/{BOB}")["sole_teams"], [])
        self.call_ok("PATCH", f"/teams/{TEAM}", {"removed_members": [ANN]})
        self.call_ok("PUT", f"/accounts/{TEAM}/senders/{ANN}")
        self.assertEqual([self.call_ok("GET", f"/profiles/{one}")["sole_teams"] for one in (ANN, BOB)], [[], [TEAM]])

    def test_unknown_member_leaves_no_account_behind(self) -> None:
        self.refused(404, "POST", "/teams", {"email": TEAM, "members": [ANN, "$nobody@example.org"]})
        self.refused(404, "GET", f"/accounts/{TEAM}")

    def test_team_is_refused_while_sharing_is_off(self) -> None:
        self.change_services(configured=EnabledFeatures((), {}))
        self.assertIn(
            "shared_mailboxes", self.refused(409, "POST", "/teams", {"email": TEAM, "members": [ANN]})["detail"]
        )

    def test_account_becomes_a_team_only_on_request_and_without_a_forward_and_can_be_a_persons_again(self) -> None:
        body = {"email": BOB, "members": [ANN], "existing": True}
        self.assertEqual(self.refused(409, "POST", "/teams", {**body, "existing": False})["code"], "AccountExists")
        self.refused(404, "POST", "/teams", {**body, "email": TEAM})
        self.call_ok("PUT", f"/forwards/{BOB}", {"targets": [ANN]})
        self.assertIn("forward", self.refused(409, "POST", "/teams", body)["detail"])
        self.call_ok("DELETE", f"/forwards/{BOB}")
        self.assertEqual(self.call_ok("POST", "/teams", body)["state"], "team")
        self.assertIn("Sent", self.list_folders(ANN))
        self.assertEqual(self.successResultOf(self.store.credentials.list_credentials(self.ids[BOB])), [])
        self.call_ok("DELETE", f"/teams/{BOB}")
        self.assertEqual(self.call_ok("GET", f"/accounts/{BOB}")["state"], "suspended")
        self.assertEqual(
            (self.list_folders(ANN), self.call_ok("GET", f"/accounts/{BOB}/senders")["senders"]), (set(), [])
        )

    def test_leavers_account_takes_mail_as_a_team_and_no_longer_answers_that_somebody_has_left(self) -> None:
        self.call_ok("POST", f"/accounts/{BOB}/leave", {"refuse": True})
        self.successResultOf(self.store.vacations.set_vacation(self.ids[BOB], VacationRow(text="Bob has left.")))
        self.refused(409, "POST", "/teams", {"email": TEAM, "members": [BOB]})
        self.call_ok("POST", "/teams", {"email": BOB, "members": [ANN], "existing": True})
        self.assertEqual(self.ask_sender_map(BOB), f"{BOB},{ANN}")
        self.assertFalse(self.call_ok("GET", f"/profiles/{BOB}")["vacation"]["enabled"])

    def test_administrator_does_not_become_a_team(self) -> None:
        self.call_ok("PUT", f"/administrators/{BOB}", {"everything": True})
        problem = self.refused(409, "POST", "/teams", {"email": BOB, "members": [ANN], "existing": True})
        self.assertIn("administrator", problem["detail"])

    def test_directory_password_of_a_team_is_hidden_from_older_programs_until_it_is_dissolved(self) -> None:
        def count_passwords() -> int:
            return len(self.successResultOf(self.store.accounts.find_login_account(BOB)).credentials)

        self.successResultOf(self.store.accounts.set_password(self.ids[BOB], make_marker("bob", UNKNOWN_STAMP)))
        self.call_ok("POST", "/teams", {"email": BOB, "members": [ANN], "existing": True})
        self.assertEqual(count_passwords(), 0)
        self.call_ok("DELETE", f"/teams/{BOB}")
        self.assertEqual(count_passwords(), 1)

    def test_team_gets_neither_a_password_nor_rights_as_an_administrator(self) -> None:
        self.call_ok("POST", "/teams", {"email": TEAM, "members": [ANN]})
        for method, path, body in (
            ("PATCH", f"/accounts/{TEAM}", {"password": "a long password"}),
            ("PATCH", f"/profiles/{TEAM}", {"password": "a long password"}),
            ("POST", f"/accounts/{TEAM}/credentials", {"name": "phone"}),
            ("PUT", f"/administrators/{TEAM}", {"everything": True}),
        ):
            self.assertIn("nobody signs in", self.refused(409, method, path, body)["detail"])

    def test_paused_redirect_of_a_suspended_account_does_not_get_the_teams_mail(self) -> None:
        body = {"email": BOB, "members": [ANN], "existing": True}
        self.call_ok("PUT", f"/accounts/{BOB}/scripts/home", b'redirect "bob@example.com";')
        self.call_ok("PATCH", f"/accounts/{BOB}", {"status": "suspended"})
        self.assertIn('"home"', self.refused(409, "POST", "/teams", body)["detail"])
        self.call_ok("POST", f"/accounts/{BOB}/leave", {})
        self.assertEqual(self.call_ok("POST", "/teams", body)["state"], "team")

    def test_personal_account_takes_no_members(self) -> None:
        self.refused(404, "PATCH", f"/teams/{BOB}", {"added_members": [ANN]})
        self.refused(404, "PATCH", f"/profiles/{BOB}", {"added_members": [ANN]})
        self.assertEqual(self.list_folders(ANN), set())

    def test_profile_turns_a_member_into_a_mere_sender(self) -> None:
        self.call_ok("POST", "/teams", {"email": TEAM, "members": [ANN]})
        self.refused(409, "DELETE", f"/accounts/{TEAM}/senders/{ANN}")
        profile = self.call_ok("PATCH", f"/profiles/{TEAM}", {"removed_members": [ANN], "added_senders": [ANN]})
        right = {"owner": TEAM, "identifier": ANN, "is_member": False}
        self.assertEqual((profile["senders"], self.list_folders(ANN)), ([right], set()))
        self.assertEqual(self.call_ok("GET", f"/profiles/{ANN}")["sends_as"], [right])


class SendingRightOperationTests(TeamTestCase):
    def test_assistant_is_in_the_sender_map_until_the_right_is_revoked_or_the_account_suspended(self) -> None:
        self.assertEqual(self.call_ok("PUT", f"/accounts/{ANN}/senders/{BOB}")["people"], [BOB])
        self.assertEqual((self.ask_sender_map("ann+x@example.org"), self.list_folders(BOB)), (f"{ANN},{BOB}", set()))
        self.call_ok("PATCH", f"/profiles/{ANN}", {"status": "suspended"})
        self.assertEqual(self.ask_sender_map(ANN), ANN)
        self.assertEqual(self.call_ok("DELETE", f"/accounts/{ANN}/senders/{BOB}")["people"], [])
        self.refused(404, "DELETE", f"/accounts/{ANN}/senders/{BOB}")

    def test_key_of_a_domain_gives_no_right_to_an_account_of_a_linked_domain(self) -> None:
        self.call_ok("POST", "/accounts", {"email": "eve@example.net", "new_domain": True})
        self.successResultOf(self.store.domains.link_domains("example.org", "example.net"))
        path = f"/accounts/{ANN}/senders/eve@example.net"
        self.refused(404, "PUT", path, key=self.key("tenant", domain="example.org"))
        self.assertEqual(self.call_ok("PUT", path)["people"], ["eve@example.net"])

    def test_sender_cannot_be_anyone_or_be_named_by_an_alias(self) -> None:
        self.successResultOf(self.store.accounts.add_alias(self.ids[BOB], "max@example.org"))
        self.assertIn(BOB, self.refused(409, "PUT", f"/accounts/{ANN}/senders/max@example.org")["detail"])
        self.assertGreaterEqual(self.call("PUT", f"/accounts/{ANN}/senders/anyone").status, 400)
        self.assertEqual(self.ask_sender_map(ANN), ANN)
