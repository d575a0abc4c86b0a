"""JMAP: blobs are made, read and looked up within requests."""

from typing import Any

from sora.protocols.jmap.limits import JmapLimits
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase
from tests.unit.servers.user_api.user_api_case import BOB


class BlobTests(JmapTestCase):
    """RFC 9404, and Blob/copy of RFC 8620."""

    limits = JmapLimits(max_size_upload=300_000, max_size_request=200_000)

    def upload_blob(self, data: bytes) -> str:
        """Return the id of an uploaded blob."""
        return str(self.http("POST", f"/jmap/upload/{self.account_id}", data).json["blobId"])

    def test_jmap_can_concatenate_blobs_and_read_the_result_in_the_same_request(self) -> None:
        cat: list[Any] = [
            {"data:asText": "How"},
            {"blobId": "#b4", "length": 7, "offset": 3},
            {"data:asText": "was t"},
            {"blobId": "#b4", "length": 1, "offset": 1},
            {"data:asBase64": "YXQ/"},
        ]
        fox = [{"data:asText": "The quick brown fox jumped over the lazy dog."}]
        answer = self.post(
            ["Blob/upload", {"accountId": self.account_id, "create": {"b4": {"data": fox}}}, "a"],
            ["Blob/upload", {"accountId": self.account_id, "create": {"cat": {"data": cat, "type": "a/b"}}}, "b"],
            [
                "Blob/get",
                {"accountId": self.account_id, "ids": ["#cat", "x"], "properties": ["data:asText", "size"]},
                "c",
            ],
        )["methodResponses"]
        made = answer[1][1]["created"]["cat"]
        self.assertEqual((made["type"], made["size"]), ("a/b", 19))
        [shown], missing = answer[2][1]["list"], answer[2][1]["notFound"]
        self.assertEqual(shown, {"id": made["id"], "data:asText": "How quick was that?", "size": 19})
        self.assertEqual(missing, ["x"])
        self.assertEqual(
            self.http("GET", f"/jmap/download/{self.account_id}/{made['id']}/x").body, b"How quick was that?"
        )

    def test_jmap_blob_upload_refuses_invalid_blobs_and_creates_the_valid_ones(self) -> None:
        create = {
            "a": {"data": [{"blobId": "#none"}]},
            "b": {"data": [{"blobId": "U1"}]},
            "c": {"data": [{"data:asBase64": "?"}]},
            "d": {"data": [{"blobId": self.upload_blob(b"x" * 200_000)}] * 2},
            "e": {"data": []},
        }
        answer = self.method("Blob/upload", create=create)
        failed = {name: one["type"] for name, one in answer["notCreated"].items()}
        self.assertEqual(failed, {"a": "notFound", "b": "blobNotFound", "c": "invalidProperties", "d": "tooLarge"})
        self.assertEqual(answer["created"]["e"]["size"], 0)

    def test_jmap_can_look_up_which_emails_and_threads_and_mailboxes_contain_a_blob(self) -> None:
        self.upload(RAW)
        [id] = self.emails()
        email = self.email(id, "blobId", "threadId", "mailboxIds")
        blob, names = email["blobId"], ["Email", "Thread", "Mailbox"]
        found = self.method("Blob/lookup", typeNames=names, ids=[blob, f"{blob}-1", "G1-999999", "U1"])["list"]
        matched = {"Email": [id], "Thread": [email["threadId"]], "Mailbox": list(email["mailboxIds"])}
        nothing: dict[str, list[str]] = {name: [] for name in names}
        self.assertEqual([one["matchedIds"] for one in found], [matched, matched, nothing, nothing])
        other = f"G{int(blob[1:].partition('-')[0]) + 1}-{blob.partition('-')[2]}"
        self.assertEqual(self.method("Blob/lookup", typeNames=names, ids=[other])["list"][0]["matchedIds"], nothing)
        self.assertEqual(self.error("Blob/lookup", typeNames=["Identity"], ids=[])["type"], "unknownDataType")

    def test_jmap_blob_copy_refuses_the_account_of_another_user_as_source(self) -> None:
        blob = self.upload_blob(b"x")
        found = self.method("Blob/copy", fromAccountId=self.account_id, blobIds=[blob, "U1"])
        self.assertEqual((found["copied"], list(found["notCopied"])), ({blob: blob}, ["U1"]))
        refused = self.error("Blob/copy", fromAccountId=f"A{self.ids[BOB]}", blobIds=[blob])
        self.assertEqual(refused["type"], "fromAccountNotFound")

    def test_jmap_refuses_to_return_an_oversized_blob_in_a_method_response(self) -> None:
        blob = self.upload_blob(b"x" * 250_000)
        self.assertEqual(
            self.method("Blob/get", ids=[blob], properties=["size"])["list"], [{"id": blob, "size": 250_000}]
        )
        self.assertEqual(self.error("Blob/get", ids=[blob])["type"], "requestTooLarge")
        self.assertEqual(self.method("Blob/get", ids=[blob], length=2)["list"][0]["data:asText"], "xx")
