"""Settings of a bucket: mistakes are named, secrets are not shown."""

import os
import threading
from pathlib import Path

from botocore.credentials import Credentials, ReadOnlyCredentials
from botocore.exceptions import ClientError, CredentialRetrievalError
from twisted.internet import reactor
from twisted.trial import unittest

from sora import aio
from sora.config.secret import Secret
from sora.config.storage import S3Section
from sora.core.errors import ObjectStoreUnavailable
from sora.storage.s3.section_check import find_s3_complaints
from sora.storage.s3.signing import S3Signer


class SettingsTests(unittest.SynchronousTestCase):
    """`S3Section` alone."""

    def test_valid_s3_settings_give_no_errors(self) -> None:
        self.assertEqual(find_s3_complaints(S3Section(endpoint="https://s3.example.org", bucket="mail")), [])

    def test_all_s3_setting_errors_are_reported_together(self) -> None:
        settings = S3Section(
            endpoint="http://s3.example.org/path",
            bucket="",
            access_key="a",
            kms_key_id="k",
            multipart_threshold=1,
            ca_file=Path("/nowhere/ca.pem"),
            timeout=100.0,
        )
        self.assertEqual(len(find_s3_complaints(settings)), 8)

    def test_config_refuses_too_small_values_for_the_s3_deadline_and_multipart_threshold(self) -> None:
        for name, least, text in (
            ("multipart_threshold", 8_388_608, "multipart_threshold"),
            ("deadline", 15.0, "deadline"),
        ):
            good, wrong = (
                find_s3_complaints(S3Section(endpoint="https://s3.example.org", bucket="mail", **{name: value}))
                for value in (least, least - 1)
            )
            self.assertEqual(good, [], name)
            self.assertEqual(len(wrong), 1, name)
            self.assertIn(text, wrong[0])

    def test_s3_endpoint_that_is_not_a_url_is_reported(self) -> None:
        for endpoint in ("", "ftp://s3", "https://s3:port", "https://s3:99999", "https://[::1"):
            complaints = find_s3_complaints(S3Section(endpoint=endpoint, bucket="mail"))
            self.assertIn("endpoint must be an http:// or https:// URL", complaints, endpoint)

    def test_s3_settings_do_not_reveal_the_secret_key(self) -> None:
        settings = S3Section(
            endpoint="https://x", bucket="b", access_key="a", secret_key=Secret("hush"), session_token=Secret("hush")
        )
        self.assertNotIn("hush", repr(settings))


class ExpiringCredentials:
    """Credentials as an instance role gives them: frozen ones are renewed when their time has come."""

    expiring = False
    renewed_in = 0

    def refresh_needed(self) -> bool:
        return self.expiring

    def get_frozen_credentials(self) -> ReadOnlyCredentials:
        if self.expiring:
            self.renewed_in = threading.get_ident()
        return ReadOnlyCredentials("second" if self.expiring else "first", "s", None)


class FailingCredentials:
    """Credentials that cannot be renewed."""

    def __init__(self, error: Exception) -> None:
        self.error = error

    def refresh_needed(self) -> bool:
        return True

    def get_frozen_credentials(self) -> ReadOnlyCredentials:
        raise self.error


class SignerTests(unittest.TestCase):
    """Where credentials come from."""

    async def test_s3_requests_are_signed_with_the_configured_credentials(self) -> None:
        settings = S3Section(
            endpoint="https://x", bucket="b", access_key="a", secret_key=Secret("s"), session_token=Secret("t")
        )
        signer = S3Signer(settings, reactor)
        credentials = await signer.credentials()
        headers = signer.sign(credentials, "GET", "https://x/b/key", {}, "0" * 64)
        self.assertEqual(headers["X-Amz-Content-SHA256"], "0" * 64)
        self.assertEqual(headers["X-Amz-Security-Token"], "t")
        self.assertIn("Credential=a/", headers["Authorization"])

    def chain(self, **environment: str) -> S3Signer:
        directory = Path(self.mktemp())
        directory.mkdir()
        (directory / "credentials").write_text(
            "[mail]\naws_access_key_id = of-profile\naws_secret_access_key = s\n", encoding="ascii"
        )
        base = {
            "AWS_SHARED_CREDENTIALS_FILE": str(directory / "credentials"),
            "AWS_CONFIG_FILE": str(directory / "none"),
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        clean = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        self.patch(os, "environ", clean | base | environment)
        return S3Signer(S3Section(endpoint="https://x", bucket="b"), reactor)

    async def test_s3_credentials_can_come_from_aws_environment_variables(self) -> None:
        signer = self.chain(AWS_ACCESS_KEY_ID="of-environment", AWS_SECRET_ACCESS_KEY="s")
        self.assertEqual((await signer.credentials()).access_key, "of-environment")

    async def test_s3_credentials_can_come_from_an_aws_profile(self) -> None:
        signer = self.chain(AWS_PROFILE="mail")
        self.assertEqual((await signer.credentials()).access_key, "of-profile")

    async def test_missing_s3_credentials_give_a_clear_error(self) -> None:
        with self.assertRaises(ObjectStoreUnavailable) as caught:
            await self.chain().credentials()
        self.assertIn("no S3 credentials", str(caught.exception))

    async def test_failed_s3_credential_lookup_is_a_temporary_error_that_gives_the_reason(self) -> None:
        refused = {"Error": {"Code": "AccessDenied", "Message": "not authorized to perform sts:AssumeRole"}}
        for error, reason in (
            (ClientError(refused, "AssumeRole"), "sts:AssumeRole"),
            (RuntimeError("Credentials were refreshed, but the refreshed credentials are still expired."), "expired"),
            (CredentialRetrievalError(provider="custom-process", error_msg="exit 1"), "exit 1"),
            (ValueError("a file\nof two lines"), "a file of two lines"),
            (OSError(13, "Permission denied"), "Permission denied"),
        ):
            signer = self.chain(AWS_PROFILE="mail")
            signer._credentials = FailingCredentials(error)
            with self.assertRaises(ObjectStoreUnavailable) as caught:
                await signer.credentials()
            self.assertIn(reason, str(caught.exception))

    async def test_s3_credentials_about_to_expire_are_renewed_in_a_thread(self) -> None:
        signer = self.chain(AWS_PROFILE="mail")
        signer._credentials = ExpiringCredentials()
        self.assertEqual((await signer.credentials()).access_key, "first")
        signer._credentials.expiring = True
        self.assertEqual((await signer.credentials()).access_key, "second")
        self.assertNotEqual(signer._credentials.renewed_in, threading.get_ident())

    async def test_concurrent_s3_requests_share_one_credential_lookup(self) -> None:
        signer = self.chain(AWS_PROFILE="mail")
        asked = []

        def ask() -> object:
            asked.append(1)
            return Credentials("a", "s").get_frozen_credentials()

        signer._find_credentials = ask
        found = await aio.gather([aio.start(signer.credentials()) for _ in range(3)])
        self.assertEqual([credentials.access_key for credentials in found], ["a"] * 3)
        self.assertEqual(len(asked), 1)
