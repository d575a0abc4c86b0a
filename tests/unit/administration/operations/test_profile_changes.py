"""Tests of profiles: an account with all its settings is read in one call, and changed completely or not at all."""

from typing import Any

from sora.mail.delivery.forwards import ForwardRules
from sora.storage.interfaces.identities import IdentitySettings, make_address_id
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.vacations import VacationRow
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN, BEN, CY, SALES, BOSS = (f"{name}@example.org" for name in ("ann", "ben", "cy", "sales", "boss"))
TEAM, FOREIGN = "$team@example.org", "zoe@example.com"
EVERYTHING: dict[str, Any] = {
    "name": "Ann Archer",
    "password": "another secret",
    "status": "suspended",
    "aliases": ["a@example.org"],
    "storage": 5_000,
    "targets": [CY],
    "keep_copy": False,
    "vacation_enabled": True,
    "vacation_text": "Away.",
    "joined_lists": [SALES],
    "joined_groups": [TEAM],
    "shares": [{"identifier": BEN, "mailbox": "inbox", "rights": "read"}],
    "received_shares": [{"owner": BEN, "mailbox": "Sent", "rights": "write"}],
}
USED_TABLES = """
SELECT relname::text FROM pg_class
 WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace AND pg_relation_size(oid) > 0
   AND relname !~ '^(api_calls|audit_events|journal_|schema_)'
"""


class ProfileCase(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        for email in (ANN, BEN, CY, FOREIGN):
            self.call_ok("POST", "/accounts", {"email": email, "password": "secret"})
        self.call_ok("PUT", f"/forwards/{SALES}", {"targets": [BEN]})
        self.call_ok("PUT", f"/groups/{TEAM}")

    def read(self, email: str = ANN, **given: Any) -> Any:
        return self.call_ok("GET", f"/profiles/{email}", **given)

    def change(self, email: str = ANN, **fields: Any) -> Any:
        return self.call_ok("PATCH", f"/profiles/{email}", fields)

    def refuse(self, status: int, email: str = ANN, /, **fields: Any) -> str:
        """Return the reason why a change is refused, after which everything must be as before."""
        given = {"key": fields.pop("key")} if "key" in fields else {}
        before = self.describe_everything()
        detail: str = self.refused(status, "PATCH", f"/profiles/{email}", fields, **given)["detail"]
        self.assertEqual(self.describe_everything(), before)
        return detail

    def describe_everything(self) -> object:
        """Return the rows of all tables, except for the journal and the records of calls."""
        selections = [f"SELECT '{name}', t::text FROM {name} AS t" for (name,) in self.store.sql(USED_TABLES)]  # noqa: S608
        return sorted(self.store.sql(" UNION ALL ".join(selections)))

    def read_targets(self, email: str = SALES) -> list[str]:
        return list(self.read(email)["forward"]["targets"])


class ProfileChangeTests(ProfileCase):
    def test_one_call_changes_every_setting(self) -> None:
        former = self.successResultOf(self.store.accounts.find_login_account(ANN))
        profile = self.change(**EVERYTHING)
        self.assertEqual(profile, self.read())
        account, forward = profile["account"], profile["forward"]
        self.assertEqual((profile["name"], account["status"]), ("Ann Archer", "suspended"))
        self.assertEqual((account["aliases"], profile["quota"]["limits"]["storage"]), (["a@example.org"], 5_000))
        self.assertEqual((forward["targets"], forward["keep_copy"], profile["groups"]), ([CY], False, [TEAM]))
        self.assertEqual((profile["vacation"]["enabled"], profile["vacation"]["text"]), (True, "Away."))
        self.assertEqual(
            profile["lists"],
            [{"email": SALES, "is_list": True, "targets": 2, "is_elsewhere": False, "members_may_send": False}],
        )
        shares = [tuple(one.values()) for one in (*profile["shares"], *profile["received_shares"])]
        self.assertEqual(
            shares,
            [
                (ANN, "INBOX", BEN, "lr", False, None, "read", None),
                (BEN, "Sent", ANN, "lrswipkxte", False, None, "edit", None),
            ],
        )
        present = self.successResultOf(self.store.accounts.find_login_account(ANN))
        self.assertNotEqual(present.credentials, former.credentials)

    def test_nothing_changes_if_any_part_is_refused(self) -> None:
        for status, words, mistake in (
            (409, "is taken", {"aliases": ["a@example.org", BEN]}),
            (409, "not a domain", {"aliases": ["a@exmaple.org"]}),
            (409, "own address", {"removed_aliases": [ANN]}),
            (409, "another domain", {"aliases": ["a@example.com"], "primary": "a@example.com"}),
            (409, "no account has", {"targets": ["nobody@example.org"]}),
            (409, "not a list", {"joined_lists": [BEN]}),
            (404, "no account or list", {"joined_lists": ["nobody@example.org"]}),
            (404, "no group", {"joined_groups": ["$none@example.org"]}),
            (404, "no mailbox", {"received_shares": [{"owner": BEN, "mailbox": "None", "rights": "read"}]}),
            (409, "owns", {"shares": [{"identifier": ANN, "mailbox": "INBOX", "rights": "read"}]}),
            (404, "", {"shares": [{"identifier": FOREIGN, "mailbox": "INBOX", "rights": "read"}]}),
            (422, "rights: is missing", {"shares": [{"identifier": BEN, "mailbox": "INBOX"}]}),
            (422, "is empty", {"vacation_text": " "}),
            (422, "later", {"vacation_starts_at": "2030-02-01", "vacation_ends_at": "2030-01-01"}),
            (422, "8 to 72", {"password": "1234567"}),
            (422, "control", {"name": "Ann\r\nBcc: x"}),
            (409, "loop", {"targets": [SALES]}),
        ):
            with self.subTest(mistake):
                self.assertIn(words, self.refuse(status, **EVERYTHING | mistake))

    def test_refused_change_leaves_the_address_of_a_deleted_account_alone(self) -> None:
        self.call_ok("DELETE", f"/accounts/{CY}")
        self.refuse(409, aliases=[CY], joined_lists=[BEN])
        self.refuse(409, CY, name="Cy")
        self.assertEqual(self.change(aliases=[CY])["account"]["aliases"], [CY])

    def test_outdated_version_is_refused(self) -> None:
        for change in ({"name": "A"}, {"targets": [BEN]}, {"storage": 1}, {"vacation_subject": "x"}):
            version = self.read()["version"]
            self.change(version=version, **change)
            self.assertIn("meanwhile", self.refuse(409, version=version, password="another secret"))

    def test_version_of_a_former_holder_of_the_address_is_refused(self) -> None:
        version = self.read()["version"]
        self.call_ok("DELETE", f"/accounts/{ANN}")
        self.call_ok("POST", "/accounts", {"email": ANN})
        self.refuse(409, version=version, password="another secret")

    def test_password_is_refused_for_a_profile_that_is_named_by_a_given_up_address(self) -> None:
        self.store.accounts.mark_given_up(self.read()["account"]["account_id"], ANN)
        self.assertIn("must decide who has", self.refuse(409, password="another secret"))

    def test_given_up_address_names_no_account_that_is_to_get_access(self) -> None:
        self.store.accounts.mark_given_up(self.read()["account"]["account_id"], ANN)
        for request in (
            ("POST", f"/accounts/{ANN}/credentials", {"name": "phone"}),
            ("PUT", f"/administrators/{ANN}", {"domains": ["example.org"]}),
            ("POST", "/domains/example.org/mailboxes", {"name": "Team", "email": ANN}),
            ("DELETE", f"/accounts/{ANN}/second-factors"),
            ("DELETE", f"/accounts/{ANN}/provider-links"),
        ):
            self.assertIn("must decide who has", self.refused(409, *request)["detail"])

    def test_change_during_the_checks_is_noticed_in_the_transaction(self) -> None:
        def hash_slowly(function: Any, *arguments: Any) -> Any:
            self.store.accounts.add_alias(self.read()["account"]["account_id"], "late@example.org")
            return run_in_thread(function, *arguments)

        run_in_thread = self.services.run_in_thread
        self.change_services(run_in_thread=hash_slowly)
        self.refused(409, "PATCH", f"/profiles/{ANN}", {"password": "another secret"})

    def test_account_is_renamed_in_one_call_and_keeps_its_lists(self) -> None:
        self.change(BEN, name="Ben")
        new = "benjamin@example.org"
        profile = self.change(BEN, aliases=[new], primary=new, removed_aliases=[BEN], joined_groups=[TEAM])
        self.assertEqual((profile["account"]["email"], profile["account"]["aliases"]), (new, []))
        self.assertEqual((profile["name"], profile["groups"], self.read_targets()), ("Ben", [TEAM], [new]))

    def test_name_leaves_signatures_and_the_own_names_of_aliases_alone(self) -> None:
        account = self.change(aliases=["a@example.org", "help@example.org"])["account"]["account_id"]
        identities = self.store.identities
        identities.set_identity(account, make_address_id(ANN), IdentitySettings(text_signature="Bye"))
        identities.set_identity(account, make_address_id("help@example.org"), IdentitySettings(name="Help"))
        self.change(name="Ann")
        settings = [one.settings for one in self.successResultOf(identities.list_identities(account))]
        self.assertEqual(([one.name for one in settings], settings[0].text_signature), (["Ann", "Ann", "Help"], "Bye"))

    def test_default_storage_limit_keeps_the_other_limits(self) -> None:
        self.call_ok("PATCH", f"/accounts/{ANN}/quota", {"storage": 9, "messages": 7})
        profile = self.change(default_storage=True)
        self.assertEqual((profile["has_own_storage_limit"], profile["quota"]["limits"]["messages"]), (False, 7))

    def test_html_of_an_automatic_reply_stays_until_its_text_is_replaced(self) -> None:
        account = self.read()["account"]["account_id"]
        self.store.vacations.set_vacation(account, VacationRow(html="<p>Away</p>"))
        self.assertEqual(self.change(vacation_subject="Gone")["vacation"]["text"].strip(), "Away")
        self.change(vacation_text="Back soon")
        self.assertEqual(self.successResultOf(self.store.vacations.find(account)).html, "")

    def test_automatic_reply_needs_a_relay(self) -> None:
        self.change_services(forward_rules=ForwardRules(has_relay=False))
        self.assertIn("no relay", self.refuse(409, vacation_enabled=True, vacation_text="Away."))

    def test_owner_of_the_mailboxes_of_a_domain_has_only_shares(self) -> None:
        self.call_ok("POST", "/domains/example.org/mailboxes", {"name": "Board"})
        self.refuse(409, "(shared)@example.org", password="another secret")
        self.change("(shared)@example.org", shares=[{"identifier": ANN, "mailbox": "Board", "rights": "read"}])
        self.assertEqual([one["mailbox"] for one in self.read()["received_shares"]], ["Board"])

    def test_equal_rights_of_one_call_are_copies_and_a_moved_one_keeps_its_origin(self) -> None:
        origins = {"P/a/deep": "P/a", "P": None, "P/a": "P", "P/b": "P"}
        ann = self.successResultOf(self.store.accounts.read_account(ANN)).id
        for name in ("P/a/deep", "P/b"):
            self.successResultOf(self.store.mailboxes.create(ann, NewMailbox(name)))
        self.change(CY, received_shares=[{"owner": ANN, "mailbox": name, "rights": "read"} for name in origins])
        self.successResultOf(self.store.mailboxes.rename(ann, "P/b", "b"))
        origins["b"] = origins.pop("P/b")
        shares = [{"identifier": CY, "mailbox": name, "rights": "edit"} for name in origins]
        shares += [
            {"identifier": BEN, "mailbox": name, "rights": one} for name, one in (("P/a", "edit"), ("P", "read"))
        ]
        self.change(shares=shares)
        for email, expected in ((CY, origins), (BEN, {"P": None, "P/a": None})):
            self.assertEqual({one["mailbox"]: one["origin"] for one in self.read(email)["received_shares"]}, expected)
        self.assertEqual({one["level"] for one in self.read(CY)["received_shares"]}, {"edit"})

    def test_subfolder_stays_closed_if_the_call_ends_its_share_after_sharing_the_tree(self) -> None:
        ann = self.successResultOf(self.store.accounts.read_account(ANN)).id
        for name in ("P/before", "P/secret/deep"):
            self.successResultOf(self.store.mailboxes.create(ann, NewMailbox(name)))
        before, secret = ({"identifier": CY, "mailbox": name, "rights": None} for name in ("P/before", "P/secret"))
        self.change(shares=[before, {"identifier": CY, "mailbox": "P", "rights": "read", "subfolders": True}, secret])
        self.assertEqual([one["mailbox"] for one in self.read(CY)["received_shares"]], ["P", "P/before"])

    def test_audit_trail_says_what_changed_without_secrets(self) -> None:
        self.change(**EVERYTHING | {"shares": [{"identifier": BEN, "mailbox": "INBOX", "rights": None}]})
        event = self.call_ok("GET", "/audit?limit=1")["events"][0]
        self.assertEqual((event["action"], event["email"]), ("update profile", ANN))
        self.assertEqual(
            event["detail"],
            f"PATCH /api/v1/profiles/{ANN}: name password aliases=a@example.org storage=5000 joined_lists={SALES} "
            f"joined_groups={TEAM} received_shares={BEN}:Sent:lrswipkxte status=suspended targets={CY} "
            f"keep_copy=false vacation_enabled=true vacation_text shares={BEN}:INBOX:",
        )

    def test_audit_trail_escapes_separators_and_shortens_long_lists(self) -> None:
        shares = [{"identifier": BEN, "mailbox": "A b,c:d", "rights": "read"}] * 23
        self.call("PATCH", f"/profiles/{ANN}", {"shares": shares})
        self.assertTrue(self.call_ok("GET", "/audit?limit=1")["events"][0]["detail"].endswith(":A%20b%2Cc%3Ad:read,+3"))

    def test_audit_trail_has_the_whole_list_of_a_change_that_was_made(self) -> None:
        shares = [{"identifier": one, "mailbox": "INBOX", "rights": "read"} for one in (*[BEN] * 22, "anyone")]
        self.change(shares=shares)
        self.assertTrue(self.call_ok("GET", "/audit?limit=1")["events"][0]["detail"].endswith(",anyone:INBOX:read"))

    def test_audit_trail_of_an_owner_says_who_got_rights_in_its_mailboxes(self) -> None:
        shares = [{"owner": BEN, "mailbox": "Sent", "rights": "read"}]
        self.refuse(409, received_shares=shares, aliases=[CY])
        self.change(received_shares=shares)
        self.call_ok("POST", "/profiles", {"email": BOSS, "received_shares": shares})
        events = self.call_ok("GET", f"/audit?email={BEN}&action=update")["events"]
        self.assertEqual(
            [one["detail"] for one in events],
            [
                f"POST /api/v1/profiles: shares={BOSS}:Sent:read",
                f"PATCH /api/v1/profiles/{ANN}: shares={ANN}:Sent:read",
            ],
        )


class MembershipTests(ProfileCase):
    def test_successor_takes_the_place_in_lists_once(self) -> None:
        self.call_ok("PUT", "/forwards/all@example.org", {"targets": [BEN, CY]})
        self.change(ANN, targets=[CY])
        self.change(BEN, left_lists=[SALES, "all@example.org", ANN], successor=ANN)
        self.assertEqual([self.read_targets(one) for one in (SALES, "all@example.org", ANN)], [[ANN], [CY, ANN], [CY]])
        self.change(CY, left_lists=["all@example.org", SALES], successor=BEN)
        self.assertEqual([self.read_targets(one) for one in (SALES, "all@example.org")], [[ANN], [ANN, BEN]])

    def test_forward_of_a_person_ends_with_its_last_target_and_a_list_stays(self) -> None:
        self.change(ANN, targets=[BEN], keep_copy=False)
        self.change(BEN, left_lists=[ANN], successor=ANN, targets=[ANN])
        self.change(BEN, left_lists=[SALES])
        self.assertEqual((self.read()["forward"], self.read_targets()), (None, []))

    def test_mail_can_be_forwarded_to_a_list_that_is_left_in_the_same_call(self) -> None:
        self.refuse(409, BEN, targets=[SALES])
        self.assertEqual(self.change(BEN, targets=[SALES], left_lists=[SALES])["forward"]["targets"], [SALES])

    def test_loops_through_a_joined_list_or_group_or_a_successor_are_refused(self) -> None:
        self.call_ok("PUT", "/forwards/all@example.org", {"targets": [TEAM]})
        self.change(targets=[SALES, "all@example.org"])
        self.assertIn("loop", self.refuse(409, joined_lists=[SALES]))
        self.assertIn("loop", self.refuse(409, joined_groups=[TEAM]))
        self.assertIn("loop", self.refuse(409, BEN, left_lists=[SALES], successor=ANN))
        self.assertIn("loop", self.refuse(409, BEN, targets=[ANN], left_groups=[TEAM]))

    def test_full_list_takes_no_further_member(self) -> None:
        self.change_services(forward_rules=ForwardRules(max_forward_targets=1))
        self.assertIn("max_forward_targets", self.refuse(409, joined_lists=[SALES]))

    def test_new_account_gets_its_lists_groups_and_rights_or_is_not_created(self) -> None:
        fields = {name: EVERYTHING[name] for name in ("name", "joined_lists", "joined_groups", "received_shares")}
        before = self.describe_everything()
        self.refused(409, "POST", "/profiles", fields | {"email": "eve@example.org", "joined_lists": [SALES, CY]})
        self.refused(409, "POST", "/profiles", fields | {"email": CY})
        self.assertEqual(self.refused(409, "POST", "/profiles", {"email": "eve@exmaple.org"})["code"], "NewDomain")
        self.assertEqual(self.describe_everything(), before)
        profile = self.call_ok("POST", "/profiles", fields | {"email": "eve@example.org"})
        self.assertEqual(
            (profile["name"], profile["groups"], len(profile["received_shares"])), ("Ann Archer", [TEAM], 1)
        )
        self.assertEqual(self.read_targets(), [BEN, "eve@example.org"])

    def test_next_holder_of_an_address_is_in_a_list_only_after_joining_it(self) -> None:
        self.call_ok("DELETE", f"/accounts/{BEN}")
        self.assertEqual(self.call_ok("POST", "/profiles", {"email": BEN})["lists"], [])
        self.change(BEN, joined_lists=[SALES])
        forward = self.read(SALES)["forward"]
        self.assertEqual((forward["targets"], forward["missing"]), ([BEN], []))


class DomainLimitTests(ProfileCase):
    """A key for example.org, beside another domain and an administrator of everything."""

    def setUp(self) -> None:
        super().setUp()
        self.key("tenant", domain="example.org")
        self.call_ok("PUT", "/forwards/list@example.com", {"targets": [ANN]})
        self.call_ok("PUT", "/groups/$team@example.com")
        self.call_ok("POST", "/accounts", {"email": BOSS})
        self.call_ok("PUT", f"/administrators/{BOSS}", {"everything": True})
        self.change(BOSS, targets=[ANN], shares=[{"identifier": ANN, "mailbox": "Sent", "rights": "read"}])
        self.add_alias(ANN, "ann@example.com")
        self.add_alias(FOREIGN, "zoe@example.org")

    def test_key_for_a_domain_changes_every_setting_within_it(self) -> None:
        self.call_ok("PATCH", f"/profiles/{ANN}", EVERYTHING, key="tenant")

    def test_key_for_a_domain_reaches_neither_another_domain_nor_a_superior(self) -> None:
        for status, fields in (
            (403, {"aliases": ["new@example.com"]}),
            (403, {"removed_aliases": ["ann@example.com"]}),
            (403, {"primary": "ann@example.com"}),
            (404, {"joined_lists": ["list@example.com"]}),
            (404, {"left_lists": ["list@example.com"]}),
            (404, {"joined_groups": ["$team@example.com"]}),
            (404, {"left_groups": ["$team@example.com"]}),
            (404, {"left_lists": [SALES], "successor": FOREIGN}),
            (404, {"received_shares": [{"owner": "zoe@example.org", "mailbox": "INBOX", "rights": "read"}]}),
            (403, {"received_shares": [{"owner": BOSS, "mailbox": "INBOX", "rights": "read"}]}),
            (403, {"joined_lists": [BOSS]}),
            (403, {"left_lists": [BOSS]}),
        ):
            with self.subTest(fields):
                self.refuse(status, key="tenant", **fields)
                if fields.keys() <= {"aliases", "joined_lists", "joined_groups", "received_shares"}:
                    self.refused(status, "POST", "/profiles", {"email": "new@example.org", **fields}, key="tenant")

    def test_refusals_do_not_tell_which_accounts_another_domain_has(self) -> None:
        self.assertEqual(self.refuse(409, key="tenant", aliases=["zoe@example.org"]), "zoe@example.org is taken")
        problem = self.refused(409, "POST", "/profiles", {"email": "zoe@example.org"}, key="tenant")
        self.assertEqual(problem["detail"], "zoe@example.org is taken")
        for address in (FOREIGN, "nobody@example.com"):
            self.assertIn("no account has", self.refuse(404, key="tenant", joined_lists=[address]))

    def test_profile_leaves_out_the_lists_and_mailboxes_of_other_domains_and_of_superiors(self) -> None:
        whole, limited = self.read(), self.read(key="tenant")
        self.assertEqual((len(whole["lists"]), len(whole["received_shares"])), (2, 1))
        self.assertEqual((limited["lists"], limited["received_shares"]), ([], []))

    def test_search_by_name_stays_within_the_domain_and_has_pages(self) -> None:
        for email in (BEN, CY, FOREIGN):
            self.change(email, name="Miller")
        first = self.call_ok("GET", "/account-summaries?search=MILL&limit=1", key="tenant")
        rest = self.call_ok("GET", f"/account-summaries?search=MILL&after={first['next_after']}", key="tenant")
        rows = [(row["email"], row["name"]) for row in (*first["accounts"], *rest["accounts"])]
        self.assertEqual((rows, rest["next_after"]), ([(BEN, "Miller"), (CY, "Miller")], None))

    def test_search_by_name_ignores_accents(self) -> None:
        self.change(BEN, name="Müller")
        self.assertEqual(
            [row["email"] for row in self.call_ok("GET", "/account-summaries?search=muller")["accounts"]], [BEN]
        )

    def test_list_by_storage_begins_with_the_largest_account(self) -> None:
        account = self.successResultOf(self.store.accounts.read_account(CY)).id
        self.store.sql(f"UPDATE mailboxes SET size = 7 WHERE account_id = {account} AND name = 'INBOX'")  # noqa: S608
        page = self.call_ok("GET", "/account-summaries?largest_first=true&limit=1", key="tenant")
        self.assertEqual(([row["email"] for row in page["accounts"]], page["next_after"]), ([CY], f"7:{CY}"))

    def test_list_by_storage_refuses_the_position_of_another_order(self) -> None:
        self.refused(422, "GET", f"/account-summaries?largest_first=true&after={BEN}")

    def test_forwards_are_searched_by_their_address(self) -> None:
        self.assertEqual([one["email"] for one in self.call_ok("GET", "/forwards?search=SAL")["forwards"]], [SALES])
