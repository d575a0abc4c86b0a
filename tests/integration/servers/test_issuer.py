"""Tests of requests to an OAuth issuer over HTTP and TLS, including a faulty issuer."""

from pathlib import Path
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.trial.unittest import TestCase

from sora.auth.oauth_client import IssuerDocuments
from sora.core.errors import IssuerUnavailable
from tests.integration.s3.certificates import certificate
from tests.integration.servers.issuer_server import IssuerServer
from tests.unit.auth.issuer import CLIENT


class DocumentsTests(TestCase):
    def serve(self, pair: Path | None = None) -> IssuerServer:
        server = IssuerServer(pair)
        server.__enter__()
        self.addCleanup(server.__exit__)
        return server

    def documents(self, **how: Any) -> IssuerDocuments:
        return IssuerDocuments(reactor, **{"time_max": 60.0, **how})

    async def expect_failure(self, documents: IssuerDocuments, url: str) -> str:
        try:
            await documents.fetch_document(url)
        except IssuerUnavailable as error:
            return str(error)
        raise AssertionError("it was answered")

    async def test_oauth_client_fetches_signing_keys_and_sends_credentials_for_token_introspection(self) -> None:
        issuer, documents = self.serve(), self.documents()
        issuer.active["a token=&"] = {"email": "user@example.org"}
        self.assertEqual((await documents.fetch_document(issuer.url + "/keys"))["keys"], issuer.published())
        url, form = issuer.url + "/introspect", {"token": "a token=&"}
        self.assertEqual(
            await documents.fetch_document(url, form=form, user=CLIENT), {"active": True, "email": "user@example.org"}
        )
        self.assertIn("the status 404", await self.expect_failure(documents, url))

    async def test_oauth_issuer_is_treated_as_unavailable_if_its_response_is_invalid_or_too_slow(self) -> None:
        issuer, documents = self.serve(), self.documents(time_max=3_600.0)
        for fault, words in (
            ("huge", "is larger than"),
            ("cut", ""),
            ("moved", "the status 302"),
            ("broken", "the status 500"),
            ("text", "not a JSON object"),
        ):
            issuer.fault = fault
            self.assertIn(words, await self.expect_failure(documents, issuer.url + "/keys"), fault)
        self.assertEqual(issuer.asked, ["/keys"] * 5)
        issuer.fault = "silent"
        waiting = Deferred.fromCoroutine(self.expect_failure(documents, issuer.url + "/keys"))
        deadline = max(reactor.getDelayedCalls(), key=lambda call: call.getTime())
        while len(issuer.asked) < 6:
            await deferLater(reactor, 0.01)
        deadline.reset(0)
        self.assertIn("no answer in 3600 s", await waiting)
        issuer.fault = ""
        self.assertTrue(await documents.fetch_document(issuer.url + "/keys"))

    async def test_oauth_client_refuses_an_untrusted_or_mismatched_certificate_of_the_issuer(self) -> None:
        trusted, other = Path(self.mktemp()), Path(self.mktemp())
        for path, name in ((trusted, "localhost"), (other, "login.example.org")):
            path.write_bytes(b"".join(certificate(name)))
        issuer, impostor = self.serve(trusted), self.serve(other)
        documents = self.documents(ca=trusted.read_bytes() + other.read_bytes())
        self.assertTrue(await documents.fetch_document(issuer.url + "/keys"))
        self.assertIn("localhost", await self.expect_failure(documents, impostor.url + "/keys"))
        self.assertIn("certificate verify failed", await self.expect_failure(self.documents(), issuer.url + "/keys"))

    def test_oauth_client_refuses_a_ca_file_without_certificates(self) -> None:
        self.assertRaises(ValueError, IssuerDocuments, reactor, time_max=1.0, ca=b"nothing")
