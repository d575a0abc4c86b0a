"""A JMAP server and the user API over the same store."""

import base64
from collections.abc import Sequence
from typing import Any

import attrs

from sora.auth.networks import LOOPBACK
from sora.mail.emails.account_view_cache import AccountViewCache
from sora.mail.mailbox.shared_store import NamespacedStore
from sora.mail.quota import QuotaUseCases
from sora.mail.storing.uploaded_blobs import BlobKeeper
from sora.protocols.jmap.limits import JmapLimits
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.jmap.calls.context import JmapServices
from sora.servers.jmap.responder import JmapResponder
from sora.servers.jmap.table import CAPABILITIES
from sora.servers.user_api.calls import UserApiCallHandler
from sora.servers.user_api.factory import UserApi, UserApiFactory
from sora.servers.user_api.table import OPERATIONS
from tests.support.memory_objects import MemoryObjects
from tests.support.uncached_reader import UncachedBodyReader
from tests.unit.servers.admin_api.api_case import HttpResponse
from tests.unit.servers.user_api.user_api_case import ANN, PASSWORD, UserApiTestCase, in_thread

CORE = "urn:ietf:params:jmap:core"
MAIL = "urn:ietf:params:jmap:mail"


def basic(name: str = ANN, password: str = PASSWORD) -> str:
    """Return the value of a Basic Authorization header."""
    return "Basic " + base64.b64encode(f"{name}:{password}".encode()).decode()


class JmapTestCase(UserApiTestCase):
    """A test that calls JMAP methods."""

    limits = JmapLimits(max_size_upload=1_000_000)
    quota_admins: Sequence[str] = ()
    using: Sequence[str] = tuple(sorted(CAPABILITIES))

    def setUp(self) -> None:
        super().setUp()
        services, store, objects = self.services, self.store, MemoryObjects(self.clock)
        self.jmap = JmapServices(
            **attrs.asdict(services, recurse=False),
            store=NamespacedStore(store, self.sharing),
            views=AccountViewCache(
                store.mailboxes,
                services.mailbox_states,
                services.reader,
                store.thread_links,
                store.mailbox_contents,
                clock=self.clock,
                find_key=services.sessions.get_signing_key,
            ),
            departures=store.departures,
            leases=store.leases,
            object_changes=store.object_changes,
            identities=store.identities,
            contacts=store.contacts,
            submissions=store.submissions,
            quotas=QuotaUseCases(store.quotas, store.accounts, admins=self.quota_admins),
            bodies=UncachedBodyReader(store.bodies, objects),
            blobs=BlobKeeper(store.blobs, store.bodies, objects, staging_max=1_000),
            background=in_thread,
            limits=self.limits,
        )
        self.make_responder()

    def make_responder(self) -> None:
        """Answer with the services in `self.jmap`."""
        services = self.services
        calls = UserApiCallHandler(OPERATIONS, services, message_max=1_000_000, trusted=LOOPBACK[:1])
        responder = JmapResponder(self.jmap, calls, allowed_origins=self.origins, trusted=LOOPBACK[:1])
        self.factory = UserApiFactory(UserApi(responder, HttpConnectionLimits(LOOPBACK, 50), services), self.clock)
        self.account_id = f"A{self.ids[ANN]}"

    def http(self, method: str, path: str, body: Any = None, *, headers: dict[str, str] | None = None) -> HttpResponse:
        """Return the answer to a request signed in by a password."""
        return self.call(method, path, body, token=None, base="", headers={"Authorization": basic(), **(headers or {})})

    def post(self, *calls: Any, using: Sequence[str] = (), **more: Any) -> Any:
        """Return the answer to a request."""
        answer = self.http(
            "POST", "/jmap/api", {"using": list(using or self.using), "methodCalls": list(calls), **more}
        )
        self.assertEqual(answer.status, 200, answer.body)
        return answer.json

    def method(self, name: str, **arguments: Any) -> Any:
        """Return what one method call answers."""
        [[answered, found, _]] = self.post([name, {"accountId": self.account_id, **arguments}, "c"])["methodResponses"]
        self.assertEqual(answered, name, found)
        return found

    def error(self, name: str, **arguments: Any) -> Any:
        """Return the error of a method call that fails."""
        [[answered, found, _]] = self.post([name, {"accountId": self.account_id, **arguments}, "c"])["methodResponses"]
        self.assertEqual(answered, "error", found)
        return found

    def mailbox(self, role: str) -> str:
        """Return the id of the mailbox with a role."""
        return next(str(one["id"]) for one in self.method("Mailbox/get")["list"] if one["role"] == role)

    def emails(self, **arguments: Any) -> list[str]:
        """Return the ids that a query finds."""
        return list(self.method("Email/query", **arguments)["ids"])

    def email(self, id: str, *properties: str, **arguments: Any) -> Any:
        """Return an Email."""
        [found] = self.method("Email/get", ids=[id], properties=list(properties) or None, **arguments)["list"]
        return found


RAW = b"""From: "Bob" <bob@example.org>\r
To: Ann <ann@example.org>\r
Subject: =?utf-8?q?Gr=C3=BC=C3=9Fe?=\r
Message-ID: <1@example.org>\r
Date: Thu, 24 Dec 2026 13:00:00 +0100\r
\r
Hello Ann\r
"""
