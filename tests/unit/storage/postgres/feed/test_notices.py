"""Each sender in SQL has the payload that released nodes read, and each payload has its event."""

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.core.processes.events import (
    AccountChanged,
    AccountLeftCell,
    BackendChanged,
    DescriptionsChanged,
    EventScriptChanged,
    FeedEvent,
    JobWorkQueued,
    MailboxChanged,
    MailboxInvalidated,
    ManyAccountsChanged,
    ObjectsChanged,
    OutgoingMailQueued,
    PasswordRevoked,
    PushSubscribed,
    ScriptEventQueued,
    SearchTextChanged,
    SignInsEnded,
    get_objects_feed_id,
)
from sora.storage.postgres.feed.notices import decode_notice, format_notice, parse_notices
from tests.support.blocking_store import BlockingStore

NOTICES = [
    ("announce('{7}', '{9}')", "7:9", MailboxChanged(7, 9)),
    ("announce_to(3, 7, 9)", "7:9:3", MailboxChanged(7, 9, reader=3)),
    ("announce_mailbox_invalidated(7)", "7:0", MailboxInvalidated(7)),
    ("announce_descriptions_changed(7, 9)", "7:9:-1", DescriptionsChanged(7)),
    ("announce_search_text_changed(7, 5)", "7:-5:-1", SearchTextChanged(7, uid=5)),
    ("announce_event_script_changed(7, 9)", "7:9:-2", EventScriptChanged(7)),
    ("announce_script_event_queued(7)", "7:1:-3", ScriptEventQueued(7)),
    ("announce_names(3)", "-3:0", AccountChanged(3)),
    ("announce_account(3)", "-3:0", AccountChanged(3)),
    ("announce_sign_ins_ended(3, 12)", "-3:12:-4", SignInsEnded(3, generation=12)),
    ("announce_account_left_cell(3)", "-3:1:-4", AccountLeftCell(3)),
    ("announce_backend_changed(3)", "-3:0:-5", BackendChanged(3)),
    ("announce_password_revoked(3, 1)", "-3:1:-7", PasswordRevoked(3, credential=1)),
    ("announce_objects_changed(3)", "4611686018427387907:0", ObjectsChanged(3)),
    ("announce_push_subscribed(3)", "4611686018427387907:0:-6", PushSubscribed(3)),
    ("announce_everyone()", "-4611686018427387904:0", ManyAccountsChanged()),
    ("announce_outgoing_mail_queued()", "0:0", OutgoingMailQueued()),
    ("announce_job_work_queued()", "0:0:-8", JobWorkQueued()),
]


class NoticeTests(unittest.SynchronousTestCase):
    def test_each_sender_has_its_released_payload_and_its_event(self) -> None:
        store = BlockingStore(Clock())
        heard: list[tuple[str, FeedEvent]] = []
        store.feed.forward_notices(lambda notice, event: heard.append((format_notice(notice).decode(), event)))
        for call, payload, event in NOTICES:
            heard.clear()
            store.sql(f"SELECT {call}")
            self.assertEqual(heard, [(payload, event)], call)

    def test_unknown_code_only_outdates_cached_data(self) -> None:
        self.assertEqual(decode_notice(7, -5, -99), DescriptionsChanged(7))
        self.assertEqual(decode_notice(-3, 1, -99), AccountChanged(3))
        self.assertEqual(decode_notice(get_objects_feed_id(3), 0, -99), ObjectsChanged(3))

    def test_notification_of_another_program_has_no_notices(self) -> None:
        for payload in ("", "hello", "7", "1:2:3:4"):
            self.assertEqual(parse_notices(payload), [], payload)
