"""A host that quickstart has set up is backed up, and `restore --new-host` brings it back on an empty one."""

from tests.integration.clients.bare_host import make_isolated_command
from tests.integration.clients.bare_host_case import LIMIT, BareHostTestCase
from tests.support.long import long_test
from tests.support.programs import BIN, run

# Both hosts lack systemd, so quickstart and the restore end with 75, and the scripts start the server.
COMMON = """
set -eu
PATH="$BIN:$PATH"
cd /
start_server() {
    twistd -n --pidfile= sora --config /etc/sora.toml > /var/log/sora.log 2>&1 &
    server=$!
    for _ in $(seq 480); do sora-admin health > /dev/null 2>&1 && return; sleep 0.25; done
    tail -n 30 /var/log/sora.log >&2
    exit 1
}
describe_host() {
    python -c '
import imaplib, ssl
imap = imaplib.IMAP4_SSL("127.0.0.1", ssl_context=ssl._create_unverified_context())
imap.login("ann@example.org", "secret-number-one")
imap.select()
print(imap.response("UIDVALIDITY"), imap.fetch("1:*", "(UID BODY.PEEK[])"))'
    cat /etc/sora.toml /etc/sora/backup-key
    postconf virtual_mailbox_domains virtual_transport smtpd_milters
    stat --format '%U:%G %a %n' /etc/sora/backup-key /var/backups/sora /var/spool/postfix/sora
}
"""
LOST_HOST = """
sora-admin quickstart example.org --no-spam-filter --yes && exit 9 || [ $? = 75 ]
start_server
postconf -e virtual_mailbox_domains=socketmap:unix:sora/socketmap:domains
echo secret-number-one | sora-admin accounts create --email ann@example.org --password-stdin
python -c '
import smtplib
text = b"Subject: before the loss\\r\\n\\r\\n" + b"a line of text\\r\\n" * 100_000
smtplib.LMTP("/var/spool/postfix/sora/lmtp").sendmail("bob@far.example", "ann@example.org", text)'
describe_host > "$OUTSIDE/lost"
sora-admin backup
cp -r /var/backups/sora "$OUTSIDE/backups"
cp /etc/sora/backup-key "$OUTSIDE/key"
kill $server
wait $server
"""
NEW_HOST = """
[ ! -e /etc/sora.toml ]
cp -r "$OUTSIDE/backups" /var/backups/sora
sora-admin restore --new-host --dry-run --from /var/backups/sora --key-file "$OUTSIDE/key" | grep '/etc/sora.toml: new'
[ ! -e /etc/sora.toml ]
sora-admin restore --new-host --yes --from /var/backups/sora --key-file "$OUTSIDE/key" 2>&1 && exit 9 || [ $? = 75 ]
start_server
sora-admin quickstart example.org --email ann --no-spam-filter --yes
describe_host > "$OUTSIDE/new"
sora-admin backup
postfix stop
kill $server
wait $server
"""


@long_test
class NewHostTests(BareHostTestCase):
    def run_host(self, name: str, script: str) -> str:
        (self.folder / name).mkdir()
        host = make_isolated_command(self.folder / name, "sh", "-c", COMMON + script)
        return run("env", f"BIN={BIN}", f"OUTSIDE={self.folder}", *host, timeout=LIMIT).stdout

    def test_restore_on_a_new_host_recovers_the_mail_and_sets_up_postfix(self) -> None:
        self.assertIn("is complete", self.run_host("first", LOST_HOST))
        output = self.run_host("second", NEW_HOST)
        self.assertIn(
            "the mail is restored; when the following is corrected, run `sora-admin quickstart example.org`", output
        )
        self.assertIn("mail from outside: works", output)
        self.assertIn("is complete", output)
        lost, new = ((self.folder / name).read_text() for name in ("lost", "new"))
        self.assertIn("Subject: before the loss", lost[:2000])
        self.assertEqual(new[-4000:], lost[-4000:])
        self.assertTrue(new == lost, "the mailbox differs")
