"""`sora-admin quickstart` sets up a host with Debian's Postfix that receives and sends mail; it can run twice."""

from tests.integration.clients.bare_host import make_isolated_command
from tests.integration.clients.bare_host_case import LIMIT, BareHostTestCase
from tests.support.long import long_test
from tests.support.programs import BIN, run

# Without a service manager, the first call exits and says what to start. The server runs as root here, because
# a developer's Python may be in a folder that other users cannot enter.
SETUP_SCRIPT = """
set -eu
postconf -e 'maillog_file = /var/log/mail.log' 'mydestination = $myhostname, example.org, localhost'
postconf -e 'transport_maps = inline:{ far.example=smtp:[127.0.0.1]:2525 }'
quickstart() { "$BIN/sora-admin" quickstart example.org --email ann --no-spam-filter "$@"; }
quickstart --yes && exit 9 || [ $? = 75 ]
echo "state $(stat --format '%U:%G %a' /var/lib/sora)"
"$BIN/twistd" -n --pidfile= sora --config /etc/sora.toml > /var/log/sora.log 2>&1 &
server=$!
trap 'tail -n 30 /var/log/sora.log /var/log/mail.log >&2' EXIT
for _ in $(seq 2400); do grep -q 'listening on' /var/log/sora.log && break; sleep 0.1; done
for _ in $(seq 240); do "$BIN/sora-admin" health -c /etc/sora.toml 2> /dev/null && break; sleep 0.5; done
echo secret-number-one | quickstart --yes --password-stdin
echo --- again
quickstart --yes
"$BIN/sora-admin" credentials list ann@example.org -c /etc/sora.toml
stat --format '%U:%G %a %n' /var/spool/postfix/sora /etc/sora/backup-key
"$BIN/sora-admin" doctor server storage ports mail
postfix stop
kill $server
wait $server
trap - EXIT
"""


class QuickstartTests(BareHostTestCase):
    @long_test
    def test_quickstart_command_sets_up_a_working_mail_server_and_can_run_twice(self) -> None:
        done = run("env", f"BIN={BIN}", *make_isolated_command(self.folder, "sh", "-c", SETUP_SCRIPT), timeout=LIMIT)
        first, _, second = done.stdout.partition("--- again\n")
        for said in (first, second):
            self.assertIn("mail from outside: works", said)
            self.assertIn("mail that people send: works", said)
            self.assertIn(" MX 10 mail.example.org.", said)
        self.assertIn("it also gets the mail for abuse@example.org, postmaster@example.org, root@example.org", first)
        self.assertIn("state sora:sora 750\n", first, "the server could not make it as its own account")
        self.assertNotIn("secret-number-one", first)
        self.assertIn("everything is set up already", second)
        self.assertIn("is there already", second)
        # The temporary password for the test messages has been removed.
        self.assertEqual(second.count("quickstart "), second.count("sora-admin quickstart "))
        self.assertIn("sora:postfix 2750 /var/spool/postfix/sora", second)
        self.assertIn("root:sora 640 /etc/sora/backup-key", second)
        self.assertIn("webmail: https://mail.example.org/", first)
        self.assertIn("which is shown only now", first)
        for name in ("server", "storage", "ports"):
            self.assertIn(f"ok       {name}\n", second)
        # Without a filter, nothing signs the mail that came back.
        self.assertIn("warning  mail: mail from example.org has no DKIM signature", second)
