"""Tickets open one connection, for as long as the sign-in that got them is valid."""

import math

import attrs

from sora.auth.sessions import REQUEST_SESSION, TokenHolder
from sora.auth.tickets import LIFETIME, ConnectionTickets
from sora.core.errors import AuthenticationFailed
from sora.core.ids import PermanentId
from tests.unit.servers.user_api.user_api_case import ANN, UserApiTestCase


class TicketTests(UserApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        sessions, calls = self.services.sessions, self.store.api_keys
        self.tickets = ConnectionTickets(sessions, calls, calls_kept=1.0, now=self.clock.seconds)
        login = self.successResultOf(self.store.accounts.find_login_account(ANN))
        self.holder = TokenHolder(
            self.ids[ANN],
            ANN,
            REQUEST_SESSION,
            math.inf,
            is_owner=False,
            generation=login.generation,
            permanent_id=login.permanent_id,
        )

    def redeem(self, ticket: str) -> TokenHolder:
        return self.successResultOf(self.tickets.redeem_ticket(ticket, path="/x", peer=""))

    def test_http_login_ticket_is_refused_when_it_is_used_a_second_time(self) -> None:
        ticket = self.successResultOf(self.tickets.issue_ticket(self.holder))
        self.assertEqual(self.redeem(ticket), self.holder)
        self.failureResultOf(self.tickets.redeem_ticket(ticket, path="/x", peer=""), AuthenticationFailed)

    def test_ticket_ends_with_the_sign_ins_of_its_account(self) -> None:
        ticket = self.successResultOf(self.tickets.issue_ticket(self.holder))
        self.successResultOf(self.store.accounts.disconnect(self.ids[ANN]))
        self.failureResultOf(self.tickets.redeem_ticket(ticket, path="/x", peer=""), AuthenticationFailed)

    def test_ticket_does_not_open_another_account_with_the_same_number_and_address(self) -> None:
        other = attrs.evolve(self.holder, permanent_id=PermanentId("of another database"))
        ticket = self.successResultOf(self.tickets.issue_ticket(other))
        self.failureResultOf(self.tickets.redeem_ticket(ticket, path="/x", peer=""), AuthenticationFailed)

    def test_login_ticket_expires_after_a_minute_and_never_outlives_its_session(self) -> None:
        late = self.successResultOf(self.tickets.issue_ticket(self.holder))
        short = attrs.evolve(self.holder, expires_at=self.clock.seconds() + 1)
        ended = self.successResultOf(self.tickets.issue_ticket(short))
        self.clock.advance(2)
        self.failureResultOf(self.tickets.redeem_ticket(ended, path="/x", peer=""), AuthenticationFailed)
        self.clock.advance(LIFETIME)
        self.failureResultOf(self.tickets.redeem_ticket(late, path="/x", peer=""), AuthenticationFailed)
