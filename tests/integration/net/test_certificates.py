"""Tests of ACME certificates: ordered once and renewed in time, despite outages and node crashes."""

import tempfile
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest import mock

from cryptography import x509
from twisted.internet import reactor
from twisted.internet.defer import CancelledError
from twisted.trial import unittest

from sora import aio
from sora.certificates.acme_client import AcmeAuthority, AcmeChallenge
from sora.certificates.certificate_directory import CertificateDirectory
from sora.certificates.orders import LEASE_TIME, AuthorityTimeouts, CertificateOrderer
from sora.certificates.pair import make_pair_path
from sora.certificates.proofs import HTTP, DnsCommandProof, ProofFailed, SharedChallengeAnswers
from sora.certificates.schedule import RENEWAL_AGE_MIN
from sora.certificates.vault import PrivateKeyVault
from sora.config.letsencrypt import LetsEncryptSection
from sora.core.errors import ObjectStoreUnavailable
from sora.storage.interfaces.certificates import CertificateRow
from sora.storage.interfaces.leases import LeaseLost
from tests.integration.net.acme_server import AcmeServer, problem
from tests.support.blocking_store import BlockingStore
from tests.support.long import long_test
from tests.support.memory_objects import MemoryObjects

NAME = "mail.example.org"
HOUR = 3_600.0


class OffsetClock:
    """A wall clock that tests can advance."""

    def __init__(self) -> None:
        self.passed = 0.0

    def seconds(self) -> float:
        return time.time() + self.passed


class CertificatesTests(unittest.TestCase):
    """Nodes on one store, and an authority."""

    timeout = 300

    def setUp(self) -> None:
        self.authority = AcmeServer().__enter__()
        self.addCleanup(self.authority.__exit__)
        self.clock: Any = OffsetClock()
        self.store, self.objects = BlockingStore(self.clock), MemoryObjects(self.clock)
        self.vault = PrivateKeyVault(self.objects, self.store.accounts)
        self.can_retry = mock.AsyncMock(return_value=False)

    def node(
        self, name: str = "one", *, call: float = 20.0, waiting: tuple[str, ...] = (), **more: Any
    ) -> CertificateOrderer:
        """Return a node that may not order the certificates of `waiting` yet."""

        async def can_begin(host: str) -> bool:
            return host not in waiting

        return CertificateOrderer(
            self.store.certificates,
            self.store.leases,
            self.vault,
            authority=AcmeAuthority(directory=self.authority.directory, email="me@example.org", **more),
            proof=SharedChallengeAnswers(HTTP, self.store.certificates),
            section=LetsEncryptSection(domains=(*waiting, NAME), key_type="ecdsa-p256", renew_before=30 * 24 * HOUR),
            holder=name,
            reactor=reactor,
            timeouts=AuthorityTimeouts(call_timeout=call, work_timeout=60.0, poll_interval=0.01),
            can_begin=can_begin,
            can_retry=self.can_retry,
        )

    async def row(self) -> CertificateRow:
        return (await self.store.certificates.list_certificates()).rows[NAME]

    def seconds_until(self, moment: datetime | None) -> float:
        """Return the seconds until a moment."""
        assert moment is not None
        return moment.timestamp() - self.clock.seconds()

    async def test_acme_certificate_is_ordered_once_and_stored_encrypted(self) -> None:
        self.assertTrue(await self.node().order_due_certificates())
        row = await self.row()
        assert row.object_key is not None
        self.assertEqual((row.failures, row.order_key, row.trouble), (0, None, ""))
        self.assertApproximates(self.seconds_until(row.renew_at) / HOUR / 24, 61.5, 1.6)
        self.assertNotIn(b"PRIVATE", self.objects.objects[row.object_key][0])
        found = await self.vault.get(row.object_key)
        assert found is not None
        self.assertIn("PRIVATE KEY", found["key"])
        self.assertEqual(self.authority.given, [NAME])
        await self.node().order_due_certificates()
        self.assertFalse(await self.node("two").order_due_certificates())
        self.assertEqual(self.authority.given, [NAME])

    async def test_new_dns_record_ends_the_pause_after_a_refusal(self) -> None:
        refusal = problem("dns", "no such name", 400)
        self.authority.fault = lambda path: refusal if path == "/newOrder" else None
        await self.node().order_due_certificates()
        self.authority.fault = lambda _: None
        self.assertFalse(await self.node().order_due_certificates())
        self.can_retry.return_value = True
        for _ in range(2):
            await self.node().order_due_certificates()
        self.assertEqual(self.authority.given, [NAME])

    async def test_new_dns_record_does_not_end_a_pause_that_the_authority_demands(self) -> None:
        limited = problem("rateLimited", "too many failures", 429, Retry_After="600")
        self.authority.fault = lambda path: limited if path == "/newOrder" else None
        self.can_retry.return_value = True
        await self.node().order_due_certificates()
        self.assertFalse(await self.node().order_due_certificates())

    async def test_host_missing_in_dns_does_not_block_certificate_orders_for_other_hosts(self) -> None:
        self.assertTrue(await self.node(waiting=("autoconfig.example.org",)).order_due_certificates())
        self.assertEqual(self.authority.given, [NAME])
        self.assertEqual(list((await self.store.certificates.list_certificates()).rows), [NAME])

    async def test_certificate_is_replaced_once_after_a_change_of_the_authority(self) -> None:
        staging, unchanged_node = self.authority, self.node()
        await unchanged_node.order_due_certificates()
        with AcmeServer() as self.authority:
            for node in (self.node("two"), unchanged_node) * 2:
                await node.order_due_certificates()
        self.assertEqual((staging.given, self.authority.given), ([NAME], [NAME]))
        self.assertEqual((await self.row()).directory, self.authority.directory)

    async def test_rate_limit_of_the_former_authority_does_not_delay_the_new_one(self) -> None:
        limited = problem("rateLimited", "too many certificates", 429, Retry_After="600000")
        self.authority.fault = lambda path: limited if path == "/newOrder" else None
        await self.node().order_due_certificates()
        with AcmeServer() as self.authority:
            await self.node().order_due_certificates()
        self.assertEqual(self.authority.given, [NAME])

    async def test_unfinished_order_is_not_continued_after_a_change_of_the_authority(self) -> None:
        former = self.authority
        former.fault = lambda path: problem("serverInternal", "down", 503) if path.startswith("/order/") else None
        await self.node().order_due_certificates()
        self.assertIsNotNone((await self.row()).order_url)
        former.asked.clear()
        self.clock.passed += HOUR
        with AcmeServer() as self.authority:
            await self.node().order_due_certificates()
        self.assertEqual((former.asked, self.authority.given), ([], [NAME]))

    async def test_nodes_with_different_authorities_still_pause_after_refusals(self) -> None:
        self.authority.fault = lambda path: problem("unauthorized", "no", 403)
        first = self.node()
        with AcmeServer() as self.authority:
            self.authority.fault = lambda path: problem("unauthorized", "no", 403)
            attempts = [await node.order_due_certificates() for node in (first, self.node("two")) * 2]
        self.assertEqual(attempts, [True, True, False, False])

    async def test_concurrent_nodes_order_only_one_certificate(self) -> None:
        await aio.gather([aio.start(self.node(name).order_due_certificates()) for name in ("one", "two", "three")])
        self.assertEqual(self.authority.given, [NAME])

    # Covers T6 of docs/develop/test-cases.md.
    @long_test
    async def test_second_node_finishes_an_interrupted_acme_order(self) -> None:
        await self.node().order_due_certificates()
        requests = len(self.authority.asked)
        self.assertGreater(requests, 10)
        for fatal in range(requests):
            self.store, self.objects = BlockingStore(self.clock), MemoryObjects(self.clock)
            self.vault = PrivateKeyVault(self.objects, self.store.accounts)
            self.authority.given.clear()
            upto = len(self.authority.asked) + fatal
            dying = aio.start(self.node().order_due_certificates())
            self.authority.fault = lambda path, upto=upto, dying=dying: (  # type: ignore[misc]
                reactor.callFromThread(dying.cancel) if len(self.authority.asked) == upto + 1 else None  # type: ignore[attr-defined]
            )
            try:
                await dying
            except CancelledError:
                self.clock.passed += LEASE_TIME
            await self.node("two").order_due_certificates()
            self.assertEqual(self.authority.given, [NAME], (fatal, (await self.row()).trouble))
            self.assertIsNotNone((await self.row()).object_key)

    async def test_acme_client_waits_for_an_order_that_the_ca_is_still_processing(self) -> None:
        self.authority.processing = 1_000
        dying = aio.start(self.node().order_due_certificates())
        self.authority.fault = lambda path: (
            reactor.callFromThread(dying.cancel) if self.authority.given else None  # type: ignore[attr-defined]
        )
        with self.assertRaises(CancelledError):
            await dying
        self.authority.fault = lambda path: None
        self.assertGreater(self.authority.processing, 1)
        self.authority.processing = 2
        self.clock.passed += LEASE_TIME
        await self.node("two").order_due_certificates()
        row = await self.row()
        self.assertEqual((self.authority.given, row.failures, row.trouble), ([NAME], 0, ""))

    async def test_another_node_finishes_an_acme_order_if_the_first_node_loses_its_lock(self) -> None:
        def stop_for_a_while(path: str) -> None:
            if path.startswith("/challenge/") and not self.clock.passed:
                self.clock.passed = LEASE_TIME + 1.0

        self.authority.fault = stop_for_a_while
        with self.assertRaises(LeaseLost):
            await self.node().order_due_certificates()
        await self.node("two").order_due_certificates()
        self.assertEqual((len(self.authority.ordered), self.authority.given), (1, [NAME]))

    async def test_certificate_is_renewed_in_the_time_window_that_the_ca_suggests(self) -> None:
        self.authority.window = (datetime.now(UTC) + timedelta(days=40), datetime.now(UTC) + timedelta(days=41))
        await self.node().order_due_certificates()
        first = await self.row()
        await self.node().order_due_certificates()
        asked = await self.row()
        self.assertApproximates(self.seconds_until(asked.renew_at) / HOUR / 24, 40.5, 0.6)
        self.assertApproximates(self.seconds_until(asked.ask_at), 7200.0, 30.0)
        self.clock.passed += 41 * 24 * HOUR
        await self.node("two").order_due_certificates()
        second = await self.row()
        self.assertNotEqual(first.object_key, second.object_key)
        self.assertEqual(self.authority.given, [NAME, NAME])
        self.assertIn(".", self.authority.ordered[1]["replaces"])
        self.assertIn(first.object_key, await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=9))

    async def test_certificate_is_renewed_even_if_the_acme_server_first_answers_alreadyreplaced(self) -> None:
        self.authority.window = (datetime.now(UTC) - timedelta(days=2), datetime.now(UTC) - timedelta(days=1))
        await self.node().order_due_certificates()
        await self.node().order_due_certificates()
        self.assertApproximates(self.seconds_until((await self.row()).renew_at), RENEWAL_AGE_MIN - 300, 30.0)
        await self.node().order_due_certificates()
        self.assertEqual(self.authority.given, [NAME])
        self.clock.passed += RENEWAL_AGE_MIN
        answers = [problem("alreadyReplaced", "it was replaced", 409)]
        self.authority.fault = lambda path: answers.pop() if path == "/newOrder" and answers else None
        await self.node().order_due_certificates()
        self.assertEqual(self.authority.given, [NAME, NAME])

    @long_test
    async def test_retry_delay_after_a_failed_acme_challenge_grows_and_survives_a_restart(self) -> None:
        self.authority.port = 1
        await self.node().order_due_certificates()
        row = await self.row()
        self.assertEqual((row.failures, row.barred, row.object_key), (1, False, None))
        self.assertIn("cannot be looked at", row.trouble)
        self.assertApproximates(self.seconds_until(row.retry_at) / HOUR, 1.05, 0.06)
        asked = len(self.authority.asked)
        self.assertFalse(await self.node("restarted").order_due_certificates())
        self.assertEqual(len(self.authority.asked), asked)
        self.clock.passed += 1.2 * HOUR
        await self.node().order_due_certificates()
        row = await self.row()
        self.assertApproximates(self.seconds_until(row.retry_at) / HOUR, 2.1, 0.12)
        self.authority.port = 0
        await self.store.certificates.request_renewal(NAME)
        await self.node().order_due_certificates()
        self.assertEqual((await self.row()).failures, 0)

    async def test_acme_client_obeys_the_retry_after_header_of_the_ca(self) -> None:
        limited = problem("rateLimited", "too many certificates", 429, Retry_After="200000")
        self.authority.fault = lambda path: limited if path == "/newOrder" else None
        await self.node().order_due_certificates()
        row = await self.row()
        self.assertTrue(row.barred)
        self.assertApproximates(self.seconds_until(row.retry_at), 200_000.0, 30.0)
        await self.store.certificates.request_renewal(NAME)
        self.assertFalse(await self.node().order_due_certificates())
        busy = problem("serverInternal", "busy", 503, Retry_After="7200")
        self.authority.fault = lambda path: busy if path == "/newOrder" else None
        await self.store.certificates.replace_certificate(CertificateRow(name=NAME))
        await self.node().order_due_certificates()
        self.assertApproximates(self.seconds_until((await self.row()).retry_at), 7_200.0, 30.0)

    async def test_acme_client_schedules_a_retry_if_the_ca_gives_no_usable_answer(self) -> None:
        nonsense = {"/directory": b"<html>", "/newAccount": {}, "/newOrder": [], "/order/0": {"status": 7}}
        for path, content in nonsense.items():
            self.authority.fault = lambda asked, path=path, content=content: (  # type: ignore[misc]
                (200, content, {}) if asked == path else None
            )
            await self.store.certificates.replace_certificate(CertificateRow(name=NAME))
            await self.node().order_due_certificates()
            self.assertApproximates(self.seconds_until((await self.row()).retry_at), 63.0, 10.0)
        self.authority.fault = lambda path: None
        self.authority.silent.set()
        await self.store.certificates.replace_certificate(CertificateRow(name=NAME))
        await self.node(call=0.1).order_due_certificates()
        self.assertIn("has not answered", (await self.row()).trouble)
        self.authority.silent.clear()
        self.authority.directory = "http://127.0.0.1:1/directory"
        await self.store.certificates.request_renewal(NAME)
        await self.node().order_due_certificates()
        row = await self.row()
        self.assertIn("Connection refused", row.trouble)
        self.assertEqual(row.failures, 1, "failures at another authority do not count")

    async def test_no_certificate_is_ordered_while_object_store_is_down(self) -> None:
        self.objects.is_unavailable = True
        with self.assertRaises(ObjectStoreUnavailable):
            await self.node().order_due_certificates()
        self.assertEqual(self.authority.asked, [])

    async def test_acme_client_sends_the_external_account_binding_when_it_registers(self) -> None:
        await self.node(eab_key_id="kid-1", eab_hmac_key="c2VjcmV0c2VjcmV0").order_due_certificates()
        self.assertEqual(sorted(self.authority.bindings[0]), ["payload", "protected", "signature"])

    async def test_node_saves_certificate_and_key_in_one_private_file(self) -> None:
        directory = Path(tempfile.mkdtemp())
        mirror = CertificateDirectory(directory, [NAME], self.store.certificates, self.vault, reactor=reactor)
        await mirror.copy_new_certificates()
        self.assertEqual(list(directory.iterdir()), [])
        await self.node().order_due_certificates()
        await mirror.copy_new_certificates()
        file = make_pair_path(directory, NAME)
        self.assertEqual(file.stat().st_mode & 0o777, 0o600)
        served = x509.load_pem_x509_certificates(file.read_bytes())
        self.assertEqual(served[0].not_valid_after_utc, (await self.row()).ends_at)
        self.objects.is_unavailable = True
        await mirror.copy_new_certificates()
        self.objects.is_unavailable = False
        file.write_bytes(b"")
        file.rename(file.with_name("other"))
        await mirror.copy_new_certificates()
        self.assertEqual(x509.load_pem_x509_certificates(file.read_bytes()), served)


class DnsCommandTests(unittest.TestCase):
    """DNS challenge records that are created by an operator's command."""

    timeout = 60

    async def test_acme_dns_hook_receives_the_challenge_record_and_its_errors_are_reported(self) -> None:
        said = Path(self.mktemp())
        command = ["/bin/sh", "-c", f'echo "$@" >> {said}; test "$1" = add || {{ echo no zone >&2; exit 3; }}', "x"]
        proof = DnsCommandProof(command, delay=0.0, reactor=reactor)
        challenge = AcmeChallenge("", "token", "token.digest", True)
        await proof.show("*.example.org", challenge)
        value = "_acme-challenge.example.org Kvn3nvMyE18tsJEf6ptERY9r8dIXR_F8PD-tyk7EF1I"
        self.assertEqual(said.read_text(), f"add {value}\n")
        with self.assertRaisesRegex(ProofFailed, "remove _acme-challenge.example.org: status 3: no zone"):
            await proof.hide("*.example.org", challenge)
        with self.assertRaisesRegex(ProofFailed, "No such file"):
            await DnsCommandProof(["/none"], delay=0.0, reactor=reactor).show("a.example", challenge)
