"""Every command that Python's poplib offers, over plain connections, STLS and TLS."""

import poplib
import ssl

from tests.integration.clients import corpus, oracle
from tests.support.lab import ClientTestCase


class PoplibTests(ClientTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.context = ssl.create_default_context(cafile=str(self.lab.certificate))

    def connect(self, *, tls: bool = False) -> poplib.POP3:
        client: poplib.POP3
        if tls:
            client = poplib.POP3_SSL("localhost", self.lab.pop3s, context=self.context, timeout=60)
        else:
            client = poplib.POP3("localhost", self.lab.pop3, timeout=60)
        self.addCleanup(client.close)
        return client

    def signed_in(self, *, tls: bool = False) -> poplib.POP3:
        client = self.connect(tls=tls)
        client.user(self.account.address)
        client.pass_(self.account.password)
        return client

    def test_pop3_retr_and_list_give_the_same_content_and_sizes_as_imap(self) -> None:
        oracle.deliver(self.lab, self.account, corpus.messages(14))
        held = [one.data for one in oracle.fetch_messages(self.lab, self.account)]
        for tls in (False, True):
            client = self.signed_in(tls=tls)
            self.assertEqual(client.stat(), (14, sum(map(len, held))))
            sizes = [line.split() for line in client.list()[1]]
            self.assertEqual(sizes, [[b"%d" % n, b"%d" % len(data)] for n, data in enumerate(held, 1)])
            for number, data in enumerate(held, 1):
                answer, lines, _ = client.retr(number)
                self.assertEqual(b"".join(line + b"\r\n" for line in lines), data)
                self.assertEqual(answer, b"+OK %d octets" % len(data))
                top = client.top(number, 0)[1]
                self.assertEqual(b"".join(line + b"\r\n" for line in top), data[: data.index(b"\r\n\r\n") + 4])
            self.assertEqual(client.quit(), b"+OK goodbye")

    def test_pop3_dele_takes_effect_only_at_quit(self) -> None:
        oracle.append(self.lab, self.account, corpus.messages(4))
        client = self.signed_in()
        ids = [line.split()[1] for line in client.uidl()[1]]
        client.dele(1)
        client.rset()
        client.dele(2)
        client.dele(4)
        self.assertRaisesRegex(poplib.error_proto, "message 2 is deleted", client.retr, 2)
        self.assertEqual(len(oracle.fetch_messages(self.lab, self.account)), 4)
        client.quit()
        self.assertEqual(len(oracle.fetch_messages(self.lab, self.account)), 2)
        left = [line.split()[1] for line in self.signed_in().uidl()[1]]
        self.assertEqual(left, [ids[0], ids[2]])

    def test_pop3_login_after_stls_fails_with_a_wrong_password_and_works_with_the_right_one(self) -> None:
        client = self.connect()
        self.assertIn("STLS", client.capa())
        client.stls(context=self.context)
        capabilities = client.capa()
        self.assertNotIn("STLS", capabilities)
        self.assertEqual((capabilities["SASL"], capabilities["EXPIRE"]), (["PLAIN", "LOGIN"], ["NEVER"]))
        client.utf8()
        client.user(self.account.address)
        self.assertRaisesRegex(poplib.error_proto, r"-ERR \[AUTH\]", client.pass_, "wrong")
        client.user(self.account.address)
        self.assertEqual(client.pass_(self.account.password), b"+OK 0 messages")
        client.noop()
        self.assertEqual(client.stat(), (0, 0))
        self.assertEqual((client.list()[1], client.uidl()[1]), ([], []))
