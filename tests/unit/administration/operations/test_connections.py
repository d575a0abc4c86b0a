"""Tests of the tallies and the HTTP clients in the list of connections."""

from typing import Any
from unittest.mock import AsyncMock, Mock

import attrs

from sora.administration.operations.connections import is_about_other_cell
from sora.core.errors import Impossible
from tests.unit.administration.operations.firm_key_case import FirmKeyCase
from tests.unit.administration.operations.removal_case import ANN


class ConnectionTests(FirmKeyCase):
    def test_tallies_of_an_http_client_are_added_and_a_shortened_row_has_none(self) -> None:
        def make_row(protocol: str, session: str, seconds: float | None = None) -> dict[str, Any]:
            row: dict[str, Any] = {"email": ANN, "protocol": protocol, "peer": "192.0.2.1", "session": session}
            figures = (seconds or 0, 1, 0, 1, 0, 2, 0, 0, "", "Client", "1.3")
            return row if seconds is None else row | {"tally": [*figures, "of a later release"]}

        self.worker_replies["connections list"] = [
            {"total": 1, "connections": [make_row("imap", "old")]},
            {"total": 1, "connections": [make_row("http", "web")], "requests": [make_row("http", "web", 2)]},
            {"total": 1, "connections": [make_row("imap", "new", 3)], "requests": [make_row("http", "web", 2)]},
        ]
        listing = self.call_ok("GET", "/connections?busiest=true")
        found = [(one["session"], one["tally"] and one["tally"]["bodies"]) for one in listing["connections"]]
        self.assertEqual((found, listing["total"]), ([("web", 4), ("new", 2), ("old", None)], 3))

    def test_former_requests_are_no_open_connections_of_an_account(self) -> None:
        row = {"email": ANN, "protocol": "http", "peer": "192.0.2.1", "session": "web"}
        self.worker_replies["connections list"] = [{"total": 0, "connections": [], "requests": [row]}]
        listing = self.call_ok("GET", f"/connections/user/{ANN}")
        self.assertEqual((listing["connections"], listing["count"]), ([], 0))

    def test_workers_of_a_former_release_name_no_cell_and_that_is_no_error(self) -> None:
        self.services.storage.cell_router, self.services.storage.cell_name = Mock(), "two"
        for answer, is_other in ((["one"], True), (Impossible("unknown request"), False)):
            services = attrs.evolve(self.services, ask_processes=AsyncMock(side_effect=[answer]))
            self.assertIs(self.successResultOf(is_about_other_cell(Mock(services=services))), is_other)
