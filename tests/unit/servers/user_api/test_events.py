"""Tests of the event stream of the user API, and of resuming it with Last-Event-ID."""

from sora.config.sharing import SharedMailboxesSection
from sora.core.ids import MailboxId
from sora.servers.user_api.calls import UserApiCallHandler
from sora.servers.user_api.events import CURSOR_MAX, GATHER_TIME, HEARTBEAT, _KnownMailbox, decode_cursor, encode_cursor
from sora.servers.user_api.factory import UserApi
from sora.servers.user_api.table import OPERATIONS
from tests.unit.servers.user_api.event_stream_client import EventStreamClient
from tests.unit.servers.user_api.user_api_case import ANN, BOB, SHARED, UserApiTestCase


class ListeningTestCase(UserApiTestCase):
    """Base class of tests with an event stream."""

    def wait(self) -> None:
        """Advance the clock until pending events are sent."""
        self.clock.advance(0)
        self.clock.advance(GATHER_TIME)


class PrivateSeenTests(ListeningTestCase):
    """Each user has a separate \\Seen flag in shared mailboxes."""

    sharing = SharedMailboxesSection(seen_per_user=True)

    def test_event_stream_reports_the_unseen_count_of_a_shared_mailbox_per_user(self) -> None:
        self.share("lrs")
        mine = self.upload(b"Subject: mine")
        bob = self.sign_in(BOB)
        made = self.call_ok("POST", "/mailboxes/Plans/messages", b"Subject: ours", token=bob)
        stream = EventStreamClient(self)
        stream.read_events()
        self.call_ok("PATCH", f"/messages/{made['id']}", {"add_flags": ["\\Seen"]}, token=bob)
        self.call_ok("PATCH", f"/messages/{mine}", {"add_flags": ["\\Seen"]})
        self.wait()
        unseen = {told["mailbox"]: told["unseen"] for _, told in stream.read_events()}
        self.assertEqual((unseen["INBOX"], unseen.get(SHARED, 1)), (0, 1))
        self.call_ok("PATCH", f"/messages/{made['id']}", {"add_flags": ["\\Seen"]})
        self.wait()
        self.assertEqual([(told["mailbox"], told["unseen"]) for _, told in stream.read_events()], [(SHARED, 0)])
        stream.leave()


class EventTests(ListeningTestCase):
    def test_user_api_sends_an_event_when_a_message_arrives_or_changes_or_is_deleted(self) -> None:
        stream = EventStreamClient(self)
        self.assertIn("text/event-stream", stream.head)
        self.assertEqual(stream.read_events(), [("ready", {"missed": True})])
        one, two = self.upload(b"Subject: one"), self.upload(b"Subject: two")
        self.wait()
        [(name, told)] = stream.read_events()
        self.assertEqual((name, told["mailbox"], told["arrived"]), ("messages", "INBOX", [one, two]))
        self.assertEqual((told["total"], told["unseen"]), (2, 2))
        self.call_ok("PATCH", f"/messages/{one}", {"add_flags": ["\\Seen"]})
        self.call_ok("DELETE", f"/messages/{two}?permanently=true")
        self.wait()
        [(_, told)] = stream.read_events()
        self.assertEqual((told["changed"], told["gone"], told["arrived"]), ([one], [two], []))
        stream.leave()

    def test_event_stream_reports_missed_changes_when_the_client_reconnects(self) -> None:
        before = self.upload(b"Subject: before")
        stream = EventStreamClient(self)
        stream.read_events()
        stream.leave()
        new = self.upload(b"Subject: new", "Archive")
        self.call_ok("PATCH", f"/messages/{before}", {"add_flags": ["\\Seen"]})
        again = EventStreamClient(self, stream.last)
        told = again.read_events()
        self.assertEqual([name for name, _ in told], ["messages", "messages", "ready"])
        self.assertEqual({told[0][1]["mailbox"], told[1][1]["mailbox"]}, {"INBOX", "Archive"})
        self.assertEqual([*told[0][1]["arrived"], *told[1][1]["arrived"]], [new])
        self.assertEqual([*told[0][1]["changed"], *told[1][1]["changed"]], [before])
        self.assertEqual(told[2][1], {"missed": False})
        again.leave()
        last = EventStreamClient(self, again.last)
        self.assertEqual(last.read_events(), [("ready", {"missed": False})])
        last.leave()

    def test_event_stream_reports_when_a_mailbox_is_created_or_deleted_or_shared(self) -> None:
        stream = EventStreamClient(self)
        stream.read_events()
        self.call_ok("POST", "/mailboxes", {"name": "Work"})
        self.wait()
        self.assertEqual(stream.read_events(), [("mailboxes", {})])
        id = self.upload(b"Subject: a", "Work")
        self.wait()
        self.assertEqual(stream.read_events()[0][1]["arrived"], [id])
        self.call_ok("DELETE", "/mailboxes/Work")
        self.wait()
        self.assertEqual(stream.read_events(), [("mailboxes", {})])
        self.share("lr")
        self.wait()
        self.assertEqual(stream.read_events(), [("mailboxes", {})])
        stream.leave()

    def test_event_stream_omits_a_shared_mailbox_that_the_user_may_not_read(self) -> None:
        self.share("l")
        self.assertIn(SHARED, str(self.call_ok("GET", "/mailboxes")))
        stream = EventStreamClient(self)
        stream.read_events()
        his = self.sign_in("bob@example.org")
        self.call_ok("POST", "/mailboxes/Plans/messages", b"Subject: secret", token=his)
        self.wait()
        self.assertEqual(stream.read_events(), [])
        stream.leave()

    def test_idle_event_stream_gets_a_heartbeat(self) -> None:
        stream = EventStreamClient(self)
        stream.read_events()
        self.clock.advance(HEARTBEAT)
        self.assertEqual(stream.transport.value(), b"3\r\n:\n\n\r\n")
        stream.leave()

    def test_event_stream_is_closed_when_the_login_session_ends(self) -> None:
        for end in (
            lambda: self.clock.advance(3_601),
            lambda: self.call_ok("POST", "/auth/logout"),
            lambda: self.successResultOf(self.store.accounts.disconnect(self.ids[ANN])),
        ):
            self._token = None
            stream = EventStreamClient(self)
            stream.read_events()
            end()
            self.clock.advance(0)
            self.clock.advance(HEARTBEAT)
            self.assertTrue(stream.transport.value().endswith(b"event: end\ndata: {}\n\n\r\n0\r\n\r\n"))
            self.assertEqual(self.services.gate.connections_by_account, {})

    def test_logout_still_ends_an_open_event_stream_after_the_config_was_reloaded(self) -> None:
        stream = EventStreamClient(self)
        stream.read_events()
        before = self.services
        self.services = self.make_services()
        calls = UserApiCallHandler(OPERATIONS, self.services, message_max=1_000_000)
        self.factory.adopt_api(UserApi(calls, self.factory.connection_limits, self.services))
        self.assertIsNot(self.factory.services, before)
        self.call_ok("POST", "/auth/logout")
        self.wait()
        self.assertEqual(stream.read_events(), [("end", {})])

    def test_operator_can_list_and_close_the_open_event_streams_of_the_user_api(self) -> None:
        stream = EventStreamClient(self)
        stream.read_events()
        self.clock.advance(2)
        [waiting] = self.services.event_listeners
        self.assertEqual((waiting.address, waiting.peer, waiting.duration), (ANN, "127.0.0.1", 2))
        waiting.end()
        self.wait()
        self.assertEqual(stream.read_events()[-1][0], "end")
        self.assertEqual(self.services.event_listeners, set())

    def test_user_api_answers_429_if_an_account_opens_too_many_event_streams(self) -> None:
        ears = [EventStreamClient(self), EventStreamClient(self)]
        self.assertEqual(self.refused(429, "GET", "/events")["code"], "TooManyConnections")
        for stream in ears:
            stream.leave()
        self.assertEqual(self.services.gate.connections_by_account, {})
        EventStreamClient(self).leave()

    def test_user_api_ends_an_open_event_stream_when_the_server_shuts_down(self) -> None:
        stream = EventStreamClient(self)
        stream.read_events()
        done = self.factory.drain()
        self.successResultOf(done)
        self.assertTrue(stream.transport.value().endswith(b"0\r\n\r\n"))
        self.assertTrue(stream.transport.disconnecting)


class CursorTests(UserApiTestCase):
    def test_cursor_of_the_event_stream_preserves_the_position_in_each_mailbox(self) -> None:
        known = {MailboxId(7): _KnownMailbox("a", 0, 1), MailboxId(2**40): _KnownMailbox("b", 2**62, 2**32 - 1)}
        self.assertEqual(decode_cursor(encode_cursor(known)), {7: (0, 1), 2**40: (2**62, 2**32 - 1)})

    def test_malformed_cursor_of_an_event_stream_is_decoded_as_none(self) -> None:
        for text in ("", "x", "!!!!", "gA", "AQ", "_" * 40, "A" * (CURSOR_MAX + 1)):
            self.assertIsNone(decode_cursor(text), text)

    def test_user_api_leaves_the_id_of_server_sent_events_empty_if_there_are_too_many_mailboxes(self) -> None:
        known = {MailboxId(3 * id): _KnownMailbox("a", 2**30, 2**20) for id in range(1, 2_000)}
        self.assertEqual(encode_cursor(known), "")
        few = dict(list(known.items())[:100])
        self.assertLess(len(encode_cursor(few)), CURSOR_MAX)
