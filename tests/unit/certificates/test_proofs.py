"""Tests of the answers to ACME challenges."""

from twisted.internet import reactor
from twisted.trial import unittest

from sora.certificates.acme_client import AcmeChallenge
from sora.certificates.proofs import HTTP, TLS, SharedChallengeAnswers
from tests.support.blocking_store import BlockingStore


class SharedAnswersTests(unittest.TestCase):
    """Answers that every node gives."""

    async def test_answer_to_an_acme_challenge_can_be_stored_in_the_database_and_removed_again(self) -> None:
        certificates = BlockingStore(reactor).certificates
        proof = SharedChallengeAnswers(HTTP, certificates)
        challenge = AcmeChallenge("", "token", "token.digest", True)
        await proof.show("mail.example.org", challenge)
        self.assertEqual(await certificates.find_answer("token"), "token.digest")
        await proof.hide("mail.example.org", challenge)
        self.assertIsNone(await certificates.find_answer("token"))

    def test_acme_challenge_delay_is_configurable_and_zero_by_default(self) -> None:
        certificates = BlockingStore(reactor).certificates
        self.assertEqual(SharedChallengeAnswers(HTTP, certificates).delay, 0.0)
        proof = SharedChallengeAnswers(TLS, certificates, delay=2.5)
        self.assertEqual((proof.kind, proof.delay), (TLS, 2.5))
