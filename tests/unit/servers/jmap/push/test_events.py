"""JMAP: state changes pushed over an EventSource connection."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure

from sora.mail.mailbox.sharing import MailboxSharing
from sora.servers.jmap.push.account_states import GATHER_TIME
from sora.servers.jmap.push.event_source import SILENCE_MAX
from tests.unit.servers.admin_api.api_case import request
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase, basic
from tests.unit.servers.jmap.push.push_clients import Listener
from tests.unit.servers.jmap.sharing_case import SharedAccountTestCase, raw
from tests.unit.servers.user_api.user_api_case import ANN, BOB


class EventTests(JmapTestCase):
    """Push for the client's own account."""

    def listen(self, *args: Any, **given: Any) -> Listener:
        listener = Listener(self, *args, **given)
        self.addCleanup(lambda: listener.protocol.transport and listener.leave())
        return listener

    def test_jmap_pushes_a_statechange_event_as_soon_as_mail_arrives(self) -> None:
        listener = self.listen()
        self.assertEqual(listener.read(), [])
        self.upload(RAW)
        [(name, data)] = listener.read()
        self.assertEqual((name, data["@type"]), ("state", "StateChange"))
        states = data["changed"][self.account_id]
        self.assertEqual(sorted(states), ["Email", "EmailDelivery", "Mailbox", "Thread"])
        self.assertEqual(states["Email"], self.method("Email/get", ids=[])["state"])
        self.assertEqual(states["Mailbox"], self.method("Mailbox/get", ids=[])["state"])

    def test_jmap_sends_only_one_push_for_a_burst_of_keyword_changes(self) -> None:
        self.upload(RAW)
        [id] = self.emails()
        listener = self.listen("types=Email,EmailDelivery&closeafter=no&ping=0")
        for keyword in "abc":
            self.method("Email/set", update={id: {f"keywords/{keyword}": True}})
        self.assertEqual(len(listener.read()), 1)
        self.clock.advance(GATHER_TIME)
        [(_, data)] = listener.read()
        self.assertEqual(list(data["changed"][self.account_id]), ["Email"])

    def test_jmap_event_source_sends_a_reconnecting_client_the_changes_since_its_last_event_id(self) -> None:
        listener = self.listen()
        self.upload(RAW)
        listener.read()
        listener.leave()
        back = self.listen(last=listener.last)
        self.assertEqual(back.read(), [])
        back.leave()
        self.method("Mailbox/set", create={"k": {"name": "new"}})
        self.assertEqual(len(self.listen(last=listener.last).read()), 1)

    def test_event_source_answers_only_when_it_knows_the_present_states(self) -> None:
        held: Deferred[list[Any]] = Deferred()
        patch = self.patch(MailboxSharing, "list_shared_accounts", lambda *_, **__: held)
        protocol, transport = self.connect()
        protocol.dataReceived(request("GET", "/jmap/events", key=None, headers={"Authorization": basic()}))
        self.assertEqual(transport.value(), b"")
        patch.restore()
        held.callback([])
        self.assertIn(b" 200 ", transport.value())
        protocol.connectionLost(Failure(ConnectionDone()))
        self.assertEqual(self.services.event_listeners, set())

    def test_event_id_does_not_grow_with_the_mailboxes(self) -> None:
        listener = self.listen()
        self.upload(RAW)
        listener.read()
        first = listener.last
        self.method("Mailbox/set", create={name: {"name": name} for name in "abcde"})
        self.clock.advance(GATHER_TIME)
        listener.read()
        self.assertNotEqual(listener.last, first)
        self.assertEqual(len(listener.last), len(first))

    def test_session_is_also_found_with_a_slash_at_the_end(self) -> None:
        self.assertEqual(self.http("GET", "/.well-known/jmap/").status, 200)

    def test_jmap_event_source_with_closeafter_ends_after_the_first_event(self) -> None:
        listener = self.listen("types=*&closeafter=state&ping=0")
        self.upload(RAW)
        self.assertEqual(len(listener.read()), 1)
        self.assertEqual(self.services.event_listeners, set())

    def test_jmap_event_source_enforces_a_minimum_ping_interval(self) -> None:
        listener, silent = self.listen("types=*&closeafter=no&ping=1"), self.listen()
        self.clock.advance(10)
        self.assertEqual(listener.read(), [("ping", {"interval": 10})])
        self.clock.advance(SILENCE_MAX - 10)
        self.assertIn(b":\n\n", silent.transport.value())

    def test_jmap_event_source_sends_no_events_for_the_mail_of_another_user(self) -> None:
        listener = self.listen()
        token = self.sign_in(BOB)
        self.call_ok("POST", "/mailboxes/INBOX/messages", RAW, token=token)
        self.assertEqual(listener.read(), [])
        self.successResultOf(self.store.accounts.set_password(self.ids[ANN], None))
        self.clock.advance(GATHER_TIME)
        self.clock.advance(30)
        self.assertEqual(self.services.event_listeners, set())

    def test_jmap_event_source_answers_invalid_query_parameters_with_400(self) -> None:
        for query in ("closeafter=never", "ping=often"):
            self.assertEqual(self.listen(query).status, 400)


class SharedEventTests(SharedAccountTestCase):
    """Push for mailboxes that other users share."""

    def listen(self) -> Listener:
        listener = Listener(self)
        self.addCleanup(lambda: listener.protocol.transport and listener.leave())
        return listener

    def read_pushed_types(self, listener: Listener) -> dict[str, list[str]]:
        """Return the types whose states were pushed, by account."""
        self.clock.advance(GATHER_TIME)
        found: dict[str, list[str]] = {}
        for _, data in listener.read():
            for account, states in data["changed"].items():
                found.setdefault(account, []).extend(sorted(states))
        return found

    def test_jmap_pushes_changes_of_another_users_mailbox_only_if_that_mailbox_is_shared(self) -> None:
        listener = self.listen()
        self.call_ok("POST", "/mailboxes/INBOX/messages", raw(7), token=self.bobs_token)
        self.assertEqual(self.read_pushed_types(listener), {})
        self.call_ok("POST", "/mailboxes/Plans/messages", raw(8), token=self.bobs_token)
        self.assertEqual(self.read_pushed_types(listener), {self.bob: ["Email", "EmailDelivery", "Mailbox", "Thread"]})

    def test_jmap_pushes_a_change_of_sharing_rights(self) -> None:
        listener = self.listen()
        self.share("")
        self.assertEqual(self.read_pushed_types(listener), {self.account_id: ["Mailbox", "ShareNotification"]})
        self.share("lr")
        self.assertIn(self.bob, self.read_pushed_types(listener))
        self.share("l")
        self.call_ok("POST", "/mailboxes/Plans/messages", raw(9), token=self.bobs_token)
        self.read_pushed_types(listener)
        self.call_ok("POST", "/mailboxes/Plans/messages", raw(10), token=self.bobs_token)
        self.assertEqual(self.read_pushed_types(listener), {})

    def test_creating_an_account_pushes_a_new_jmap_principal_state(self) -> None:
        self.method("Principal/get", ids=[])
        listener = self.listen()
        self.successResultOf(self.store.accounts.create("carol@example.org", None, []))
        self.assertEqual(self.read_pushed_types(listener), {self.account_id: ["Principal"]})
