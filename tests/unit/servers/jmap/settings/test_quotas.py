"""JMAP: quota limits and usage (RFC 9425)."""

from typing import Any

from sora.core.mailbox.quota import QuotaLimits
from tests.unit.servers.jmap.jmap_case import CORE, RAW, JmapTestCase
from tests.unit.servers.jmap.push.push_clients import Listener
from tests.unit.servers.user_api.user_api_case import ANN

QUOTA = "urn:ietf:params:jmap:quota"


class QuotaTests(JmapTestCase):
    """A Quota object exists only for a resource that has a limit."""

    def setUp(self) -> None:
        super().setUp()
        self.limit(storage=1_000, messages=10)

    def limit(self, **limits: int) -> None:
        """Set the limits of the account."""
        self.successResultOf(self.store.quotas.set_limits(self.ids[ANN], QuotaLimits(**limits)))

    def quotas(self, **arguments: Any) -> dict[str, Any]:
        """Return quotas by their ids."""
        return {one["id"]: one for one in self.method("Quota/get", **arguments)["list"]}

    def test_jmap_reports_the_usage_and_the_limit_of_each_quota(self) -> None:
        self.upload(RAW)
        found = self.quotas()
        octets, count = found["octets"], found["count"]
        self.assertEqual((octets["used"], octets["hardLimit"], octets["warnLimit"]), (len(RAW), 1_000, 800))
        self.assertEqual((count["used"], count["hardLimit"], count["resourceType"]), (1, 10, "count"))
        self.assertEqual((octets["scope"], octets["name"]), ("account", ANN))
        self.limit(messages=10)
        self.assertEqual(list(self.quotas()), ["count"])
        self.assertEqual(self.method("Quota/get", ids=["octets"])["notFound"], ["octets"])

    def test_jmap_returns_no_quotas_if_the_request_omits_the_mail_capability(self) -> None:
        answer = self.post(["Quota/get", {"accountId": self.account_id}, "c"], using=(CORE, QUOTA))
        self.assertEqual(answer["methodResponses"][0][1]["list"], [])

    def test_jmap_reports_the_quota_as_changed_after_an_upload(self) -> None:
        state = self.method("Quota/get")["state"]
        self.upload(RAW)
        first = self.method("Quota/changes", sinceState=state, maxChanges=1)
        self.assertEqual((first["updated"], first["hasMoreChanges"]), (["octets"], True))
        self.assertEqual(first["updatedProperties"], ["used"])
        second = self.method("Quota/changes", sinceState=first["newState"])
        self.assertEqual((second["updated"], second["hasMoreChanges"]), (["count"], False))
        self.assertEqual(second["newState"], self.method("Quota/get")["state"])
        nothing = self.method("Quota/changes", sinceState=second["newState"])
        self.assertEqual((nothing["updated"], nothing["updatedProperties"]), ([], None))

    def test_jmap_push_notification_contains_the_current_quota_state(self) -> None:
        listener = Listener(self)
        self.addCleanup(listener.leave)
        self.upload(RAW)
        self.upload(RAW.replace(b"<1@", b"<2@"), "Archive")
        self.method("Email/set", update={self.emails()[0]: {"keywords/$seen": True}})
        self.clock.advance(1)
        *_, (_, data) = listener.read()
        self.assertEqual(data["changed"][self.account_id]["Quota"], self.method("Quota/get")["state"])
        self.limit(storage=5_000)
        self.clock.advance(1)
        *_, (_, data) = listener.read()
        self.assertEqual(data["changed"][self.account_id], {"Quota": self.method("Quota/get")["state"]})

    def test_changing_a_quota_limit_forces_jmap_clients_to_resync(self) -> None:
        state = self.method("Quota/get")["state"]
        self.limit(storage=2_000, messages=10)
        for since in (state, "q", "s", ""):
            self.assertEqual(self.error("Quota/changes", sinceState=since)["type"], "cannotCalculateChanges")

    def test_jmap_quota_query_supports_filters_and_sorting(self) -> None:
        self.upload(RAW)
        for arguments, ids in (
            ({}, ["count", "octets"]),
            ({"filter": {"resourceType": "octets"}}, ["octets"]),
            ({"filter": {"scope": "domain"}}, []),
            (
                {"filter": {"type": "Email", "name": "ANN"}, "sort": [{"property": "used", "isAscending": False}]},
                ["octets", "count"],
            ),
        ):
            found = self.method("Quota/query", **arguments)
            self.assertEqual(found["ids"], ids, arguments)
        self.upload(RAW.replace(b"<1@", b"<2@"))
        changes = self.method("Quota/queryChanges", sinceQueryState=found["queryState"], calculateTotal=True)
        self.assertEqual((changes["removed"], changes["total"]), (["octets", "count"], 2))
        self.assertEqual(changes["added"], [{"id": "count", "index": 0}, {"id": "octets", "index": 1}])

    def test_jmap_hides_the_domain_quota_from_ordinary_users(self) -> None:
        self.successResultOf(self.store.quotas.set_domain_limits("example.org", QuotaLimits(storage=5_000)))
        self.assertNotIn("domain-octets", self.quotas())


class DomainQuotaTests(JmapTestCase):
    """Ann may set the quotas of her domain."""

    quota_admins = (ANN,)

    def test_jmap_shows_the_domain_quota_to_a_quota_administrator(self) -> None:
        self.assertEqual(self.method("Quota/get")["list"], [])
        self.successResultOf(self.store.quotas.set_domain_limits("example.org", QuotaLimits(storage=5_000)))
        [found] = self.method("Quota/get")["list"]
        shown = found["id"], found["scope"], found["name"], found["hardLimit"]
        self.assertEqual(shown, ("domain-octets", "domain", "example.org", 5_000))
