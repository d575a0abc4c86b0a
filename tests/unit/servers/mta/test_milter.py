"""The milter, as Postfix talks to it: users' mail passes the outgoing gate, and only checked mail is signed."""

import re
import struct

from twisted.internet.defer import Deferred, fail

from sora.core.accounts.account_states import AccountKind
from sora.core.errors import DatabaseUnavailable
from sora.mail.delivery.admission_tracer import AdmissionTracer
from sora.mail.outgoing_gate import TICKET_LIFETIME, OutgoingGate
from sora.protocols.mta.milter import MilterFramer, MilterStep
from sora.servers.mta.milter import MilterFactory, MilterServices
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.audit_trail import AuditQuery
from sora.storage.interfaces.deliveries import DeliveryFate, DeliveryQuery
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.outbox import DsnOptions, OutgoingReason
from tests.contract.outbox import outgoing
from tests.unit.servers.mta.server_case import ANN, ANNS_OTHER, MtaServerCase

ZOE = "zoe@example.edu"
FIELD = "X-Sora-Sign-For"
PASSED = [b"c"]


def packet(letter: bytes, *texts: str) -> bytes:
    data = letter + "".join(f"{text}\0" for text in texts).encode()
    return struct.pack("!I", len(data)) + data


OFFER = struct.pack("!IcIII", 13, b"O", 6, 0x1FF, 0x1FFFFF)


def make_route(address: str, transport: str = "smtp") -> bytes:
    """Return the packet in which Postfix tells where it sends the mail for the next recipient."""
    return packet(b"DR", "{rcpt_addr}", address, "{rcpt_mailer}", transport)


def make_packets(*fields: str, login: str = ANN, sender: str = ANN, to: tuple[str, ...] = (ZOE,)) -> bytes:
    """Return the packets of one message."""
    return b"".join(
        (
            packet(b"DM", *(("{auth_authen}", login) if login else ())),
            packet(b"M", f"<{sender}>", "SIZE=1"),
            *(make_route(address) + packet(b"R", f"<{address}>") for address in to),
            *(packet(b"L", *field.split(": ", 1)) for field in fields),
            packet(b"DE", "i", "4VfX"),
            packet(b"E"),
        )
    )


def signed_for(domain: str) -> list[bytes]:
    return [f"h{FIELD}\0{domain}\0".encode(), b"c"]


def removal(number: int) -> bytes:
    return b"m" + struct.pack("!I", number) + f"{FIELD}\0\0".encode()


# Covers P12 of docs/develop/test-cases.md.
class MilterTests(MtaServerCase):
    def setUp(self) -> None:
        super().setUp()
        self.gate = OutgoingGate(
            self.store.accounts,
            self.store.submissions,
            self.store.audit_trail,
            hostname="mx.example.org",
            rate_limit=5,
            issues_tickets=True,
            now=self.clock.seconds,
        )
        tracer = AdmissionTracer(self.store.deliveries.add, self.clock, refusals_max=100)
        self.factory = MilterFactory(MilterServices(self.connection_limits("milter"), self.gate, 3, tracer))

    def answers(self, *messages: bytes) -> list[bytes]:
        """Return the answers to messages, without those that only let Postfix continue before the last one."""
        octets, found = self.exchange(OFFER, *messages), []
        while octets:
            size = 4 + int.from_bytes(octets[:4])
            found.append(octets[4:size])
            octets = octets[size:]
        self.assertTrue(found[0].endswith(b"{auth_authen}\0"))
        return [answer for answer in found[1:-1] if answer != b"c"] + found[-1:]

    def refusal(self, *messages: bytes) -> str:
        return self.answers(*messages)[-1][1:10].decode()

    def make_ticket(self) -> str:
        """Return the field that the gate puts on a read receipt of Ann."""
        head = f"From: Ann <{ANN}>\r\n\r\n".encode()
        reply = outgoing(ZOE, account=self.account, reason=OutgoingReason.SUBMISSION, sender="", head=head)
        self.successResultOf(self.store.outbox.add([reply]))
        [mail] = self.successResultOf(self.store.outbox.claim(1, 60.0))
        letter = self.successResultOf(Deferred.fromCoroutine(self.gate.admit_queued(mail, head, DsnOptions())))
        return letter.content.partition(b"\r\n")[0].decode()

    def test_trace_has_the_mail_of_users_with_its_queue_id_but_not_that_of_strangers(self) -> None:
        self.answers(make_packets(f"From: {ANNS_OTHER}", "Message-ID: <1@x>"))
        self.answers(make_packets("From: eve@example.edu"))
        self.answers(make_packets("From: eve@example.edu", login=""))
        self.clock.advance(1)
        rows = self.successResultOf(self.store.deliveries.list_deliveries(DeliveryQuery(recipient=ZOE), limit=9))
        refused, sent = (row.delivery for row in rows)
        self.assertEqual((sent.fate, sent.queue_id, sent.message_id), (DeliveryFate.SENT, "4VfX", "1@x"))
        self.assertEqual((sent.author, sent.address), (ANNS_OTHER, ANN))
        self.assertEqual(refused.fate, DeliveryFate.REFUSED)
        self.assertIn("not an address of this account", refused.error)

    def test_milter_requests_a_dkim_signature_if_the_from_address_belongs_to_the_user(self) -> None:
        for author, sender, domain in (
            (f"Zoë\n <{ANN}>", ANN, "example.org"),
            (ANNS_OTHER, ANN, "example.net"),
            ("Ann+news@Example.ORG", "", "example.org"),
            ("anybody@example.com", ANNS_OTHER, "example.com"),
        ):
            self.assertEqual(self.answers(make_packets(f"From: {author}", sender=sender)), signed_for(domain))

    def test_milter_accepts_another_accounts_address_only_with_the_right_and_records_who_sent(self) -> None:
        boss, rights = "boss@example.org", self.store.sending_rights
        owner = self.successResultOf(self.store.accounts.create(boss, "", [NewMailbox("INBOX")]))
        message = make_packets(f"From: {boss}", "Message-ID: <1 to=x@example.org>", sender=boss)
        self.assertEqual(self.refusal(message), "550 5.7.1")
        self.successResultOf(rights.grant_right(owner, ANN, as_member=False))
        self.assertEqual(self.answers(message), signed_for("example.org"))
        self.assertEqual(self.answers(make_packets(f"From: {ANN}")), signed_for("example.org"))
        [event] = self.successResultOf(self.store.audit_trail.list_events(AuditQuery(action="send as"), limit=9))
        detail = f"from={boss} to={ZOE} message_id=<1%20to%3Dx@example.org>"
        self.assertEqual((event.who, event.email, event.protocol, event.detail), (ANN, boss, "smtp", detail))
        self.successResultOf(self.store.accounts.set_status(owner, AccountStatus.SUSPENDED))
        self.assertEqual(self.refusal(message), "550 5.7.1")

    def test_milter_refuses_a_team_that_the_mail_server_has_signed_in(self) -> None:
        ann = self.successResultOf(self.store.accounts.read_account(ANN))
        self.successResultOf(self.store.accounts.set_kind(ann.id, AccountKind.TEAM))
        self.assertEqual(self.refusal(make_packets(f"From: {ANN}")), "550 5.7.1")

    def test_milter_normalizes_the_author_addresses_in_the_header_before_dkim_signing(self) -> None:
        fields = (f"From: {ANN} (Cron Daemon)", f"Resent-From: {ANN}", f'Resent-From: "a\n <b@c>" <{ANN}>')
        changes = [f"m\0\0\0\1From\0Cron Daemon <{ANN}>\0", f'm\0\0\0\2Resent-From\0"a (b at c)" <{ANN}>\0']
        self.assertEqual(self.answers(make_packets(*fields)), [*map(str.encode, changes), *signed_for("example.org")])
        self.assertEqual(self.answers(make_packets("From: root (Cron Daemon)", login="")), PASSED)

    def test_milter_folds_overlong_header_lines_before_dkim_signing(self) -> None:
        ids = [f"<{number:040}@example.org>" for number in range(60)]
        for name, words, separator in (("References", ids, ","), ("In-Reply-To", ids, ""), ("Cc", ids, " ")):
            change, *rest = self.answers(make_packets(f"From: {ANN}", f"{name}: a\n {separator.join(words)}"))
            self.assertEqual(rest, signed_for("example.org"))
            self.assertEqual(change[:5], b"m\0\0\0\1")
            changed_name, value, _ = change[5:].decode().split("\0")
            self.assertEqual((changed_name, re.findall(r"<[^<>\s]+>", value)), (name, words))
            self.assertLessEqual(max(map(len, f"{name}: {value}".split("\n"))), 998)
            self.assertNotRegex(value, r"\n(?! \S)")

    def test_milter_folds_an_overlong_word_without_splitting_a_utf_8_character(self) -> None:
        change = self.answers(make_packets(f"From: {ANN}", "Subject: a" + "€" * 700))[0]
        self.assertEqual(change[5:].decode().replace("\n ", ""), "Subject\0a" + "€" * 700 + "\0")

    def test_milter_folds_only_the_overlong_header_lines_of_outgoing_mail(self) -> None:
        own, fitting = f"From: {ANN}", "Subject: ".ljust(998, "a")
        self.assertEqual(self.answers(make_packets(own, fitting)), signed_for("example.org"))
        self.assertEqual(self.answers(make_packets(own, fitting + "a"))[0][:1], b"m")
        self.assertEqual(self.answers(make_packets(own, fitting + "a", login="")), PASSED)

    def test_milter_refuses_a_spoofed_sender_with_550(self) -> None:
        own = f"From: {ANN}"
        for message in (
            make_packets("From: boss@example.org", sender=""),
            make_packets(own, "from: boss@example.org"),
            make_packets(own, "Sender: boss@example.org"),
            make_packets(own, "Resent-From: boss@example.org"),
            make_packets(f"From: a\rFrom: <{ANN}>"),
            make_packets("Subject: nobody"),
            make_packets(own, sender="boss@example.org"),
            make_packets(own, login="nobody@example.org"),
        ):
            self.assertEqual(self.refusal(message), "550 5.7.1", message)
        self.assertEqual(self.answers(make_packets(own)), signed_for("example.org"))

    def test_message_of_a_stranger_is_passed_on_without_a_signature(self) -> None:
        for fields in (
            [f"Resent-From: {ANN}", "From: Kim <kim@far.test>"],
            [f"Resent-From: {ANN}", "Resent-From: lee@far.test", "From: kim@far.test", "Sender: list@far.test"],
            [f"Resent-From: {ANN}", f"From: {ANN}", "Sender: list@far.test"],
            ["From: kim@far.test", f"Sender: {ANN}"],
        ):
            self.assertEqual(self.answers(make_packets(*fields)), PASSED, fields)
        asking = make_packets(f"{FIELD}: far.test", "From: kim@far.test", f"Sender: {ANN}")
        self.assertEqual(self.answers(asking), [removal(1), b"c"])
        self.assertEqual(self.refusal(asking), "451 4.7.1")

    def test_message_is_not_passed_on_with_a_changed_author(self) -> None:
        for author in ("Shop.test <kim@far.test>", "kim@far.test (Kim)", f'"{ANN}" <kim@far.test>'):
            self.assertEqual(self.refusal(make_packets(f"Resent-From: {ANN}", f"From: {author}")), "550 5.7.1", author)

    def test_only_the_last_sender_of_a_message_can_pass_it_on(self) -> None:
        for message in (
            make_packets("From: kim@far.test"),
            make_packets("Resent-From: lee@far.test", f"Resent-From: {ANN}", "From: kim@far.test"),
            make_packets("Resent-From: lee@far.test", "From: kim@far.test", f"Sender: {ANN}"),
            make_packets(f"From: {ANN}", "Sender: kim@far.test"),
            make_packets(f"Resent-From: {ANN}", "From: kim@far.test", sender="kim@far.test"),
        ):
            self.assertEqual(self.refusal(message), "550 5.7.1", message)

    def test_passed_on_message_may_neither_name_nor_reach_anybody_of_this_server(self) -> None:
        resent = f"Resent-From: {ANN}"
        for address in (
            *("boss@example.org", "boss@EXAMPLE.net", "boss@a.b.c.d.e.example.net", "root@mx.example.org"),
            *("root@localhost", "root@localhost.localdomain", "root@[127.0.0.1]", "postmaster", "root@mx"),
        ):
            for message in (
                make_packets(resent, f"From: {address}"),
                make_packets(f"From: kim@far.test, {address}", f"Sender: {ANN}"),
                make_packets(resent, "From: kim@far.test", f"Sender: {address}"),
                make_packets(resent, f"Resent-From: {address}", "From: kim@far.test"),
                make_packets(resent, "From: kim@far.test", to=(ZOE, address)),
            ):
                self.assertEqual(self.refusal(message), "550 5.7.1", message)

    def test_passed_on_message_goes_only_where_postfix_routes_it_to_the_internet(self) -> None:
        typed = "boss@example.org(@far.test"
        message = make_packets(f"Resent-From: {ANN}", "From: kim@far.test", to=(ZOE, typed))
        for route in (
            *(make_route("info@brand.test", transport) for transport in ("error", "local", "lmtp", "relay", "")),
            make_route("boss@example.org"),
            make_route(""),
            b"",
        ):
            self.assertEqual(self.refusal(message.replace(make_route(typed), route)), "550 5.7.1", route)
        self.assertEqual(self.answers(message.replace(make_route(typed), make_route('"Lee Park"@far.test'))), PASSED)

    def test_passed_on_message_without_a_route_goes_only_to_a_plain_outside_address(self) -> None:
        def pass_on(recipient: str) -> bytes:
            message = make_packets(f"Resent-From: {ANN}", "From: kim@far.test", to=(recipient,))
            return message.replace(make_route(recipient), b"")

        self.assertEqual(self.answers(pass_on("lee@far.test")), PASSED)
        self.assertEqual(self.refusal(pass_on("boss@example.org")), "550 5.7.1")

    def test_own_message_needs_no_route(self) -> None:
        message = make_packets(f"From: {ANN}").replace(make_route(ZOE), b"")
        self.assertEqual(self.answers(message), signed_for("example.org"))

    def test_passed_on_message_may_not_have_an_author_for_whom_it_would_pass_dmarc(self) -> None:
        bea = "bea@mail.firm.co.uk"
        self.successResultOf(self.store.accounts.create(bea, "", [NewMailbox("INBOX")]))

        def pass_on(author: str) -> bytes:
            return make_packets(f"Resent-From: {bea}", f"From: {author}", login=bea, sender=bea)

        self.assertEqual(self.refusal(pass_on("boss@firm.co.uk")), "550 5.7.1")
        self.assertEqual(self.refusal(pass_on("boss@hr.firm.co.uk")), "550 5.7.1")
        self.assertEqual(self.answers(pass_on("kim@other.co.uk")), PASSED)

    def test_passed_on_message_may_not_have_an_author_in_the_domain_of_the_host(self) -> None:
        self.patch(self.gate, "_hostname", "mx.net.test")
        message = make_packets(f"Resent-From: {ANN}", "From: support@net.test", sender="")
        self.assertEqual(self.refusal(message), "550 5.7.1")

    def test_milter_refuses_authenticated_mail_from_a_suspended_account(self) -> None:
        self.successResultOf(self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED))
        self.assertEqual(self.refusal(make_packets(f"From: {ANN}")), "550 5.7.1")

    def test_milter_and_outgoing_queue_share_one_recipient_rate_limit(self) -> None:
        self.make_ticket()
        too_many, *rest = self.answers(make_packets(f"From: {ANN}", to=(ZOE,) * 4))
        self.assertEqual((too_many[:10], rest), (b"y452 4.5.3", signed_for("example.org")))
        self.assertEqual(self.refusal(make_packets(f"From: {ANN}", to=(ZOE,) * 2)), "451 4.7.1")
        self.assertEqual(self.answers(make_packets(f"From: {ANN}")), signed_for("example.org"))

    def test_milter_applies_no_recipient_limit_to_inbound_mail(self) -> None:
        self.assertEqual(self.answers(make_packets("From: boss@example.edu", login="", to=(ANN,) * 9)), PASSED)

    def test_milter_shutdown_waits_for_a_message_in_progress(self) -> None:
        protocol, _ = self.connect()
        protocol.dataReceived(OFFER + packet(b"M", "<>"))
        self.assertFalse(protocol.is_idle)
        protocol.dataReceived(packet(b"A"))
        self.assertTrue(protocol.is_idle)

    def test_milter_defers_outgoing_but_not_incoming_mail_during_a_database_outage(self) -> None:
        self.patch(self.store.accounts, "find_recipients", lambda _: fail(DatabaseUnavailable("away")))
        self.assertEqual(self.refusal(make_packets(f"From: {ANN}")), "451 4.3.0")
        self.assertEqual(self.answers(make_packets(f"From: {ANN}", login="")), PASSED)

    def test_milter_removes_forged_headers_that_request_dkim_signing(self) -> None:
        fields = (f"{FIELD}: example.net", f"From: {ANN}", f"{FIELD.lower()}: example.com")
        self.assertEqual(self.answers(make_packets(*fields, login="")), [removal(2), removal(1), b"c"])
        self.assertEqual(self.answers(make_packets(*fields)), [removal(2), removal(1), *signed_for("example.org")])
        self.assertEqual(self.refusal(make_packets(*fields * 11, login="")), "550 5.6.0")

    def test_milter_refuses_a_header_that_is_too_large_or_contains_a_nul_or_a_bare_cr(self) -> None:
        for fields in (
            ["Subject: a\rFrom: boss@example.org"],
            ["Subject: a\0b"],
            ["Comments: " + "a" * 100_000] * 11,
        ):
            self.assertEqual(self.refusal(make_packets(f"From: {ANN}", *fields)), "550 5.7.1")
        self.assertEqual(self.answers(make_packets(f"From: {ANN}", "Subject: a\r\n b")), signed_for("example.org"))

    def test_milter_refuses_mail_that_hides_the_internal_signing_header_behind_a_bare_cr(self) -> None:
        own, hidden = f"From: {ANN}", "Subject: a\rFrom: boss@example.org"
        self.assertEqual(
            self.refusal(make_packets(own, f"Subject: a\r{FIELD.upper()}: example.org", login="")), "550 5.6.0"
        )
        self.assertEqual(self.answers(make_packets(self.make_ticket(), own, hidden, login="")), [removal(1), b"c"])
        self.assertEqual(self.answers(make_packets(own, hidden, f"Comments: {FIELD}", login="")), PASSED)

    def test_milter_does_not_carry_an_smtp_login_over_to_the_next_message(self) -> None:
        forged = make_packets("From: boss@example.org", login="").removeprefix(packet(b"DM"))
        self.assertEqual(self.answers(make_packets(f"From: {ANN}"), forged), signed_for("example.org"))

    def test_milter_accepts_a_ticket_only_for_the_same_message_and_only_until_it_expires(self) -> None:
        ticket, own = self.make_ticket(), f"From: {ANN}"
        self.assertEqual(self.answers(make_packets(ticket, own, login="")), [removal(1), *signed_for("example.org")])
        for message in (
            make_packets(ticket, "From: boss@example.org", login=""),
            make_packets(ticket, own, own, login=""),
            make_packets(ticket, own, login="", to=("other@example.edu",)),
            make_packets(ticket, own, login="", to=("other@example.edu", ZOE)),
            make_packets(ticket.replace(": ", ": 1"), own, login=""),
        ):
            self.assertEqual(self.answers(message), [removal(1), b"c"], message)
        self.clock.advance(TICKET_LIFETIME + 1)
        self.assertEqual(self.answers(make_packets(ticket, own, login="")), [removal(1), b"c"])

    def test_milter_parser_gives_the_same_events_however_the_input_is_split(self) -> None:
        octets, framer = OFFER + make_packets(f"From: {ANN}"), MilterFramer()
        events = [event for at in range(len(octets)) for event in framer.feed(octets[at : at + 1])]
        self.assertEqual((events, len(events)), (MilterFramer().feed(octets), 6))

    def test_invalid_milter_packet_closes_the_connection_without_a_reply(self) -> None:
        for octets in (b"GET / HTTP/1.0\r\n\r\n", bytes(4), packet(b"?"), packet(b"O")):
            framer = MilterFramer()
            self.assertEqual((framer.feed(octets + OFFER), framer.held_octets), ([MilterStep.STREAM_LOST], 0))
        self.assertEqual(self.exchange(packet(b"E"), OFFER), b"")
