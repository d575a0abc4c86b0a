"""With the Postfix and the postsrsd that quickstart sets up, forwarded mail gets a new sender, and bounces return."""

import sys

from tests.integration.clients.bare_host import make_isolated_command
from tests.integration.clients.bare_host_case import LIMIT, BareHostTestCase
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import BIN, run

EXCHANGE = """
import smtplib, socket, subprocess, sys

far = socket.create_server(("127.0.0.1", 2525))
far.settimeout(60)

def receive():
    with far.accept()[0] as connection, connection.makefile("rb") as lines:
        envelope = []
        connection.sendall(b"220 far\\r\\n")
        while (line := lines.readline()) and not line.startswith(b"QUIT"):
            if b"<" in line:
                envelope.append(line.split(b"<")[1].split(b">")[0].decode())
            if line.startswith(b"DATA"):
                connection.sendall(b"354 go\\r\\n")
                while lines.readline() != b".\\r\\n":
                    pass
            connection.sendall(b"250 ok\\r\\n")
    return envelope

def send(sender, recipient, source="127.0.0.1"):
    with smtplib.SMTP("127.0.0.1", local_hostname="far.example", source_address=(source, 0)) as client:
        client.sendmail(sender, recipient, f"From: {sender}\\r\\nSubject: for {recipient}\\r\\n\\r\\ntext\\r\\n")

send("Bob@far.example", "info@example.org")
rewritten, recipient = receive()
print("forwarded", rewritten, recipient)
send("", rewritten)
print("bounce", receive())
send("ann@example.org", "info@example.org")
print("own", receive())
try:
    send("", rewritten.replace("Bob", "other"))
except smtplib.SMTPRecipientsRefused as error:
    print("forged", *[code for code, _ in error.recipients.values()])

subprocess.run(["sh", "-c", sys.argv[1]], check=True, stdout=subprocess.DEVNULL)
send("", rewritten, "127.0.0.9")
print("late", receive())
"""
SCRIPT = """
set -eu
postconf -e 'maillog_file = /var/log/mail.log' 'smtp_connection_cache_on_demand = no'
postconf -e 'transport_maps = inline:{ far.example=smtp:[127.0.0.1]:2525 }'
quickstart() {
    "$BIN/sora-admin" quickstart example.org --email ann --no-spam-filter --acme-directory-url https://127.0.0.1:9/ "$@"
}
quickstart --yes > /dev/null && exit 9 || [ $? = 75 ]
"$BIN/twistd" -n --pidfile= sora --config /etc/sora.toml > /var/log/sora.log 2>&1 &
server=$!
trap 'tail -n 30 /var/log/sora.log /var/log/mail.log >&2' EXIT
for _ in $(seq 240); do "$BIN/sora-admin" health -c /etc/sora.toml 2> /dev/null && break; sleep 0.5; done
quickstart --yes > /dev/null
"$BIN/sora-admin" forwards add info@example.org ann@example.org eve@far.example -c /etc/sora.toml
# Clients on this host may relay, so the late bounce must come from outside `mynetworks`.
"$PYTHON" -c "$EXCHANGE" "postconf -e 'mynetworks = 127.0.0.1'
    $BIN/sora-admin quickstart example.org --email ann --no-spam-filter --hostname mx.example.org --yes \\
        --acme-directory-url https://127.0.0.1:9/ || [ \\$? = 75 ]
    postfix stop && postfix start"
"$BIN/sora-admin" forwards set info@example.org --members-may-send -c /etc/sora.toml
"$BIN/sora-admin" forwards list -c /etc/sora.toml
echo "senders $(postmap -q info@example.org socketmap:unix:/var/spool/postfix/sora/socketmap:senders)"
quickstart --dry-run
postfix stop
kill $server
wait $server
trap - EXIT
"""


@long_test
class SenderRewritingTests(BareHostTestCase):
    def test_bounce_of_forwarded_mail_reaches_the_original_sender_through_srs(self) -> None:
        require("postsrsd")
        variables = (f"BIN={BIN}", f"PYTHON={sys.executable}", f"EXCHANGE={EXCHANGE}")
        output = run("env", *variables, *make_isolated_command(self.folder, "sh", "-c", SCRIPT), timeout=LIMIT).stdout
        self.assertRegex(output, r"forwarded SRS0=\S+=far.example=Bob@mail.example.org eve@far.example\n")
        self.assertIn("bounce ['', 'Bob@far.example']\n", output)
        self.assertIn("own ['ann@example.org', 'eve@far.example']\n", output)
        self.assertIn("forged 550\n", output)
        self.assertIn("late ['', 'Bob@far.example']\n", output)
        self.assertIn("senders info@example.org,ann@example.org\n", output)
        self.assertIn("everything is set up already", output)
