"""Tests of the Postfix policy delegation protocol and server."""

from typing import Any

import attrs
from twisted.internet.defer import Deferred, fail, succeed
from twisted.trial.unittest import SynchronousTestCase

from sora.core.errors import DatabaseUnavailable
from sora.core.ids import PermanentId
from sora.core.mailbox.quota import QuotaLimits
from sora.mail.delivery.admission_tracer import AdmissionTracer
from sora.mail.delivery.recipient_admission import RecipientAdmission
from sora.protocols.mta.policy import PolicyFramer, PolicyRequest, PolicyRequestTooLong
from sora.servers.mta.lookups import PolicyFactory, PolicyServices
from sora.storage.interfaces.accounts import AccountLocation, AccountStatus
from sora.storage.interfaces.deliveries import NO_ACCOUNT, DeliveryQuery
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.model import NewMailbox
from tests.contract.mail import message, new_message
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText
from tests.unit.servers.mta.server_case import ANN, MtaServerCase

RCPT = (
    "request=smtpd_access_policy\nprotocol_state=RCPT\nprotocol_name=ESMTP\nclient_address=192.0.2.7\n"
    "client_name=unknown\nclient_port=41000\nreverse_client_name=unknown\nserver_address=127.0.0.1\nserver_port=25\n"
    "helo_name=client.example\nsender=you@example.net\nrecipient={}\nrecipient_count=0\nqueue_id=\n"
    "instance=7a1b.6763.0.0\nsize={}\netrn_domain=\nstress=\nsasl_method=\nsasl_username=\nsasl_sender=\n"
    "ccert_subject=\nencryption_protocol=\nencryption_keysize=0\npolicy_context=\n\n"
)
DUNNO = b"action=DUNNO\n\n"
FULL = b"action=452 4.2.2 the quota leaves no room for the message\n\n"


def rcpt(recipient: str, size: int = 0) -> bytes:
    """Ask as Postfix does at RCPT."""
    return RCPT.format(recipient, size).encode()


class FramerTests(SynchronousTestCase):
    def test_postfix_policy_request_is_parsed_into_recipient_and_size(self) -> None:
        (question,) = PolicyFramer().feed(rcpt("a=b@example.org", 120))
        assert isinstance(question, PolicyRequest)
        self.assertEqual((question.recipient, question.size), ("a=b@example.org", 120))

    def test_missing_or_malformed_attributes_of_a_postfix_policy_request_get_defaults(self) -> None:
        for octets, recipient in (
            (b"\n", ""),
            (b"nonsense\n=x\nsize=-1\n\n", ""),
            (b"recipient=J\xf6rg@x\r\n\r\n", "J\xf6rg@x"),
        ):
            (question,) = PolicyFramer().feed(octets)
            assert isinstance(question, PolicyRequest)
            self.assertEqual((question.recipient, question.size), (recipient, 0))

    def test_postfix_policy_requests_are_parsed_in_linear_time(self) -> None:
        def feed(text: str, piece: int) -> None:
            framer = PolicyFramer()
            for at in range(0, len(text), piece):
                framer.feed(text[at : at + piece].encode())

        for text, piece in ((HostileText("", ("a=b ",), ""), 100), (HostileText("", ("\n",), ""), 10**9)):
            self.assertIsNone(measure_growth(lambda text, piece=piece: feed(text, piece), text), text)  # type: ignore[misc]

    def test_overlong_postfix_policy_request_is_not_buffered(self) -> None:
        framer = PolicyFramer(request_max=64)
        events = [event for _ in range(9) for event in framer.feed(b"recipient=x\n")]
        self.assertEqual((events, framer.held_octets), ([PolicyRequestTooLong()], 0))


class PolicyTests(MtaServerCase):
    def setUp(self) -> None:
        super().setUp()
        self.serve()

    def serve(self, *, defers: bool = True, **settings: bool) -> None:
        admission = RecipientAdmission(self.store.accounts, **settings)
        tracer = AdmissionTracer(self.store.deliveries.add, self.clock, refusals_max=100)
        self.factory = PolicyFactory(PolicyServices(self.connection_limits("policy"), admission, defers, tracer))

    def limit(self, **limits: int) -> None:
        self.successResultOf(self.store.quotas.set_limits(self.account, QuotaLimits(**limits)))

    def test_trace_has_refused_recipients_with_their_account_if_there_is_one(self) -> None:
        self.limit(storage=1_000)
        self.exchange(rcpt(ANN), rcpt("nan@example.org"), rcpt(ANN, 2_000))
        self.clock.advance(1)
        rows = self.successResultOf(
            self.store.deliveries.list_deliveries(DeliveryQuery(sender="you@example.net"), limit=9)
        )
        self.assertEqual(
            [(row.delivery.address, row.delivery.account, row.delivery.peer) for row in rows],
            [(ANN, self.account, "192.0.2.7"), ("nan@example.org", NO_ACCOUNT, "192.0.2.7")],
        )

    def test_policy_server_answers_dunno_for_recipients_that_are_not_over_quota(self) -> None:
        self.limit(messages=1, storage=1_000)
        for recipient in (ANN, "Ann+x@Example.org", "anybody@example.com", "you@elsewhere.example", "", "postmaster"):
            self.assertEqual(self.exchange(rcpt(recipient)), DUNNO, recipient)

    def test_policy_server_refuses_an_unknown_user(self) -> None:
        refused = b"action=550 5.1.1 no such user here\n\n"
        self.assertEqual(
            self.exchange(rcpt("bob@example.org"), rcpt(ANN), rcpt("bob@example.net")), refused + DUNNO + refused
        )

    def test_policy_server_can_be_configured_to_answer_dunno_for_unknown_users(self) -> None:
        self.serve(refuse_unknown=False)
        self.limit(storage=0)
        self.assertEqual(self.exchange(rcpt("bob@example.org"), rcpt(ANN)), DUNNO + FULL)

    def test_policy_server_refuses_mail_for_an_account_over_quota_as_lmtp_would(self) -> None:
        self.limit(storage=1_000)
        self.assertEqual(self.exchange(rcpt(ANN, 1_000), rcpt(ANN, 1_001)), DUNNO + FULL)
        inbox = self.successResultOf(self.store.mailboxes.find(self.account, "INBOX")).id
        self.limit(messages=1)
        self.successResultOf(self.store.messages.insert([new_message(inbox, message("One"))]))
        self.assertEqual(self.exchange(rcpt(ANN)), FULL)
        self.serve(refuses_for_good=True)
        self.assertEqual(self.exchange(rcpt(ANN)), FULL.replace(b"452 4", b"552 5"))

    def test_policy_server_skips_the_quota_check_if_the_account_has_a_sieve_script(self) -> None:
        self.limit(storage=0)
        self.successResultOf(
            self.store.scripts.store_script(self.account, "on", b'redirect "a@example.net";', count_max=5)
        )
        self.successResultOf(self.store.scripts.activate(self.account, "on"))
        self.assertEqual(self.exchange(rcpt(ANN)), DUNNO)

    def test_policy_server_gives_the_configured_answer_during_a_database_outage(self) -> None:
        def fail_as_unavailable(_: object) -> Deferred[Any]:
            return fail(DatabaseUnavailable("no connection"))

        self.patch(self.store.accounts, "read_rooms", fail_as_unavailable)
        self.assertEqual(self.exchange(rcpt(ANN)), b"action=DEFER_IF_PERMIT 4.3.0 no connection\n\n")
        self.serve(defers=False)
        self.assertEqual(self.exchange(rcpt(ANN)), DUNNO)

    def test_policy_server_closes_the_connection_after_an_overlong_request(self) -> None:
        protocol, transport = self.connect()
        protocol.dataReceived(b"x" * 40_000)
        self.assertIn(b"the policy request is too long", transport.value())
        self.assertTrue(transport.disconnecting)


class ListPolicyTests(MtaServerCase):
    def setUp(self) -> None:
        super().setUp()
        self.ann = self.find_target(ANN)

    def find_target(self, address: str) -> ForwardTarget:
        return ForwardTarget(address, self.successResultOf(self.store.accounts.read_account(address)).permanent_id)

    def make_list(self, name: str, *targets: ForwardTarget, is_list: bool = True, keep_copy: bool = False) -> Any:
        accounts = self.store.accounts
        account = self.successResultOf(accounts.create(f"{name}@example.org", "", [NewMailbox("INBOX")]))
        self.successResultOf(
            accounts.set_forward(account, ForwardRow(targets=targets, is_list=is_list, keep_copy=keep_copy))
        )
        return account

    def list_refused(self, *names: str, has_cells: bool = False) -> list[str]:
        admission = RecipientAdmission(self.store.accounts, has_cells=has_cells)
        self.factory = PolicyFactory(PolicyServices(self.connection_limits("policy"), admission))
        answers = {name: self.exchange(rcpt(f"{name}@example.org")) for name in names}
        for answer in answers.values():
            self.assertTrue(answer == DUNNO or answer.startswith(b"action=550 5.2.1 "), answer)
        return [name for name, answer in answers.items() if answer != DUNNO]

    def delete_ann(self) -> None:
        self.successResultOf(self.store.accounts.set_status(self.account, AccountStatus.DELETED))

    def test_policy_server_refuses_a_list_once_its_last_member_is_deleted(self) -> None:
        self.make_list("inner", self.ann)
        self.make_list("outer", self.find_target("inner@example.org"))
        self.make_list("loop", ForwardTarget("loop+x@example.org"), self.ann)
        names = ["inner", "Inner+detail", "outer", "loop"]
        self.assertEqual(self.list_refused(*names), [])
        self.delete_ann()
        self.assertEqual(self.list_refused(*names), names)

    def test_policy_server_accepts_a_forward_without_members_whose_mail_may_be_read(self) -> None:
        self.make_list("person", self.ann, is_list=False)
        self.make_list("keeping", self.ann, keep_copy=True)
        self.make_list("outside", self.ann, ForwardTarget("zoe@example.edu"))
        filtered = self.make_list("filtered", self.ann)
        self.successResultOf(self.store.scripts.store_script(filtered, "on", b"discard;", count_max=5))
        self.successResultOf(self.store.scripts.activate(filtered, "on"))
        self.delete_ann()
        self.assertEqual(self.list_refused("person", "keeping", "outside", "filtered"), [])

    def test_policy_server_refuses_an_empty_group_only_if_no_other_cell_can_have_members(self) -> None:
        self.make_list("team", ForwardTarget("$team@example.org"))
        self.assertEqual(self.list_refused("team"), ["team"])
        self.assertEqual(self.list_refused("team", has_cells=True), [])

    def test_policy_server_accepts_a_list_whose_members_cannot_be_looked_up(self) -> None:
        self.make_list("sales", self.ann)
        self.delete_ann()
        self.patch(self.store.accounts, "locate_accounts", lambda _: fail(DatabaseUnavailable("no connection")))
        self.assertEqual(self.list_refused("sales"), [])

    def test_policy_server_accepts_a_list_whose_member_is_in_another_cell(self) -> None:
        id = PermanentId("00000000-0000-4000-8000-000000000001")
        self.make_list("sales", ForwardTarget("far@example.org", id))
        self.assertEqual(self.list_refused("sales", has_cells=True), ["sales"])
        location = AccountLocation(id, "far@example.org", is_deleted=False)
        self.patch(self.store.accounts, "locate_accounts", lambda _: succeed({id: location}))
        self.assertEqual(self.list_refused("sales", has_cells=True), [])

    def test_policy_server_accepts_a_list_whose_member_is_being_renamed(self) -> None:
        self.make_list("empty", ForwardTarget("$nobody@example.org"))
        self.make_list("sales", self.ann)
        rows = self.successResultOf(self.store.accounts.find_recipients(["sales@example.org", "empty@example.org"]))
        rows[ANN] = attrs.evolve(rows["empty@example.org"], address=ANN)
        self.patch(self.store.accounts, "find_recipients", lambda _: succeed(rows))
        self.patch(self.store.accounts, "find_cached_recipient", lambda _: None)
        self.assertEqual(self.list_refused("sales"), [])
