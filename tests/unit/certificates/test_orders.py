"""Tests of polling an ACME order that is still being processed."""

from typing import Any

from twisted.trial import unittest

from sora import aio
from sora.certificates.acme_client import AcmeAuthority, AcmeOrder
from sora.certificates.authority_errors import AuthorityRefused, AuthorityUnavailable
from sora.certificates.orders import AuthorityTimeouts, CertificateOrderer
from sora.config.letsencrypt import LetsEncryptSection


class OrderPollingTests(unittest.SynchronousTestCase):
    """An order that the authority shows in one state after another."""

    def poll_order(self, *shown: tuple[str, float | None]) -> tuple[Any, list[float]]:
        """Wait for a valid order; returns the result and the pauses. `shown`: states, each with its Retry-After."""
        nothing: Any = None
        orders: Any = CertificateOrderer(
            nothing,
            nothing,
            nothing,
            authority=AcmeAuthority(directory=""),
            proof=nothing,
            section=LetsEncryptSection(),
            holder="",
            reactor=nothing,
            timeouts=AuthorityTimeouts(work_timeout=60.0, poll_interval=2.0),
        )
        states, pauses = list(shown), []

        async def ask(*_: Any) -> AcmeOrder:
            status, retry_after = states.pop(0) if len(states) > 1 else states[0]
            return AcmeOrder(
                url="",
                status=status,
                authorizations=(),
                finalize="",
                certificate=None,
                error="no",
                retry_after=retry_after,
            )

        async def wait(seconds: float) -> None:
            pauses.append(seconds)

        orders._call_authority, orders._wait = ask, wait
        return aio.start(orders._wait_for_status(None, make_pending_order(), "valid")), pauses

    def test_acme_polling_honours_retry_after(self) -> None:
        found, pauses = self.poll_order(
            ("processing", None), ("processing", 15.0), ("processing", 1.0), ("valid", None)
        )
        self.assertEqual(self.successResultOf(found).status, "valid")
        self.assertEqual(pauses, [2.0, 15.0, 2.0])

    def test_acme_polling_times_out_even_if_the_server_asks_the_client_to_wait_a_day(self) -> None:
        found, pauses = self.poll_order(("processing", 86_400.0))
        self.failureResultOf(found, AuthorityUnavailable)
        self.assertEqual(pauses, [60.0])

    def test_acme_client_stops_polling_as_soon_as_the_order_is_invalid(self) -> None:
        found, pauses = self.poll_order(("invalid", None))
        self.failureResultOf(found, AuthorityRefused)
        self.assertEqual(pauses, [])


def make_pending_order() -> AcmeOrder:
    """Return an order that has just been created."""
    return AcmeOrder(url="", status="processing", authorizations=(), finalize="", certificate=None, error="")
