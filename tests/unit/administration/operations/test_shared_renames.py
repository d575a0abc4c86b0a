"""Tests of what the audit log says about a renamed shared mailbox."""

from sora.mail.mailbox.mailboxes import MailboxUseCases
from sora.storage.interfaces.audit_trail import AuditQuery
from sora.storage.interfaces.model import Actor
from tests.unit.administration.operations.firm_key_case import FirmKeyCase
from tests.unit.administration.operations.removal_case import ANN, BOB


class RenameTests(FirmKeyCase):
    def test_rename_of_a_shared_mailbox_is_in_the_audit_log_of_its_owner(self) -> None:
        self.call_ok("POST", f"/accounts/{ANN}/mailboxes", {"name": "Work/Old"})
        for name in ("Work", "Work%2FOld"):
            self.call_ok("PUT", f"/accounts/{ANN}/mailboxes/{name}/acl/{BOB}", {"rights": "lrkx"})
        mailboxes: MailboxUseCases = self.services.visible_mailboxes
        names = [one.name for one in self.successResultOf(mailboxes.list_mailboxes(self.ids[BOB])).mailboxes]
        [old] = [name for name in names if name.endswith("Old")]
        actor = Actor(self.ids[BOB], BOB, "imap", "s")
        self.successResultOf(mailboxes.rename(self.ids[BOB], old, old.replace("Old", "New"), actor))
        self.call_ok("POST", f"/accounts/{ANN}/mailboxes/Work/rename", {"name": "Jobs"})
        self.clock.advance(10)
        events = self.successResultOf(self.store.audit_trail.list_events(AuditQuery(action="rename mailbox"), limit=9))
        self.assertEqual(len(events), 2)
        self.assertEqual((events[1].who, events[1].mailbox, events[1].detail), (BOB, "Work/Old", "into Work/New"))
        self.assertEqual(self.list_actions(ANN).count(("rename mailbox", "Work/Old")), 1)
