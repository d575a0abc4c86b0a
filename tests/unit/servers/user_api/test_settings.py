"""Tests of filters, vacation replies, app passwords and restoring deleted mail in the user API."""

from sora.storage.interfaces.accounts import CredentialKind
from tests.unit.servers.user_api.user_api_case import ANN, BOB, PASSWORD, UserApiTestCase

SCRIPT = 'require "fileinto";\nfileinto "Work";\n'
DAY = 86_400


class FilterTests(UserApiTestCase):
    def test_user_api_stores_and_activates_a_sieve_script(self) -> None:
        self.assertEqual(self.call_ok("PUT", "/filters/main", {"script": SCRIPT}), {"warnings": []})
        [listed] = self.call_ok("GET", "/filters")["filters"]
        self.assertEqual((listed["name"], listed["active"], listed["script"]), ("main", False, None))
        self.call_ok("POST", "/filters/main/activate")
        shown = self.call_ok("GET", "/filters/main")
        self.assertEqual((shown["script"], shown["active"], shown["size"]), (SCRIPT, True, len(SCRIPT)))
        self.refused(409, "DELETE", "/filters/main")
        self.call_ok("POST", "/filters/main/deactivate")
        self.call_ok("DELETE", "/filters/main")
        for method, more in (("GET", ""), ("DELETE", ""), ("POST", "/activate"), ("POST", "/deactivate")):
            self.refused(404, method, f"/filters/main{more}")

    def test_user_api_accepts_a_script_as_a_request_body_of_type_application_sieve(self) -> None:
        headers = {"Content-Type": "application/sieve; charset=utf-8"}
        self.call_ok("PUT", "/filters/b%C3%BCro", SCRIPT.encode(), headers=headers)
        self.assertEqual(self.call_ok("GET", "/filters/bu%CC%88ro")["script"], SCRIPT)
        self.refused(422, "PUT", "/filters/x", b'keep; # \xff"', headers=headers)

    def test_user_api_answers_an_invalid_sieve_script_with_422_and_the_position_of_the_error(self) -> None:
        for method, path in (("PUT", "/filters/main"), ("POST", "/sieve/check")):
            told = self.refused(422, method, path, {"script": "keep;\n  frob;"})
            self.assertEqual([one["field"] for one in told["errors"]], ["2:3"])
        self.assertEqual(self.call_ok("GET", "/filters")["filters"], [])

    def test_user_api_lists_the_sieve_extensions_and_the_script_size_limit(self) -> None:
        told = self.call_ok("GET", "/filters/capabilities")
        self.assertIn("fileinto", told["extensions"])
        self.assertGreater(told["max_script_size"], 1_000)


class VacationTests(UserApiTestCase):
    def test_vacation_reply_is_active_only_between_its_start_and_end_dates(self) -> None:
        self.assertEqual(self.call_ok("GET", "/vacation")["enabled"], False)
        now = int(self.clock.seconds())
        body = {"text": "Back soon", "subject": "Away", "starts_at": "2027-01-20T00:00:00Z", "ends_at": "2027-02-01"}
        told = self.call_ok("PUT", "/vacation", body)
        self.assertEqual((told["enabled"], told["active"], told["days"]), (True, False, 7))
        find = self.store.accounts.find_recipients
        self.assertIsNone(self.successResultOf(find([ANN]))[ANN].vacation)
        self.clock.advance(1_800_403_200 + DAY - now)
        self._token = None
        self.assertTrue(self.call_ok("GET", "/vacation")["active"])
        self.assertEqual(self.successResultOf(find([ANN]))[ANN].vacation.text, "Back soon")
        self.call_ok("PUT", "/vacation", {"text": "Back soon", "enabled": False})
        self.assertIsNone(self.successResultOf(find([ANN]))[ANN].vacation)
        self.assertEqual(self.call_ok("GET", "/vacation")["text"], "Back soon")
        self.call_ok("DELETE", "/vacation")
        self.assertEqual(self.call_ok("GET", "/vacation")["text"], "")

    def test_invalid_vacation_settings_get_422(self) -> None:
        for body, field in (
            ({}, "text"),
            ({"text": " \n"}, "text"),
            ({"text": "x", "days": 0}, "days"),
            ({"text": "x", "starts_at": "2027-02-01", "ends_at": "2027-02-01"}, "ends_at"),
            ({"text": "x", "starts_at": "tomorrow"}, "starts_at"),
        ):
            self.assertEqual(self.refused(422, "PUT", "/vacation", body)["errors"][0]["field"], field)


class AppPasswordTests(UserApiTestCase):
    def test_app_password_is_shown_once_and_works_until_deleted(self) -> None:
        made = self.call_ok("POST", "/app-passwords", {"name": "phone", "protocols": ["imap", "http"]})
        [listed] = self.call_ok("GET", "/app-passwords")["credentials"]
        self.assertEqual((listed["id"], listed["name"]), (made["id"], "phone"))
        self.assertNotIn(made["password"], str(listed))
        self.sign_in(password=made["password"])
        self.refused(409, "POST", "/app-passwords", {"name": "phone"})
        self.call_ok("DELETE", f"/app-passwords/{made['id']}")
        self.refused(401, "POST", "/auth/login", {"email": ANN, "password": made["password"]}, token=None)
        self.refused(404, "DELETE", f"/app-passwords/{made['id']}")

    def test_login_with_an_app_password_cannot_create_or_delete_app_passwords(self) -> None:
        made = self.call_ok("POST", "/app-passwords", {"name": "web", "protocols": ["http"]})
        token = self.sign_in(password=made["password"])
        self.refused(403, "POST", "/app-passwords", {"name": "more"}, token=token)
        self.refused(403, "DELETE", f"/app-passwords/{made['id']}", token=token)
        self.assertEqual(len(self.call_ok("GET", "/app-passwords", token=token)["credentials"]), 1)

    def test_main_password_is_not_listed_or_deletable_as_an_app_password(self) -> None:
        self.assertEqual(self.call_ok("GET", "/app-passwords")["credentials"], [])
        [main] = self.successResultOf(self.store.credentials.list_credentials(self.ids[ANN]))
        self.assertIs(main.kind, CredentialKind.MAIN)
        self.refused(404, "DELETE", f"/app-passwords/{main.id}")
        self.sign_in(password=PASSWORD)


class UndeletingTests(UserApiTestCase):
    def test_user_api_lists_and_restores_a_deleted_message(self) -> None:
        id = self.upload(b"Subject: precious\n\n.\n", "Archive")
        self.call_ok("DELETE", f"/messages/{id}?permanently=true")
        [lost] = self.call_ok("GET", "/deleted/messages")["messages"]
        self.assertEqual((lost["id"], lost["mailbox"], lost["subject"]), (id, "Archive", "precious"))
        self.assertEqual((lost["deleted_by"], lost["protocol"]), (ANN, "http"))
        self.assertEqual(
            self.call_ok("POST", "/deleted/messages/restore", {"ids": [id], "dry_run": True})["messages"], 1
        )
        self.assertEqual(self.call_ok("GET", "/mailboxes/Archive")["total"], 0)
        self.assertEqual(self.call_ok("POST", "/deleted/messages/restore", {"ids": [id]})["messages"], 1)
        self.assertEqual(self.call_ok("GET", "/mailboxes/Archive")["total"], 1)
        self.refused(422, "POST", "/deleted/messages/restore", {})

    def test_user_api_lists_and_restores_a_deleted_mailbox(self) -> None:
        self.call_ok("POST", "/mailboxes", {"name": "Work"})
        self.upload(b"Subject: a\n\n.\n", "Work")
        self.call_ok("DELETE", "/mailboxes/Work")
        self.assertEqual(self.call_ok("GET", "/deleted/mailboxes")["mailboxes"][0]["mailbox"], "Work")
        back = self.call_ok("POST", "/deleted/mailboxes/restore", {"mailbox": "Work", "into": "Old"})
        self.assertEqual((back["into"], back["messages"]), ("Old", 1))
        self.refused(404, "POST", "/deleted/mailboxes/restore", {"mailbox": "Nowhere"})

    def test_user_api_neither_lists_nor_restores_deleted_messages_of_another_user(self) -> None:
        his = self.sign_in(BOB)
        id = self.call_ok("POST", "/mailboxes/Plans/messages", b"Subject: secret\n\n.\n", token=his)["id"]
        self.call_ok("DELETE", f"/messages/{id}?permanently=true", token=his)
        self.assertEqual(self.call_ok("GET", "/deleted/messages")["messages"], [])
        self.assertEqual(self.call_ok("POST", "/deleted/messages/restore", {"ids": [id]})["messages"], 0)

    def test_deleted_mail_under_legal_hold_is_hidden_from_the_user(self) -> None:
        self.successResultOf(self.store.recoveries.set_hold(self.ids[ANN], "a case"))
        self.call_ok("DELETE", f"/messages/{self.upload(b'Subject: old')}?permanently=true")
        self.call_ok("POST", "/mailboxes", {"name": "Work"})
        self.call_ok("DELETE", "/mailboxes/Work")
        self.clock.advance(15 * DAY)
        self._token = None
        self.assertEqual(self.call_ok("GET", "/deleted/messages?since=2000-01-01")["messages"], [])
        self.assertEqual(self.call_ok("GET", "/deleted/mailboxes")["mailboxes"], [])
        self.assertEqual(self.call_ok("POST", "/deleted/messages/restore", {"mailbox": "INBOX"})["messages"], 0)
        self.refused(404, "POST", "/deleted/mailboxes/restore", {"mailbox": "Work"})
