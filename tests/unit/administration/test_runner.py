"""Tests that the declarations of an operation decide its access, its cell and its audit record."""

import json
import re
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote, urlencode

import attrs

from sora.admin.client.operation_caller import find_operation
from sora.administration.audit_details import format_recorded_value, require_audit_rules
from sora.administration.operations.organisations import SetOrganisation, set_organisation
from sora.administration.operations.table import OPERATIONS
from sora.administration.parameters import ADDRESS
from sora.core.errors import Impossible
from sora.rest.operation import Operation, ValuePlace, body, find_member_rules, find_values
from sora.rest.value_kinds import RequestValueKind, ValueRole, integer, text
from sora.storage.interfaces.api_keys import ApiKeyAccess
from sora.storage.interfaces.audit_trail import AuditQuery, PastAuditEvent
from tests.unit.servers.admin_api.api_case import ApiTestCase

SECRET = "geheim" * 10
PRIVATE = re.compile(
    r".*\.(password|password_hash|key|chain|script|reply.*|vacation_(text|subject)|version)|.*(profile|account)\.name"
    r"|.*webhook\.url|.*\.team_signature|.*_chosen_messages\.(q|subject|body)"
)
"""The parameters whose values must not be recorded, as `operation.parameter`."""
SAMPLES = (
    *(True, False, 1, 2, "lr", "lrs", "ann@example.org", "bob@example.org", "$a@example.org", "$b@example.org"),
    *("a.example", "b.example", "192.0.2.1", "192.0.2.2", "2100-01-01T00:00:00Z", "2101-01-01T00:00:00Z", "1.1", "1.2"),
    *("run-000000000001", "run-000000000002", "11", "12"),
)


def make_samples(kind: RequestValueKind) -> list[Any]:
    """Return two different JSON values of a kind."""
    candidates = kind.schema.get("items", kind.schema).get("enum", SAMPLES)
    if kind.members is not None:
        members = find_values(kind.members).items()
        candidates = [{name: make_samples(one.kind)[at] for name, (one, _) in members} for at in (0, 1)]
    samples = []
    for candidate in (*candidates, *([one] for one in candidates)):
        try:
            kind.parse(candidate)
        except ValueError:
            continue
        samples.append(candidate)
    first, second, *_ = samples
    return [first, second]


class RunnerCase(ApiTestCase):
    refusal: Exception | None = None

    def serve_without_work(self, operation: Operation[Any]) -> None:
        """Serve an operation with its declarations, and a handler that only succeeds or raises `refusal`."""

        async def handler(caller: Any, command: Any) -> None:
            if self.refusal is not None:
                raise self.refusal

        handler.__name__ = operation.name
        self.factory.request_handler = self.make_calls([attrs.evolve(operation, handler=handler)])

    def read_last_event(self) -> PastAuditEvent:
        return self.successResultOf(self.store.audit_trail.list_events(AuditQuery(), limit=1))[0]

    def record_call(self, operation: Operation[Any], values: dict[str, Any], **given: Any) -> PastAuditEvent:
        places: dict[ValuePlace, dict[str, Any]] = {place: {} for place in ValuePlace}
        for name, value in values.items():
            place = find_values(operation.command)[name][0].place
            places[place][name] = value if place is ValuePlace.BODY else json.dumps(value).strip('"')
        path = operation.path.format(**{name: quote(value) for name, value in places[ValuePlace.PATH].items()})
        content = "".join(places[ValuePlace.RAW_BODY].values()).encode() or places[ValuePlace.BODY]
        answer = self.call(operation.method, f"{path}?{urlencode(places[ValuePlace.QUERY])}", content, **given)
        event = self.read_last_event()
        self.assertEqual((event.action, event.status), (operation.action, answer.status))
        self.assertNotIn("geheim", repr(event))
        return event


class AllOperationsTests(RunnerCase):
    def test_each_changing_operation_records_its_values_and_its_refusal_but_no_secret(self) -> None:
        self.key("reader", ApiKeyAccess.READ)
        changing = [operation for operation in OPERATIONS if operation.changes]
        self.assertEqual([operation.name for operation in changing if not operation.audited], ["deliver_mail"])
        for operation in changing:
            if operation.audited:
                self.serve_without_work(operation)
                self.check_records(operation)

    def check_records(self, operation: Operation[Any]) -> None:
        parameters, rules = find_values(operation.command), find_member_rules(operation.command)
        samples = {
            name: ["http://127.0.0.1:9/" * (name == "url") + SECRET]
            if PRIVATE.fullmatch(f"{operation.name}.{name}")
            else [[SECRET]]
            if name == "copies"
            else make_samples(parameter.kind)
            for name, (parameter, _) in parameters.items()
        }
        required = [name for name, (_, default) in parameters.items() if default is attrs.NOTHING]
        usual = {name: samples[name][0] for name in (*required, *(one.names[0] for one in rules if one.at_least_one))}
        for name, values in samples.items():
            rivals = {other for rule in rules if rule.at_most_one and name in rule.names for other in rule.names}
            others = {other: value for other, value in usual.items() if other not in rivals}
            events = [self.record_call(operation, {**others, name: value}) for value in values]
            self.assertLess(events[0].status, 300, events)
            self.assertEqual(len({(one.email, one.mailbox, one.detail) for one in events}), len(values), events)
            if SECRET in str(values):
                self.assertIn(name, events[0].detail.split())
        everything = {name: values[0] for name, values in samples.items()}
        self.assertEqual(self.record_call(operation, everything, key="reader").status, 403)
        self.refusal = Impossible(SECRET)
        self.assertEqual(self.record_call(operation, usual).status, 409)
        self.refusal = None


class RecordTests(RunnerCase):
    def test_invalid_call_is_recorded_with_its_valid_values_only(self) -> None:
        values = {"email": "ann@example.org", "aliases": SECRET, "suspended": True, SECRET: 1}
        self.refused(422, "POST", "/accounts", values)
        event = self.read_last_event()
        self.assertEqual((event.email, event.status), ("ann@example.org", 422))
        self.assertEqual(event.detail, "POST /api/v1/accounts: email=ann@example.org suspended=true")

    def test_invalid_call_does_not_use_up_its_idempotency_key(self) -> None:
        headers = {"Idempotency-Key": "one"}
        self.refused(422, "POST", "/accounts", {"email": "ann"}, headers=headers)
        self.call_ok("POST", "/accounts", {"email": "ann@example.org"}, headers=headers)

    def test_record_of_a_new_key_has_its_name_but_not_its_secret(self) -> None:
        self.call_ok("POST", "/api-keys", {"name": "panel", "read_only": True})
        self.assertEqual(self.read_last_event().detail, "POST /api/v1/api-keys: name=panel read_only=true")

    def test_text_cannot_pass_for_another_parameter(self) -> None:
        self.assertEqual(format_recorded_value("x purge=true"), "x%20purge%3Dtrue")

    def test_url_is_recorded_without_its_credentials(self) -> None:
        self.assertEqual(format_recorded_value("s3://key:ge/heim@bucket/mail"), "s3://bucket/mail")
        self.assertEqual(format_recorded_value("https://a.example ann@b"), "https://a.example%20ann@b")


@attrs.frozen
class SetMoreTerms(SetOrganisation):
    max_teams: int | None = body(integer(0), "A limit that no other code knows.", None)
    payer: str | None = body(ADDRESS, "An account that no other code knows.", None, role=ValueRole.OTHER_ACCOUNT)


class NewParameterTests(RunnerCase):
    operation = attrs.evolve(find_operation(set_organisation), command=SetMoreTerms, in_domain=True)

    def test_new_parameters_are_checked_and_recorded(self) -> None:
        for email in ("ann@one.example", "zoe@two.example"):
            self.call_ok("POST", "/accounts", {"email": email})
        self.key("customer", domain="one.example")
        self.serve_without_work(self.operation)
        for values, status in (
            ({"domain": "two.example"}, 403),
            ({"payer": "zoe@two.example"}, 404),
            ({"max_teams": -1}, 422),
            ({"max_teams": 5, "payer": "ann@one.example"}, 200),
        ):
            event = self.record_call(self.operation, {"domain": "one.example", **values}, key="customer")
            self.assertEqual(event.status, status)
        self.assertEqual(event.detail, "PATCH /api/v1/organisations/one.example: max_teams=5 payer=ann@one.example")

    def test_new_operation_runs_in_the_cell_of_its_domain(self) -> None:
        asked = []

        async def find_services(name: str, *, is_new: bool) -> Any:
            asked.append(name)
            return self.services

        self.change_services(cells=SimpleNamespace(find_services=find_services))
        self.serve_without_work(self.operation)
        self.record_call(self.operation, {"domain": "one.example", "payer": "zoe@two.example"})
        self.assertEqual(asked, ["one.example"])

    def test_free_text_without_an_audit_rule_is_refused(self) -> None:
        @attrs.frozen
        class SetNote:
            note: str = body(text(), "Free text.")

        with self.assertRaisesRegex(TypeError, "SetNote.note"):
            require_audit_rules([attrs.evolve(self.operation, command=SetNote)])
