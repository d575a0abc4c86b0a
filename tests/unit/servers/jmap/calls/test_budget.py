"""JMAP: the budget that all calls of a request share, and the size limits of caches and uploads."""

from typing import Any

import attrs
from twisted.internet.defer import fail
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.core.errors import ObjectStoreUnavailable
from sora.core.limits import JMAP_OBJECT_VALUES_MAX, JMAP_STATE_RANGES_MAX, TURN_TIME_MAX, UPLOADED_BLOB_SIZE_MIN
from sora.core.mailbox.version import ID_MAX, KnownRange
from sora.core.toolkit import sliced_work
from sora.core.toolkit.sliced_work import SLICE_SIZE
from sora.mail.emails.email_list import EmailList
from sora.mail.storing.uploaded_blobs import BlobKeeper
from sora.protocols.jmap.limits import JmapLimits
from sora.protocols.jmap.requests import read_request
from sora.protocols.jmap.states import write_email_state
from sora.servers.jmap.calls import budget
from sora.servers.jmap.calls.budget import SMALL_READING_MAX, AccountTurns, RequestBudget
from sora.servers.jmap.calls.kept_queries import KeptQueries
from sora.servers.jmap.email import emails
from tests.support.long import long_test
from tests.support.memory_objects import MemoryObjects
from tests.unit.servers.jmap.jmap_case import CORE, RAW, JmapTestCase
from tests.unit.servers.jmap.push.push_clients import WebSocketClient
from tests.unit.servers.user_api.user_api_case import ANN

LARGE = RAW + b"some words\r\n" * 25_000


class BudgetTestCase(JmapTestCase):
    """A test with small limits."""

    def set_limits(self, **limits: int) -> None:
        self.jmap = attrs.evolve(self.jmap, limits=JmapLimits(**limits))
        self.make_responder()

    def upload_blob(self, data: bytes) -> str:
        return str(self.http("POST", f"/jmap/upload/{self.account_id}", data).json["blobId"])

    def repeat(self, count: int, name: str, **arguments: Any) -> list[str]:
        """Return the outcome of each of some equal calls in one request: "ok" or the type of the error."""
        responses = self.post(*[[name, {"accountId": self.account_id, **arguments}, "c"]] * count)["methodResponses"]
        return [found["type"] if answered == "error" else "ok" for answered, found, _ in responses]


class AnswerTests(BudgetTestCase):
    """`max_size_response`."""

    def test_jmap_response_size_limit_applies_to_all_calls_of_a_request_together(self) -> None:
        self.upload(LARGE)
        blob, ids = self.upload_blob(LARGE), self.emails()
        self.set_limits(max_size_response=800_000)
        bodies = {"properties": ["bodyValues"], "fetchAllBodyValues": True}
        calls: list[tuple[str, dict[str, Any]]] = [
            ("Email/parse", {"blobIds": [blob], **bodies}),
            ("Email/get", {"ids": ids, **bodies}),
            ("Blob/get", {"ids": [blob]}),
            ("Core/echo", {"a": "x" * 300_000}),
        ]
        for name, arguments in calls:
            self.assertEqual(self.repeat(4, name, **arguments), ["ok"] * 2 + ["requestTooLarge"] * 2, name)

    def test_jmap_refuses_the_next_method_call_if_the_response_is_already_too_large(self) -> None:
        self.set_limits(max_size_response=50)
        calls = [["Mailbox/set", {"accountId": self.account_id, "create": {"k": {"name": name}}}, "c"] for name in "AB"]
        first, second = self.post(*calls)["methodResponses"]
        self.assertEqual((list(first[1]["created"]), second[1]["type"]), (["k"], "requestTooLarge"))
        self.set_limits()
        self.assertEqual({box["name"] for box in self.method("Mailbox/get")["list"]} & {"A", "B"}, {"A"})

    def test_large_jmap_response_arrives_complete_and_its_memory_is_freed(self) -> None:
        calls = [["Core/echo", {"a": "ü" * 600_000}, "c"]]
        self.assertTrue(self.post(*calls)["methodResponses"] == calls)
        self.assertEqual(self.services.sending_memory.memory.octets, 0)

    def test_large_jmap_response_is_refused_while_the_output_buffers_are_full(self) -> None:
        self.services.sending_memory.octets_max = 3_000_000
        blob = self.upload_blob(b"x" * 60_000)
        client = WebSocketClient(self)
        client.transport.producer.pauseProducing()
        calls = [["Blob/get", {"accountId": self.account_id, "ids": [blob]}, "c"]] * 30
        client.send_json("Request", using=list(self.using), methodCalls=calls)
        self.assertEqual(self.repeat(1, "Core/echo", a="x" * 1_100_000), ["serverUnavailable"])
        self.assertEqual(self.post(["Core/echo", {}, "c"], using=[CORE])["methodResponses"][0][0], "Core/echo")
        client.leave()
        self.assertEqual(self.services.sending_memory.memory.octets, 0)


class SpendingTests(BudgetTestCase):
    """Octets that are read and stored, and work."""

    def test_jmap_answers_requesttoolarge_if_one_request_reads_too_much_blob_data(self) -> None:
        self.upload(LARGE)
        [id] = self.emails()
        upload, message = self.upload_blob(LARGE), self.email(id, "blobId")["blobId"]
        self.set_limits(max_size_read=700_000)
        for blob in (upload, message, f"{message}-1"):
            self.assertEqual(
                self.repeat(3, "Blob/get", ids=[blob], properties=["size"]), ["ok", "ok", "requestTooLarge"]
            )
        self.assertEqual(
            self.repeat(3, "Email/get", ids=[id], properties=["textBody"]), ["ok", "ok", "requestTooLarge"]
        )

    def test_jmap_can_read_a_large_blob_in_several_consecutive_requests(self) -> None:
        blob = self.upload_blob(LARGE)
        self.patch(budget, "SMALL_READING_MAX", 1)
        self.addCleanup(WebSocketClient(self).leave)
        for _ in range(3):
            self.assertEqual(self.repeat(2, "Blob/get", ids=[blob], properties=["size"]), ["ok", "ok"])

    def test_jmap_answers_ratelimit_if_one_request_stores_too_many_octets(self) -> None:
        blob = self.upload_blob(LARGE)
        self.set_limits(max_size_stored=700_000)
        imported = {"blobId": blob, "mailboxIds": {self.mailbox("inbox"): True}}
        for found in (
            self.method("Blob/upload", create={key: {"data": [{"blobId": blob}]} for key in "abc"}),
            self.method("Email/import", emails=dict.fromkeys("abc", imported)),
        ):
            self.assertEqual((list(found["created"]), found["notCreated"]["c"]["type"]), (["a", "b"], "rateLimit"))

    def test_jmap_query_with_too_many_filter_conditions_gets_request_too_large(self) -> None:
        self.upload(RAW)
        self.set_limits(max_steps_in_request=5_000)
        conditions: list[tuple[str, dict[str, Any]]] = [
            ("Email/query", {"minSize": 1}),
            ("Mailbox/query", {"name": "a"}),
            ("Principal/query", {"name": "a"}),
        ]
        for name, condition in conditions:
            self.assertEqual(self.repeat(1, name, filter=condition), ["ok"])
            many = {"operator": "OR", "conditions": [condition] * 900}
            self.assertEqual(self.repeat(1, name, filter=many), ["requestTooLarge"], name)

    def test_jmap_computes_a_blob_digest_only_once_even_if_it_is_requested_1000_times(self) -> None:
        blob, seen = self.upload_blob(b"x"), []

        def run_parsing(function: Any, *arguments: Any) -> Any:
            seen.append(arguments[3])
            return self.services.run_parsing(function, *arguments)

        self.jmap = attrs.evolve(self.jmap, run_parsing=run_parsing)
        self.make_responder()
        self.method("Blob/get", ids=[blob], properties=["digest:sha-512"] * 1_000)
        self.assertEqual(seen, [("digest:sha-512",)])

    @long_test
    def test_jmap_call_with_too_many_ids_or_json_keys_is_refused_during_parsing(self) -> None:
        names = [f"M{number}" for number in range(JMAP_OBJECT_VALUES_MAX + 1)]
        calls: list[tuple[str, dict[str, Any]]] = [
            ("Email/get", {"ids": names}),
            ("Email/set", {"update": {name: {} for name in names}}),
            ("Core/echo", dict.fromkeys(names)),
            ("Core/echo", {"a": [dict.fromkeys(names)]}),
        ]
        for name, arguments in calls:
            [call] = read_request({"using": [], "methodCalls": [[name, arguments, "c"]]}, self.limits).calls
            self.assertEqual((call.arguments, self.repeat(1, name, **arguments)), ({}, ["requestTooLarge"]))
        self.assertEqual(self.repeat(1, "Email/get", ids=["M1"] * len(names)), ["ok"])
        self.assertEqual(self.repeat(1, "Core/echo", names=names), ["ok"])

    def test_jmap_request_with_too_many_createdids_is_refused(self) -> None:
        self.set_limits(max_calls_in_request=1)
        created = {f"k{number}": "M1" for number in range(JMAP_OBJECT_VALUES_MAX + 1)}
        answer = self.http("POST", "/jmap/api", {"using": [CORE], "methodCalls": [], "createdIds": created})
        self.assertEqual((answer.status, answer.json["limit"]), (400, "maxMembers"))

    def test_jmap_methods_refuse_excessively_large_arguments(self) -> None:
        fields = [f"header:x{number}" for number in range(201)]
        ranges = [*(KnownRange(last, {}) for last in range(JMAP_STATE_RANGES_MAX)), KnownRange(ID_MAX, {})]
        patch = {f"{'a/' * 60}{number}": 1 for number in range(30)}
        self.assertEqual(self.repeat(1, "Email/changes", sinceState=write_email_state(ranges[1:])), ["ok"])
        calls: list[tuple[str, dict[str, Any], str]] = [
            ("Email/get", {"ids": [], "properties": fields}, "requestTooLarge"),
            ("Email/parse", {"blobIds": [], "bodyProperties": fields}, "requestTooLarge"),
            ("Email/changes", {"sinceState": write_email_state(ranges)}, "cannotCalculateChanges"),
            ("Mailbox/query", {"filter": {"name": "x" * 70_000}}, "unsupportedFilter"),
            ("Email/set", {"create": {"k": {"to": [{}] * 20_000}}}, "invalidArguments"),
            ("Mailbox/set", {"update": {"F1": patch}}, "invalidArguments"),
        ]
        for name, arguments, error in calls:
            self.assertEqual(self.repeat(1, name, **arguments), [error], name)


class RetainedSizeTests(BudgetTestCase):
    """Memory and storage that outlive a request."""

    def test_jmap_query_cache_counts_empty_results_towards_its_size_limit(self) -> None:
        view = self.successResultOf(aio.start(self.jmap.views.read_view(self.ids[ANN])))
        for searches in (range(100), ["x" * 5_000, "y" * 5_000]):
            queries = KeptQueries(100_000)
            for search in searches:
                queries.keep(view, search, EmailList())
            self.assertIsNone(queries.find(view, searches[0]))
            self.assertIsNotNone(queries.find(view, searches[-1]))

    def test_header_names_count_towards_the_size_limit_of_the_jmap_header_cache(self) -> None:
        self.upload(RAW)
        self.patch(emails, "_shown_headers", cache := type(emails._shown_headers)(100_000, lambda kept: kept[2]))
        for first in range(5):
            self.email(self.emails()[0], *(f"header:x{first + number}" for number in range(200)))
        self.assertLessEqual(len(cache), 1)

    def use_uploads(self, size_max: int) -> MemoryObjects:
        objects = MemoryObjects(self.clock)
        keeper = BlobKeeper(self.store.blobs, self.store.bodies, objects, staging_max=1_000, size_max=size_max)
        self.jmap = attrs.evolve(self.jmap, blobs=keeper)
        self.make_responder()
        return objects

    def test_jmap_upload_over_quota_writes_nothing_to_the_object_store(self) -> None:
        objects = self.use_uploads(400_000)
        blob = self.upload_blob(LARGE)
        self.patch(objects, "put", lambda *_: self.fail("an object is stored"))
        self.assertGreaterEqual(self.http("POST", f"/jmap/upload/{self.account_id}", LARGE + b"x").status, 400)
        refused = self.method("Blob/upload", create={"k": {"data": [{"blobId": blob}, {"data:asText": "x"}]}})
        self.assertEqual(refused["notCreated"]["k"]["type"], "overQuota")

    def test_empty_jmap_uploads_count_towards_the_upload_quota(self) -> None:
        self.use_uploads(2 * UPLOADED_BLOB_SIZE_MIN)
        self.assertEqual(
            list(self.method("Blob/upload", create={key: {"data": []} for key in "abc"})["created"]), ["a", "b"]
        )

    def test_failed_jmap_upload_does_not_count_towards_the_upload_quota(self) -> None:
        objects = self.use_uploads(400_000)
        patch = self.patch(objects, "put", lambda *_: fail(ObjectStoreUnavailable("down")))
        self.assertEqual(self.http("POST", f"/jmap/upload/{self.account_id}", LARGE).status, 503)
        patch.restore()
        self.assertEqual(self.http("POST", f"/jmap/upload/{self.account_id}", LARGE).status, 201)


class BatchTests(BudgetTestCase):
    """Queries that work on all messages in batches."""

    def test_jmap_email_query_collapses_threads_correctly_across_several_batches(self) -> None:
        self.patch(sliced_work, "SLICE_SIZE", 1)
        for header in (b"Message-ID: <a@x>", b"Message-ID: <b@x>", b"Message-ID: <c@x>\r\nReferences: <a@x>"):
            self.upload(header + b"\r\n\r\ntext\r\n")
        reply, single, first = self.emails()
        self.method("Email/set", update={id: {"keywords/work": True} for id in (first, single)})
        self.assertEqual(self.emails(collapseThreads=True), [reply, single])
        for scope, expected in (("all", [single]), ("some", [reply, single, first]), ("none", [])):
            self.assertEqual(self.emails(filter={f"{scope}InThreadHaveKeyword": "work"}), expected, scope)
        self.assertEqual(self.emails(filter={"noneInThreadHaveKeyword": "other"}), [reply, single, first])


class PauseTests(unittest.SynchronousTestCase):
    """Requests that work for long."""

    def test_concurrent_jmap_requests_of_one_account_yield_to_the_reactor_together(self) -> None:
        clock, turns = Clock(), AccountTurns()
        first, second = (RequestBudget(JmapLimits(), clock, turns, lambda *_: None) for _ in range(2))
        self.successResultOf(aio.start(first.pause()))
        clock.advance(2 * TURN_TIME_MAX)
        pauses = [aio.start(budget.spend_work(1)) for budget in (first, second)]
        self.assertEqual(([pause.called for pause in pauses], len(clock.getDelayedCalls())), ([False, False], 1))
        clock.advance(0)
        self.assertEqual([pause.called for pause in pauses], [True, True])

    def test_jmap_request_on_many_messages_yields_to_the_reactor_between_batches(self) -> None:
        clock, sizes = Clock(), []

        async def work() -> None:
            request = RequestBudget(JmapLimits(), clock, AccountTurns(), lambda *_: None)
            async for batch in request.iterate_batches(range(SLICE_SIZE + 1)):
                sizes.append(len(batch))
                clock.rightNow += 2 * TURN_TIME_MAX

        working = aio.start(work())
        self.assertEqual(sizes, [SLICE_SIZE])
        clock.advance(0)
        self.successResultOf(working)
        self.assertEqual(sizes, [SLICE_SIZE, 1])

    def test_jmap_runs_at_most_two_large_blob_requests_at_once(self) -> None:
        clock, turns = Clock(), AccountTurns()
        budgets = [RequestBudget(JmapLimits(), clock, turns, lambda *_: None) for _ in range(4)]
        readings = [aio.start(one.spend_reading(SMALL_READING_MAX + 1)) for one in budgets[:3]]
        self.successResultOf(aio.start(budgets[3].spend_reading(SMALL_READING_MAX)))
        self.assertEqual([reading.called for reading in readings], [True, True, False])
        budgets[0].close()
        self.successResultOf(readings[2])
