"""Lets the administrators of all cells use the admin page of any node."""

from collections.abc import Callable
from functools import cache

from sora.app.cells.cell_lookups import CellQueries
from sora.auth.claims import parse_claim
from sora.auth.sessions import read_token_address
from sora.core.errors import Temporary
from sora.servers.dashboard.people import AdminPagePeople, identify_visitor
from sora.servers.http.exchange import HttpAnswer, HttpRequestData
from sora.servers.http.page_requests import PageCall, PageCookie
from sora.storage.interfaces.administrators import AdministratorRow
from sora.storage.postgres.store import PostgresStore


class AllCellsAdminSessions:
    """The `AdminPageSessions` of all cells. The address in a request only chooses the cell that verifies it."""

    def __init__(
        self, cells: CellQueries, cookie: str, make_people: Callable[[PostgresStore], AdminPagePeople]
    ) -> None:
        self._cells = cells
        self._cookie = PageCookie(cookie)
        self._get_people = cache(make_people)

    async def _choose_people(self, request: HttpRequestData, address: str = "") -> AdminPagePeople:
        address = address or read_token_address(self._cookie.read(request, secure=request.secure))
        return self._get_people(await self._cells.find_store(parse_claim(address, "").address))

    async def answer_sign_in(self, request: HttpRequestData) -> HttpAnswer:
        is_step = request.method == "POST"
        address = PageCall.parse(request, identify_visitor(request)).members.get("address") if is_step else ""
        people = await self._choose_people(request, address if isinstance(address, str) else "")
        return await people.answer_sign_in(request)

    async def find_administrator(self, request: HttpRequestData) -> AdministratorRow:
        return await (await self._choose_people(request)).find_administrator(request)

    async def renew_cookie(self, request: HttpRequestData) -> tuple[bytes, bytes] | None:
        try:
            return await (await self._choose_people(request)).renew_cookie(request)
        except Temporary:
            return None
