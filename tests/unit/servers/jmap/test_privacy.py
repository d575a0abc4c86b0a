"""JMAP: no method reads or changes another user's data."""

import json
from typing import Any

from sora.core.ids import MailboxId
from sora.core.mailbox.version import ID_MAX, KnownRange, MailboxPosition
from sora.protocols.jmap.states import KnownMailbox, write_email_state, write_mailbox_state
from sora.servers.jmap.table import METHODS
from sora.storage.interfaces.model import Actor, FetchRow, FetchWant
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase, basic
from tests.unit.servers.jmap.sharing_case import SharedAccountTestCase
from tests.unit.servers.user_api.user_api_case import BOB

ARGUMENTS: dict[str, dict[str, Any]] = {
    "Email/get": {"ids": ["M1"]},
    "Thread/get": {"ids": ["T1"]},
    "Email/import": {"emails": {}},
    "Email/copy": {"fromAccountId": "A1", "create": {}},
    "ContactCard/copy": {"fromAccountId": "A1", "create": {}},
    "Email/parse": {"blobIds": []},
    "SearchSnippet/get": {"emailIds": []},
    "SieveScript/validate": {"blobId": "U1"},
    "Password/change": {"currentPassword": "a", "newPassword": "b"},
    "Access/end": {"kind": "forward", "entry": ""},
    "Forward/change": {"targets": [], "keepCopy": True},
    "Colleague/search": {"text": "b"},
    "DeletedEmail/restore": {"ids": []},
    "DeletedMailbox/restore": {"ids": []},
    "MDN/send": {"identityId": "I1", "send": {}},
    "MDN/parse": {"blobIds": []},
    "Blob/copy": {"fromAccountId": "A1", "blobIds": []},
    "Blob/upload": {"create": {}},
    "Blob/get": {"ids": []},
    "Blob/lookup": {"typeNames": [], "ids": []},
    **{name: {"sinceState": "s"} for name in METHODS if name.endswith("/changes")},
    **{name: {"sinceQueryState": "s"} for name in METHODS if name.endswith("/queryChanges")},
}


class PrivacyTests(JmapTestCase):
    """Ann tries to access Bob's data."""

    def setUp(self) -> None:
        super().setUp()
        self.call_ok("POST", "/mailboxes/INBOX/messages", RAW, token=self.sign_in(BOB))
        row = self.successResultOf(self.store.mailboxes.find(self.ids[BOB], "INBOX"))
        self.inbox: MailboxId = row.id
        [message] = self.successResultOf(
            self.store.messages.fetch(row.id, [1], FetchWant.BODY_REF | FetchWant.EMAIL | FetchWant.THREAD)
        )
        assert message.ref is not None
        self.bobs_email, self.bobs_thread = f"M{message.email}", f"T{message.thread}"
        self.bobs_blob = f"G{message.ref.id}-{message.email}"

    def test_every_jmap_method_refuses_another_users_account(self) -> None:
        for name in METHODS:
            if name != "Core/echo" and not name.startswith("PushSubscription/"):
                given = {**ARGUMENTS.get(name, {}), "accountId": f"A{self.ids[BOB]}"}
                [[answered, found, _]] = self.post([name, given, "c"])["methodResponses"]
                self.assertEqual((answered, found["type"]), ("error", "accountNotFound"), name)

    def test_jmap_ids_that_belong_to_another_account_are_not_found(self) -> None:
        self.assertEqual(self.method("Email/get", ids=[self.bobs_email])["notFound"], [self.bobs_email])
        self.assertEqual(self.method("Thread/get", ids=[self.bobs_thread])["notFound"], [self.bobs_thread])
        self.assertEqual(self.method("Mailbox/get", ids=[f"F{self.inbox}"])["notFound"], [f"F{self.inbox}"])
        self.assertEqual(self.emails(filter={"inMailbox": f"F{self.inbox}"}), [])
        self.assertEqual(self.method("Email/parse", blobIds=[self.bobs_blob])["notFound"], [self.bobs_blob])
        self.assertEqual(self.method("Blob/get", ids=[self.bobs_blob])["notFound"], [self.bobs_blob])
        looked_up = self.method("Blob/lookup", typeNames=["Email"], ids=[self.bobs_blob])["list"]
        self.assertEqual(looked_up, [{"id": self.bobs_blob, "matchedIds": {"Email": []}}])
        snippets = self.method("SearchSnippet/get", filter={"text": "Hello"}, emailIds=[self.bobs_email])
        self.assertEqual((snippets["list"], snippets["notFound"]), ([], [self.bobs_email]))
        self.assertEqual(self.http("GET", f"/jmap/download/{self.account_id}/{self.bobs_blob}/x").status, 404)
        patch = {self.bobs_email: {"keywords/$seen": True}}
        self.assertEqual(list(self.method("Email/set", update=patch)["notUpdated"]), [self.bobs_email])
        self.assertEqual(list(self.method("Email/set", destroy=[self.bobs_email])["notDestroyed"]), [self.bobs_email])
        self.upload(RAW)
        move = {self.emails()[0]: {"mailboxIds": {f"F{self.inbox}": True}}}
        self.assertEqual(len(self.method("Email/set", update=move)["notUpdated"]), 1)

    def test_forged_jmap_state_string_reveals_nothing_about_another_account(self) -> None:
        position = MailboxPosition(0, 2**32 - 1)
        email = write_email_state([KnownRange(ID_MAX, {self.inbox: position})])
        mailbox = write_mailbox_state({self.inbox: KnownMailbox(position, 0)})
        for name in ("Email", "Thread"):
            self.assertEqual(self.error(f"{name}/changes", sinceState=email)["type"], "cannotCalculateChanges")
        told = self.method("Mailbox/changes", sinceState=mailbox)
        self.assertEqual(told["destroyed"], [f"F{self.inbox}"])
        self.assertNotIn(f"F{self.inbox}", told["created"])


class SharedPrivacyTests(SharedAccountTestCase):
    """Ann tries to exceed her rights in Bob's account."""

    def setUp(self) -> None:
        super().setUp()
        self.inbox, message = self.find_message("INBOX")
        email, thread, mailbox = f"M{message.email}", f"T{message.thread}", f"F{self.inbox}"
        assert message.ref is not None
        blob = f"G{message.ref.id}-{message.email}"
        self.hidden = {email, mailbox, blob}
        state = write_email_state([KnownRange(ID_MAX, {self.inbox: MailboxPosition(0, 2**32 - 1)})])
        self.arguments: dict[str, dict[str, Any]] = {
            **ARGUMENTS,
            **{name: {"sinceState": state} for name in ("Email/changes", "Thread/changes")},
            "Email/queryChanges": {"sinceQueryState": state},
            "Email/get": {"ids": [email], "fetchAllBodyValues": True},
            "Thread/get": {"ids": [thread]},
            "Mailbox/get": {"ids": None},
            "Mailbox/set": {"update": {mailbox: {"name": "x"}}, "destroy": [mailbox]},
            "Email/set": {"update": {email: {"keywords/$seen": True}}, "destroy": [email]},
            "Email/import": {"emails": {"k": {"blobId": blob, "mailboxIds": {mailbox: True}}}},
            "Email/copy": {
                "fromAccountId": self.account_id,
                "create": {"k": {"id": "M1", "mailboxIds": {mailbox: True}}},
            },
            "Email/parse": {"blobIds": [blob]},
            "SearchSnippet/get": {"emailIds": [email], "filter": {"text": "hello"}},
            "Blob/copy": {"fromAccountId": self.account_id, "blobIds": [blob]},
            "Blob/get": {"ids": [blob]},
            "Blob/lookup": {"typeNames": ["Email", "Mailbox"], "ids": [blob]},
        }

    def find_message(self, mailbox: str) -> tuple[MailboxId, FetchRow]:
        """Return a mailbox of Bob's, and its first message."""
        row = self.successResultOf(self.store.mailboxes.find(self.ids[BOB], mailbox))
        want = FetchWant.BODY_REF | FetchWant.EMAIL | FetchWant.THREAD
        [message] = self.successResultOf(self.store.messages.fetch(row.id, [1], want))
        return row.id, message

    def read_everything(self) -> Any:
        """Return all that Bob has."""
        listing = self.successResultOf(self.store.mailboxes.read_listing(self.ids[BOB]))
        return [(row.name, row.highest_modseq, row.messages, row.unseen) for row in listing.mailboxes]

    def try_all(self) -> dict[str, list[Any]]:
        """Return what each method answers, without the ids that only repeat what was asked for."""
        answers = {}
        before = self.read_everything()
        for name in METHODS:
            if name != "Core/echo" and not name.startswith("PushSubscription/"):
                arguments = {"accountId": self.bob, **self.arguments.get(name, {})}
                [[answered, found, _], *_] = self.post([name, arguments, "c"])["methodResponses"]
                # These members only echo the request.
                found = {key: value for key, value in found.items() if not key.startswith(("not", "oldState", "oldQ"))}
                answers[name] = [answered, found]
        self.assertEqual(self.read_everything(), before)
        return answers

    def test_jmap_answers_accountnotfound_for_an_account_that_shares_no_mailbox_with_the_user(self) -> None:
        self.share("")
        for name, (answered, found) in self.try_all().items():
            self.assertEqual((answered, found["type"]), ("error", "accountNotFound"), name)

    def test_sharing_one_mailbox_reveals_no_other_mailbox_over_jmap(self) -> None:
        for rights in ("l", "lr", "lrswite"):
            self.share(rights)
            for name, answer in self.try_all().items():
                text = json.dumps([one["matchedIds"] for one in answer[1]["list"]] if name == "Blob/lookup" else answer)
                for id in self.hidden:
                    self.assertNotIn(f'"{id}"', text, (name, rights))

    def test_jmap_refuses_all_changes_to_a_mailbox_that_is_shared_read_only(self) -> None:
        self.share("lr")
        mailbox, message = self.find_message("Plans")
        email = f"M{message.email}"
        self.arguments |= {
            "Mailbox/set": {
                "create": {"k": {"name": "x", "parentId": f"F{mailbox}"}},
                "update": {f"F{mailbox}": {"name": "x"}},
                "destroy": [f"F{mailbox}"],
                "onDestroyRemoveEmails": True,
            },
            "Email/set": {"update": {email: {"keywords/$seen": True}}, "destroy": [email]},
            "Email/import": {"emails": {"k": {"blobId": "x", "mailboxIds": {f"F{mailbox}": True}}}},
        }
        answers = self.try_all()
        for name in ("Email/set", "Email/import", "Email/copy"):
            self.assertEqual(answers[name][1]["type"], "accountReadOnly", name)
        self.assertEqual({answers["Mailbox/set"][1][name] for name in ("created", "updated", "destroyed")}, {None})

    def test_cached_searches_show_a_sharee_only_what_her_present_rights_allow(self) -> None:
        filter = {"text": "hello"}
        query = ["Email/query", {"accountId": self.bob, "filter": filter}, "c"]
        request, as_bob = {"using": list(self.using), "methodCalls": [query]}, {"Authorization": basic(BOB)}
        [[_, bobs, _]] = self.http("POST", "/jmap/api", request, headers=as_bob).json["methodResponses"]
        self.assertEqual(len(bobs["ids"]), 3)
        for rights, count in (("lr", 2), ("l", 0), ("lr", 2)):
            self.share(rights)
            [[_, found, _]] = self.post(query)["methodResponses"]
            arguments = {"accountId": self.bob, "filter": filter, "emailIds": bobs["ids"]}
            [[_, snippets, _]] = self.post(["SearchSnippet/get", arguments, "c"])["methodResponses"]
            self.assertEqual((len(found.get("ids", ())), len(snippets.get("list", ()))), (count, count), rights)


class EarlierMailTests(SharedAccountTestCase):
    """A message has left Bob's mailbox before he shares it with Ann."""

    rights = ""

    def setUp(self) -> None:
        super().setUp()
        self.plans = self.successResultOf(self.store.mailboxes.find(self.ids[BOB], "Plans")).id
        [message] = self.successResultOf(
            self.store.messages.fetch(self.plans, [1], FetchWant.BODY_REF | FetchWant.EMAIL)
        )
        assert message.ref is not None
        self.blob = f"G{message.ref.id}-{message.email}"
        self.remove(1)
        self.share("lr")

    def remove(self, uid: int) -> None:
        self.successResultOf(self.store.messages.remove(self.plans, [uid], Actor(self.ids[BOB], BOB, "imap", "")))

    def test_sharing_a_mailbox_gives_no_access_to_previously_deleted_mail(self) -> None:
        for blob in (self.blob, f"{self.blob}-1"):
            self.assertEqual(self.http("GET", f"/jmap/download/{self.bob}/{blob}/x").status, 404)
            self.assertEqual(self.call_as_sharee("Email/parse", blobIds=[blob])["notFound"], [blob])
            self.assertEqual(self.call_as_sharee("Blob/get", ids=[blob])["notFound"], [blob])
            self.assertIsNone(self.method("Blob/copy", fromAccountId=self.bob, blobIds=[blob])["copied"])
        self.assertEqual(
            self.call("GET", f"/jmap/download/{self.bob}/{self.blob}/x", base="", token=self.bobs_token).status, 200
        )

    def test_forged_jmap_state_does_not_reveal_the_history_of_a_shared_mailbox(self) -> None:
        real = self.call_as_sharee("Email/get", ids=[])["state"]
        early = write_email_state([KnownRange(ID_MAX, {self.plans: MailboxPosition(0, 2)})])
        for state in (early, early + real[-24:], "ü" * 30):
            for name in ("Email/changes", "Thread/changes"):
                self.assertEqual(
                    self.error(name, accountId=self.bob, sinceState=state)["type"], "cannotCalculateChanges"
                )
            refused = self.error("Email/queryChanges", accountId=self.bob, sinceQueryState=state)
            self.assertEqual(refused["type"], "cannotCalculateChanges")

    def test_email_removed_from_a_shared_mailbox_is_reported_as_destroyed(self) -> None:
        found = self.call_as_sharee("Email/query")
        self.remove(2)
        self.assertEqual(
            self.call_as_sharee("Email/changes", sinceState=found["queryState"])["destroyed"], found["ids"]
        )
