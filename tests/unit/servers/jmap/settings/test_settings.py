"""JMAP: vacation responses and Sieve scripts, which the user API and ManageSieve share."""

from typing import Any

from sora.storage.interfaces.vacations import VacationRow
from tests.unit.servers.jmap.jmap_case import JmapTestCase
from tests.unit.servers.user_api.user_api_case import ANN

SCRIPT = b'require "fileinto";\nfileinto "Work";\n'


class VacationResponseTests(JmapTestCase):
    """RFC 8621 8: the singleton."""

    def vacation(self) -> Any:
        """Return the vacation response."""
        [found] = self.method("VacationResponse/get")["list"]
        return found

    def update(self, **patch: Any) -> Any:
        """Change the vacation response and return the answer."""
        return self.method("VacationResponse/set", update={"singleton": patch})

    def test_default_vacation_response_is_disabled_and_empty(self) -> None:
        nothing = dict.fromkeys(("fromDate", "toDate", "subject", "textBody", "htmlBody"))
        self.assertEqual(self.vacation(), {"id": "singleton", "isEnabled": False, **nothing})
        found = self.method("VacationResponse/get", ids=["singleton", "x"])
        self.assertEqual((len(found["list"]), found["notFound"]), (1, ["x"]))

    def test_jmap_and_the_user_api_read_and_write_the_same_vacation_response(self) -> None:
        dates = {"fromDate": "2027-01-20T00:00:00Z", "toDate": "2027-02-01T00:00:00Z"}
        told = self.update(isEnabled=True, subject="Away", textBody="Back soon", htmlBody="<b>Back</b> soon", **dates)
        self.assertEqual(told["updated"], {"singleton": None})
        self.assertNotEqual(told["oldState"], told["newState"])
        shown = self.call_ok("GET", "/vacation")
        self.assertEqual((shown["enabled"], shown["text"], shown["html"]), (True, "Back soon", "<b>Back</b> soon"))
        self.call_ok("PUT", "/vacation", {"text": "Later", "days": 3})
        self.assertEqual((self.vacation()["textBody"], self.vacation()["htmlBody"]), ("Later", None))

    def test_updating_the_jmap_vacation_response_changes_only_the_given_properties(self) -> None:
        self.call_ok("PUT", "/vacation", {"text": "Back soon", "days": 3, "enabled": True})
        self.update(textBody="Later")
        self.assertTrue(self.vacation()["isEnabled"])
        self.assertEqual(self.call_ok("GET", "/vacation")["days"], 3)
        self.update(htmlBody="<p>One</p><p>Two</p>", textBody=None)
        self.assertEqual(self.call_ok("GET", "/vacation")["text"], "One\nTwo")

    def test_jmap_refuses_vacation_settings_with_invalid_properties(self) -> None:
        for patch, properties in (
            ({"fromDate": "2027-02-01T00:00:00Z", "toDate": "2027-02-01T00:00:00Z"}, ["toDate"]),
            ({"fromDate": "tomorrow"}, ["fromDate"]),
            ({"isEnabled": "yes"}, ["isEnabled"]),
            ({"textBody": "x" * 20_000}, ["textBody"]),
            ({"id": "other"}, ["id"]),
        ):
            refused = self.update(**patch)["notUpdated"]["singleton"]
            self.assertEqual((refused["type"], refused["properties"]), ("invalidProperties", properties))
        late = self.update(fromDate="2027-02-01T00:00:00Z", toDate="2027-01-01T00:00:00Z")["notUpdated"]["singleton"]
        self.assertEqual(late["description"], "toDate: must be later than fromDate")
        told = self.method("VacationResponse/set", create={"k": {"isEnabled": True}}, destroy=["singleton"])
        self.assertEqual(told["notCreated"]["k"]["type"], "singleton")
        self.assertEqual(told["notDestroyed"]["singleton"]["type"], "singleton")
        self.assertIsNone(self.successResultOf(self.store.vacations.find(self.ids[ANN])))

    def test_recipient_lookup_returns_the_html_vacation_text_that_was_set_over_jmap(self) -> None:
        self.update(isEnabled=True, htmlBody="<p>x")
        found = self.successResultOf(self.store.accounts.find_recipients([ANN]))[ANN].vacation
        self.assertEqual(found, VacationRow(html="<p>x"))


class SieveScriptTests(JmapTestCase):
    """RFC 9661."""

    def blob(self, text: bytes = SCRIPT) -> str:
        """Return the id of an uploaded text."""
        return str(self.http("POST", f"/jmap/upload/{self.account_id}", text).json["blobId"])

    def set(self, **arguments: Any) -> Any:
        """Return the answer of SieveScript/set."""
        return self.method("SieveScript/set", **arguments)

    def create(self, name: str = "main", text: bytes = SCRIPT, **arguments: Any) -> str:
        """Create a script and return its id."""
        return str(self.set(create={"k": {"name": name, "blobId": self.blob(text)}}, **arguments)["created"]["k"]["id"])

    def script(self, id: str) -> Any:
        """Return a script."""
        [found] = self.method("SieveScript/get", ids=[id])["list"]
        return found

    def active(self) -> list[str]:
        """Return the names of the active scripts, as the user API shows them."""
        return [one["name"] for one in self.call_ok("GET", "/filters")["filters"] if one["active"]]

    def test_jmap_creates_and_activates_a_sieve_script_in_one_call(self) -> None:
        told = self.set(create={"k": {"name": "main", "blobId": self.blob()}}, onSuccessActivateScript="#k")
        made = told["created"]["k"]
        self.assertEqual((made["isActive"], self.active()), (True, ["main"]))
        self.assertEqual(self.call_ok("GET", "/filters/main")["script"], SCRIPT.decode())
        text = self.http("GET", f"/jmap/download/{self.account_id}/{made['blobId']}/main.sieve").body
        self.assertEqual(text, SCRIPT)

    def test_jmap_sieve_script_keeps_its_id_when_renamed_or_edited(self) -> None:
        id = self.create()
        blob = self.script(id)["blobId"]
        self.assertEqual(self.set(update={id: {"name": "other"}})["updated"], {id: None})
        self.set(update={id: {"blobId": self.blob(b"keep;")}})
        after = self.script(id)
        self.assertEqual((after["name"], after["blobId"] == blob), ("other", False))
        self.assertEqual(self.call_ok("GET", "/filters/other")["script"], "keep;")
        self.assertEqual(self.http("GET", f"/jmap/download/{self.account_id}/{blob}/x").status, 404)

    def test_jmap_can_deactivate_the_sieve_script(self) -> None:
        for arguments in ({"onSuccessDeactivateScript": True}, {"onSuccessActivateScript": None}):
            id = self.create(str(arguments), onSuccessActivateScript="#k")
            self.assertEqual(self.set(**arguments)["updated"], {id: {"isActive": False}})
            self.assertEqual(self.active(), [])

    def test_creating_a_sieve_script_over_jmap_does_not_deactivate_the_active_script(self) -> None:
        first = self.create("a", onSuccessActivateScript="#k")
        self.create("b", onSuccessActivateScript=None)
        self.set(onSuccessActivateScript="C999")
        self.assertEqual(self.active(), ["a"])
        second = self.create("c", onSuccessActivateScript="#k")
        told = self.set(onSuccessActivateScript=first)["updated"]
        self.assertEqual(told, {first: {"isActive": True}, second: {"isActive": False}})

    def test_jmap_does_not_activate_a_sieve_script_if_part_of_the_call_fails(self) -> None:
        create = {"k": {"name": "a", "blobId": self.blob()}, "l": {"name": "b", "blobId": "U1"}}
        told = self.set(create=create, onSuccessActivateScript="#k")
        self.assertEqual((told["notCreated"]["l"]["type"], self.active()), ("blobNotFound", []))

    def test_jmap_sieve_script_errors_have_the_types_defined_in_rfc_9661(self) -> None:
        id = self.create(onSuccessActivateScript="#k")
        wrong = self.blob(b"keep;\n  frob;")
        create = {
            "a": {"name": "main", "blobId": self.blob()},
            "b": {"name": "x", "blobId": wrong},
            "c": {"name": "\n", "blobId": self.blob()},
            "d": {"name": "x", "blobId": None},
            "e": {"name": 5, "blobId": self.blob()},
        }
        told = self.set(create=create)["notCreated"]
        types = ["alreadyExists", "invalidSieve", "invalidProperties", "blobNotFound", "invalidProperties"]
        self.assertEqual([one["type"] for one in told.values()], types)
        self.assertEqual((told["a"]["existingId"], told["b"]["description"][:17]), (id, "line 2, column 3:"))
        self.assertEqual(self.set(destroy=[id])["notDestroyed"][id]["type"], "sieveIsActive")
        self.assertEqual(self.method("SieveScript/validate", blobId=wrong)["error"]["type"], "invalidSieve")
        self.assertIsNone(self.method("SieveScript/validate", blobId=self.blob())["error"])

    def test_jmap_generates_a_name_for_a_sieve_script_without_one(self) -> None:
        names = [self.set(create={"k": {"blobId": self.blob()}})["created"]["k"]["name"] for _ in range(2)]
        self.assertEqual(names, ["script 1", "script 2"])

    def test_jmap_sieve_script_query_filters_by_name_and_active_state(self) -> None:
        first, second = self.create("Büro"), self.create("work", onSuccessActivateScript="#k")
        for filter, found in (
            ({"name": "BÜ"}, [first]),
            ({"isActive": True}, [second]),
            ({"operator": "NOT", "conditions": [{"isActive": True}]}, [first]),
        ):
            self.assertEqual(self.method("SieveScript/query", filter=filter)["ids"], found)
        sort = [{"property": "name", "isAscending": False}]
        self.assertEqual(self.method("SieveScript/query", sort=sort)["ids"], [second, first])

    def test_jmap_session_lists_the_sieve_extensions(self) -> None:
        session = self.http("GET", "/.well-known/jmap").json
        name = "urn:ietf:params:jmap:sieve"
        self.assertEqual(session["capabilities"][name], {"implementation": "sora"})
        self.assertIn("fileinto", session["accounts"][self.account_id]["accountCapabilities"][name]["sieveExtensions"])
