"""JMAP: passwords, sign-ins and removed mail, for which sora has a capability of its own."""

from typing import Any

import attrs

from sora.self_service.caller import UserServices
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase, basic
from tests.unit.servers.user_api.user_api_case import ANN, PASSWORD

DAY = 86_400


class AppPasswordTests(JmapTestCase):
    """AppPassword: a password for one program."""

    def create(self, **properties: Any) -> Any:
        """Return the answer to creating an app password."""
        return self.method("AppPassword/set", create={"k": properties})

    def test_jmap_lists_a_new_app_password_without_revealing_the_secret(self) -> None:
        answer = self.create(
            name="phone", protocols=["http"], networks=["10.0.0.0/8"], expiresAt="2100-01-01T00:00:00Z"
        )
        made = answer["created"]["k"]
        [listed] = self.method("AppPassword/get")["list"]
        self.assertEqual((listed["id"], listed["name"], listed["protocols"]), (made["id"], "phone", ["http"]))
        self.assertNotIn(made["password"], str(listed))
        self.assertEqual(self.method("AppPassword/changes", sinceState=answer["oldState"])["created"], [made["id"]])
        self.assertEqual(self.call_ok("GET", "/app-passwords")["credentials"][0]["name"], "phone")
        self.assertEqual(self.method("AppPassword/set", destroy=[made["id"]])["destroyed"], [made["id"]])
        self.assertEqual(self.method("AppPassword/get")["list"], [])

    def test_jmap_refuses_to_create_an_invalid_or_duplicate_app_password(self) -> None:
        self.create(name="phone")
        for properties, error in (
            ({}, "invalidProperties"),
            ({"name": "5"}, "invalidProperties"),
            ({"name": "x", "expiresAt": "2000-01-01T00:00:00Z"}, "invalidProperties"),
            ({"name": "x", "password": "mine"}, "invalidProperties"),
            ({"name": "phone"}, "alreadyExists"),
        ):
            self.assertEqual(self.create(**properties)["notCreated"]["k"]["type"], error, properties)
        refused = self.create(name="x", expiresAt="2000-01-01T00:00:00Z")["notCreated"]["k"]
        self.assertEqual(refused["properties"], ["expiresAt"])

    def test_user_cannot_create_an_app_password_while_signed_in_with_an_app_password(self) -> None:
        made = self.create(name="phone")["created"]["k"]
        call = ["AppPassword/set", {"accountId": self.account_id, "create": {"k": {"name": "x"}}}, "c"]
        answer = self.http(
            "POST",
            "/jmap/api",
            {"using": list(self.using), "methodCalls": [call]},
            headers={"Authorization": basic(ANN, made["password"])},
        )
        self.assertEqual(answer.json["methodResponses"][0][1]["notCreated"]["k"]["type"], "forbidden")


class SignInTests(JmapTestCase):
    """SignIn: the sessions that have a token."""

    def test_jmap_client_can_list_and_end_login_sessions(self) -> None:
        first = self.sign_in()
        self.clock.advance(1)
        second = self.sign_in(headers={"User-Agent": "phone"})
        found = self.method("SignIn/get")["list"]
        self.assertEqual([(one["client"], one["isCurrent"]) for one in found], [("phone", False), ("", False)])
        self.assertEqual(self.method("SignIn/set", destroy=[found[0]["id"]])["destroyed"], [found[0]["id"]])
        self.refused(401, "GET", "/account", token=second)
        self.call_ok("GET", "/account", token=first)

    def test_jmap_ends_all_other_login_sessions_on_request(self) -> None:
        other = self.sign_in()
        call = ["SignIn/set", {"accountId": self.account_id, "destroyOthers": True}, "c"]
        body = {"using": list(self.using), "methodCalls": [call]}
        answer = self.call("POST", "/jmap/api", body, base="").json["methodResponses"][0][1]
        self.assertEqual(len(answer["destroyed"]), 1)
        self.refused(401, "GET", "/account", token=other)
        [left] = self.call_ok("GET", "/auth/sessions")["sessions"]
        self.assertTrue(left["current"])


class PasswordTests(JmapTestCase):
    """Password/change."""

    def test_changing_the_main_password_over_jmap_ends_all_login_sessions(self) -> None:
        token = self.sign_in()
        self.method("Password/change", currentPassword=PASSWORD, newPassword="a new secret")
        self.refused(401, "GET", "/account", token=token)
        self.assertEqual(self.http("GET", "/.well-known/jmap").status, 401)
        self.sign_in(password="a new secret")

    def test_password_change_needs_the_current_main_password(self) -> None:
        app = self.method("AppPassword/set", create={"k": {"name": "phone"}})["created"]["k"]["password"]
        for current in ("wrong", app):
            refused = self.error("Password/change", currentPassword=current, newPassword="a new secret")
            self.assertEqual((refused["type"], refused["arguments"]), ("invalidArguments", ["currentPassword"]))
        refused = self.error("Password/change", currentPassword=PASSWORD, newPassword="")
        self.assertEqual(refused["arguments"], ["newPassword"])
        self.sign_in()


class FixedPasswordTests(JmapTestCase):
    """Password changes are turned off."""

    def make_services(self) -> UserServices:
        return attrs.evolve(super().make_services(), password_changes=False)

    def test_jmap_password_change_is_forbidden_if_disabled_in_the_configuration(self) -> None:
        refused = self.error("Password/change", currentPassword=PASSWORD, newPassword="a new secret")
        self.assertEqual(refused["type"], "forbidden")
        session = self.http("GET", "/.well-known/jmap").json["accounts"][self.account_id]["accountCapabilities"]
        shown = session["urn:sora:params:jmap:account"]
        self.assertEqual(
            shown,
            {
                "mayChangePassword": False,
                "minPasswordLength": 8,
                "mayCreateAppPassword": True,
                "maySearchColleagues": False,
                "hasOwnReadMarks": False,
            },
        )


class DeletedEmailTests(JmapTestCase):
    """DeletedEmail and DeletedMailbox."""

    def test_jmap_restores_a_destroyed_email_unchanged(self) -> None:
        self.upload(RAW, "Archive")
        self.upload(RAW.replace(b"<1@", b"<2@"))
        [id] = self.emails(filter={"inMailbox": self.mailbox("archive")})
        before = self.email(id)
        self.method("Email/set", destroy=self.emails())
        query = {"accountId": self.account_id, "filter": {"emailIds": [id]}}
        ids = {"resultOf": "a", "name": "DeletedEmail/query", "path": "/ids"}
        answers = self.post(
            ["DeletedEmail/query", query, "a"],
            ["DeletedEmail/get", {"accountId": self.account_id, "#ids": ids}, "b"],
            ["DeletedEmail/restore", {"accountId": self.account_id, "#ids": ids}, "c"],
            ["Email/get", {"accountId": self.account_id, "ids": [id]}, "d"],
        )["methodResponses"]
        [deleted] = answers[1][1]["list"]
        self.assertEqual((deleted["emailId"], deleted["mailboxName"], deleted["deletedBy"]), (id, "Archive", ANN))
        self.assertEqual((deleted["subject"], deleted["from"][0]["name"]), ("Grüße", "Bob"))
        self.assertEqual(answers[2][1]["restored"], {deleted["id"]: id})
        self.assertEqual(answers[3][1]["list"], [before])
        [other] = self.method("DeletedEmail/query", calculateTotal=True)["ids"]
        again = self.method("DeletedEmail/restore", ids=[deleted["id"], other, "D99-1", "x"])
        self.assertEqual((list(again["restored"]), len(again["notRestored"])), ([other], 3))

    def test_jmap_can_still_parse_the_blob_of_a_destroyed_email(self) -> None:
        self.upload(RAW)
        self.method("Email/set", destroy=self.emails())
        [one] = self.method("DeletedEmail/get")["list"]
        parsed = self.method("Email/parse", blobIds=[one["blobId"]], properties=["preview"])["parsed"]
        self.assertEqual(parsed[one["blobId"]]["preview"], "Hello Ann")

    def test_jmap_query_for_deleted_emails_supports_paging_and_filters(self) -> None:
        for number in range(3):
            self.upload(RAW.replace(b"<1@", b"<%d@" % number), "Archive" if number else "INBOX")
        self.method("Email/set", destroy=self.emails())
        every = self.method("DeletedEmail/query")["ids"]
        self.assertEqual(self.method("DeletedEmail/query", position=1, limit=1)["ids"], every[1:2])
        self.assertEqual(len(self.method("DeletedEmail/query", filter={"mailboxName": "Archive"})["ids"]), 2)
        self.assertEqual(self.method("DeletedEmail/query", filter={"after": "2100-01-01T00:00:00Z"})["ids"], [])
        self.assertEqual(self.error("DeletedEmail/query", filter={"subject": "x"})["type"], "unsupportedFilter")
        self.clock.advance(15 * DAY)
        self.assertEqual(self.method("DeletedEmail/query")["ids"], [])
        self.assertEqual(self.method("DeletedEmail/restore", ids=every)["restored"], None)

    def test_deleted_mailbox_returns_with_its_child_once_if_both_are_named(self) -> None:
        create = {"k": {"name": "Work"}, "c": {"name": "May", "parentId": "#k"}}
        made = self.method("Mailbox/set", create=create)["created"]
        self.method("Mailbox/set", destroy=[made["c"]["id"], made["k"]["id"]])
        ids = {one["name"]: one["id"] for one in self.method("DeletedMailbox/get")["list"]}
        restored = self.method("DeletedMailbox/restore", ids=[ids["Work/May"], ids["Work"]])["restored"]
        self.assertEqual((restored.keys(), self.method("DeletedMailbox/get")["list"]), (set(ids.values()), []))

    def test_earlier_one_of_two_deleted_mailboxes_with_the_same_name_returns_by_its_id(self) -> None:
        for _ in range(2):
            made = self.method("Mailbox/set", create={"k": {"name": "Work"}})["created"]["k"]["id"]
            self.method("Mailbox/set", destroy=[made])
        later, earlier = self.method("DeletedMailbox/get")["list"]
        self.method("DeletedMailbox/restore", ids=[earlier["id"]])
        self.assertEqual(self.method("DeletedMailbox/get")["list"], [later])

    def test_jmap_restores_a_deleted_mailbox_with_its_messages(self) -> None:
        made = self.method("Mailbox/set", create={"k": {"name": "Work"}})["created"]["k"]["id"]
        self.upload(RAW, "Work")
        self.method("Mailbox/set", destroy=[made], onDestroyRemoveEmails=True)
        [one] = self.method("DeletedMailbox/get")["list"]
        self.assertEqual((one["name"], one["totalEmails"], one["deletedBy"]), ("Work", 1, ANN))
        restored = self.method("DeletedMailbox/restore", ids=[one["id"], "F999"])
        [id] = restored["restored"].values()
        self.assertEqual(len(self.emails(filter={"inMailbox": id})), 1)
        self.assertEqual(list(restored["notRestored"]), ["F999"])
