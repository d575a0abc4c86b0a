"""Tests of the operations on failed uploads."""

from tests.unit.administration.operations.mail_case import BOB, MailApiTestCase


class UploadsApiTests(MailApiTestCase):
    def test_admin_api_lists_and_retries_failed_uploads_to_the_object_store(self) -> None:
        nothing = {"total_pending": 0, "total_pending_size": 0, "failed_uploads": 0, "oldest_pending": None}
        self.assertEqual(self.call_ok("GET", "/uploader/status")["stats"], nothing)
        self.call_ok("POST", "/mail/deliver", {"message": "Subject: x\n\nx\n", "recipients": [BOB]})
        [upload] = self.successResultOf(self.store.bodies.claim_uploads(9, 60.0))
        self.successResultOf(self.store.bodies.record_upload_failure([upload.ref.id], "no such bucket", 900.0))
        told = self.call_ok("GET", "/uploader/status")
        self.assertEqual((told["stats"]["total_pending"], told["failed_count"]), (1, 1))
        [failed] = self.call_ok("GET", "/uploader/failed")["failed_uploads"]
        self.assertEqual(told["failed_uploads"], [failed])
        self.assertEqual((failed["error"], failed["attempts"], failed["size"]), ("no such bucket", 1, upload.ref.size))
        self.assertEqual(self.call_ok("GET", "/uploader/status?show_failed=false")["failed_uploads"], [])
        self.assertEqual(self.call_ok("GET", "/uploader/failed?max_attempts=2")["count"], 0)
        self.assertEqual(self.call_ok("POST", "/uploader/retry", {"ids": [failed["id"] + 1]}), {"retried": 0})
        self.assertEqual(self.call_ok("POST", "/uploader/retry"), {"retried": 1})
        self.assertEqual(len(self.successResultOf(self.store.bodies.claim_uploads(9, 60.0))), 1)
