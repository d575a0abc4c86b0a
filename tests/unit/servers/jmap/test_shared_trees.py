"""JMAP: copies of shares in a tree of mailboxes, and the return of a deleted tree."""

from typing import Any

from sora.core.errors import Busy
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.protocols.jmap.object_ids import ObjectKind, write_id
from sora.servers.jmap.calls.context import SHARE
from sora.storage.interfaces.model import NewMailbox
from sora.storage.postgres.mail.recovery import PostgresRecovery
from tests.unit.servers.jmap.jmap_case import CORE, MAIL
from tests.unit.servers.jmap.sharing_case import SharedAccountTestCase, raw
from tests.unit.servers.user_api.user_api_case import ANN, BOB

READ = {"mayReadItems": True}
EDIT = READ | {"maySetSeen": True, "mayAddItems": True}


class TreeCase(SharedAccountTestCase):
    """Ann has P/a/deep, P/b and Q. She shares them with Bob."""

    rights = ""

    def setUp(self) -> None:
        super().setUp()
        self.him = f"R{self.ids[BOB]}"
        for name in ("P/a/deep", "P/b", "Q"):
            self.successResultOf(self.store.mailboxes.create(self.ids[ANN], NewMailbox(name)))

    def list_names(self) -> dict[str, str]:
        rows = self.successResultOf(self.store.mailboxes.read_latest_listing(self.ids[ANN])).mailboxes
        return {row.name: write_id(ObjectKind.MAILBOX, row.id) for row in rows}

    def find_id(self, name: str) -> str:
        return self.list_names()[name]

    def call_set(self, patches: dict[str, Any]) -> Any:
        update = {self.find_id(name): patch for name, patch in patches.items()}
        call = ["Mailbox/set", {"accountId": self.account_id, "update": update}, "c"]
        return self.post(call, using=[CORE, MAIL, SHARE])["methodResponses"][0][1]

    def update(self, patches: dict[str, Any]) -> None:
        self.assertIsNone(self.call_set(patches)["notUpdated"])

    def give(self, rights: Any, *names: str) -> None:
        self.update({name: {f"shareWith/{self.him}": rights} for name in names})

    def deny(self, name: str) -> None:
        row = self.successResultOf(self.store.mailboxes.find(self.ids[ANN], name))
        change = self.store.grants.change_rights(row.id, BOB, RightsEdit.REPLACE, parse_rights("r"), negative=True)
        self.successResultOf(change)

    def move(self, name: str, parent: str | None, **more: Any) -> None:
        self.update({name: {"parentId": parent and self.find_id(parent), **more}})

    def read_origins(self, *, negative: bool = False) -> dict[str, str | None]:
        shares = self.successResultOf(self.store.grants.list_received_shares(self.ids[BOB]))
        return {one.mailbox: one.origin for one in shares if one.grant.negative == negative}


class CopyTests(TreeCase):
    def test_equal_shares_of_one_call_are_copies_and_a_moved_one_keeps_its_origin(self) -> None:
        self.give(READ, "P/a/deep", "P/b", "P", "Q")
        self.move("P/b", None)
        self.give(EDIT, "b", "P", "P/a/deep")
        self.assertEqual(self.read_origins(), {"P": None, "P/a/deep": "P", "b": "P", "Q": None})
        self.give(None, "P")
        self.assertEqual(self.read_origins(), {"Q": None})

    def test_different_shares_of_one_call_are_rights_of_their_own(self) -> None:
        self.update({"P": {f"shareWith/{self.him}": READ}, "P/a": {"shareWith": {self.him: EDIT}}})
        self.assertEqual(self.read_origins(), {"P": None, "P/a": None})

    def test_named_subfolders_get_a_copy_for_one_person(self) -> None:
        self.give(READ, "P")
        self.deny("P/a/deep")
        wish = {"copyShares": {"from": self.find_id("P"), "principals": [self.him]}}
        self.update({"P/a/deep": wish, "P/a": wish})
        self.assertEqual(self.read_origins(), {"P": None, "P/a": "P", "P/a/deep": "P/a"})
        self.assertEqual(self.read_origins(negative=True), {"P/a/deep": None})
        self.update({"P/b": {"copyShares": {"from": self.find_id("P"), "principals": ["everyone"]}}})
        self.assertNotIn("P/b", self.read_origins())

    def test_moved_tree_takes_the_shares_and_denials_of_its_new_parent(self) -> None:
        self.give(READ | {"includeSubfolders": True}, "P")
        self.give(EDIT, "Q")
        self.deny("Q")
        wish = {"copyShares": {"from": self.find_id("Q")}}
        self.update({"P/a/deep": wish, "P/a": {"parentId": self.find_id("Q"), **wish}})
        self.assertEqual(self.read_origins(), {"P": None, "P/b": "P", "Q": None, "Q/a": "Q", "Q/a/deep": "Q/a"})
        self.assertEqual(self.read_origins(negative=True)["Q/a"], "Q")

    def test_unshared_new_parent_ends_copies_and_keeps_own_rights_and_denials(self) -> None:
        self.give(READ | {"includeSubfolders": True}, "P")
        self.give(EDIT, "P/a/deep")
        self.deny("P/a")
        self.move("P/a", "Q", copyShares={"from": self.find_id("Q")})
        self.move("P/b", None, copyShares={"from": None})
        self.assertEqual(self.read_origins(), {"P": None, "Q/a/deep": None})
        self.assertEqual(self.read_origins(negative=True), {"Q/a": None})

    def test_folder_below_its_own_copy_becomes_no_copy_of_it(self) -> None:
        self.give(READ, "P", "P/a", "P/a/deep")
        self.move("P/a/deep", None)
        self.move("P/a", "deep", copyShares={"from": self.find_id("deep")})
        self.assertEqual(self.read_origins(), {"P": None, "deep": "deep/a", "deep/a": "P"})
        self.give(EDIT, "deep", "deep/a")
        self.assertEqual(self.read_origins(), {"P": None, "deep": "deep/a", "deep/a": None})

    def test_invalid_copy_is_refused(self) -> None:
        top = self.find_id("P")
        for patch in (
            {"copyShares": True},
            {"copyShares": {}},
            {"copyShares": {"from": self.find_id("Q")}},
            {"copyShares": {"from": top, "principals": self.him}},
            {"copyShares": {"from": top}, f"shareWith/{self.him}": READ},
        ):
            [error] = self.call_set({"P/a": patch})["notUpdated"].values()
            self.assertEqual((error["type"], error["properties"]), ("invalidProperties", ["copyShares"]))

    def test_copy_in_another_account_needs_the_right_to_share_both_folders(self) -> None:
        self.share("lra")
        [plans] = [one["id"] for one in self.call_as_sharee("Mailbox/get")["list"] if one["name"] == "Plans"]
        call = ["Mailbox/set", {"accountId": self.bob, "update": {plans: {"copyShares": {"from": None}}}}, "c"]
        answer = self.post(call, using=[CORE, MAIL, SHARE])["methodResponses"][0][1]
        self.assertEqual(answer["notUpdated"][plans]["type"], "forbidden")


class UndoTests(TreeCase):
    def setUp(self) -> None:
        super().setUp()
        self.give(READ | {"includeSubfolders": True}, "P")
        self.origins = self.read_origins()

    def delete(self, *names: str) -> list[str]:
        ids = [self.find_id(name) for name in names]
        self.assertCountEqual(self.method("Mailbox/set", destroy=ids, onDestroyRemoveEmails=True)["destroyed"], ids)
        self.clock.advance(1)
        return ids

    def restore(self, ids: list[str], **more: Any) -> Any:
        return self.method("DeletedMailbox/restore", ids=ids, **more)

    def add_message(self, name: str) -> None:
        self.call_ok("POST", f"/mailboxes/{name.replace('/', '%2F')}/messages", raw(1))

    def test_undo_brings_back_only_the_named_folders_and_another_restore_their_subfolders(self) -> None:
        self.delete("P/b")
        ids = self.delete("P", "P/a", "P/a/deep")
        self.assertEqual(self.restore(ids, exact=True)["noLongerShared"], [])
        self.assertEqual(self.read_origins(), {"P": None, "P/a": "P", "P/a/deep": "P/a"})
        self.restore(self.delete("P/a", "P/a/deep")[:1])
        self.assertIn("P/a/deep", self.read_origins())

    def test_undo_leaves_a_folder_below_trash(self) -> None:
        self.move("Q", "Trash")
        self.restore(self.delete("Trash/Q"), exact=True)
        self.assertIn("Trash/Q", self.list_names())

    def test_repeated_undo_continues_and_gives_the_same_answer(self) -> None:
        self.add_message("P/b")
        names, ids = self.list_names().keys(), self.delete("P", "P/a", "P/a/deep", "P/b")

        def fail(*_: Any, **__: Any) -> None:
            raise Busy("try again")

        patch = self.patch(PostgresRecovery, "restore", fail)
        self.post(["DeletedMailbox/restore", {"accountId": self.account_id, "ids": ids, "exact": True}, "c"])
        patch.restore()
        self.give(READ, "Q")
        answer = self.restore(ids, exact=True)
        self.assertEqual((sorted(answer["restored"]), self.restore(ids, exact=True)), (sorted(ids), answer))
        self.assertEqual((self.list_names().keys(), self.read_origins()), (names, self.origins | {"Q": None}))
        self.assertEqual(self.successResultOf(self.store.mailboxes.find(self.ids[ANN], "P/b")).messages, 1)

    def test_subfolder_that_returns_before_its_parent_gets_its_share_with_that_of_the_parent(self) -> None:
        top, *_, below = self.delete("P", "P/a", "P/a/deep", "P/b")
        self.assertEqual((self.restore([below])["noLongerShared"], self.read_origins()), (["P/b"], {}))
        self.assertEqual((self.restore([top])["noLongerShared"], self.read_origins()), ([], self.origins))

    def test_parent_that_has_got_mail_meanwhile_stays_unshared(self) -> None:
        top, *_, below = self.delete("P", "P/a", "P/a/deep", "P/b")
        self.restore([below])
        self.add_message("P")
        self.assertEqual((self.restore([top], exact=True)["noLongerShared"], self.read_origins()), (["P"], {}))

    def test_private_namesake_does_not_return_into_a_folder_that_gets_its_shares_back(self) -> None:
        self.add_message("Q")
        ids = self.delete("Q")
        self.successResultOf(self.store.mailboxes.create(self.ids[ANN], NewMailbox("Q")))
        self.give(READ, "Q")
        answer = self.restore(ids + self.delete("Q"), exact=True)
        self.assertEqual(answer["restored"][ids[0]], self.find_id("Q (restored)"))
        self.assertEqual({"Q", "Q (restored)"} & self.read_origins().keys(), {"Q"})

    def test_restore_names_a_folder_that_was_moved_out_if_its_share_does_not_return(self) -> None:
        self.move("P/a", None)
        for seconds, unshared in ((0, []), (600, ["P", "P/b", "a", "a/deep"])):
            ids = self.delete("P", "P/b")
            self.clock.advance(seconds)
            self.assertCountEqual(self.restore(ids, exact=True)["noLongerShared"], unshared)

    def test_restore_of_an_email_says_that_its_folder_is_no_longer_shared(self) -> None:
        self.add_message("P/b")
        [mailbox] = self.delete("P/b")
        [email] = self.method("DeletedEmail/get", ids=None)["list"]
        answer = self.method("DeletedEmail/restore", ids=[email["id"]])
        self.assertEqual((email["mailboxId"], answer["noLongerShared"]), (mailbox, ["P/b"]))
