"""Tests of IMAP response codes, command states and capabilities."""

from twisted.trial import unittest

from sora.core import errors
from sora.protocols.imap import codes, states
from sora.protocols.imap.states import ImapState
from sora.protocols.imap.tokens import ImapSyntaxError
from sora.protocols.sasl.exchange import PASSWORD_MECHANISMS, PROOF_MECHANISMS, TOKEN_MECHANISMS
from sora.servers.imap.table import COMMANDS


def list_error_classes(root: type[errors.SoraError]) -> list[type[errors.SoraError]]:
    found = [root]
    for error in found:
        found.extend(error.__subclasses__())
    return [error for error in found if error.__module__ == errors.__name__]


# Covers P10 of docs/develop/test-cases.md.
class ResponseCodeTests(unittest.SynchronousTestCase):
    def test_every_error_class_has_an_imap_response_code(self) -> None:
        for error in list_error_classes(errors.SoraError):
            if not issubclass(error, errors.Administrative):
                self.assertIn(error, codes._ERROR_CODES)

    def test_temporary_errors_get_imap_response_code_unavailable_or_inuse(self) -> None:
        for error in list_error_classes(errors.Temporary):
            self.assertIn(codes.find_condition_and_code(error("x")), [(b"NO", b"UNAVAILABLE"), (b"NO", b"INUSE")])

    def test_errors_are_formatted_as_tagged_imap_responses(self) -> None:
        self.assertEqual(codes.format_error(b"a", ImapSyntaxError("what")), b"a BAD what\r\n")
        self.assertEqual(codes.format_error(b"a", errors.NoSuchMailbox("no x")), b"a NO [NONEXISTENT] no x\r\n")
        self.assertEqual(
            codes.format_error(b"a", errors.NoSuchMailbox("no x"), stores_messages=True), b"a NO [TRYCREATE] no x\r\n"
        )
        self.assertEqual(codes.format_error(b"a", errors.OverQuota()), b"a NO [OVERQUOTA] failed\r\n")

    def test_internal_error_gives_serverbug_without_details(self) -> None:
        self.assertEqual(codes.format_error(b"a", KeyError("secret")), b"a NO [SERVERBUG] internal error\r\n")


class CommandStateTests(unittest.SynchronousTestCase):
    def test_every_imap_command_declares_its_allowed_states(self) -> None:
        for row in COMMANDS.rows:
            self.assertTrue(row.states, row.name)

    def test_imap_commands_are_allowed_only_in_the_states_that_the_rfc_names(self) -> None:
        for name, state, allowed in (
            (b"LOGIN", ImapState.NOT_AUTHENTICATED, True),
            (b"LOGIN", ImapState.AUTHENTICATED, False),
            (b"NOOP", ImapState.NOT_AUTHENTICATED, True),
            (b"UID FETCH", ImapState.AUTHENTICATED, False),
            (b"CLOSE", ImapState.SELECTED, True),
            (b"NOOP", ImapState.LOGOUT, False),
        ):
            row = COMMANDS.find(name)
            assert row is not None
            self.assertEqual(state in row.states, allowed, name)

    def test_imap_allows_the_uid_prefix_for_search_but_not_for_noop(self) -> None:
        names = [row.name for row in COMMANDS.rows]
        self.assertEqual(len(set(names)), len(names))
        self.assertIsNone(COMMANDS.find(b"UID NOOP"))
        self.assertIs(COMMANDS.find(b"UID SEARCH"), COMMANDS.find(b"SEARCH"))

    def test_imap_advertises_logindisabled_if_passwords_are_not_allowed(self) -> None:
        permitted = states.list_before_login(("PLAIN",))
        self.assertIn(b"AUTH=PLAIN", permitted)
        self.assertNotIn(b"LOGINDISABLED", permitted)
        for starttls in (True, False):
            refused = states.list_before_login((), starttls=starttls)
            self.assertIn(b"LOGINDISABLED", refused)
            self.assertNotIn(b"AUTH=PLAIN", refused)
            self.assertEqual(b"STARTTLS" in refused, starttls)
        inside = COMMANDS.advertised
        self.assertNotIn(b"AUTH=PLAIN", inside)
        self.assertIn(b"MOVE", inside)

    def test_imap_capability_list_has_no_duplicates_and_omits_hidden_capabilities(self) -> None:
        for names in (states.CAPABILITIES_BEFORE_LOGIN, COMMANDS.advertised):
            self.assertEqual(len(set(names)), len(names))
        hidden = frozenset((b"LITERAL+", b"IDLE"))
        shown = states.format_capabilities(COMMANDS.advertised, hidden=hidden).split()
        self.assertIn(b"LITERAL-", shown)
        self.assertFalse({b"LITERAL+", b"IDLE"} & set(shown))

    def test_table_of_imap_commands_refers_only_to_known_capabilities(self) -> None:
        self.assertEqual({row.capability.upper() for row in COMMANDS.rows} - COMMANDS.known_capabilities, {b""})

    def test_imap_has_an_auth_capability_for_every_supported_sasl_mechanism(self) -> None:
        self.assertEqual(states.MECHANISMS, (*PASSWORD_MECHANISMS, *TOKEN_MECHANISMS, *PROOF_MECHANISMS))
