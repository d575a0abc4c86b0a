"""JMAP: mailboxes that others share are accounts of their own, with the rights that were given."""

from typing import Any
from unittest import mock

import attrs

from sora.config.sharing import SharedMailboxesSection
from sora.core.mailbox.flags import FLAGGED
from sora.core.mailbox.rights import RightsEdit, format_rights, parse_right_words, parse_rights
from sora.servers.jmap.calls.context import PRINCIPALS, SHARE
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import NewMailbox
from tests.unit.servers.jmap.jmap_case import CORE, MAIL, JmapTestCase
from tests.unit.servers.jmap.sharing_case import SharedAccountTestCase, raw
from tests.unit.servers.user_api.user_api_case import ANN, BOB, SHARED


class SharedReadingTests(SharedAccountTestCase):
    """Ann reads the mailbox that Bob shares."""

    def test_jmap_session_lists_the_account_of_another_user_who_shares_a_mailbox(self) -> None:
        session = self.session()
        shown = session["accounts"][self.bob]
        self.assertEqual((shown["name"], shown["isPersonal"], shown["isReadOnly"]), (BOB, False, False))
        self.assertFalse(shown["accountCapabilities"][MAIL]["mayCreateTopLevelMailbox"])
        self.assertEqual(session["primaryAccounts"][MAIL], self.account_id)
        self.share("lr")
        self.assertTrue(self.session()["accounts"][self.bob]["isReadOnly"])

    def test_only_a_member_of_a_team_creates_mailboxes_at_its_top_level(self) -> None:
        inbox = self.successResultOf(self.store.mailboxes.find(self.ids[BOB], "INBOX")).id
        rights, create = parse_right_words("write"), {"k": {"name": "Orders"}}
        self.successResultOf(self.store.grants.change_rights(inbox, ANN, RightsEdit.REPLACE, rights, negative=False))
        self.successResultOf(self.store.sending_rights.grant_right(self.ids[BOB], ANN, as_member=False))
        self.assertEqual(self.call_as_sharee("Mailbox/set", create=create)["notCreated"]["k"]["type"], "forbidden")
        self.assertFalse(self.session()["accounts"][self.bob]["accountCapabilities"][MAIL]["mayCreateTopLevelMailbox"])
        self.successResultOf(self.store.sending_rights.grant_right(self.ids[BOB], ANN, as_member=True))
        self.assertTrue(self.session()["accounts"][self.bob]["accountCapabilities"][MAIL]["mayCreateTopLevelMailbox"])
        self.assertTrue(self.call_as_sharee("Mailbox/set", create=create)["created"]["k"]["myRights"]["mayAddItems"])

    def test_jmap_session_state_changes_when_sharing_rights_change(self) -> None:
        before = self.session()["state"]
        self.assertEqual(self.post()["sessionState"], before)
        self.share("")
        after = self.session()
        self.assertNotIn(self.bob, after["accounts"])
        self.assertNotEqual(after["state"], before)
        self.assertEqual(self.post()["sessionState"], after["state"])

    def test_jmap_lists_and_counts_follow_the_right_to_read_a_shared_mailbox(self) -> None:
        for rights, count in (("lr", 2), ("l", 0), ("lrs", 2)):
            self.share(rights)
            [mailbox] = self.call_as_sharee("Mailbox/get")["list"]
            self.assertEqual((len(self.call_as_sharee("Email/query")["ids"]), mailbox["totalEmails"]), (count, count))

    def test_jmap_shows_another_user_only_the_mail_in_shared_mailboxes(self) -> None:
        [mailbox] = self.call_as_sharee("Mailbox/get")["list"]
        self.assertEqual((mailbox["name"], mailbox["totalEmails"], mailbox["parentId"]), ("Plans", 2, None))
        self.assertEqual(
            [right for right, is_given in mailbox["myRights"].items() if is_given], ["mayReadItems", "maySetSeen"]
        )
        ids = self.call_as_sharee("Email/query")["ids"]
        self.assertEqual(len(ids), 2)
        [email] = self.call_as_sharee("Email/get", ids=ids[:1])["list"]
        self.assertEqual(email["mailboxIds"], {mailbox["id"]: True})
        # The first message of the thread is in Bob's inbox.
        [thread] = self.call_as_sharee("Thread/get", ids=[email["threadId"]])["list"]
        self.assertEqual(sorted(thread["emailIds"]), sorted(ids))
        self.assertEqual(self.call_as_sharee("Email/query", filter={"text": "hello"}, calculateTotal=True)["total"], 2)
        self.assertEqual(self.http("GET", f"/jmap/download/{self.bob}/{email['blobId']}/x").status, 200)
        self.assertEqual(self.http("GET", f"/jmap/download/{self.account_id}/{email['blobId']}/x").status, 404)

    def test_jmap_reveals_no_messages_to_a_user_with_only_the_lookup_right(self) -> None:
        self.share("l")
        before = self.call_as_sharee("Mailbox/get")
        self.assertEqual((before["list"][0]["totalEmails"], before["list"][0]["unreadThreads"]), (0, 0))
        self.assertEqual(self.call_as_sharee("Email/query")["ids"], [])
        self.call_ok("POST", "/mailboxes/Plans/messages", raw(4), token=self.bobs_token)
        self.assertEqual(self.call_as_sharee("Mailbox/get"), before)

    def test_jmap_hides_changes_to_emails_in_mailboxes_that_the_user_may_not_read(self) -> None:
        state = self.call_as_sharee("Email/get", ids=[])["state"]
        self.call_ok("POST", "/mailboxes/INBOX/messages", raw(4), token=self.bobs_token)
        self.assertEqual(self.call_as_sharee("Email/changes", sinceState=state)["newState"], state)
        self.call_ok("POST", "/mailboxes/Plans/messages", raw(5), token=self.bobs_token)
        self.set_flags("Plans", 1, FLAGGED)
        changes = self.call_as_sharee("Email/changes", sinceState=state)
        self.assertEqual([len(changes[name]) for name in ("created", "updated", "destroyed")], [1, 1, 0])
        self.share("l")
        self.assertEqual(
            self.error("Email/changes", accountId=self.bob, sinceState=state)["type"], "cannotCalculateChanges"
        )
        unread = self.call_as_sharee("Email/get", ids=[])["state"]
        self.share("lr")
        self.assertEqual(len(self.call_as_sharee("Email/changes", sinceState=unread)["created"]), 3)

    def test_shared_mailbox_is_subscribed_until_jmap_unsubscribes_it_also_for_imap(self) -> None:
        self.share("lr")
        [mailbox] = self.call_as_sharee("Mailbox/get")["list"]
        self.assertTrue(mailbox["isSubscribed"])
        for wanted in (False, True):
            answer = self.call_as_sharee("Mailbox/set", update={mailbox["id"]: {"isSubscribed": wanted}})
            self.assertEqual(answer["updated"], {mailbox["id"]: None})
            self.assertEqual(
                self.call_as_sharee("Mailbox/changes", sinceState=answer["oldState"])["updated"], [mailbox["id"]]
            )
            listing = self.successResultOf(self.jmap.store.mailboxes.read_listing(self.ids[ANN]))
            self.assertEqual(SHARED in listing.subscriptions, wanted)
            self.assertEqual(self.call_as_sharee("Mailbox/get")["list"][0]["isSubscribed"], wanted)

    def test_shared_account_disappears_from_the_jmap_session_when_its_owner_is_deleted(self) -> None:
        self.successResultOf(self.store.accounts.set_status(self.ids[BOB], AccountStatus.DELETED))
        self.assertEqual(list(self.session()["accounts"]), [self.account_id])
        self.assertEqual(self.error("Email/query", accountId=self.bob)["type"], "accountNotFound")
        self.assertEqual(len(self.method("Mailbox/get")["list"]), 6)


class SharedChangingTests(SharedAccountTestCase):
    """Ann changes what the rights permit."""

    rights = "lrswite"

    def setUp(self) -> None:
        super().setUp()
        self.plans = self.call_as_sharee("Mailbox/get")["list"][0]["id"]
        self.email_id = self.call_as_sharee("Email/query")["ids"][0]

    def keywords(self) -> list[str]:
        """Return the keywords of an Email of Bob's."""
        return sorted(
            self.call_as_sharee("Email/get", ids=[self.email_id], properties=["keywords"])["list"][0]["keywords"]
        )

    def refusal(self, name: str = "Email/set", **arguments: Any) -> Any:
        """Return the only reason why an object was not changed."""
        answer = self.call_as_sharee(name, **arguments)
        [[error]] = [
            list(answer[why].values()) for why in ("notCreated", "notUpdated", "notDestroyed") if answer.get(why)
        ]
        return error["type"]

    def test_setting_a_keyword_in_a_shared_mailbox_needs_the_matching_acl_right(self) -> None:
        self.call_as_sharee("Email/set", update={self.email_id: {"keywords": {"$flagged": True, "work": True}}})
        self.assertEqual(self.keywords(), ["$flagged", "work"])
        self.share("lrs")
        self.call_as_sharee(
            "Email/set", update={self.email_id: {"keywords": {"$flagged": True, "work": True, "$seen": True}}}
        )
        self.assertEqual(self.keywords(), ["$flagged", "$seen", "work"])
        for patch in ({"keywords/$flagged": None}, {"keywords/new": True}, {"keywords": {"$seen": True}}):
            self.assertEqual(self.refusal(update={self.email_id: patch}), "forbidden")
        self.share("lrw")
        self.assertEqual(self.refusal(update={self.email_id: {"keywords/$seen": None}}), "forbidden")
        self.assertEqual(self.keywords(), ["$flagged", "$seen", "work"])

    def test_jmap_lets_a_user_add_or_remove_mail_in_a_shared_mailbox_only_if_the_acl_allows_it(self) -> None:
        value = {"mailboxIds": {self.plans: True}, "subject": "x", "keywords": {"$seen": True, "$draft": True}}
        created = self.call_as_sharee("Email/set", create={"k": value})["created"]["k"]
        self.assertNotIn("keywords", created)
        self.share("lrsi")
        created = self.call_as_sharee("Email/set", create={"k": value})["created"]["k"]
        self.assertEqual(created["keywords"], {"$seen": True})
        self.assertEqual(self.refusal(destroy=[created["id"]]), "forbidden")
        self.share("lrste")
        self.assertEqual(self.refusal(create={"k": value}), "forbidden")
        self.assertEqual(self.call_as_sharee("Email/set", destroy=[created["id"]])["destroyed"], [created["id"]])
        self.share("lr")
        self.assertEqual(
            self.error("Email/set", accountId=self.bob, destroy=[self.email_id])["type"], "accountReadOnly"
        )

    def test_acl_insert_right_does_not_allow_reading_mail(self) -> None:
        self.share("li")
        value = {"mailboxIds": {self.plans: True}, "subject": "x"}
        created = self.call_as_sharee("Email/set", create={"k": value})["created"]["k"]
        self.assertEqual(self.call_as_sharee("Email/get", ids=[created["id"]])["notFound"], [created["id"]])
        self.share("lr")
        self.assertEqual(len(self.call_as_sharee("Email/get", ids=[created["id"]])["list"]), 1)

    def test_jmap_requires_acl_rights_for_creating_or_renaming_a_shared_mailbox(self) -> None:
        child = {"name": "2027", "parentId": self.plans}
        self.assertEqual(self.refusal("Mailbox/set", create={"k": child}), "forbidden")
        self.assertEqual(self.refusal("Mailbox/set", update={self.plans: {"name": "Dreams"}}), "forbidden")
        self.assertEqual(self.refusal("Mailbox/set", destroy=[self.plans]), "mailboxHasEmail")
        self.share("lrkx")
        made = self.call_as_sharee("Mailbox/set", create={"k": child})["created"]["k"]["id"]
        self.assertEqual(self.refusal("Mailbox/set", create={"k": {"name": "Top"}}), "forbidden")
        self.call_as_sharee("Mailbox/set", update={made: {"name": "2028"}})
        names = [one["path"] for one in self.call_ok("GET", "/mailboxes", token=self.bobs_token)["mailboxes"]]
        self.assertIn("Plans/2028", names)
        self.assertEqual(self.refusal("Mailbox/set", update={made: {"role": "archive"}}), "forbidden")
        self.assertEqual(self.call_as_sharee("Mailbox/set", destroy=[made])["destroyed"], [made])

    def test_jmap_session_drops_a_shared_account_when_the_last_shared_mailbox_is_deleted(self) -> None:
        self.share("lrx")
        answer = self.call_as_sharee("Mailbox/set", destroy=[self.plans], onDestroyRemoveEmails=True)
        self.assertEqual(answer["destroyed"], [self.plans])
        self.assertNotIn(self.bob, self.session()["accounts"])


class CopyTests(SharedAccountTestCase):
    """Emails are copied and moved between accounts."""

    rights = "lrswite"

    def setUp(self) -> None:
        super().setUp()
        self.plans = self.call_as_sharee("Mailbox/get")["list"][0]["id"]
        self.upload(raw(1, 9), query="?flags=%5CFlagged,Work")
        [self.mine] = self.emails()

    def copy(self, id: str, mailbox: str, *, to: str, **more: Any) -> Any:
        """Copy an Email to the other account, and return the answer."""
        value = {"id": id, "mailboxIds": {mailbox: True}, **more.pop("value", {})}
        whence = self.account_id if to == self.bob else self.bob
        return self.post(
            ["Email/copy", {"fromAccountId": whence, "accountId": to, "create": {"k": value}, **more}, "c"]
        )["methodResponses"]

    def test_jmap_moves_an_email_to_another_account_by_copying_it_and_destroying_the_original(self) -> None:
        [[name, copied, _], [further, removed, call]] = self.copy(
            self.mine, self.plans, to=self.bob, onSuccessDestroyOriginal=True
        )
        self.assertEqual((name, further, call), ("Email/copy", "Email/set", "c"))
        self.assertEqual((copied["fromAccountId"], copied["accountId"]), (self.account_id, self.bob))
        self.assertEqual((removed["accountId"], removed["destroyed"]), (self.account_id, [self.mine]))
        self.assertEqual(self.emails(), [])
        id = copied["created"]["k"]["id"]
        [email] = self.call_as_sharee("Email/get", ids=[id])["list"]
        self.assertEqual((email["mailboxIds"], sorted(email["keywords"])), ({self.plans: True}, ["$flagged", "work"]))
        self.assertEqual(copied["newState"], self.call_as_sharee("Email/get", ids=[])["state"])

    def test_jmap_can_set_new_keywords_and_a_new_date_when_it_copies_an_email_between_accounts(self) -> None:
        id = self.call_as_sharee("Email/query")["ids"][0]
        value = {"keywords": {"copied": True}, "receivedAt": "2001-02-03T04:05:06Z"}
        archive = self.mailbox("archive")
        [[_, answer, _]] = self.copy(id, archive, to=self.account_id, value=value)
        email = self.email(answer["created"]["k"]["id"], "keywords", "receivedAt", "mailboxIds")
        self.assertEqual((email["keywords"], email["mailboxIds"]), (value["keywords"], {archive: True}))
        self.assertEqual(email["receivedAt"], value["receivedAt"])
        [[_, answer, _]] = self.copy(id, archive, to=self.account_id, value={"keywords": {"x": True}})
        self.assertEqual(self.email(answer["created"]["k"]["id"], "keywords")["keywords"], {"x": True})
        [[_, answer, _]] = self.copy(id, archive, to=self.account_id)
        self.assertEqual(answer["notCreated"]["k"]["type"], "alreadyExists")

    def test_jmap_email_copy_between_accounts_obeys_acl_rights(self) -> None:
        self.share("lrsi")
        [[_, answer, _]] = self.copy(self.mine, self.plans, to=self.bob, value={"keywords": {"$seen": True, "a": True}})
        self.assertEqual(answer["created"]["k"]["keywords"], {"$seen": True})
        id = self.call_as_sharee("Email/query")["ids"][-1]
        [_, [_, removed, _]] = self.copy(id, self.mailbox("inbox"), to=self.account_id, onSuccessDestroyOriginal=True)
        self.assertEqual(removed["notDestroyed"][id]["type"], "forbidden")
        self.share("lrs")
        self.upload(raw(2, 9))
        [new] = set(self.emails()) - {self.mine, id}
        [[_, answer, _]] = self.copy(new, self.plans, to=self.bob)
        self.assertEqual(answer["notCreated"]["k"]["type"], "forbidden")
        self.share("")
        [[_, error, _]] = self.copy(self.mine, self.mailbox("inbox"), to=self.account_id)
        self.assertEqual(error["type"], "fromAccountNotFound")


class OwnSeenTests(SharedAccountTestCase):
    """Each user has a separate \\Seen flag."""

    sharing = SharedMailboxesSection(seen_per_user=True)

    def test_jmap_keeps_the_seen_flag_per_user_in_a_shared_mailbox_if_configured(self) -> None:
        id = self.call_as_sharee("Email/query")["ids"][0]
        self.call_as_sharee("Email/set", update={id: {"keywords/$seen": True}})
        self.assertEqual(self.call_as_sharee("Mailbox/get")["list"][0]["unreadEmails"], 1)
        found = self.call_ok("GET", "/mailboxes/Plans", token=self.bobs_token)
        self.assertEqual(found["unseen"], 2)
        self.set_flags("Plans", 1, 1)
        self.assertEqual(self.call_as_sharee("Mailbox/get")["list"][0]["unreadEmails"], 1)


class DomainAccountTests(JmapTestCase):
    """The mailboxes of a domain are an account, too."""

    sharing = attrs.evolve(SharedMailboxesSection(), allow_user_create=True)

    def test_jmap_shows_the_shared_mailboxes_of_a_domain_as_an_account_named_after_the_domain(self) -> None:
        rights = parse_right_words("all")
        self.successResultOf(self.store.grants.create_domain_mailbox("example.org", "Sales", rights, self.ids[ANN]))
        accounts = self.http("GET", "/.well-known/jmap").json["accounts"]
        [(id, account)] = [(id, one) for id, one in accounts.items() if not one["isPersonal"]]
        self.assertEqual(account["name"], "example.org")
        self.assertTrue(account["accountCapabilities"][MAIL]["mayCreateTopLevelMailbox"])
        made = self.method("Mailbox/set", accountId=id, create={"k": {"name": "News"}})["created"]["k"]
        self.assertTrue(all(made["myRights"].values()))
        names = [one["name"] for one in self.method("Mailbox/get", accountId=id)["list"]]
        self.assertEqual(names, ["News", "Sales"])


class HiddenMailboxTests(JmapTestCase):
    """A mailbox whose name collides with a shared namespace does not break the account."""

    def test_jmap_hides_a_personal_mailbox_whose_name_collides_with_the_shared_namespace(self) -> None:
        self.successResultOf(self.store.mailboxes.create(self.ids[ANN], NewMailbox("Shared/old")))
        names = [one["name"] for one in self.method("Mailbox/get")["list"]]
        self.assertNotIn("old", names)
        self.assertIn("INBOX", names)


class GroupRightsTests(SharedAccountTestCase):
    """Rights that a group has end with the membership."""

    rights = ""

    def test_jmap_lets_a_group_member_read_a_mailbox_that_is_shared_with_the_group(self) -> None:
        grants, group = self.store.grants, "$team@example.org"
        self.successResultOf(grants.create_group(group))
        row = self.successResultOf(self.store.mailboxes.find(self.ids[BOB], "Plans"))
        given = parse_right_words("read")
        self.successResultOf(grants.change_rights(row.id, group, RightsEdit.REPLACE, given, negative=False))
        self.assertNotIn(self.bob, self.session()["accounts"])
        self.successResultOf(grants.set_group_membership(group, ANN, member=True))
        self.assertEqual(len(self.call_as_sharee("Email/query")["ids"]), 2)


class ShareWithTests(SharedAccountTestCase):
    """Rights are given and taken by JMAP as by IMAP."""

    rights = ""

    def setUp(self) -> None:
        super().setUp()
        self.me, self.him = f"R{self.ids[ANN]}", f"R{self.ids[BOB]}"
        self.archive = self.mailbox("archive")

    def method(self, name: str, **arguments: Any) -> Any:
        """Return what a method call answers to a client that knows how mailboxes are shared."""
        call = [name, {"accountId": self.account_id, **arguments}, "c"]
        [[answered, found, _]] = self.post(call, using=(CORE, MAIL, SHARE, PRINCIPALS))["methodResponses"]
        self.assertEqual(answered, name, found)
        return found

    def shared_with(self) -> Any:
        """Return with whom Ann's archive is shared."""
        [found] = self.method("Mailbox/get", ids=[self.archive], properties=["shareWith"])["list"]
        return found["shareWith"]

    def share_archive(self, patch: Any) -> Any:
        """Change with whom the archive is shared, and return the answer."""
        return self.method("Mailbox/set", update={self.archive: patch})

    def entries(self) -> list[tuple[str, str, bool]]:
        """Return the access control list of the archive as IMAP shows it."""
        row = self.successResultOf(self.store.mailboxes.find(self.ids[ANN], "Archive"))
        found = self.successResultOf(self.store.grants.read_acl_entries(row.id))
        return [(one.identifier, format_rights(one.grant.rights), one.grant.negative) for one in found]

    def test_jmap_principals_are_the_accounts_and_groups_of_the_domain(self) -> None:
        self.successResultOf(self.store.grants.create_group("$team@example.org"))
        found = self.method("Principal/get", ids=None)
        names = [(one["type"], one["name"], one["email"]) for one in found["list"]]
        self.assertEqual(
            names,
            [
                ("group", "team", None),
                ("individual", "ann", ANN),
                ("individual", "bob", BOB),
                ("group", "example.org", None),
            ],
        )
        query = self.method("Principal/query", filter={"email": "BOB"})
        self.assertEqual(query["ids"], [self.him])
        session = self.session()["accounts"][self.account_id]["accountCapabilities"]
        self.assertEqual(session[PRINCIPALS], {"currentUserPrincipalId": self.me})
        refused = self.method("Principal/set", update={self.me: {"name": "Boss"}})["notUpdated"][self.me]
        self.assertEqual(refused["type"], "forbidden")
        self.share("lr")
        [bob] = self.method("Principal/get", ids=[self.him])["list"]
        self.assertEqual(list(bob["accounts"]), [self.bob])

    def test_principals_of_linked_domains_have_whole_names_and_can_get_rights(self) -> None:
        state = self.method("Principal/get", ids=[])["state"]
        namesake = self.successResultOf(self.store.accounts.create("bob@example.net", None, []))
        self.successResultOf(self.store.grants.create_group("$team@example.net"))
        self.successResultOf(self.store.domains.link_domains("example.org", "example.net"))
        found = self.method("Principal/get", ids=None)
        names = ["team@example.net", ANN, "bob@example.net", BOB, "example.net, example.org"]
        self.assertEqual([one["name"] for one in found["list"]], names)
        self.assertNotEqual(found["state"], state)
        self.share_archive({f"shareWith/R{namesake}": {"mayReadItems": True}})
        self.assertEqual(list(self.shared_with()), [f"R{namesake}"])

    def test_principal_query_for_a_whole_address_of_the_domain_lets_the_lookup_create_its_account(self) -> None:
        locate = mock.Mock(wraps=self.store.accounts.locate_address)
        self.patch(self.store.accounts, "locate_address", locate)
        for text in ("new", "new@other.example", "New@example.org"):
            self.method("Principal/query", filter={"text": text})
        locate.assert_called_once_with("new@example.org")

    def test_jmap_reports_new_and_deleted_accounts_as_changed_principals(self) -> None:
        state = self.method("Principal/get", ids=[])["state"]
        carol = self.successResultOf(self.store.accounts.create("carol@example.org", None, []))
        changes = self.method("Principal/changes", sinceState=state)
        self.assertEqual(changes["created"], [f"R{carol}"])
        told = self.method("Principal/queryChanges", sinceQueryState=state, sort=[{"property": "name"}])
        self.assertEqual([one["id"] for one in told["added"]], [f"R{carol}"])
        self.successResultOf(self.store.accounts.set_status(carol, AccountStatus.DELETED))
        later = self.method("Principal/changes", sinceState=changes["newState"])
        self.assertEqual((later["destroyed"], later["created"]), ([f"R{carol}"], []))

    def test_sharing_and_unsharing_a_mailbox_over_jmap_changes_the_acl(self) -> None:
        self.assertIsNone(self.shared_with())
        before = self.method("Mailbox/get", ids=[])["state"]
        self.share_archive({f"shareWith/{self.him}": {"mayReadItems": True, "maySetSeen": True}})
        self.assertEqual(self.entries(), [(BOB, "lrs", False)])
        given = [name for name, is_given in self.shared_with()[self.him].items() if is_given]
        self.assertEqual(given, ["mayReadItems", "maySetSeen"])
        self.assertEqual(self.method("Mailbox/changes", sinceState=before)["updated"], [self.archive])
        self.share_archive({f"shareWith/{self.him}/mayAddItems": True})
        self.assertEqual(self.entries(), [(BOB, "lrsi", False)])
        self.share_archive({"shareWith": None})
        self.assertEqual((self.entries(), self.shared_with()), ([], None))

    def test_sharing_a_mailbox_over_jmap_preserves_acl_rights_that_were_set_over_imap(self) -> None:
        row = self.successResultOf(self.store.mailboxes.find(self.ids[ANN], "Archive"))
        grants = self.store.grants
        for rights, negative in (("lrswt", False), ("w", True)):
            given = parse_rights(rights)
            self.successResultOf(grants.change_rights(row.id, BOB, RightsEdit.REPLACE, given, negative=negative))
        shown = self.shared_with()[self.him]
        self.assertEqual([name for name, is_given in shown.items() if is_given], ["mayReadItems", "maySetSeen"])
        self.share_archive({"shareWith": {self.him: {**shown, "maySetKeywords": True}}})
        self.assertEqual(self.entries(), [(BOB, "lrswt", False)])

    def test_jmap_refuses_an_invalid_or_forbidden_sharewith_value(self) -> None:
        for patch, kind in (
            ({f"shareWith/{self.me}": {"mayReadItems": True}}, "invalidProperties"),
            ({"shareWith/R999": {"mayReadItems": True}}, "invalidProperties"),
            ({f"shareWith/{self.him}": {"mayFly": True}}, "invalidProperties"),
            ({f"shareWith/{self.him}": 3}, "invalidProperties"),
            ({"shareWith/everyone": {"mayReadItems": True}}, "forbidden"),
        ):
            self.assertEqual(self.share_archive(patch)["notUpdated"][self.archive]["type"], kind, patch)
        self.assertEqual(self.entries(), [])
        self.share("lr")
        [plans] = self.method("Mailbox/get", accountId=self.bob)["list"]
        self.assertEqual((plans["shareWith"], plans["myRights"]["mayShare"]), (None, False))
        patch = {plans["id"]: {f"shareWith/{self.me}": {"mayAddItems": True}}}
        refused = self.method("Mailbox/set", accountId=self.bob, update=patch)["notUpdated"]
        self.assertEqual(refused[plans["id"]]["type"], "forbidden")

    def test_jmap_omits_sharewith_if_the_request_does_not_use_the_sharing_capability(self) -> None:
        call = ["Mailbox/get", {"accountId": self.account_id, "ids": [self.archive]}, "c"]
        [[_, answer, _]] = self.post(call, using=(CORE, MAIL))["methodResponses"]
        [found] = answer["list"]
        self.assertNotIn("shareWith", found)
        self.assertNotIn("mayShare", found["myRights"])

    def test_jmap_share_notification_is_kept_until_it_is_destroyed(self) -> None:
        state = self.method("ShareNotification/get", ids=[])["state"]
        for rights in ("lr", "lrs"):
            self.share(rights)
        [news] = self.method("ShareNotification/get", ids=None)["list"]
        self.assertEqual((news["objectAccountId"], news["name"], news["oldRights"]), (self.bob, "Plans", None))
        self.assertTrue(news["newRights"]["maySetSeen"])
        self.assertIsNone(news["changedBy"]["email"])
        self.assertEqual(self.method("ShareNotification/changes", sinceState=state)["created"], [news["id"]])
        found = self.method("ShareNotification/query", filter={"objectAccountId": self.bob, "after": news["created"]})
        self.assertEqual(found["ids"], [news["id"]])
        self.assertEqual(self.method("ShareNotification/set", destroy=[news["id"]])["destroyed"], [news["id"]])
        self.assertEqual(self.method("ShareNotification/get", ids=None)["list"], [])
        self.share("")
        [news] = self.method("ShareNotification/get", ids=None)["list"]
        self.assertEqual((news["oldRights"]["maySetSeen"], news["newRights"]), (True, None))
        self.share("lrs")
        self.assertEqual(self.method("ShareNotification/get", ids=None)["list"], [])


class CopiedShareTests(SharedAccountTestCase):
    """Ann has the mailboxes P and P/old."""

    rights = ""

    def setUp(self) -> None:
        super().setUp()
        self.him = f"R{self.ids[BOB]}"
        self.top = self.call_sharing("Mailbox/set", create={"k": {"name": "P"}})["created"]["k"]["id"]
        made = self.call_sharing("Mailbox/set", create={"k": {"name": "old", "parentId": self.top}})
        self.old = made["created"]["k"]["id"]

    def call_sharing(self, name: str, **arguments: Any) -> Any:
        call = [name, {"accountId": self.account_id, **arguments}, "c"]
        return self.post(call, using=[CORE, MAIL, SHARE])["methodResponses"][0][1]

    def read_details(self, id: str) -> Any:
        [mailbox] = self.call_sharing("Mailbox/get", ids=[id], properties=["shareDetails"])["list"]
        return mailbox["shareDetails"] and mailbox["shareDetails"][self.him]

    def give_read(self, **more: bool) -> None:
        self.call_sharing("Mailbox/set", update={self.top: {f"shareWith/{self.him}": {"mayReadItems": True, **more}}})

    def test_letters_lr_become_the_level_read_only_by_a_patch_that_names_their_holder(self) -> None:
        top = self.successResultOf(self.store.mailboxes.find(self.ids[ANN], "P")).id
        letters = parse_rights("lr")
        self.successResultOf(self.store.grants.change_rights(top, BOB, RightsEdit.REPLACE, letters, negative=False))
        self.call_sharing("Mailbox/set", update={self.top: {"shareWith": {self.him: {"mayReadItems": True}}}})
        self.assertFalse(self.read_details(self.top)["hasOwnMarks"])
        self.give_read(includeSubfolders=False)
        self.assertEqual((self.read_details(self.top)["hasOwnMarks"], self.read_details(self.old)), (True, None))

    def test_undo_brings_a_copy_back_and_a_late_restore_says_that_it_is_no_longer_shared(self) -> None:
        self.give_read(includeSubfolders=True)
        copy = {"hasOwnMarks": True, "originId": self.top}
        for seconds, details, unshared in ((0, copy, []), (601, None, ["P/old"])):
            self.method("Mailbox/set", destroy=[self.old])
            self.clock.advance(seconds)
            answer = self.method("DeletedMailbox/restore", ids=[self.old])
            self.old = answer["restored"][self.old]
            self.assertEqual((self.read_details(self.old), answer["noLongerShared"]), (details, unshared))
