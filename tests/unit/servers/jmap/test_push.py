"""JMAP: PushSubscription/get and PushSubscription/set."""

from types import SimpleNamespace
from typing import Any

import attrs

from sora.protocols.jmap.web_push import ApplicationServerKey, PushDestinations
from sora.servers.jmap import push_subscriptions
from sora.servers.jmap.calls.context import WebPushServices
from tests.contract.push_subscriptions import SUBSCRIPTION
from tests.unit.servers.jmap.jmap_case import CORE, JmapTestCase
from tests.unit.servers.user_api.user_api_case import ANN

KEYS = {
    "p256dh": "BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4",
    "auth": "BTBZMqHH6r4Tts7J_aSIgg",
}
WANTED = {"deviceClientId": "d1", "url": "https://push.example/1", "keys": KEYS, "types": ["Email"]}


class PushSubscriptionTests(JmapTestCase):
    def setUp(self) -> None:
        super().setUp()

        async def find_key() -> ApplicationServerKey:
            return ApplicationServerKey(b"x" * 32)

        web_push = WebPushServices(self.store.push_subscriptions, PushDestinations(), find_key, 5)
        self.jmap = attrs.evolve(self.jmap, web_push=web_push)
        self.make_responder()

    def call_method(self, name: str, token: str | None = None, **arguments: Any) -> Any:
        headers = {} if token is None else {"Authorization": f"Bearer {token}"}
        body = {"using": [CORE], "methodCalls": [[name, arguments, "c"]]}
        [[answered, found, _]] = self.http("POST", "/jmap/api", body, headers=headers).json["methodResponses"]
        return found if answered == name else (answered, found["type"])

    def create(self, **changes: Any) -> Any:
        return self.call_method("PushSubscription/set", create={"k": {**WANTED, **changes}})

    def test_jmap_push_subscription_is_verified_by_its_code_and_can_be_destroyed(self) -> None:
        id = self.create()["created"]["k"]["id"]
        [row] = self.successResultOf(self.store.push_subscriptions.claim_due(None, limit=9, lease=1.0))
        for code, member in (("wrong", "notUpdated"), (row.subscription.verification_code, "updated")):
            answer = self.call_method("PushSubscription/set", update={id: {"verificationCode": code}})
            self.assertEqual(list(answer[member]), [id])
        [shown] = self.call_method("PushSubscription/get")["list"]
        self.assertEqual((shown["id"], shown["deviceClientId"], shown["types"]), (id, "d1", ["Email"]))
        self.assertNotIn("url", shown)
        self.assertEqual(self.call_method("PushSubscription/set", destroy=[id, "W0"])["destroyed"], [id])
        self.assertEqual(self.call_method("PushSubscription/get", ids=[id]), {"list": [], "notFound": [id]})

    def test_updating_a_push_subscription_accepts_immutable_properties_if_they_are_unchanged(self) -> None:
        id = self.create()["created"]["k"]["id"]
        [shown] = self.call_method("PushSubscription/get")["list"]
        self.call_method("PushSubscription/set", update={id: shown | {"types": None}})
        self.assertEqual(self.call_method("PushSubscription/get")["list"], [shown | {"types": None}])
        answer = self.call_method("PushSubscription/set", update={id: shown | {"deviceClientId": "other"}})
        self.assertEqual(answer["notUpdated"][id]["properties"], ["deviceClientId"])

    def test_push_subscription_lasts_a_week_unless_it_is_extended(self) -> None:
        created = self.create(expires="2100-01-01T00:00:00Z")["created"]["k"]
        self.clock.advance(6 * 86_400)
        answer = self.call_method("PushSubscription/set", update={created["id"]: {"expires": None}})
        self.assertGreater(answer["updated"][created["id"]]["expires"], created["expires"])
        self.clock.advance(8 * 86_400)
        self.assertEqual(self.call_method("PushSubscription/get")["list"], [])

    def test_creating_push_subscriptions_is_rate_limited(self) -> None:
        for _ in range(5):
            self.call_method("PushSubscription/set", destroy=[self.create()["created"]["k"]["id"]])
        self.assertEqual(self.create()["notCreated"]["k"]["type"], "rateLimit")
        self.clock.advance(3_601)
        self.assertEqual(list(self.create()["created"]), ["k"])

    def test_push_subscription_expires_with_the_oauth_token(self) -> None:
        for credential, year in ((None, 2030), (7, 2100)):
            holder = SimpleNamespace(credential=credential, expires_at=1_900_000_000.5)
            context: Any = SimpleNamespace(user=SimpleNamespace(holder=holder))
            self.assertEqual(push_subscriptions._limit_to_token(SUBSCRIPTION, context).expires_at.year, year)

    def test_jmap_refuses_an_invalid_push_subscription_and_names_the_invalid_property(self) -> None:
        for name, value in (
            ("url", "http://push.example/"),
            ("url", "https://push.example:25/"),
            ("url", None),
            ("deviceClientId", ""),
            ("keys", {**KEYS, "auth": "eA"}),
            ("keys", {**KEYS, "p256dh": "eA"}),
            ("keys", {}),
            ("types", "Email"),
            ("expires", "tomorrow"),
            ("verificationCode", "x"),
            ("colour", "blue"),
        ):
            error = self.create(**{name: value})["notCreated"]["k"]
            self.assertEqual((error["type"], error["properties"]), ("invalidProperties", [name]), value)
        id = self.create()["created"]["k"]["id"]
        error = self.call_method("PushSubscription/set", update={id: {"url": "https://x.example"}})["notUpdated"][id]
        self.assertEqual(error["properties"], ["url"])
        self.assertEqual(self.call_method("PushSubscription/get", properties=["url"]), ("error", "forbidden"))

    def test_push_subscription_is_visible_only_to_the_login_that_created_it(self) -> None:
        self.create()
        self.assertEqual(self.call_method("PushSubscription/get", self.sign_in(ANN))["list"], [])

    def test_jmap_session_advertises_the_vapid_key_for_web_push(self) -> None:
        capabilities = self.http("GET", "/.well-known/jmap").json["capabilities"]
        key = capabilities["urn:ietf:params:jmap:webpush-vapid"]["applicationServerKey"]
        self.assertEqual(key, ApplicationServerKey(b"x" * 32).public_key)
