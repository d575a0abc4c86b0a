"""JMAP: identities, and their states and changes."""

from typing import Any

from tests.unit.servers.jmap.jmap_case import JmapTestCase
from tests.unit.servers.jmap.push.push_clients import Listener
from tests.unit.servers.user_api.user_api_case import ANN

ALIAS = "ann.other@example.org"


class IdentityTests(JmapTestCase):
    """Each address of the account is an identity, and users add further ones."""

    def identities(self, **arguments: Any) -> list[Any]:
        """Return all identities."""
        return list(self.method("Identity/get", **arguments)["list"])

    def add_alias(self) -> None:
        """Give the account a second address."""
        self.successResultOf(self.store.accounts.add_alias(self.ids[ANN], ALIAS))

    def create(self, **properties: Any) -> Any:
        """Create an identity and return the response."""
        return self.method("Identity/set", create={"k": {"email": ANN, **properties}})

    def test_jmap_lists_a_new_alias_as_an_identity_after_the_primary_address(self) -> None:
        [first] = self.identities()
        self.assertEqual((first["email"], first["mayDelete"], first["replyTo"]), (ANN, False, None))
        state = self.method("Identity/get", ids=[])["state"]
        self.add_alias()
        self.assertEqual([one["email"] for one in self.identities()], [ANN, ALIAS])
        changes = self.method("Identity/changes", sinceState=state)
        self.assertEqual(changes["created"], [self.identities()[1]["id"]])
        again = self.method("Identity/changes", sinceState=changes["newState"])
        self.assertEqual((again["created"], again["newState"]), ([], changes["newState"]))

    def test_jmap_can_create_and_update_and_destroy_an_additional_identity(self) -> None:
        address = {"name": None, "email": "box@example.net"}
        made = self.create(name="Ann", bcc=[address])
        id = made["created"]["k"]["id"]
        self.assertTrue(made["created"]["k"]["mayDelete"])
        self.assertNotIn("name", made["created"]["k"])
        self.assertNotEqual(made["oldState"], made["newState"])
        changed = self.method("Identity/set", update={id: {"textSignature": "-- \nAnn", "bcc": None}})
        self.assertEqual((changed["updated"], changed["oldState"]), ({id: None}, made["newState"]))
        [one] = self.identities(ids=[id], properties=["name", "bcc", "textSignature"])
        self.assertEqual(one, {"id": id, "name": "Ann", "bcc": None, "textSignature": "-- \nAnn"})
        self.assertEqual(self.method("Identity/set", destroy=[id])["destroyed"], [id])
        self.assertEqual(self.method("Identity/get", ids=[id])["notFound"], [id])

    def test_jmap_refuses_invalid_changes_to_an_identity_with_errors_such_as_forbiddenfrom(self) -> None:
        [own] = self.identities()
        for properties, error in (
            ({"email": "bob@example.org"}, "forbiddenFrom"),
            ({"email": "nobody"}, "forbiddenFrom"),
            ({"email": None}, "invalidProperties"),
            ({"mayDelete": True}, "invalidProperties"),
            ({"name": 5}, "invalidProperties"),
            ({"replyTo": [{"email": "x"}]}, "invalidProperties"),
        ):
            self.assertEqual(self.create(**properties)["notCreated"]["k"]["type"], error, properties)
        answer = self.method(
            "Identity/set", update={own["id"]: {"email": ALIAS}, "I99": {"name": "x"}}, destroy=[own["id"], "I99"]
        )
        self.assertEqual(
            {id: one["type"] for id, one in answer["notDestroyed"].items()}, {own["id"]: "forbidden", "I99": "notFound"}
        )
        self.assertEqual(
            {id: one["type"] for id, one in answer["notUpdated"].items()}, {own["id"]: "willDestroy", "I99": "notFound"}
        )
        refused = self.method("Identity/set", update={own["id"]: {"email": ALIAS}})["notUpdated"][own["id"]]
        self.assertEqual((refused["type"], refused["properties"]), ("invalidProperties", ["email"]))
        self.assertEqual(answer["oldState"], answer["newState"])

    def test_new_jmap_identity_can_be_updated_by_its_creation_id_in_the_same_call(self) -> None:
        answer = self.method("Identity/set", create={"k": {"email": ANN}}, update={"#k": {"name": "Ann"}})
        self.assertEqual((list(answer["created"]), answer["updated"]), (["k"], {answer["created"]["k"]["id"]: None}))
        self.assertEqual(self.identities()[1]["name"], "Ann")

    def test_jmap_identity_set_answers_statemismatch_if_ifinstate_is_outdated(self) -> None:
        state = self.method("Identity/get", ids=[])["state"]
        self.create()
        self.assertEqual(
            self.error("Identity/set", ifInState=state, create={"k": {"email": ANN}})["type"], "stateMismatch"
        )
        for made_up in ("99", "x", "", "9" * 30):
            self.assertEqual(self.error("Identity/changes", sinceState=made_up)["type"], "cannotCalculateChanges")

    def test_adding_an_alias_pushes_a_new_jmap_identity_state(self) -> None:
        listener = Listener(self)
        self.addCleanup(listener.leave)
        self.add_alias()
        [(_, data)] = listener.read()
        state = self.method("Identity/get", ids=[])["state"]
        self.assertEqual(data["changed"][self.account_id], {"Identity": state})

    def test_jmap_event_source_pushes_missed_identity_changes_on_reconnect(self) -> None:
        listener = Listener(self)
        self.add_alias()
        listener.read()
        listener.leave()
        self.create()
        back = Listener(self, last=listener.last)
        self.addCleanup(back.leave)
        self.assertEqual(len(back.read()), 1)
