"""A database without an account calls no address or domain unknown."""

from functools import partial

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.core.errors import DatabaseEmpty, NoSuchAccount
from sora.mail.address_directory import AddressDirectory
from sora.mail.delivery.recipient_admission import RecipientAdmission
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.storage.interfaces.model import NewMailbox
from sora.storage.postgres.accounts.lookup import DatabaseLookup
from sora.storage.postgres.sql_store import StoragePolicy
from tests.support.blocking_store import BlockingStore

STRANGER = "zed@example.org"


class EmptyDatabaseTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.store = BlockingStore(Clock())
        self.lookup = DatabaseLookup(self.store.database, StoragePolicy(needs_accounts=True))
        self.directory = AddressDirectory(partial(resolve_recipients, self.lookup), self.lookup)

    def create_account(self) -> None:
        self.successResultOf(self.store.accounts.create("ann@example.org", "", [NewMailbox("INBOX")]))

    def test_address_and_domain_are_unknown_only_after_the_first_account(self) -> None:
        self.failureResultOf(aio.start(self.directory.find_owner(STRANGER)), DatabaseEmpty)
        self.failureResultOf(aio.start(self.directory.find_domain("example.com")), DatabaseEmpty)
        self.create_account()
        self.assertIsNone(self.successResultOf(aio.start(self.directory.find_owner(STRANGER))))
        self.assertIsNone(self.successResultOf(aio.start(self.directory.find_domain("example.com"))))

    def test_policy_defers_only_what_it_would_refuse(self) -> None:
        strict, lenient = RecipientAdmission(self.lookup), RecipientAdmission(self.lookup, refuse_unknown=False)
        self.failureResultOf(aio.start(strict.check_recipient(STRANGER, 0)), DatabaseEmpty)
        self.successResultOf(aio.start(lenient.check_recipient(STRANGER, 0)))
        self.create_account()
        self.failureResultOf(aio.start(strict.check_recipient(STRANGER, 0)), NoSuchAccount)
