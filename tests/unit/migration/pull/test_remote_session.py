"""A service that refuses the session: the pull waits, renews its token, or stops with one reason."""

import base64
import imaplib
import ssl
from typing import Any

from sora.config.secret import Secret
from sora.migration.pull.remote_session import RECONNECT_PAUSES, RemoteSession
from tests.unit.migration.pull.imap_service import EXPIRED, OMIT, THROTTLED, ImapService, ServiceCase

UIDS = list(range(2, 22, 2))


class RefusalTests(ServiceCase):
    """The service refuses after three of ten messages."""

    def setUp(self) -> None:
        super().setUp()
        self.service = ImapService(INBOX=UIDS)

    def refuse(self, answer: str, *, seconds: float = 1e9) -> None:
        self.service.body_fault = lambda _: (
            answer if len(self.service.sent) >= 3 and sum(self.waits) < seconds else None
        )

    def assert_completes(self, **options: Any) -> None:
        self.assert_balance(self.pull(self.service, preserve_uids=True, **options), source=10, here=10)
        self.assertEqual(self.list_uids(), UIDS)

    def assert_stops_and_resumes(self, reason: str, **options: Any) -> None:
        report = self.pull(self.service, preserve_uids=True, **options)
        [problem] = report.problems
        self.assertIn(reason, problem)
        self.assert_balance(report, source=10, here=3, missing=7)
        self.assertLess(len(self.service.commands), 80)
        self.service = ImapService(INBOX=UIDS)
        self.assert_completes()
        self.assertEqual(len(self.service.sent), 7)

    def test_pull_waits_as_long_as_the_service_asks_and_says_so(self) -> None:
        told: list[str] = []
        self.refuse(THROTTLED, seconds=299)
        self.assert_completes(on_pause=told.append)
        self.assertEqual(([round(wait) for wait in self.waits], len(self.service.sent)), ([300], 10))
        self.assertIn("waiting for 300 s, because old.example says: Request is throttled", told[0])

    def test_pull_stops_if_the_pause_would_exceed_its_limit(self) -> None:
        self.refuse(THROTTLED)
        self.assert_stops_and_resumes("--wait-max", wait_max=60)

    def test_pull_stops_at_once_at_gmails_daily_limit(self) -> None:
        self.refuse("* BYE [ALERT] Account exceeded command or bandwidth limits.")
        self.assert_stops_and_resumes("tomorrow")
        self.assertEqual(self.waits, [])

    def test_pull_waits_for_a_busy_service(self) -> None:
        self.refuse("NO [UNAVAILABLE] later", seconds=40)
        self.assert_completes()

    def test_pull_gives_up_on_a_service_that_stays_busy(self) -> None:
        self.refuse("NO [UNAVAILABLE] later")
        self.assert_stops_and_resumes("later")

    def test_refusal_in_unknown_words_is_not_taken_for_damaged_messages(self) -> None:
        self.refuse("NO genug")
        self.assert_stops_and_resumes("genug")

    def test_empty_answers_are_not_taken_for_deleted_messages(self) -> None:
        self.refuse(OMIT)
        self.assert_stops_and_resumes("does not send it")

    def test_constant_disconnects_are_not_taken_for_damaged_messages(self) -> None:
        self.refuse("* BYE enough")
        self.assert_stops_and_resumes("ended the connection: enough")

    def expire_token(self) -> None:
        def check(command: str) -> str | None:
            is_old = command.startswith("AUTH") and b"Bearer old" in base64.b64decode(command.split()[-1])
            return "NO AUTHENTICATE failed." if is_old and self.service.sent else None

        self.refuse(EXPIRED, seconds=1)
        self.service.command_fault = check

    def test_pull_continues_with_a_token_that_is_renewed_late(self) -> None:
        self.expire_token()
        self.assert_completes(oauth=True, secret=lambda _: Secret("old" if sum(self.waits) < 10 else "new"))
        self.assertEqual(sum(command.startswith("AUTH") for command in self.service.commands), 3)

    def test_pull_stops_if_the_token_is_not_renewed(self) -> None:
        self.expire_token()
        self.assert_stops_and_resumes("renew the token", oauth=True, secret=Secret("old"))

    def test_wrong_password_is_tried_once(self) -> None:
        self.service.command_fault = lambda command: (
            "NO Wrong password, try again" if command.startswith("LOGIN") else None
        )
        self.assertFalse(self.pull(self.service).open_balance().is_complete)
        self.assertEqual((len(self.service.commands), self.waits), (2, []))

    def test_refused_connection_is_tried_again_after_pauses(self) -> None:
        def refuse_connection(*_: object) -> None:
            raise OSError("refused")

        self.patch(imaplib.IMAP4, "_create_socket", refuse_connection)
        self.assertIn("old.example cannot be asked: refused", self.pull(self.service).problems[0])
        self.assertEqual(self.waits, list(RECONNECT_PAUSES))

    def test_port_without_tls_stops_at_once_but_an_interrupted_handshake_is_tried_again(self) -> None:
        def shake_hands(*_: object) -> None:
            incoming = ssl.MemoryBIO()
            incoming.write(greeting)
            incoming.write_eof()
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.wrap_bio(incoming, ssl.MemoryBIO(), server_hostname="old.example").do_handshake()

        self.patch(imaplib.IMAP4, "_create_socket", shake_hands)
        greeting = b"* OK ready\r\n"
        self.assertIn("check --tls and --port", self.pull(self.service).problems[0])
        # The alert "protocol version", with which a server for TLS 1.0 answers.
        greeting = bytes.fromhex("15030100020246")
        self.assertIn("must offer TLS 1.2", self.pull(self.service).problems[0])
        self.assertEqual(self.waits, [])
        greeting = b""
        self.pull(self.service)
        self.assertEqual(self.waits, list(RECONNECT_PAUSES))

    def test_only_an_unknown_issuer_of_a_certificate_leads_to_the_advice_to_trust_it(self) -> None:
        error = ssl.SSLCertVerificationError()

        def refuse_certificate(*_: object) -> None:
            raise error

        self.patch(imaplib.IMAP4, "_create_socket", refuse_certificate)
        for error.verify_message, advice in (
            ("certificate has expired", "; renew it there"),
            ("Hostname mismatch, certificate is not valid for 'old.example'.", "; give --host a name"),
            ("self-signed certificate", "; --ca-file"),
        ):
            self.assertIn(advice, self.pull(self.service).problems[0])

    def test_session_sends_nothing_after_it_was_ended_in_a_pause(self) -> None:
        self.refuse(THROTTLED)
        self.patch(RemoteSession, "_wait", lambda session, _: session.end_pauses())
        self.assert_stops_and_resumes("has closed the connection")

    def test_mailbox_fails_if_its_uidvalidity_differs_after_a_reconnect(self) -> None:
        def renumber(_: int) -> str:
            self.service.uid_validity = 8
            return "* BYE"

        self.service.body_fault = renumber
        self.assertIn("UIDVALIDITY has changed", self.pull(self.service).problems[0])

    def test_client_names_itself_before_it_opens_a_mailbox(self) -> None:
        self.service.command_fault = lambda command: "BAD unknown" if command.startswith("ID") else None
        self.assert_completes()
        self.assertLess(
            self.service.commands.index('ID ("name" "sora")'), self.service.commands.index('EXAMINE "INBOX"')
        )
