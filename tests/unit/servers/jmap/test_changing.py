"""JMAP: changing mailboxes and Emails, new messages, uploads."""

from typing import Any

from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.storage.interfaces.model import FlagChange
from tests.unit.servers.jmap.changing_case import ChangingTestCase
from tests.unit.servers.jmap.jmap_case import RAW
from tests.unit.servers.user_api.user_api_case import ANN


class FlagTests(ChangingTestCase):
    """Keywords are the flags of IMAP."""

    def test_jmap_patch_changes_only_the_keywords_that_it_names(self) -> None:
        id = self.store_email(query="?flags=%5CFlagged,Work")
        answer = self.set(update={id: {"keywords/$seen": True, "keywords/work": None}})
        self.assertEqual(answer["updated"], {id: None})
        self.assertEqual(self.email(id, "keywords")["keywords"], {"$flagged": True, "$seen": True})
        [message] = self.call_ok("GET", "/mailboxes/INBOX/messages")["messages"]
        self.assertEqual(message["flags"], ["\\Seen", "\\Flagged"])

    def test_setting_a_keyword_to_false_in_a_jmap_patch_removes_it(self) -> None:
        id = self.store_email(query="?flags=%5CSeen")
        self.set(update={id: {"keywords/$seen": False}})
        self.assertEqual(self.email(id, "keywords")["keywords"], {})

    def test_jmap_sets_a_keyword_on_all_copies_of_an_email(self) -> None:
        id = self.store_email()
        self.set(update={id: {f"mailboxIds/{self.mailbox('archive')}": True}})
        row = self.successResultOf(self.store.mailboxes.find(self.ids[ANN], "Archive"))
        change = FlagChange((1,), FlagChangeMode.ADD, SEEN, ())
        self.successResultOf(self.store.messages.store_flags(row.id, [change]))
        self.assertEqual(self.email(id, "keywords")["keywords"], {})
        self.set(update={id: {"keywords/$flagged": True}})
        self.assertEqual(self.email(id, "keywords")["keywords"], {"$flagged": True})
        self.set(update={id: {"keywords/$seen": True}})
        self.assertEqual(self.email(id, "keywords")["keywords"], {"$flagged": True, "$seen": True})

    def test_jmap_refuses_to_update_an_unknown_email_or_the_subject_of_an_email(self) -> None:
        id = self.store_email()
        answer = self.set(update={id: {"subject": "x"}, "M999": {"keywords/$seen": True}})
        self.assertEqual(answer["notUpdated"][id]["properties"], ["subject"])
        self.assertEqual(answer["notUpdated"]["M999"]["type"], "notFound")
        self.assertEqual(answer["oldState"], answer["newState"])

    def test_jmap_refuses_to_update_an_email_if_the_clients_state_is_stale(self) -> None:
        state = self.method("Email/get", ids=[])["state"]
        id = self.store_email()
        error = self.error("Email/set", ifInState=state, update={id: {"keywords/$seen": True}})
        self.assertEqual(error["type"], "stateMismatch")
        self.assertEqual(self.email(id, "keywords")["keywords"], {})


class MovingTests(ChangingTestCase):
    """An Email keeps its id wherever it goes."""

    def test_jmap_email_keeps_its_id_when_moved_to_another_mailbox(self) -> None:
        id, archive = self.store_email(), self.mailbox("archive")
        self.assertEqual(self.set(update={id: {"mailboxIds": {archive: True}}})["updated"], {id: None})
        self.assertEqual(self.email(id, "mailboxIds")["mailboxIds"], {archive: True})
        self.assertEqual(self.call_ok("GET", "/mailboxes/INBOX/messages")["total"], 0)

    def test_jmap_can_put_one_email_into_several_mailboxes(self) -> None:
        id, inbox, archive, trash = self.store_email(), *map(self.mailbox, ("inbox", "archive", "trash"))
        self.set(update={id: {"mailboxIds": {archive: True, trash: True}}})
        self.assertEqual(self.email(id, "mailboxIds")["mailboxIds"], {archive: True, trash: True})
        self.set(update={id: {f"mailboxIds/{archive}": None, f"mailboxIds/{inbox}": True}})
        self.assertEqual(self.email(id, "mailboxIds")["mailboxIds"], {inbox: True, trash: True})

    def test_jmap_refuses_to_update_an_email_with_empty_or_unknown_mailboxids(self) -> None:
        id = self.store_email()
        for mailboxes in ({}, {"F999": True}, {"x": True}, None):
            answer = self.set(update={id: {"mailboxIds": mailboxes}})
            self.assertEqual(answer["notUpdated"][id]["properties"], ["mailboxIds"])
        self.assertEqual(self.emails(), [id])

    def test_jmap_removes_a_destroyed_email_from_all_mailboxes_but_keeps_it_recoverable(self) -> None:
        id = self.store_email()
        self.set(update={id: {f"mailboxIds/{self.mailbox('archive')}": True}})
        answer = self.set(destroy=[id, "M999"])
        self.assertEqual((answer["destroyed"], list(answer["notDestroyed"])), ([id], ["M999"]))
        self.assertEqual(self.emails(), [])
        self.assertEqual(len(self.call_ok("GET", "/deleted/messages")["messages"]), 2)


class DraftTests(ChangingTestCase):
    """A message is made of an Email object."""

    def test_jmap_draft_with_an_attachment_is_read_back_unchanged(self) -> None:
        uploaded = self.http(
            "POST", f"/jmap/upload/{self.account_id}", b"\0\1\2" * 500, headers={"Content-Type": "image/png"}
        )
        self.assertEqual((uploaded.status, uploaded.json["size"], uploaded.json["type"]), (201, 1_500, "image/png"))
        made = self.draft(
            **{
                "from": [{"name": 'Ann "A" Grün', "email": ANN}],
                "to": [{"email": "bob@example.org"}, {"name": "Cöl", "email": "c@example.org"}],
                "subject": "Über " + "lange Wörter " * 20,
                "inReplyTo": ["1@example.org"],
                "header:X-Own:asText": "vÄlue",
                "textBody": [{"partId": "t", "type": "text/plain"}],
                "htmlBody": [{"partId": "h", "type": "text/html"}],
                "bodyValues": {"t": {"value": "Grüße\n"}, "h": {"value": "<b>Grüße</b>"}},
                "attachments": [{"blobId": uploaded.json["blobId"], "type": "image/png", "name": "bïld.png"}],
            }
        )
        email = self.email(made["id"], fetchAllBodyValues=True)
        self.assertEqual(email["from"], [{"name": 'Ann "A" Grün', "email": ANN}])
        self.assertEqual([one["name"] for one in email["to"]], [None, "Cöl"])
        self.assertEqual(email["subject"], ("Über " + "lange Wörter " * 20).strip())
        self.assertEqual(sorted(one["value"] for one in email["bodyValues"].values()), ["<b>Grüße</b>", "Grüße\n"])
        [file] = email["attachments"]
        self.assertEqual((file["name"], file["type"], file["size"]), ("bïld.png", "image/png", 1_500))
        self.assertEqual(self.email(made["id"], "header:X-Own:asText")["header:X-Own:asText"], "vÄlue")
        got = self.http("GET", f"/jmap/download/{self.account_id}/{file['blobId']}/x")
        self.assertEqual(got.body, b"\0\1\2" * 500)
        raw = self.http("GET", f"/jmap/download/{self.account_id}/{made['blobId']}/x").body
        self.assertLessEqual(max(map(len, raw.split(b"\r\n"))), 78)

    def test_new_jmap_draft_can_reuse_the_attachment_of_the_draft_it_replaces(self) -> None:
        blob = self.http("POST", f"/jmap/upload/{self.account_id}/", b"file").json["blobId"]
        first = self.draft(attachments=[{"blobId": blob, "type": "text/csv", "name": "a.csv"}])
        kept = self.email(first["id"])["attachments"][0]["blobId"]
        self.assertEqual(self.set(destroy=[first["id"]])["destroyed"], [first["id"]])
        value = {"mailboxIds": {self.mailbox("drafts"): True}, "attachments": [{"blobId": kept, "type": "text/csv"}]}
        second = self.set(create={"k": value})["created"]["k"]["id"]
        answer = self.set(create={"k": value}, destroy=[second])
        self.assertEqual(answer["destroyed"], [second])
        self.assertEqual(self.emails(), [answer["created"]["k"]["id"]])

    def test_jmap_refuses_to_create_an_invalid_draft_and_names_the_invalid_property(self) -> None:
        drafts = {self.mailbox("drafts"): True}
        for value, property in (
            ({}, "mailboxIds"),
            ({"mailboxIds": drafts, "subject": 1}, "subject"),
            ({"mailboxIds": drafts, "from": [{"email": "a@b\r\nBcc: c@d"}]}, "from"),
            ({"mailboxIds": drafts, "header:X-A": "a\r\nBcc: c@d"}, "header:X-A"),
            ({"mailboxIds": drafts, "keywords": {"a b": True}}, "keywords"),
            ({"mailboxIds": drafts, "textBody": [{"partId": "1"}]}, "bodyValues"),
            ({"mailboxIds": drafts, "id": "M1"}, "id"),
        ):
            error = self.set(create={"k": value})["notCreated"]["k"]
            self.assertEqual((error["type"], error["properties"]), ("invalidProperties", [property]), value)
        error = self.set(create={"k": {"mailboxIds": drafts, "attachments": [{"blobId": "Ux"}]}})["notCreated"]["k"]
        self.assertEqual((error["type"], error["notFound"]), ("blobNotFound", ["Ux"]))
        self.assertEqual(self.emails(), [])

    def test_jmap_parses_and_imports_an_uploaded_message(self) -> None:
        blob = self.http("POST", f"/jmap/upload/{self.account_id}", RAW.replace(b"\r\n", b"\n")).json["blobId"]
        parsed = self.method("Email/parse", blobIds=[blob, "U1"], fetchTextBodyValues=True)
        self.assertEqual((parsed["parsed"][blob]["subject"], parsed["notFound"]), ("Grüße", ["U1"]))
        part = parsed["parsed"][blob]["textBody"][0]["blobId"]
        self.assertEqual(self.http("GET", f"/jmap/download/{self.account_id}/{part}/x").body, b"Hello Ann\n")
        emails = {
            "a": {"blobId": blob, "mailboxIds": {self.mailbox("inbox"): True}, "receivedAt": "2020-01-02T03:04:05Z"},
            "b": {"blobId": "U1", "mailboxIds": {self.mailbox("inbox"): True}},
        }
        answer = self.method("Email/import", emails=emails)
        self.assertEqual(answer["notCreated"]["b"]["properties"], ["blobId"])
        email = self.email(answer["created"]["a"]["id"], "receivedAt", "size")
        self.assertEqual((email["receivedAt"], email["size"]), ("2020-01-02T03:04:05Z", len(RAW)))


class FieldFormTests(ChangingTestCase):
    """Header fields are shown in the forms of RFC 8621 4.1.2 and 4.1.4."""

    def show_field(self, value: str, form: str) -> Any:
        name = f"header:X-Field:as{form}"
        return self.email(self.draft(**{"header:X-Field": value})["id"], name)[name]

    def show_part(self, **properties: Any) -> Any:
        made = self.draft(bodyStructure={"partId": "t", **properties}, bodyValues={"t": {"value": "x"}})
        return self.email(made["id"], "bodyStructure")["bodyStructure"]

    def test_jmap_strips_white_space_and_comments_when_it_parses_a_header_as_urls(self) -> None:
        for value, urls in (
            (
                "<https://example.org/a\r\n b>, < mailto:a@example.org >",
                ["https://example.org/ab", "mailto:a@example.org"],
            ),
            ("(not <https://old.example>) <https://example.org/(a)>", ["https://example.org/(a)"]),
            ("NO (ask <ann@example.org>) < >", None),
        ):
            self.assertEqual(self.show_field(value, "URLs"), urls)

    def test_jmap_drops_encoded_control_characters_from_header_values(self) -> None:
        word = "=?utf-8?q?e=CC=81=00=1B=0D=0Aa?="
        self.assertEqual(self.show_field(word, "Text"), "\xe9a")
        [group] = self.show_field(f"{word}: {word} <a@example.org>;", "GroupedAddresses")
        self.assertEqual((group["name"], group["addresses"][0]["name"]), ("\xe9a", "\xe9a"))

    def test_jmap_strips_comments_from_the_content_id_of_a_part(self) -> None:
        for value, cid in (("(a) <b@c>", "b@c"), ("<ä@c> (d)", "ä@c"), (" b", "b")):
            self.assertEqual(self.show_part(**{"header:Content-ID": value})["cid"], cid)

    def test_jmap_draft_keeps_the_content_location_of_a_part(self) -> None:
        for location in ("https://example.org/ä", "https://example.org/" + "a" * 1_200, "https://example.org/?a=b"):
            self.assertEqual(self.show_part(location=location)["location"], location)


class LargeRequestTests(ChangingTestCase):
    """Large bodies are buffered only for clients that are already authenticated."""

    def test_large_jmap_upload_needs_authentication(self) -> None:
        data, path = b"x" * 300_000, f"/jmap/upload/{self.account_id}"
        self.assertEqual(self.http("POST", path, data).json["size"], len(data))
        self.assertEqual(self.call("POST", path, data, token=None, base="").status, 401)

    def test_large_jmap_draft_is_read_back_unchanged(self) -> None:
        text = "Grüße an alle, " * 20_000
        made = self.draft(textBody=[{"partId": "t", "type": "text/plain"}], bodyValues={"t": {"value": text}})
        [shown] = self.email(made["id"], fetchTextBodyValues=True)["bodyValues"].values()
        self.assertEqual(shown["value"], text)


class MailboxSetTests(ChangingTestCase):
    """Mailboxes are created, renamed and destroyed."""

    def test_jmap_creates_a_parent_and_a_child_mailbox_even_if_the_request_lists_the_child_first(self) -> None:
        create = {"b": {"name": "Below", "parentId": "#a", "isSubscribed": False}, "a": {"name": "Above"}}
        created = self.set("Mailbox", create=create)["created"]
        [below] = self.method("Mailbox/get", ids=[created["b"]["id"]])["list"]
        self.assertEqual((below["name"], below["parentId"]), ("Below", created["a"]["id"]))
        names = [one["path"] for one in self.call_ok("GET", "/mailboxes?subscribed=true")["mailboxes"]]
        self.assertIn("Above", names)
        self.assertNotIn("Above/Below", names)

    def test_creating_a_jmap_mailbox_returns_the_defaults_of_omitted_properties(self) -> None:
        created = self.set("Mailbox", create={"k": {"name": "a", "role": None}})["created"]["k"]
        self.assertEqual((created["parentId"], created.keys() & {"name", "role"}), (None, set()))

    def test_jmap_resolves_creation_ids_in_its_lists_of_updated_and_destroyed_objects(self) -> None:
        draft = {"mailboxIds": {self.mailbox("drafts"): True}}
        for type, first, second in (("Mailbox", {"name": "a"}, {"name": "b"}), ("Email", draft, draft)):
            answer = self.set(type, create={"k": first, "l": second}, update={"#k": {}}, destroy=["#l"])
            made = answer["created"]
            self.assertEqual((list(answer["updated"]), answer["destroyed"]), ([made["k"]["id"]], [made["l"]["id"]]))

    def test_mailbox_renamed_over_jmap_stays_subscribed(self) -> None:
        id = self.set("Mailbox", create={"a": {"name": "Old", "isSubscribed": True}})["created"]["a"]["id"]
        self.assertEqual(self.set("Mailbox", update={id: {"name": "New"}})["updated"], {id: None})
        [found] = self.method("Mailbox/get", ids=[id])["list"]
        self.assertEqual((found["name"], found["isSubscribed"]), ("New", True))

    def test_jmap_refuses_to_create_a_duplicate_or_invalid_mailbox(self) -> None:
        inbox = self.mailbox("inbox")
        for value, property in (
            ({"name": "Archive"}, "name"),
            ({"name": "a/b"}, "name"),
            ({"name": "a", "parentId": "F999"}, "parentId"),
            ({"name": "a", "role": "sent"}, "role"),
            ({"name": "a", "role": "important"}, "role"),
            ({"name": "a", "totalEmails": 1}, "totalEmails"),
        ):
            error = self.set("Mailbox", create={"k": value})["notCreated"]["k"]
            self.assertEqual((error["type"], error["properties"]), ("invalidProperties", [property]), value)
        self.assertEqual(self.set("Mailbox", destroy=[inbox])["notDestroyed"][inbox]["type"], "forbidden")
        self.assertEqual(len(self.method("Mailbox/get")["list"]), 6)

    def test_jmap_destroys_a_non_empty_mailbox_only_if_ondestroyremoveemails_is_true(self) -> None:
        self.store_email()
        archive = self.mailbox("archive")
        self.set(update={self.emails()[0]: {"mailboxIds": {archive: True}}})
        refused = self.set("Mailbox", destroy=[archive])
        self.assertEqual(refused["notDestroyed"][archive]["type"], "mailboxHasEmail")
        self.assertEqual(self.set("Mailbox", destroy=[archive], onDestroyRemoveEmails=True)["destroyed"], [archive])
        self.assertEqual(self.emails(), [])
