"""The bases of tests with administrators and organisations."""

from typing import Any

from sora.administration.caller import EnabledFeatures
from sora.administration.operations.table import OPERATIONS
from sora.core.errors import AuthenticationFailed
from sora.servers.admin_api.calls import ApiCallerLookup, ApiCallHandler
from sora.servers.http.exchange import HttpRequestData
from sora.storage.interfaces.administrators import AdministratorRow
from tests.unit.servers.admin_api.api_case import KEY, ApiTestCase


class PeopleTestCase(ApiTestCase):
    """The cookie of a request is simply the address of the person who has signed in."""

    def make_calls(self, operations: Any = OPERATIONS, callers: ApiCallerLookup | None = None) -> ApiCallHandler:
        callers = ApiCallerLookup(self.store.api_keys, KEY, self.clock)
        return ApiCallHandler(operations, callers, self.services, audit_kept=60.0, message_max=1_000, people=self)

    async def find_administrator(self, request: HttpRequestData) -> AdministratorRow:
        row = await self.store.accounts.read_account(request.headers["cookie"])
        person = await self.store.administrators.find(row.id)
        if person is None:
            raise AuthenticationFailed("no rights")
        return person

    def sign_as(self, address: str, domain: str = "*") -> dict[str, Any]:
        return {"key": None, "headers": {"Cookie": address, "Sora-Domain": domain}}


ANN, BOB, ZOE = "ann@firm.example", "bob@firm.example", "zoe@other.example"
FIRM = "/organisations/firm.example"


class OrganisationCase(PeopleTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.change_services(configured=EnabledFeatures((), {"shared_mailboxes": True}))
        self.ids = {address: self.create(address)["account_id"] for address in (ANN, BOB, ZOE)}
        self.key("firm", domain="firm.example")
        self.successResultOf(self.store.domains.set_owner("firm.example", is_customer=True))

    def create(self, address: str, **given: Any) -> Any:
        return self.call_ok("POST", "/accounts", {"email": address}, **given)

    def set_terms(self, **terms: Any) -> Any:
        return self.call_ok("PATCH", FIRM, terms)

    def set_status(self, address: str, status: str, **given: Any) -> Any:
        return self.call_ok("PATCH", f"/accounts/{address}", {"status": status}, **given)["state"]

    def find_login(self, address: str) -> Any:
        return self.successResultOf(self.store.accounts.find_login_account(address))

    def send(self, address: str, recipients: int = 1) -> Any:
        return self.store.submissions.count_recipients(self.ids[address], [None] * recipients, hourly_max=100)
