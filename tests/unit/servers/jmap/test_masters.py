"""What a master may and may not do by JMAP and in the user API."""

import re
from ipaddress import ip_network
from typing import Any

from twisted.logger import capturedLogs
from wsproto.events import CloseConnection

from sora.core.accounts.account_states import AccountKind
from sora.servers.jmap import session
from sora.servers.jmap.table import METHODS
from sora.servers.user_api.table import OPERATIONS
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.masters import NewMaster
from tests.unit.servers.admin_api.api_case import HttpResponse
from tests.unit.servers.jmap.jmap_case import RAW, basic
from tests.unit.servers.jmap.push.push_clients import Listener, WebSocketClient
from tests.unit.servers.jmap.submission.sending_case import TO, SendingTestCase
from tests.unit.servers.user_api.user_api_case import ANN, BOB, PASSWORD, hashed

SECRET = "the secret of the desk"
HASH = hashed(SECRET)
AS_MASTER = basic(f"{ANN}*desk", SECRET)

RIGHTS = (
    # A JMAP type, the methods that a master may call, and those that it may not.
    ("Core", "echo", ""),
    ("Mailbox", "get changes query queryChanges set", ""),
    ("Thread", "get changes", ""),
    ("Email", "get changes query queryChanges set import parse", "copy"),
    ("SearchSnippet", "get", ""),
    ("Blob", "get lookup upload", "copy"),
    ("Identity", "get changes", "set"),
    ("EmailSubmission", "get changes query queryChanges set", ""),
    ("MDN", "parse send", ""),
    ("Access", "", "get end"),
    ("AddressBook", "", "get changes set"),
    ("AppPassword", "", "get changes set"),
    ("Colleague", "", "search"),
    ("ContactCard", "", "get changes query queryChanges set copy"),
    ("DeletedEmail", "", "get query restore"),
    ("DeletedMailbox", "", "get restore"),
    ("Forward", "", "read change"),
    ("Password", "", "change"),
    ("Principal", "", "get changes query queryChanges set"),
    ("PushSubscription", "", "get set"),
    ("Quota", "", "get changes query queryChanges"),
    ("SearchSuggestion", "", "get"),
    ("ShareNotification", "", "get changes query queryChanges set"),
    ("SieveScript", "", "get query queryChanges set validate"),
    ("SignIn", "", "get set"),
    ("VacationResponse", "", "get set"),
    # The same for the paths of JMAP.
    ("/.well-known/jmap", "GET", ""),
    ("/jmap/api", "POST", ""),
    ("/jmap/download/", "GET", ""),
    ("/jmap/events", "GET", ""),
    ("/jmap/upload/", "POST", ""),
    ("/jmap/ws", "GET", ""),
    ("/jmap/ws/ticket", "", "POST"),
    # The same for the user API.
    ("/user/v1/openapi.json", "GET", ""),
    ("/user/v1/account", "", "GET"),
    ("/user/v1/app-passwords", "", "GET POST"),
    ("/user/v1/app-passwords/{id}", "", "DELETE"),
    ("/user/v1/auth/login", "", "POST"),
    ("/user/v1/auth/logout", "", "POST"),
    ("/user/v1/auth/refresh", "", "POST"),
    ("/user/v1/auth/sessions", "", "GET"),
    ("/user/v1/auth/sessions/{id}", "", "DELETE"),
    ("/user/v1/deleted/mailboxes", "", "GET"),
    ("/user/v1/deleted/mailboxes/restore", "", "POST"),
    ("/user/v1/deleted/messages", "", "GET"),
    ("/user/v1/deleted/messages/restore", "", "POST"),
    ("/user/v1/events", "", "GET"),
    ("/user/v1/filters", "", "GET"),
    ("/user/v1/filters/capabilities", "", "GET"),
    ("/user/v1/filters/{name}", "", "GET PUT DELETE"),
    ("/user/v1/filters/{name}/activate", "", "POST"),
    ("/user/v1/filters/{name}/deactivate", "", "POST"),
    ("/user/v1/forward", "", "GET PUT"),
    ("/user/v1/mailboxes", "", "GET POST"),
    ("/user/v1/mailboxes/{mailbox}", "", "GET DELETE"),
    ("/user/v1/mailboxes/{mailbox}/messages", "", "GET POST"),
    ("/user/v1/mailboxes/{mailbox}/rename", "", "POST"),
    ("/user/v1/mailboxes/{mailbox}/search", "", "GET"),
    ("/user/v1/mailboxes/{mailbox}/subscribe", "", "POST"),
    ("/user/v1/mailboxes/{mailbox}/unsubscribe", "", "POST"),
    ("/user/v1/messages/copy", "", "POST"),
    ("/user/v1/messages/delete", "", "POST"),
    ("/user/v1/messages/flags", "", "POST"),
    ("/user/v1/messages/move", "", "POST"),
    ("/user/v1/messages/{id}", "", "GET PATCH DELETE"),
    ("/user/v1/messages/{id}/body", "", "GET"),
    ("/user/v1/messages/{id}/parts/{number}", "", "GET"),
    ("/user/v1/messages/{id}/raw", "", "GET"),
    ("/user/v1/password", "", "PUT"),
    ("/user/v1/search", "", "GET"),
    ("/user/v1/sieve/check", "", "POST"),
    ("/user/v1/vacation", "", "GET PUT DELETE"),
)


def read_rights(beginning: str) -> dict[tuple[str, str], bool]:
    """Return whether each verb is allowed, for the rows whose first column begins with a pattern."""
    return {
        (name, verb): verb in allowed.split()
        for name, allowed, refused in RIGHTS
        if re.match(beginning, name)
        for verb in f"{allowed} {refused}".split()
    }


class MasterTestCase(SendingTestCase):
    """The master `desk` makes the JMAP requests for Ann, after `become_master`."""

    authorization = basic()

    def setUp(self) -> None:
        super().setUp()
        self.add_master("desk", protocols=("jmap",), domains=("example.org",))

    def add_master(self, name: str, **bounds: Any) -> None:
        self.successResultOf(self.store.masters.add(NewMaster(name=name, hash=HASH, **bounds)))

    def http(self, method: str, path: str, body: Any = None, *, headers: dict[str, str] | None = None) -> HttpResponse:
        return super().http(method, path, body, headers={"Authorization": self.authorization, **(headers or {})})

    def become_master(self) -> None:
        self.authorization = AS_MASTER

    def open_session(self, name: str, password: str = SECRET) -> HttpResponse:
        self.clock.advance(3_600)
        return self.http("GET", session.SESSION_PATH, headers={"Authorization": basic(name, password)})


class RightsTableTests(MasterTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.become_master()

    def test_each_jmap_method_is_allowed_or_forbidden_as_the_table_says(self) -> None:
        found = {}
        for name in METHODS:
            [[_, answer, _]] = self.post([name, {"accountId": self.account_id}, "c"])["methodResponses"]
            found[tuple(name.split("/"))] = answer.get("type") != "forbidden"
        self.assertEqual(found, read_rights("[A-Z]"))

    def test_each_jmap_path_is_allowed_or_forbidden_as_the_table_says(self) -> None:
        rights = read_rights("/(?!user)")
        paths = {value for name, value in vars(session).items() if name.endswith("_PATH")}
        self.assertEqual({path for path, _ in rights}, paths)
        # The invalid ping keeps the event source from staying open.
        found = {(path, verb): self.http(verb, f"{path}?ping=x").status not in (401, 403) for path, verb in rights}
        self.assertEqual(found, rights)

    def test_each_route_of_the_user_api_is_allowed_or_refused_as_the_table_says(self) -> None:
        found = {}
        for operation in OPERATIONS:
            path = f"/user/v1{operation.path}"
            body = {"email": f"{ANN}*desk", "password": SECRET} if operation.path == "/auth/login" else None
            answer = self.http(operation.method, re.sub(r"\{\w+\}", "1", path), body)
            found[path, operation.method] = answer.status not in (401, 403)
        self.assertEqual(found, read_rights("/user"))


class SignInTests(MasterTestCase):
    def test_session_offers_neither_tickets_nor_settings_and_the_use_is_recorded(self) -> None:
        offered = {name.rpartition(":")[2] for name in self.open_session(f"{ANN}*desk").json["capabilities"]}
        self.assertEqual(offered, {"core", "mail", "blob", "submission", "mdn", "websocket"})
        [past] = self.successResultOf(self.store.masters.list_uses(limit=9))
        self.assertEqual((past.use.master, past.use.address, past.use.protocol), ("desk", ANN, "jmap"))

    def test_only_a_master_with_jmap_and_the_domain_and_the_network_signs_in(self) -> None:
        self.add_master("all")
        self.add_master("http", protocols=("http", "imap"))
        self.add_master("other", protocols=("jmap",), domains=("example.net",))
        self.add_master("far", protocols=("jmap",), networks=(ip_network("192.0.2.0/24"),))
        self.add_master("near", protocols=("imap", "jmap"), networks=(ip_network("127.0.0.0/8"),))
        found = {name: self.open_session(f"{ANN}*{name}").status for name in ("all", "http", "other", "far", "near")}
        self.assertEqual(found, {"all": 401, "http": 401, "other": 401, "far": 401, "near": 200})
        self.assertEqual(self.open_session(f"{ANN}*desk", PASSWORD).status, 401)

    def test_master_opens_a_team_unless_that_is_suspended_and_its_own_password_does_not(self) -> None:
        self.successResultOf(self.store.accounts.set_kind(self.ids[BOB], AccountKind.TEAM))
        self.assertEqual(self.open_session(f"{BOB}*desk").json["username"], BOB)
        self.assertEqual(self.open_session(BOB, PASSWORD).status, 401)
        self.successResultOf(self.store.accounts.set_status(self.ids[BOB], AccountStatus.SUSPENDED))
        self.assertEqual(self.open_session(f"{BOB}*desk").status, 401)

    def test_removal_ends_the_streams_of_the_master_and_no_others(self) -> None:
        own, events = Listener(self), Listener(self, authorization=AS_MASTER)
        self.successResultOf(self.store.masters.remove("desk"))
        self.clock.pump([0, 0])
        has_ended = [one.transport.value().endswith(b"0\r\n\r\n") for one in (events, own)]
        self.assertEqual((events.status, has_ended), (200, [True, False]))
        self.assertEqual(self.open_session(f"{ANN}*desk").status, 401)
        own.leave()

    def test_websocket_ends_when_its_master_loses_the_domain_but_not_for_another_master(self) -> None:
        self.add_master("two", protocols=("jmap",), domains=("example.org", "example.net"))
        socket = WebSocketClient(self, authorization=basic(f"{ANN}*two", SECRET))
        self.successResultOf(self.store.masters.remove("desk"))
        self.clock.pump([0, 0])
        socket.send_json("Request", using=list(self.using), methodCalls=[["Forward/read", {}, "c"]])
        self.assertEqual(socket.read()[0]["methodResponses"][0][1]["type"], "forbidden")
        self.successResultOf(self.store.masters.withdraw_domain("example.org"))
        self.clock.pump([0, 0])
        self.assertEqual([type(event) for event in socket.events()], [CloseConnection])


class WorkTests(MasterTestCase):
    def test_master_sends_as_a_team_and_files_the_message(self) -> None:
        self.successResultOf(self.store.accounts.set_kind(self.ids[ANN], AccountKind.TEAM))
        self.become_master()
        done = self.method("Mailbox/set", create={"k": {"name": "Done"}})["created"]["k"]["id"]
        self.submit(onSuccessUpdateEmail={"#k": {"mailboxIds": {done: True}}})
        self.assertIn((ANN, TO), [(mail.sender, mail.recipient) for mail in self.queue()])
        self.assertEqual(len(self.emails(filter={"inMailbox": done})), 1)

    def test_log_names_the_master_that_sends(self) -> None:
        self.become_master()
        with capturedLogs() as lines:
            self.submit()
        self.assertEqual([line["address"] for line in lines if line.get("event") == "mail-submitted"], [f"{ANN}*desk"])

    def test_master_creates_no_mailbox_of_the_domain_or_of_another_account(self) -> None:
        self.share("lrswik")
        self.become_master()
        for name in ("Shared", "Other Users"):
            self.assertEqual(
                self.method("Mailbox/set", create={"k": {"name": name}})["notCreated"]["k"]["type"], "forbidden"
            )

    def test_deletion_is_recorded_under_the_name_of_the_master(self) -> None:
        self.upload(RAW)
        self.become_master()
        self.method("Email/set", destroy=self.emails())
        [deleted] = self.call_ok("GET", "/deleted/messages")["messages"]
        self.assertEqual(deleted["deleted_by"], f"{ANN}*desk")

    def test_master_neither_shares_nor_changes_nor_deletes_a_mailbox(self) -> None:
        self.become_master()
        id, shares = self.mailbox("trash"), {f"R{self.ids[BOB]}": {"mayReadItems": True}}
        for change in (
            {"create": {"k": {"name": "Open", "shareWith": shares}}},
            {"update": {id: {"shareWith": shares}}},
            {"destroy": [id]},
        ):
            self.assertEqual(self.error("Mailbox/set", **change)["type"], "forbidden")

    def test_master_neither_reads_nor_hears_of_an_account_that_shares_with_the_opened_one(self) -> None:
        self.share("lrswi")
        self.call_ok("POST", "/mailboxes/Plans/messages", RAW, token=(bobs := self.sign_in(BOB)))
        bob = f"A{self.ids[BOB]}"
        [email] = self.method("Email/get", accountId=bob, properties=["blobId"])["list"]
        self.become_master()
        self.assertEqual(list(self.http("GET", session.SESSION_PATH).json["accounts"]), [self.account_id])
        self.assertEqual(self.error("Email/get", accountId=bob)["type"], "accountNotFound")
        for account in (bob, self.account_id):
            self.assertEqual(self.http("GET", f"/jmap/download/{account}/{email['blobId']}/x").status, 404)
        events = Listener(self, authorization=AS_MASTER)
        self.call_ok("POST", "/mailboxes/Plans/messages", RAW + b"2", token=bobs)
        self.upload(RAW)
        self.clock.pump([1, 1])
        self.assertEqual({account for _, data in events.read() for account in data["changed"]}, {self.account_id})
        events.leave()

    def test_master_cannot_use_the_right_of_the_account_to_send_as_another(self) -> None:
        self.successResultOf(self.store.sending_rights.grant_right(self.ids[BOB], ANN, as_member=False))
        self.assertEqual([one["email"] for one in self.method("Identity/get")["list"]], [ANN, BOB])
        self.become_master()
        self.assertEqual([one["email"] for one in self.method("Identity/get")["list"]], [ANN])
        self.assertEqual(self.refused(self.make_draft(**{"from": [{"email": BOB}]}))["type"], "forbiddenFrom")

    def test_master_is_promised_only_what_it_may_do(self) -> None:
        self.method("Mailbox/set", create={"k": {"name": "Done"}})
        self.successResultOf(self.store.sending_rights.grant_right(self.ids[BOB], ANN, as_member=False))
        created = self.method("Identity/set", create={"team": {"email": BOB}, "own": {"email": ANN}})["created"]
        self.become_master()
        shown = {one["id"] for one in self.method("Identity/get")["list"]}
        self.assertEqual([created[name]["id"] in shown for name in ("team", "own")], [False, True])
        rights = [one["myRights"] for one in self.method("Mailbox/get")["list"]]
        self.assertEqual({one[name] for one in rights for name in ("mayRename", "mayDelete")}, {False})
        opened = self.open_session(f"{ANN}*desk").json
        [account] = opened["accounts"].values()
        self.assertLessEqual(account["accountCapabilities"].keys(), opened["capabilities"].keys())

    def test_master_cannot_download_a_filter_script(self) -> None:
        self.call_ok("PUT", "/filters/main", {"script": "keep;"})
        [script] = self.method("SieveScript/get")["list"]
        path = f"/jmap/download/{self.account_id}/{script['blobId']}/x"
        self.assertEqual(self.http("GET", path).status, 200)
        self.become_master()
        self.assertEqual(self.http("GET", path).status, 404)
