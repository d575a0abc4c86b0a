"""The contract of `AuditTrail`."""

from datetime import datetime, timedelta
from typing import Any

import attrs
from twisted.internet import reactor

from sora.aio import sleep
from sora.core.ids import MailboxId
from sora.core.mailbox.flags import DELETED
from sora.storage.interfaces.audit_trail import AuditEvent, AuditQuery, PastAuditEvent
from sora.storage.interfaces.masters import MasterUse
from sora.storage.postgres.mail.retention import MessageAgeLimits
from tests.contract.base import ADDRESS
from tests.contract.mail import new_message
from tests.contract.store_cases import PostgresStoreCase


class AuditTrailTests(PostgresStoreCase):
    """Events of an account."""

    now: datetime

    async def setUp(self) -> None:
        await super().setUp()
        self.now = (await self.store.accounts.read_account(ADDRESS)).created_at
        self.actor = attrs.evolve(self.actor, peer="192.0.2.7")

    async def list_events(self, **wanted: Any) -> list[PastAuditEvent]:
        return await self.store.audit_trail.list_events(AuditQuery(**wanted), limit=99)

    async def wait_for_events(self, count: int) -> list[PastAuditEvent]:
        """Return the events, oldest first, once so many have been stored."""
        while len(found := await self.list_events()) < count:
            await sleep(reactor, 0.05)
        return found[::-1]

    def make_event(self, **different: Any) -> AuditEvent:
        told = {"at": self.now, "action": "delete account", "who": "panel", "protocol": "http", "peer": "::1"}
        return AuditEvent(**{**told, **different})

    async def test_audit_log_records_who_removed_messages_from_a_mailbox(self) -> None:
        await self.fill(6, flags=DELETED)
        await self.store.messages.expunge(self.inbox, [1, 2, 3, 5], self.actor)
        await self.store.messages.move(self.inbox, [6], self.work, self.actor)
        await self.store.messages.remove(self.inbox, [4], self.actor)
        await self.store.messages.remove(self.inbox, [4], self.actor)
        [stored] = await self.insert(new_message(self.inbox))
        await self.store.messages.replace(self.inbox, stored.uid, new_message(self.inbox), self.actor)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        found = await self.wait_for_events(5)
        self.assertEqual(
            [(one.action, one.mailbox, one.uids, one.messages, one.detail) for one in found],
            [
                ("expunge", "INBOX", "1:3,5", 4, ""),
                ("move", "INBOX", "6", 1, found[1].detail),
                ("expunge", "INBOX", "4", 1, ""),
                ("replace", "INBOX", "7", 1, ""),
                ("delete mailbox", "Work", "", 0, ""),
            ],
        )
        # If the target mailbox is deleted before the event is written, its name is unknown.
        self.assertIn(found[1].detail, ("into Work", ""))
        for one in found:
            told = (one.who, one.protocol, one.session, one.peer, one.email)
            self.assertEqual(told, (ADDRESS, "imap", "session-1", "192.0.2.7", ADDRESS))

    async def test_audit_log_records_the_login_of_a_master_user(self) -> None:
        await self.store.masters.record_use(MasterUse("boss", ADDRESS, "imap", "PLAIN", "::1"), keep=60.0)
        [one] = await self.wait_for_events(1)
        self.assertEqual((one.action, one.who, one.email, one.peer), ("sign in", "boss", ADDRESS, "::1"))

    async def test_audit_log_can_be_filtered_by_each_supported_field(self) -> None:
        await self.store.accounts.add_alias(self.account, "a@example.org")
        old = self.now - timedelta(days=2)
        a = self.make_event(email="a@example.org", detail="DELETE /x", status=200)
        b = self.make_event(email="gone@example.com", who="bob", at=old, peer="::2")
        c = self.make_event(account=self.account, action="sign in", protocol="imap", mailbox="Any")
        await self.store.audit_trail.write_events([a, b])
        await self.store.audit_trail.write_events([c])
        every = await self.list_events()
        self.assertEqual([one.email for one in every], [ADDRESS, "gone@example.com", ADDRESS])
        self.assertEqual((every[2].status, every[2].detail, every[2].at), (200, "DELETE /x", self.now))
        for wanted, found in (
            ({"email": ADDRESS}, [every[0], every[2]]),
            ({"domain": "example.com"}, [every[1]]),
            ({"who": "panel"}, [every[0], every[2]]),
            ({"action": "delete"}, every[1:]),
            ({"protocol": "imap"}, [every[0]]),
            ({"peer": "::2"}, [every[1]]),
            ({"since": self.now}, [every[0], every[2]]),
            ({"until": self.now}, [every[1]]),
        ):
            self.assertEqual(await self.list_events(**wanted), found, wanted)
        rest = await self.store.audit_trail.list_events(AuditQuery(), before=every[0].id, limit=1)
        self.assertEqual(rest, every[1:2])
        await self.store.audit_trail.expire_events(86_400.0)
        self.assertEqual(await self.list_events(), [every[0], every[2]])

    async def test_audit_log_accepts_an_event_whose_mailbox_and_account_no_longer_exist(self) -> None:
        await self.store.audit_trail.write_events(
            [self.make_event(mailbox_id=MailboxId(10**9), mailbox="x", email="y@example.net")]
        )
        [one] = await self.list_events()
        self.assertEqual((one.email, one.mailbox), ("y@example.net", "x"))

    async def test_message_expiry_by_age_is_recorded_in_the_audit_trail(self) -> None:
        await self.fill(3)
        await self.fill(1, self.work)
        await self.store.retention.expire(MessageAgeLimits(-1.0), after=MailboxId(0), limit=99)
        found = await self.wait_for_events(2)
        self.assertEqual(
            [(one.action, one.protocol, one.email, one.mailbox, one.uids) for one in found],
            [("expire", "cleanup", ADDRESS, "INBOX", "1:3"), ("expire", "cleanup", ADDRESS, "Work", "1")],
        )
