"""The LDAP driver, with a stand-in for the library's connections."""

from typing import Any

from twisted.trial import unittest

from sora.config.directory import DirectorySection, LdapSection
from sora.core.errors import DirectoryUnavailable
from sora.directory.people import DirectoryPerson, PasswordVerdict
from sora.protocols.sasl.passwords import generate_password
from tests.support.needs import require

ANN = DirectoryPerson(id="1", label="cn=ann", addresses=())


class LdapDriverTests(unittest.SynchronousTestCase):
    """Each bind takes the next of `answers`: an error, or None for success."""

    def setUp(self) -> None:
        require("python-ldap")
        import ldap

        from sora.directory.ldap_driver import LdapConnection

        self.ldap, self.opened = ldap, 0
        self.answers: list[Exception | None] = []
        self.patch(ldap, "initialize", self.open_handle)
        self.connection = LdapConnection(DirectorySection(), LdapSection(), ["ldap://127.0.0.1"])

    def open_handle(self, url: str) -> Any:
        self.opened += 1
        return self

    def set_option(self, *_: object) -> None:
        pass

    def unbind_ext(self) -> None:
        pass

    def simple_bind_s(self, *_: object) -> None:
        if (answer := self.answers.pop(0)) is not None:
            raise answer

    def test_silent_idle_connection_is_replaced_by_a_new_one_to_the_same_server(self) -> None:
        self.answers = [None, self.ldap.TIMEOUT(), None, self.ldap.TIMEOUT(), self.ldap.TIMEOUT()]
        for _ in range(2):
            self.assertIs(self.connection.check_password(ANN, b"word"), PasswordVerdict.ACCEPTED)
        self.assertEqual(self.opened, 2)
        self.assertRaises(DirectoryUnavailable, self.connection.check_password, ANN, b"word")

    def test_only_invalid_credentials_without_another_reason_mean_a_wrong_password(self) -> None:
        for error, verdict in (
            (self.ldap.INVALID_CREDENTIALS({}), PasswordVerdict.WRONG),
            (self.ldap.INVALID_CREDENTIALS({"info": "AcceptSecurityContext error, data 52e"}), PasswordVerdict.WRONG),
            (self.ldap.INVALID_CREDENTIALS({"info": "AcceptSecurityContext error, data 775"}), PasswordVerdict.REFUSED),
            (self.ldap.INVALID_CREDENTIALS({"info": "AcceptSecurityContext error, data 773"}), PasswordVerdict.EXPIRED),
            (self.ldap.INSUFFICIENT_ACCESS({}), PasswordVerdict.REFUSED),
        ):
            self.answers = [error]
            self.assertIs(self.connection.check_password(ANN, b"word"), verdict)

    def test_password_of_a_locked_out_person_is_not_called_wrong(self) -> None:
        self.answers = [self.ldap.INVALID_CREDENTIALS({})]
        locked = DirectoryPerson(id="1", label="cn=ann", addresses=(), is_locked_out=True)
        self.assertIs(self.connection.check_password(locked, b"word"), PasswordVerdict.REFUSED)

    def test_password_in_the_form_of_an_app_password_is_never_sent(self) -> None:
        verdict = self.connection.check_password(ANN, generate_password()[0].encode())
        self.assertEqual((verdict, self.opened), (PasswordVerdict.REFUSED, 0))
