"""JMAP: a refused change leaves its object unchanged, and a patch keeps the properties that it omits."""

from typing import Any

from twisted.internet.defer import fail

from sora.core.errors import DatabaseUnavailable, OverQuota
from sora.core.mailbox.flags import FLAGGED, SEEN, FlagChangeMode
from sora.core.mailbox.quota import QuotaLimits
from sora.servers.jmap.table import METHODS
from sora.storage.interfaces.model import Actor, FlagChange
from sora.storage.postgres.mail.mailboxes import PostgresMailboxes
from sora.storage.postgres.mail.messages import PostgresMessages
from tests.unit.servers.jmap.changing_case import RefusalTestCase
from tests.unit.servers.jmap.jmap_case import RAW
from tests.unit.servers.jmap.sharing_case import SharedAccountTestCase
from tests.unit.servers.user_api.user_api_case import ANN, BOB

MISSING_BLOB = {"attachments": [{"blobId": "U" + "0" * 32}]}


class EverySetTests(RefusalTestCase):
    """Each /set gets a patch with a valid change and an invalid one."""

    ONE_PROPERTY_AT_MOST = frozenset(("AppPassword", "EmailSubmission", "Principal", "ShareNotification", "SignIn"))
    """Types whose updates cannot be carried out in part."""
    WRITTEN_ONCE = frozenset(("PushSubscription",))
    """Types without an account, whose update is computed by a pure function and then stored."""

    def test_refused_jmap_update_changes_nothing_for_any_object_type(self) -> None:
        self.store_email()
        texts = [
            self.http("POST", f"/jmap/upload/{self.account_id}", text).json["blobId"]
            for text in (b"keep;", b"stop;", b"x")
        ]
        self.set("SieveScript", create={"k": {"name": "a", "blobId": texts[0]}})
        self.set("ContactCard", create={"k": {"addressBookIds": {"B0": True}, "name": {"full": "Bob"}}})
        patches: dict[str, list[dict[str, Any]]] = {
            "AddressBook": [{"name": "Friends", "sortOrder": -1}],
            "ContactCard": [{"name/full": "Robert", "emails": 1}, {"name/full": "Robert", "addressBookIds/B9": True}],
            "Email": [{"keywords/$seen": True, "mailboxIds/F999": True}],
            "Identity": [{"name": "Ann", "bcc": 1}],
            "Mailbox": [
                {"role": None, "sortOrder": 9, "isSubscribed": False, "name": "Sent"},
                {"name": "Attic", "isSubscribed": 1},
                {"name": "Attic", "role": None, "shareWith": {"P999": {"mayReadItems": True}}},
            ],
            "SieveScript": [{"blobId": texts[1], "name": "\0"}, {"name": "b", "blobId": texts[2]}],
            "VacationResponse": [{"subject": "Away", "toDate": "soon"}],
        }
        types = {name.removesuffix("/set") for name in METHODS if name.endswith("/set")}
        self.assertEqual(types - self.ONE_PROPERTY_AT_MOST - self.WRITTEN_ONCE, patches.keys(), "add the new type")
        for type, refused in patches.items():
            ids = {"Email": self.emails(), "Mailbox": [self.mailbox("archive")]}.get(type)
            before = self.method(f"{type}/get", ids=ids)["list"]
            for patch in refused:
                self.assertEqual(list(self.set(type, update={before[0]["id"]: patch})["notUpdated"]), [before[0]["id"]])
                self.assertEqual(self.method(f"{type}/get", ids=ids)["list"], before, patch)


class SavedDraftTests(RefusalTestCase):
    """A draft is destroyed only if the call has stored all its new Emails."""

    def test_jmap_does_not_destroy_the_old_draft_if_creating_the_new_one_fails(self) -> None:
        old, drafts = self.draft(subject="old")["id"], {self.mailbox("drafts"): True}
        for wrong in (MISSING_BLOB, {"subject": 1}, {"mailboxIds": {"F999": True}}):
            answer = self.set(create={"k": {"mailboxIds": drafts, **wrong}}, destroy=[old])
            self.assertEqual((answer["notDestroyed"][old]["type"], self.emails()), ("forbidden", [old]))

    def test_jmap_keeps_the_old_draft_if_creating_an_email_fails_in_the_same_call(self) -> None:
        received, old = self.store_email(), self.draft(subject="old")["id"]
        self.set(update={old: {f"mailboxIds/{self.mailbox('archive')}": True}})
        new = {"mailboxIds": {self.mailbox("drafts"): True}}
        answer = self.set(create={"a": new, "b": new | MISSING_BLOB}, destroy=[old, received])
        self.assertEqual((list(answer["notDestroyed"]), answer["destroyed"]), ([old], [received]))

    def test_jmap_does_not_destroy_an_inbox_email_if_creating_its_replacement_fails(self) -> None:
        old = self.store_email()
        self.set(create={"k": {"mailboxIds": {self.mailbox("inbox"): True}, **MISSING_BLOB}}, destroy=[old])
        self.assertEqual(self.emails(), [old])

    def test_jmap_refuses_a_draft_in_two_mailboxes_if_only_one_copy_fits_the_quota(self) -> None:
        old = self.draft(subject="old")["id"]
        self.limit_messages(2)
        both = {self.mailbox("drafts"): True, self.mailbox("archive"): True}
        answer = self.set(create={"k": {"mailboxIds": both}}, destroy=[old])
        self.assertEqual((answer["notCreated"]["k"]["type"], self.emails()), ("overQuota", [old]))


class EmailUpdateTests(RefusalTestCase):
    """Flags and mailboxes change together."""

    def set_flags(self, name: str, flags: int, *keywords: str) -> None:
        """Add flags to the last message of one mailbox, as an IMAP client does."""
        row = self.successResultOf(self.store.mailboxes.find(self.ids[ANN], name))
        change = FlagChange((row.uid_next - 1,), FlagChangeMode.ADD, flags, keywords)
        self.successResultOf(self.store.messages.store_flags(row.id, [change]))

    def test_jmap_email_update_is_rolled_back_if_it_exceeds_the_quota(self) -> None:
        id = self.store_email(query="?flags=%5CFlagged,work")
        before = self.show(id)
        self.limit_messages(2)
        added = {f"mailboxIds/{self.mailbox(role)}": True for role in ("archive", "sent")}
        answer = self.set(update={id: {"keywords": {"$seen": True, "home": True}, **added}})
        self.assertEqual((answer["notUpdated"][id]["type"], self.show(id)), ("overQuota", before))

    def test_jmap_email_update_is_rolled_back_if_one_of_two_moves_fails(self) -> None:
        id, junk = self.store_email(), self.mailbox("junk")
        self.set(update={id: {f"mailboxIds/{self.mailbox('archive')}": True}})
        before, move, calls = self.show(id), PostgresMessages.move, list[None]()

        def refuse_second(*arguments: Any, **named: Any) -> Any:
            calls.append(None)
            return fail(OverQuota("full")) if len(calls) == 2 else move(*arguments, **named)

        self.patch(PostgresMessages, "move", refuse_second)
        answer = self.set(update={id: {"keywords/$seen": True, "mailboxIds": {junk: True, self.mailbox("sent"): True}}})
        self.assertEqual((list(answer["notUpdated"]), self.show(id)), ([id], before))
        self.assertEqual(self.boxes()["INBOX"]["unreadEmails"] + self.boxes()["Archive"]["unreadEmails"], 2)

    def test_email_update_is_rolled_back_if_the_database_fails_halfway(self) -> None:
        id, store_flags = self.store_email(), PostgresMessages.store_flags
        before = self.show(id)

        def store_flags_and_fail(*arguments: Any, **named: Any) -> Any:
            for name in ("store_flags", "copy", "move", "remove"):
                self.patch(PostgresMessages, name, lambda *_, **__: fail(DatabaseUnavailable("away")))
            return store_flags(*arguments, **named)

        self.patch(PostgresMessages, "store_flags", store_flags_and_fail)
        update = {id: {"keywords/$seen": True, "mailboxIds": {self.mailbox("archive"): True}}}
        self.assertEqual(self.error("Email/set", update=update)["type"], "serverUnavailable")
        self.assertEqual(self.show(id), before)

    def test_refused_email_update_leaves_the_jmap_state_unchanged(self) -> None:
        id = self.store_email()
        self.limit_messages(1)
        answer = self.set(update={id: {"keywords/$seen": True, f"mailboxIds/{self.mailbox('archive')}": True}})
        self.assertEqual((list(answer["notUpdated"]), answer["newState"]), ([id], answer["oldState"]))

    def test_jmap_updates_the_other_emails_of_a_call_if_one_is_removed_concurrently(self) -> None:
        for number in range(2):
            self.upload(RAW.replace(b"<1@", b"<%d@" % number))
        kept, removed = self.emails()
        transact, actor = self.store.transact, Actor(self.ids[ANN], ANN, "imap", "other")
        inbox = self.successResultOf(self.store.mailboxes.find(self.ids[ANN], "INBOX")).id

        def remove_and_transact(*arguments: Any, **named: Any) -> Any:
            self.successResultOf(self.store.messages.remove(inbox, [1], actor))
            return transact(*arguments, **named)

        self.patch(self.store, "transact", remove_and_transact)
        patch = {"keywords": {"$seen": True}, "mailboxIds": {self.mailbox("archive"): True}}
        answer = self.set(update={kept: patch, removed: patch})
        self.assertEqual((answer["updated"], answer["notUpdated"][removed]["type"]), ({kept: None}, "notFound"))
        self.assertEqual(self.show(kept), {"id": kept, **patch})

    def test_jmap_merges_the_keywords_when_an_email_moves_from_two_mailboxes_into_one(self) -> None:
        inbox, archive, sent = map(self.mailbox, ("inbox", "archive", "sent"))
        cases = [(name, target) for name in ("INBOX", "Archive") for target in (sent, inbox, archive)]
        for number, (name, target) in enumerate(cases, 1):
            self.upload(RAW.replace(b"<1@", b"<%d@" % number))
            [id] = self.emails()
            self.set(update={id: {f"mailboxIds/{archive}": True}})
            self.set_flags(name, FLAGGED | SEEN, "Work")
            self.assertEqual(self.set(update={id: {"mailboxIds": {target: True}}})["updated"], {id: None})
            self.assertEqual(self.show(id)["keywords"], {"$flagged": True, "work": True}, (name, target))
            self.set(destroy=[id])

    def test_jmap_patch_can_move_an_email_and_remove_a_keyword(self) -> None:
        id = self.store_email()
        self.set(update={id: {f"mailboxIds/{self.mailbox('archive')}": True}})
        self.set_flags("Archive", FLAGGED, "work")
        self.set(update={id: {f"mailboxIds/{self.mailbox('archive')}": None, "keywords/work": None}})
        self.assertEqual(self.show(id)["keywords"], {"$flagged": True})

    def test_jmap_patch_resolves_json_pointer_escapes_in_keyword_names(self) -> None:
        id = self.store_email()
        self.set(update={id: {"keywords/work~1clients": True, "keywords/~0a~01": True}})
        self.assertEqual(self.show(id)["keywords"], {"work/clients": True, "~a~1": True})
        self.set(update={id: {"keywords/Work~1clients": None}})
        self.assertEqual(self.show(id)["keywords"], {"~a~1": True})

    def test_jmap_accepts_a_complete_email_object_as_the_patch_of_an_update(self) -> None:
        id = self.store_email()
        whole = self.email(id, fetchAllBodyValues=True) | {"keywords": {"$seen": True}}
        self.assertEqual(self.set(update={id: whole})["updated"], {id: None})
        answer = self.set(update={id: whole | {"threadId": "T1", "keywords": {}}})
        self.assertEqual(answer["notUpdated"][id]["properties"], ["threadId"])
        self.assertEqual(self.show(id)["keywords"], {"$seen": True})


class SharedRefusalTests(SharedAccountTestCase):
    """Ann may set flags and create mailboxes, but neither remove messages nor share."""

    rights = "lrswik"

    def test_jmap_update_changes_no_keywords_if_it_also_contains_a_forbidden_move(self) -> None:
        [plans], id = self.call_as_sharee("Mailbox/get")["list"], self.call_as_sharee("Email/query")["ids"][0]
        below = self.call_as_sharee("Mailbox/set", create={"k": {"name": "Old", "parentId": plans["id"]}})["created"][
            "k"
        ]
        answer = self.call_as_sharee(
            "Email/set", update={id: {"keywords/$flagged": True, "mailboxIds": {below["id"]: True}}}
        )
        self.assertEqual(answer["notUpdated"][id]["type"], "forbidden")
        self.assertEqual(self.call_as_sharee("Email/get", ids=[id])["list"][0]["keywords"], {})

    def test_jmap_does_not_create_a_mailbox_if_the_requested_sharing_is_forbidden(self) -> None:
        [plans] = self.call_as_sharee("Mailbox/get")["list"]
        value = {"name": "Old", "parentId": plans["id"], "shareWith": {"everyone": {"mayReadItems": True}}}
        self.assertEqual(list(self.call_as_sharee("Mailbox/set", create={"k": value})["notCreated"]), ["k"])
        names = [row.name for row in self.successResultOf(self.store.mailboxes.read_listing(self.ids[BOB])).mailboxes]
        self.assertNotIn("Plans/Old", names)

    def test_jmap_email_copy_creates_nothing_if_only_some_copies_fit_the_quota(self) -> None:
        self.successResultOf(self.store.quotas.set_limits(self.ids[ANN], QuotaLimits(messages=1)))
        both = {self.mailbox("inbox"): True, self.mailbox("archive"): True}
        create = {"k": {"id": self.call_as_sharee("Email/query")["ids"][0], "mailboxIds": both}}
        answer = self.method("Email/copy", fromAccountId=self.bob, create=create)
        self.assertEqual((answer["notCreated"]["k"]["type"], self.emails()), ("overQuota", []))


class WholeCallTests(RefusalTestCase):
    """Mailbox/set validates the final result of the call, not each step."""

    def test_jmap_does_not_create_a_mailbox_with_an_invalid_property(self) -> None:
        before = self.boxes(), self.subscriptions()
        for wrong in ({"shareWith": {"P999": {"mayReadItems": True}}}, {"isSubscribed": 1}, {"sortOrder": -1}):
            self.assertEqual(list(self.set("Mailbox", create={"k": {"name": "Team", **wrong}})["notCreated"]), ["k"])
        self.assertEqual((self.boxes(), self.subscriptions()), before)
        self.assertEqual(self.method("DeletedMailbox/get")["list"], [])

    def test_jmap_can_move_a_role_between_mailboxes_in_one_call(self) -> None:
        new = self.create_box("Outgoing")
        self.set("Mailbox", update={new: {"role": "sent"}, self.mailbox("sent"): {"role": None}})
        self.assertEqual(self.mailbox("sent"), new)
        create = {"k": {"name": "Outgoing", "role": "sent"}, "below": {"name": "2026", "parentId": "#k"}}
        answer = self.set("Mailbox", create=create, destroy=[new])
        self.assertEqual((answer["notCreated"], self.mailbox("sent")), (None, answer["created"]["k"]["id"]))

    def test_two_mailboxes_can_swap_names_and_roles_in_one_jmap_call(self) -> None:
        junk, trash = self.mailbox("junk"), self.mailbox("trash")
        self.set("Mailbox", update={junk: {"isSubscribed": False}})
        below = self.create_box("Below", parentId=junk)
        update = {junk: {"name": "Trash", "role": "trash"}, trash: {"name": "Junk", "role": "junk"}}
        answer = self.set("Mailbox", update=update)
        self.assertEqual((answer["updated"].keys(), answer["notUpdated"]), ({junk, trash}, None))
        boxes = self.boxes()
        self.assertEqual([boxes["Trash"][name] for name in ("id", "role", "isSubscribed")], [junk, "trash", False])
        self.assertEqual([boxes["Junk"][name] for name in ("id", "role", "isSubscribed")], [trash, "junk", True])
        self.assertEqual([boxes["Below"][name] for name in ("id", "parentId", "isSubscribed")], [below, junk, True])

    def test_jmap_renames_no_mailbox_if_the_new_names_in_one_call_conflict(self) -> None:
        before = self.boxes(), self.subscriptions()
        update = {self.mailbox("junk"): {"name": "Trash"}, self.mailbox("trash"): {"name": "Sent", "role": None}}
        answer = self.set("Mailbox", update=update)
        self.assertEqual((answer["updated"], answer["notUpdated"].keys()), (None, update.keys()))
        self.assertEqual((self.boxes(), self.subscriptions()), before)

    def test_jmap_mailbox_rename_is_rolled_back_if_the_database_fails_halfway(self) -> None:
        archive, before = self.mailbox("archive"), (self.boxes(), self.subscriptions())
        self.patch(PostgresMailboxes, "subscribe", lambda *_: fail(DatabaseUnavailable("away")))
        failed = self.error("Mailbox/set", update={archive: {"name": "Attic", "role": None}})
        self.assertEqual((failed["type"], (self.boxes(), self.subscriptions())), ("serverUnavailable", before))

    def test_jmap_can_set_and_query_the_sort_order_of_mailboxes(self) -> None:
        first, last = self.create_box("Zoo", sortOrder=21), self.create_box("Allotment")
        state = self.method("Mailbox/get")["state"]
        self.assertEqual(self.set("Mailbox", update={last: {"sortOrder": 34}})["updated"], {last: None})
        self.assertEqual(self.method("Mailbox/changes", sinceState=state)["updated"], [last])
        self.assertEqual(self.method("Mailbox/query", sort=[{"property": "sortOrder"}])["ids"][-2:], [first, last])
        self.assertEqual(self.set("Mailbox", update={last: {"sortOrder": None}})["updated"], {last: {"sortOrder": 10}})

    def test_jmap_updates_a_mailbox_even_if_the_client_sends_the_whole_object_as_the_patch(self) -> None:
        box = self.boxes()["Archive"]
        self.assertEqual(self.set("Mailbox", update={box["id"]: box | {"name": "Attic"}})["updated"], {box["id"]: None})
        self.assertIn("mayShare", self.set("Mailbox", create={"k": {"name": "New"}})["created"]["k"]["myRights"])

    def test_mailbox_is_subscribed_when_created_over_jmap_and_unsubscribed_when_destroyed(self) -> None:
        id = self.create_box("Regatta")
        below = self.create_box("2026", parentId=id)
        self.assertEqual(self.set("Mailbox", destroy=[id])["notDestroyed"][id]["type"], "mailboxHasChild")
        self.assertLessEqual({"Regatta", "Regatta/2026"}, set(self.subscriptions()))
        self.set("Mailbox", destroy=[id, below])
        self.assertEqual([name for name in self.subscriptions() if "Regatta" in name], [])
