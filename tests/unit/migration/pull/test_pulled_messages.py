"""Tests of the compact record of messages that were already pulled."""

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.pull.pulled_messages import (
    PulledMessage,
    decode_messages,
    encode_messages,
    format_settable_flags,
)


class PulledMessageEncodingTests(SynchronousTestCase):
    """The map from remote UIDs to local UIDs and flags."""

    def test_import_from_an_imap_server_can_save_and_reload_the_uids_and_flags_of_copied_mail(self) -> None:
        known = {
            7: PulledMessage(3, "\\Seen"),
            5: PulledMessage(9, ""),
            900: PulledMessage(10, None),
            901: PulledMessage(11, "\\Seen"),
        }
        self.assertEqual(decode_messages(encode_messages(known)), known)
        self.assertEqual(decode_messages(encode_messages({})), {})

    def test_import_from_an_imap_server_records_200000_imported_uids_in_under_10_kb(self) -> None:
        known = {
            uid: PulledMessage(uid + 3, ("", "\\Seen", "$Label1 \\Seen")[uid % 7 % 3]) for uid in range(1, 200_000)
        }
        self.assertLess(len(encode_messages(known)), 10_000)

    def test_import_from_an_imap_server_refuses_a_corrupt_list_of_already_imported_messages(self) -> None:
        for data in (b"", b"x", encode_messages({1: PulledMessage(1, "")})[:-3]):
            with self.assertRaises(ValueError):
                decode_messages(data)

    def test_import_from_an_imap_server_sorts_the_flags_and_drops_the_recent_flag(self) -> None:
        self.assertEqual(format_settable_flags(("$X", "\\Seen", "\\Recent", "\\Answered")), "$X \\Answered \\Seen")
