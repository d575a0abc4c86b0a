"""After quickstart, the real Postfix and Rspamd send and sign only what passes the outgoing gate."""

from tests.integration.clients.bare_host import make_isolated_command
from tests.integration.clients.bare_host_case import LIMIT, BareHostTestCase
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import BIN, run

# The operator has changed the configuration. Rspamd asks no other host, and compiles no patterns.
SIGNING = r"""
set -eu
postconf -e 'maillog_file = /var/log/mail.log' 'smtpd_authorized_xclient_hosts = 127.0.0.1'
mkdir -p /etc/rspamd/override.d /run/rspamd
echo 'disable_hyperscan = true; dns { nameserver = ["127.0.0.1"]; timeout = 0.05s; retransmits = 1; }' \
    > /etc/rspamd/override.d/options.inc
# Rspamd compiles its list of public suffixes at the start, which takes minutes on a busy machine.
printf 'com\nnet\norg\n' > /etc/rspamd/suffixes
echo 'url_tld = "/etc/rspamd/suffixes";' >> /etc/rspamd/override.d/options.inc
for name in fuzzy_check rbl surbl asn greylist; do echo 'enabled = false;' > /etc/rspamd/override.d/$name.conf; done
echo 'reject = 100;' > /etc/rspamd/override.d/actions.conf
admin() { "$BIN/sora-admin" "$@"; }
quickstart() { admin quickstart "$@" --hostname mail.example.org --acme-directory-url https://127.0.0.1:9/ --yes; }
quickstart example.org --email ann >&2 && exit 9 || [ $? = 75 ]
printf '[submission]\nrate_limit = 6\n' >> /etc/sora.toml
"$BIN/twistd" -n --pidfile= sora --config /etc/sora.toml > /var/log/sora.log 2>&1 &
trap 'tail -n 30 /var/log/sora.log /var/log/mail.log >&2' EXIT
for _ in $(seq 240); do admin health 2> /dev/null && break; sleep 0.5; done
echo a-long-secret | admin accounts create --email boss@example.org --password-stdin
echo a-long-secret | admin accounts create --email ann@example.org --password-stdin
admin accounts update --email ann@example.org --add-alias info@example.net --new-domain
quickstart example.net --email you
admin sieve put --email ann@example.org --activate - <<'END'
require "vacation";
if header :is "subject" "redirect" { redirect "boss@example.org"; }
if header :is "subject" "vacation" { vacation "Away"; }
END
echo --- checks
"$BIN/python" -m tests.integration.clients.sending_checks
trap - EXIT
"""
OUTCOMES = """\
name: signed by example.org
alias: signed by example.net
detail: signed by example.org
receipt: signed by example.org
forged 465: 550
forged 587: 550
local program: signed by nobody
redirect: signed by nobody ARC-Seal
vacation: signed by example.org
cron: signed by nobody X-Sora-Sign-For
system account: 550 postmaster: 250
smuggled: absent
after automatic mail: signed by example.org
within the limit: signed by example.org
beyond the limit: 451
"""


# Covers P12 of docs/develop/test-cases.md.
@long_test
class ForgeryTests(BareHostTestCase):
    maxDiff = None

    def test_mail_sent_through_postfix_gets_a_dkim_signature_only_if_the_sender_is_verified(self) -> None:
        require("rspamd", "redis-server")
        done = run("env", f"BIN={BIN}", *make_isolated_command(self.folder, "sh", "-c", SIGNING), timeout=LIMIT)
        self.assertEqual(done.stdout.partition("--- checks\n")[2], OUTCOMES)
