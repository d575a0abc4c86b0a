"""JMAP: the members of a team get its signature, unless they have their own."""

from typing import Any

from sora.core.accounts.account_states import AccountKind
from sora.storage.interfaces.identities import IdentitySettings, make_address_id
from tests.unit.servers.jmap.jmap_case import JmapTestCase
from tests.unit.servers.user_api.user_api_case import ANN, BOB


class TeamSignatureTests(JmapTestCase):
    """Ann may send as Bob."""

    def setUp(self) -> None:
        super().setUp()
        ids = {"bob": self.ids[BOB], "ann": self.ids[ANN]}
        self.store.sql(
            "INSERT INTO sending_rights (account_id, sender_id, is_member) VALUES (%(bob)s, %(ann)s, false)", ids
        )
        self.set_owners("First")

    def set_owners(self, text: str) -> None:
        settings = IdentitySettings(text_signature=text)
        self.successResultOf(self.store.identities.set_identity(self.ids[BOB], make_address_id(BOB), settings))

    def read_identity(self) -> Any:
        return next(one for one in self.method("Identity/get")["list"] if one["email"] == BOB)

    def change(self, **values: str) -> None:
        self.assertTrue(self.method("Identity/set", update={self.read_identity()["id"]: values})["updated"])

    def test_signature_of_a_person_stays_with_that_person(self) -> None:
        self.assertEqual(self.read_identity()["textSignature"], "")

    def test_member_follows_the_teams_signature_unless_she_has_her_own(self) -> None:
        self.successResultOf(self.store.accounts.set_kind(self.ids[BOB], AccountKind.TEAM))
        self.change(name="Ann of Sales")
        self.set_owners("Second")
        self.assertEqual(self.read_identity()["textSignature"], "Second")
        self.change(textSignature="Mine")
        self.set_owners("Third")
        self.assertEqual(self.read_identity()["textSignature"], "Mine")
        self.change(textSignature="")
        self.assertEqual(self.read_identity()["textSignature"], "Third")
