"""Operations that link, alias and rename domains, and what other operations do in linked domains."""

from functools import partial
from urllib.parse import unquote

from twisted.internet.defer import Deferred

from sora.administration.parameters import NOTICE_HEADER
from sora.core.errors import NoSuchAccount
from sora.mail.address_directory import AddressDirectory, find_own_addresses
from sora.mail.delivery.recipient_admission import RecipientAdmission
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.model import NewMailbox
from tests.unit.servers.admin_api.api_case import ApiTestCase

A, B = "a.example", "b.example"
ANN, BOB, STAFF = f"ann@{A}", f"bob@{B}", f"$staff@{B}"
LINK = f"/domains/{A}/links/{B}"


class DomainLinkOperationTests(ApiTestCase):
    """Ann is of one domain, and Bob with his group of another."""

    def setUp(self) -> None:
        super().setUp()
        create = self.store.accounts.create
        self.ids = {one: self.successResultOf(create(one, "", [NewMailbox("INBOX")])) for one in (ANN, BOB)}
        self.call_ok("PUT", f"/groups/{STAFF}")
        self.call_ok("PUT", f"/groups/{STAFF}/members/{BOB}")

    def test_rename_names_the_forwards_whose_mere_addresses_it_has_changed(self) -> None:
        self.call_ok("PUT", f"/forwards/all@{B}", {"targets": [BOB, STAFF]})
        for account in self.ids.values():
            self.successResultOf(
                self.store.accounts.set_forward(account, ForwardRow(targets=(ForwardTarget(f"zoe@{B}"),)))
            )
        answer = self.call("POST", f"/domains/{B}/rename", {"main_domain": "c.example"})
        notice = f"these forwards now lead to c.example instead of {B}: {ANN}, bob@c.example"
        self.assertEqual(unquote(answer.headers[NOTICE_HEADER.lower()]), notice)

    def test_rename_is_refused_if_a_forward_would_reach_a_namesake(self) -> None:
        self.call_ok("PUT", LINK)
        forward = ForwardRow(targets=(ForwardTarget(f"ann@{B}"),))
        self.successResultOf(self.store.accounts.set_forward(self.ids[BOB], forward))
        refusal = self.refused(409, "POST", f"/domains/{B}/rename", {"main_domain": A})["detail"]
        self.assertIn(f"its mail would reach {ANN}", refusal)
        self.successResultOf(self.store.accounts.set_forward(self.ids[BOB], None))
        self.call_ok("POST", f"/domains/{B}/rename", {"main_domain": A})

    def test_domain_is_not_removed_while_a_linked_one_uses_its_group(self) -> None:
        self.call_ok("PUT", LINK)
        self.assertEqual(self.call_ok("GET", f"/domains/{B}/removal"), {"obstacle": None})
        self.call_ok("PUT", f"/groups/{STAFF}/members/{ANN}")
        self.call_ok("DELETE", f"/accounts/{BOB}?purge=true")
        self.assertIn(f"people of {A} still use {STAFF}", self.refused(409, "DELETE", f"/domains/{B}")["detail"])
        self.call_ok("PATCH", f"/organisations/{A}", {"state": "ended"})
        self.assertIn(f"the group {STAFF}", self.call_ok("DELETE", f"/domains/{B}")["removed"])

    def test_domain_with_only_aliases_of_ended_customers_is_not_served(self) -> None:
        def is_served() -> bool:
            return bool(self.successResultOf(self.store.accounts.has_domain("brand.example")))

        self.call_ok("PUT", "/default-owner", {"is_customer": True})
        for name, account in (("ann", ANN), ("bob", BOB)):
            self.successResultOf(self.store.accounts.add_alias(self.ids[account], f"{name}@brand.example"))
        for domain, state, expected in ((A, "ended", True), (B, "ended", False), (A, "locked", True)):
            self.call_ok("PATCH", f"/organisations/{domain}", {"state": state})
            self.assertEqual(is_served(), expected, (domain, state))

    def test_list_names_a_group_of_another_domain_only_after_a_link(self) -> None:
        self.refused(409, "PUT", f"/forwards/all@{A}", {"targets": [STAFF]})
        self.assertEqual(self.call_ok("PUT", LINK), {"domains": [A, B]})
        self.assertEqual(self.call_ok("PUT", f"/forwards/all@{A}", {"targets": [STAFF]})["missing"], [])
        self.assertEqual(self.call_ok("GET", "/domain-links"), {"organisations": [{"domains": [A, B]}], "aliases": []})
        self.assertIn(f"all@{A}", self.refused(409, "DELETE", f"/domains/{B}/links")["detail"])

    def test_domain_that_is_named_twice_unknown_or_not_linked_is_refused(self) -> None:
        self.refused(409, "PUT", f"/domains/{A}/links/{A}")
        self.refused(409, "PUT", "/domains/x.example/links/y.example")
        self.refused(409, "PUT", "/domains/x.example/alias", {"main_domain": "y.example"})
        self.refused(409, "POST", "/domains/x.example/rename", {"main_domain": A})
        self.refused(409, "POST", f"/domains/{A}/rename", {"main_domain": A})
        self.refused(409, "DELETE", f"/domains/{A}/links")
        self.refused(409, "DELETE", f"/domains/{A}/alias")

    def test_key_of_a_domain_gains_nothing_in_a_linked_domain(self) -> None:
        key = self.key("a", domain=A)
        self.refused(403, "PUT", LINK, key=key)
        self.call_ok("PUT", LINK)
        self.call_ok("PUT", f"/accounts/{ANN}/aliases/ann@{B}")
        self.refused(403, "PATCH", f"/accounts/ann@{B}", {"make_primary": True}, key=key)
        self.refused(404, "GET", f"/accounts/{BOB}", key=key)
        self.refused(404, "PUT", f"/groups/{STAFF}/members/{ANN}", key=key)
        self.refused(409, "PUT", f"/forwards/all@{A}", {"targets": [STAFF]}, key=key)
        self.call_ok("PUT", f"/groups/{STAFF}/members/{ANN}")
        groups = [self.call_ok("GET", f"/profiles/{ANN}", **given)["groups"] for given in ({}, {"key": key})]
        self.assertEqual(groups, [[STAFF], []])

    def test_link_names_the_mailboxes_that_anyone_reads_and_opens_them_only_on_request(self) -> None:
        self.call_ok("PUT", f"/accounts/{BOB}/mailboxes/INBOX/acl/anyone", {"rights": "lp"})
        self.call_ok("PUT", f"/domains/{B}/links/c.example")
        self.call_ok("PUT", f"/accounts/{BOB}/mailboxes/INBOX/acl/anyone", {"rights": "read"})
        link = f"/domains/{A}/links/c.example"
        self.assertIn(f"INBOX of {BOB}.", self.refused(409, "PUT", link)["detail"])
        self.assertEqual(self.successResultOf(self.store.grants.list_shared_mailboxes(self.ids[ANN])), [])
        self.assertEqual(self.call_ok("PUT", f"{link}?widen_anyone=true"), self.call_ok("PUT", link))

    def test_former_name_does_not_return_while_its_key_would_get_the_accounts_of_both_domains(self) -> None:
        self.key("of-b", domain=B)
        self.call_ok("PUT", LINK)
        self.call_ok("POST", f"/domains/{B}/rename", {"main_domain": A})
        self.assertIn("of-b", self.refused(409, "POST", f"/domains/{A}/rename", {"main_domain": B})["detail"])
        self.successResultOf(self.store.api_keys.revoke("of-b"))
        self.call_ok("POST", f"/domains/{A}/rename", {"main_domain": B})

    def test_primary_address_changes_only_to_a_linked_domain(self) -> None:
        self.call_ok("PUT", f"/accounts/{ANN}/aliases/ann@{B}")
        self.assertIn(
            "domains link", self.refused(409, "PATCH", f"/accounts/ann@{B}", {"make_primary": True})["detail"]
        )
        self.call_ok("PUT", LINK)
        account = self.call_ok("PATCH", f"/accounts/ann@{B}", {"make_primary": True})
        self.assertEqual((account["email"], account["aliases"]), (f"ann@{B}", [ANN]))

    def test_retired_domain_leaves_no_link_alias_or_right_for_its_next_owner(self) -> None:
        self.call_ok("PUT", LINK)
        self.call_ok("PUT", "/domains/alias.example/alias", {"main_domain": B})
        self.call_ok("PUT", f"/forwards/all@{B}", {"targets": [STAFF]})
        for reader in (BOB, STAFF):
            self.call_ok("PUT", f"/accounts/{ANN}/mailboxes/INBOX/acl/{reader}", {"rights": "read"})
        for address in (BOB, f"all@{B}"):
            self.call_ok("DELETE", f"/accounts/{address}?purge=true")
        self.assertIn(f"the link with {A}", self.call_ok("DELETE", f"/domains/{B}")["removed"])
        self.assertEqual(self.call_ok("GET", "/domain-links"), {"organisations": [], "aliases": []})
        self.assertEqual(self.call_ok("GET", f"/accounts/{ANN}/mailboxes/INBOX/acl")["entries"], [])

    def test_address_in_an_alias_domain_is_refused_with_the_one_to_use(self) -> None:
        self.call_ok("POST", f"/domains/{A}/rename", {"main_domain": "new.example"})
        self.assertIn("ann@new.example", self.refused(404, "GET", f"/accounts/{ANN}")["detail"])
        self.assertNotIn("new", self.refused(404, "GET", f"/accounts/{ANN}", key=self.key("b", domain=B))["detail"])

    def test_alias_domain_stays_while_a_script_of_its_organisation_redirects_to_it(self) -> None:
        def store_script(address: str, text: str) -> None:
            self.successResultOf(self.store.scripts.store_script(self.ids[address], "on", text.encode(), count_max=9))

        self.call_ok("PUT", "/domains/old.example/alias", {"main_domain": A})
        for address in (ANN, BOB):
            store_script(address, 'redirect "cy@Old.example";')
        self.assertIn(f"'on' of {ANN}.", self.refused(409, "DELETE", "/domains/old.example/alias")["detail"])
        self.assertIn(f"'on' of {ANN}.", self.refused(409, "DELETE", "/domains/old.example")["detail"])
        store_script(ANN, 'redirect "cy@old.example.net"; if address "to" "ann@old.example" { keep; }')
        self.call_ok("DELETE", "/domains/old.example/alias")

    def test_mail_servers_and_the_gate_know_the_former_name_of_a_domain(self) -> None:
        self.call_ok("POST", f"/domains/{A}/rename", {"main_domain": "new.example"})
        self.refused(409, "PUT", f"/groups/$new@{A}")
        accounts = self.store.accounts
        maps = AddressDirectory(partial(resolve_recipients, accounts), accounts)
        questions = (
            maps.find_domain(A),
            maps.find_senders(ANN),
            maps.find_alias_target(f"ann+x@{A}"),
            RecipientAdmission(accounts).check_recipient(ANN, 10),
            find_own_addresses(accounts, self.ids[ANN], [ANN, f"zoe@{A}"]),
        )
        answers = [self.successResultOf(Deferred.fromCoroutine(question)) for question in questions]
        self.assertEqual(answers, [A, "ann@new.example", "ann+x@new.example", None, {ANN}])
        unknown = RecipientAdmission(accounts).check_recipient(f"zoe@{A}", 10)
        self.failureResultOf(Deferred.fromCoroutine(unknown), NoSuchAccount)
        self.assertIn(
            "alias domain",
            self.refused(409, "POST", "/accounts", {"email": ANN, "password": "a long password"})["detail"],
        )
