"""Tests of what a proxy takes from a backend's refusal."""

from twisted.trial import unittest

from sora.core.accounts.organisation_states import describe_lock
from sora.core.errors import AccountLocked, ProtocolOff
from sora.servers.proxy.backend_connection import pass_on_notice

LOCK = describe_lock("this account", "billing@example.org")
OFF = "pop3 is switched off for this account"


class NoticeTests(unittest.SynchronousTestCase):
    def test_lock_and_protocol_that_is_off_are_passed_on(self) -> None:
        for kind, notice, forms in (
            (AccountLocked, LOCK, ("NO [AUTHENTICATIONFAILED] {}", "-ERR [AUTH] {}", 'NO "{}"', "NO {{48}}\r\n{}")),
            (ProtocolOff, OFF, ("NO [CONTACTADMIN] {}", "-ERR [SYS/PERM] {}", 'NO (CONTACTADMIN) "{}"')),
        ):
            for form in forms:
                pass_on_notice(form.format("no such user").encode())
                self.assertEqual(str(self.assertRaises(kind, pass_on_notice, form.format(notice).encode())), notice)

    def test_name_that_a_backend_repeats_is_no_notice(self) -> None:
        for name in (LOCK, OFF):
            self.assertIsNone(pass_on_notice(f"NO [AUTHENTICATIONFAILED] no user {name}".encode()))
