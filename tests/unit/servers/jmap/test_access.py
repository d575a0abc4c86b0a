"""Tests of the owner's list of access, and of the records of her changes."""

from typing import Any

from twisted.logger import capturedLogs

from sora.storage.interfaces.audit_trail import AuditQuery
from sora.storage.interfaces.outbox import NewOutgoing, OutgoingReason
from tests.unit.servers.jmap.jmap_case import JmapTestCase, basic
from tests.unit.servers.user_api.user_api_case import ANN

THIEF = "thief@elsewhere.example"


class OwnAccessTests(JmapTestCase):
    def list_entries(self, kind: str) -> list[Any]:
        return [one for one in self.method("Access/get")["list"] if one["kind"] == kind]

    def set_reply_address(self) -> None:
        id = self.method("Identity/get")["list"][0]["id"]
        self.method("Identity/set", update={id: {"replyTo": [{"email": THIEF}], "textSignature": "private words"}})

    def test_owner_sees_a_reply_address_and_ends_it(self) -> None:
        self.set_reply_address()
        [entry] = self.list_entries("identity")
        self.assertEqual((entry["addresses"], entry["traits"], entry["mayEnd"]), ([THIEF], ["reply_to"], True))
        self.assertEqual(
            [self.method("Access/end", kind="identity", entry=entry["id"])["ended"] for _ in "12"], [True, False]
        )
        own = self.method("Identity/get")["list"][0]
        self.assertEqual((own["replyTo"], own["textSignature"]), (None, "private words"))

    def test_owner_cannot_end_passwords_or_factors_here(self) -> None:
        [entry] = self.list_entries("password")
        self.assertFalse(entry["mayEnd"])
        self.assertEqual(self.error("Access/end", kind="password", entry=entry["id"])["type"], "forbidden")
        self.assertEqual(self.error("Access/end", kind="nothing", entry="")["type"], "invalidArguments")

    def test_owner_does_not_see_the_copies_that_scripts_have_queued(self) -> None:
        for reason in (OutgoingReason.REDIRECT, OutgoingReason.SUBMISSION):
            mail = NewOutgoing(account=self.ids[ANN], reason=reason, sender=ANN, recipient=THIEF, head=b"\r\n")
            self.successResultOf(self.store.outbox.add([mail]))
        self.assertEqual([one["traits"] for one in self.list_entries("waiting_mail")], [["submission"]])

    def test_app_password_does_not_open_the_list(self) -> None:
        password = self.method("AppPassword/set", create={"k": {"name": "phone"}})["created"]["k"]["password"]
        body = {"using": list(self.using), "methodCalls": [["Access/get", {"accountId": self.account_id}, "c"]]}
        answer = self.http("POST", "/jmap/api", body, headers={"Authorization": basic(password=password)})
        self.assertEqual(answer.json["methodResponses"][0][1]["type"], "forbidden")

    def test_changes_of_ways_in_and_out_are_recorded_without_personal_text(self) -> None:
        made = self.method("AppPassword/set", create={"k": {"name": "phone"}})["created"]["k"]
        self.method("AppPassword/set", destroy=[made["id"]])
        self.set_reply_address()
        self.method("VacationResponse/set", update={"singleton": {"isEnabled": True, "textBody": "private words"}})
        self.call_ok("PUT", "/filters/rules", {"script": f'redirect "{THIEF}"; # private words', "activate": True})
        self.clock.advance(2)
        events = self.successResultOf(self.store.audit_trail.list_events(AuditQuery(), limit=20))
        expected = [
            ("add own app password", "phone"),
            ("revoke own app password", "phone"),
            ("change own identity", f"{ANN}; Reply-To {THIEF}; signature changed"),
            ("set own automatic reply", "on"),
            ("store own script", f"rules, which sends to {THIEF}"),
            ("activate own script", "rules"),
        ]
        self.assertEqual([(one.action, one.detail) for one in reversed(events)], expected)
        self.assertEqual({(one.who, one.email, one.peer) for one in events}, {(ANN, ANN, "127.0.0.1")})

    def test_each_session_is_logged_and_a_password_in_each_request_once_an_hour(self) -> None:
        with capturedLogs() as lines:
            self.sign_in()
            for seconds in (0, 1_000, 1_000, 2_000):
                self.clock.advance(seconds)
                self.method("Mailbox/get")
        logged = [(line["address"], line["peer"]) for line in lines if line.get("event") == "signed-in-http"]
        self.assertEqual(logged, [(ANN, "127.0.0.1")] * 3)
