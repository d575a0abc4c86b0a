# The host on which the guides are tested, and the situations that they describe. Each block's shell reads this file.
# All host names lead to the loopback interface of that host, which has no other network.

# The functions below replace files of the host.
grep -q bare_host /proc/1/cmdline || { echo 'scenes.sh is only for the isolated host'; exit 1; }

# The certificate of the other servers is added only to the system's file of certificates.
unset SORA_CONFIG SSL_CERT_DIR
# A Python that is not Debian's can have trusted certificates of its own.
export SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
PASSWORD='a long password'
HOSTS=(mail.example.org {ldap1,ldap2,db1,node-1,node-2,sora,dovecot}.example.org imap.old.example mail1 mail2)
SAVED=(/etc/sora.toml /etc/sora /etc/postfix /var/lib/sora)

# ---------------------------------------------------------------- stand-ins for systemd

# start_server NAME CONFIGURATION
start_server() {
    : > "/var/log/$1.log"
    setsid twistd -n --pidfile= sora --config "$2" >> "/var/log/$1.log" 2>&1 < /dev/null &
    echo $! > "/run/$1.server"
    # Reading the log is much cheaper than asking again and again.
    wait_for grep -qE 'listening on|cannot start|^sora: ' "/var/log/$1.log"
    if grep -E 'cannot start|^sora: ' "/var/log/$1.log"; then return 1; fi
    wait_for has_started "$2"
}

# For systemd, a server has also started while its database waits for the operator.
has_started() {
    grep -E '^ok|the database waits for' <<< "$(sora-admin health --config "$1" 2>&1)"
}

stop_server() {
    local pid
    pid=$(cat "/run/$1.server" 2> /dev/null) || return 0
    kill "$pid" 2> /dev/null || true
    while kill -0 "$pid" 2> /dev/null; do sleep 0.1; done
    rm -f "/run/$1.server"
}

systemctl() {
    case "$*" in
        'start sora') start_server sora /etc/sora.toml ;;
        'stop sora') stop_server sora ;;
        'disable --now sora sora-backup.timer sora-doctor.timer postfix') stop_server sora && postfix stop 2> /dev/null ;;
        'enable --now sora sora-backup.timer sora-doctor.timer postfix') start_server sora /etc/sora.toml && postfix start ;;
        'stop sora-rehearsal') stop_server sora-rehearsal ;;
        # After a reload, the next command must find the new settings, as it does for a person.
        'restart sora' | 'reload sora') stop_server sora && start_server sora /etc/sora.toml ;;
        'reload nginx') nginx && ln -s nginx.pid /run/nginx.server ;;
        'reload caddy') start_caddy ;;
        *) echo "this host cannot run: systemctl $*"; return 1 ;;
    esac
}

# systemd-run --unit NAME … --config CONFIGURATION
systemd-run() {
    start_server "$2" "${@: -1}"
}

journalctl() {
    case "$*" in
        # In the journal, the time, the level and the values at the end of a line are fields beside the message.
        *'--unit sora'*'--output cat') sed -E 's/^\S+ \S+ +//; s/( \w+=\S+)+$//' /var/log/sora.log ;;
        *) cat /var/log/mail.log ;;
    esac
}

wait_for() {
    for _ in $(seq 120); do "$@" > /dev/null 2>&1 && return; sleep 0.5; done
    "$@"
}

# ---------------------------------------------------------------- the host

set_up_host() {
    for folder in /srv /mnt /usr/local/share; do mount -t tmpfs tmpfs $folder; done
    echo "127.0.0.1 localhost ${HOSTS[*]}" > /srv/hosts
    echo '127.0.0.3 smtp.example.net' >> /srv/hosts
    mount --bind /srv/hosts /etc/hosts
    # No name server answers at once.
    echo 'nameserver 127.0.0.1' > /srv/resolv.conf
    mount --bind /srv/resolv.conf /etc/resolv.conf
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=others -keyout /srv/others.key -out /srv/others.pem \
        -addext "subjectAltName=$(printf 'DNS:%s,' "${HOSTS[@]}" smtp.example.net)IP:127.0.0.1"
    chmod a+r /srv/others.key
    cat /srv/others.pem >> /etc/ssl/certs/ca-certificates.crt
    # Without a network, quickstart must not try to install Rspamd.
    rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin
    # A Postfix that was installed with "No configuration" has no main.cf.
    [ -e /etc/postfix/main.cf ] || cp /usr/share/postfix/main.cf.debian /etc/postfix/main.cf
    postconf -e 'maillog_file = /var/log/mail.log' 'myhostname = mail.example.org'
    quickstart || [ $? = 75 ]
    systemctl start sora
    quickstart
    wait_for has_uploaded
    create_account bob@example.org
    sora-admin mailboxes create --email ann@example.org --mailbox Projects
    for subject in 'Lunch on Friday' 'Invoice 2041'; do send_mail ann@example.org "$subject"; done
    in_mailbox ann@example.org INBOX "
for subject in ('Plan for the fair', 'Budget', 'Minutes'):
    imap.append('Projects', None, None, f'From: bob@example.org\nSubject: {subject}\n\nHello\n'.encode())"
    # The test messages of quickstart are to be no recently deleted mail.
    run_sql "UPDATE tombstones SET expunged_at = now() - interval '10 days'"
    wait_for has_uploaded
    systemctl stop sora
    tar -cf /srv/host.tar "${SAVED[@]}"
}

quickstart() {
    echo "$PASSWORD" |
        sora-admin quickstart example.org --hostname mail.example.org --email ann --password-stdin --no-spam-filter --yes
}

run_sql() {
    command psql -h "$(sed -n 5p /var/lib/sora/postgres/data/postmaster.pid)" -U sora sora -c "$1"
}

has_uploaded() {
    sora-admin uploader status --json | grep -E '"total_pending": ?0'
}

# Ends all that the last page has started, and brings back the state after `set_up_host`.
reset_host() {
    for server in /run/*.server; do stop_server "$(basename "$server" .server)"; done
    postfix stop || true
    if [ -e /run/small-disk ]; then umount --lazy $(cat /run/small-disk) /srv/page/disk; fi
    rm -rf /run/small-disk /run/sora-doctor .venv var
    [ ! -e /srv/page/postgresql/postmaster.pid ] || as_postgres pg_ctl -D /srv/page/postgresql -m immediate stop
    rm -rf "${SAVED[@]}" /srv/page /srv/export /mnt/* /var/backups/sora/* /var/vmail /var/lib/sora-*
    rm -rf /var/lib/rspamd /etc/nginx/sites-enabled/sora
    tar -xf /srv/host.tar -C /
    # One process starts faster than several.
    sed -i 's/^\[process\]$/&\nworkers = 0/' /etc/sora.toml
    install -d -m 1777 /srv/page
    mkdir /mnt/backup
    find /var/spool/postfix/{active,deferred,incoming} -type f -delete
    : > /var/log/mail.log
    postfix start
    systemctl start sora
}

# ---------------------------------------------------------------- what the reader does

add_settings() {
    { echo; cat; } >> /etc/sora.toml
}

# Replaces the lines of the settings that its input has.
change_settings() {
    grep ' = ' | while read -r name rest; do sed -i "s|^$name = .*|$name $rest|" /etc/sora.toml; done
}

# Quickstart replaces only a configuration that nobody has changed.
forget_own_settings() {
    sed -i '/^workers = 0$/d' /etc/sora.toml
}

# Under systemd, quickstart restarts the server, which then makes the file for a new name.
prepare_certificate() {
    cp -p /var/lib/sora/tls/issued/{mail.example.org,"$1"}.pem
}

# The host has no certificate from an authority.
trust_own_certificate() {
    openssl s_client -connect 127.0.0.1:993 -servername mail.example.org < /dev/null |
        openssl x509 >> /etc/ssl/certs/ca-certificates.crt
}

fill_secrets() {
    for file in $(find /etc/sora -maxdepth 1 -type f -empty); do
        echo "$PASSWORD" | install -m 640 -g sora /dev/stdin "$file"
    done
}

create_account() {
    echo "$PASSWORD" | sora-admin accounts create --email "$1" --password-stdin
}

# Gives a domain the key and the settings that quickstart makes on a host with Rspamd.
make_dkim_key() {
    groupadd --force --system _rspamd
    python3 -c "
from sora.host.setup import dkim_keys, spam_filter
for file in spam_filter.make_files(): file.write_file()
dkim_keys.make_first_key('$1')"
}

# add_domain DOMAIN NAME
add_domain() {
    sora-admin quickstart "$1" --email "$2" --no-spam-filter --yes
    make_dkim_key "$1"
}

# Starts a name server with the records that `sora-admin dns` prints now.
publish_records() {
    stop_server dns
    sora-admin dns example.org > /srv/page/zone
    setsid python3 "$(dirname "$BASH_ENV")/name_server.py" /srv/page/zone > /srv/page/dns.log 2>&1 < /dev/null &
    echo $! > /run/dns.server
    wait_for grep listening /srv/page/dns.log
}

wait_for_failed_order() {
    wait_for sh -c 'sora-admin tls list | grep mail.example.org'
}

# ---------------------------------------------------------------- what users and senders do

# hand_over SENDER FROM SUBJECT RECIPIENT...: sends to Postfix as another server does.
hand_over() {
    python3 - "$@" <<'END'
import smtplib, sys
sender, author, subject, *recipients = sys.argv[1:]
with smtplib.SMTP("127.0.0.1", 25, "mail.example.net", source_address=("127.0.0.2", 0)) as smtp:
    smtp.sendmail(sender, recipients, f"From: {author}\r\nSubject: {subject}\r\n\r\nHello\r\n")
END
}

# submit_mail RECIPIENT SUBJECT
submit_mail() {
    hand_over eve@example.net eve@example.net "$2" "$1"
}

send_mail() {
    submit_mail "$@"
    wait_for sh -c 'postqueue -p | grep empty'
}

# Sends as Ann's mail program does. Postfix must then look for the recipient's server, instead of asking sora.
expect_mail_to_leave() {
    python3 -c "
import smtplib, ssl
with smtplib.SMTP_SSL('127.0.0.1', context=ssl._create_unverified_context()) as smtp:
    smtp.login('ann@example.org', '$PASSWORD')
    smtp.sendmail('ann@example.org', '$1', 'From: ann@example.org\r\nSubject: Hello\r\n\r\nHello\r\n')"
    wait_for grep "postfix/smtp\[.*to=<$1>.*type=MX" /var/log/mail.log
}

# in_mailbox ACCOUNT MAILBOX CODE: runs Python code with the signed-in connection `imap`.
in_mailbox() {
    python3 -c "
import imaplib, ssl
imap = imaplib.IMAP4_SSL('127.0.0.1', ssl_context=ssl._create_unverified_context())
imap.login('$1', '$PASSWORD')
imap.select('$2')
$3
imap.logout()"
}

delete_mail() {
    in_mailbox ann@example.org "${1:-INBOX}" "imap.store('1:2', '+FLAGS', r'\Deleted'); imap.expunge()"
    # The host has earlier records of expunges.
    wait_for sh -c 'sora-admin audit --account ann@example.org --limit 1 | grep expunge'
}

mark_all_as_read() {
    in_mailbox ann@example.org INBOX "imap.store('1:*', '+FLAGS', r'\Seen')"
}

empty_folder_since_last_week() {
    run_sql "UPDATE messages SET save_date = now() - interval '10 days'"
    delete_mail Projects
}

lose_mail() {
    echo 'require "fileinto"; if header :contains "Subject" "Invoice" { fileinto "Archive"; }' |
        sora-admin sieve put --email bob@example.org --name main --activate -
    send_mail bob@example.org 'Invoice 2042'
    wait_for sora-admin messages trace --recipient bob@example.org
}

misaddress_mail() {
    : > /var/log/mail.log
    submit_mail bbo@example.org Hello || wait_for grep reject /var/log/mail.log
    wait_for sora-admin messages trace --recipient bbo@example.org
}

# Bob's mail program sends a message to another server.
send_from_program() {
    python3 - "$PASSWORD" <<'END'
import smtplib, ssl, sys
with smtplib.SMTP_SSL("127.0.0.1", 465, context=ssl._create_unverified_context()) as smtp:
    smtp.login("bob@example.org", sys.argv[1])
    smtp.sendmail("bob@example.org", "zoe@example.com", "From: bob@example.org\r\nSubject: Offer\r\n\r\nHello\r\n")
END
    wait_for sora-admin messages trace --recipient zoe@example.com
}

queue_mail() {
    postfix stop
    sora-admin forwards add bob@example.org bob@example.net
    printf 'Subject: Hello\n\nHello\n' | sora-admin deliver --from eve@example.com --to bob@example.org
    wait_for grep 'outgoing mail waits' /var/log/sora.log
}

mistype_password() {
    PASSWORD=wrong in_mailbox bob@example.org INBOX '' || wait_for grep 'sign-in refused' /var/log/sora.log
}

# Bob is nearly full. The accounts beside him have room, no limit, or only shared mailboxes.
fill_account() {
    create_account carl@example.org
    sora-admin quota set --email carl@example.org --storage none
    sora-admin shared create --domain example.org --mailbox Sales
    sora-admin quota set --email bob@example.org --storage 1mb
    in_mailbox bob@example.org INBOX "imap.append('INBOX', None, None, b'Subject: Notes\n\n' + b'Hello\n' * 135_000)"
}

# No other server can be reached, so these messages stay in Postfix's queue.
queue_spam() {
    for _ in 1 2 3; do send_from_program; done
    expect_mail_to_leave zoe@example.net
    wait_for sh -c '[ "$(postqueue -j | jq -r .queue_name | uniq)" = deferred ]'
}

expect_only_good_mail_queued() {
    [ "$(postqueue -j | jq -r .sender)" = ann@example.org ]
}

# The server records the use of a password some time later.
act_as_thief() {
    wait_for sh -c 'sora-admin credentials list bob@example.org | grep "(main) *used [0-9]"'
    sora-admin credentials add bob@example.org --name tablet
    sora-admin forwards add bob@example.org thief@example.net
    sora-admin acl grant --email bob@example.org --mailbox INBOX --identifier ann@example.org --rights read
}

# Like hand_over, and waits for the delivery.
submit_from() {
    hand_over "$@"
    wait_for sh -c "sora-admin messages trace --sender $1 --recipient ${*: -1} | grep 'stored in'"
}

receive_phishing() {
    submit_from billing@partner.example billing@partner.example Invoice ann@example.org
    submit_from x@forger.example billing@partner.example 'Our new bank account' ann@example.org bob@example.org
    wait_for sh -c 'sora-admin messages trace --sender x@forger.example --recipient ann@example.org'
}

pick_forged_group() {
    local number
    for number in {1..200}; do
        hand_over "bounce$number@mailer.example" billing@partner.example "Your order $number" ann@example.org
    done
    wait_for sh -c 'sora-admin messages remove --sender billing@partner.example --json 2> /dev/null | jq -e ".totals.copies == 203"'
    sora-admin messages remove --sender billing@partner.example --since 2h --json 2> /dev/null |
        jq -r '[.id, (.groups[] | select(.sender == "billing@partner.example") | .id)] | join(" ")' > /run/picked-group
}
[ ! -e /run/picked-group ] || read -r ALL REAL < /run/picked-group

# Bob's Outlook searches again and again, and Ann's phone waits. Both stay connected until the server stops.
start_busy_clients() {
    python3 -c "
import imaplib, pathlib, ssl
def connect(address, name, version):
    imap = imaplib.IMAP4_SSL('127.0.0.1', ssl_context=ssl._create_unverified_context())
    imap.xatom('ID', f'(\"name\" \"{name}\" \"version\" \"{version}\")')
    imap.login(address, '$PASSWORD')
    return imap
phone, outlook = connect('ann@example.org', 'iPhone Mail', '22'), connect('bob@example.org', 'Outlook', '16.0')
outlook.select('Old')
outlook.select()
for _ in range(500):
    outlook.search(None, 'TEXT', 'invoice')
pathlib.Path('/run/busy-clients').touch()
outlook.readline()" > /dev/null 2>&1 &
    wait_for test -e /run/busy-clients
}

file_into_missing_folder() {
    send_mail bob@example.org Offer
    in_mailbox bob@example.org INBOX "imap.uid('COPY', '1', 'Customers')"
}

read_without_peek() {
    in_mailbox bob@example.org INBOX "imap.fetch('1', 'BODY[]')"
}

download_as_thief() {
    python3 -c "
import imaplib, socket, ssl
imaplib.IMAP4._create_socket = lambda imap, _: socket.create_connection(('127.0.0.1', 993), source_address=('127.0.0.9', 0))
imap = imaplib.IMAP4_SSL('127.0.0.1', ssl_context=ssl._create_unverified_context())
imap.login('ann@example.org', '$PASSWORD')
imap.select()
imap.fetch('1:*', 'BODY.PEEK[]')
imap.logout()"
    wait_for grep 'signed out.*127.0.0.9' /var/log/sora.log
}

receive_flood() {
    sora-admin accounts update --email bob@example.org --add-alias shop@example.org
    submit_from news@shop.example news@shop.example 'Confirm your subscription' shop@example.org
    submit_from alerts@bank.example alerts@bank.example 'Your transfer' bob@example.org
    submit_from hello@forum.example hello@forum.example Welcome shop@example.org
}

fill_trash() {
    in_mailbox ann@example.org Trash "[imap.append('Trash', None, None, b'From: news@shop.example\r\nSubject: %d\r\n\r\n' % n) for n in range(30)]"
}

# The guide's undo names the run before it.
pick_run() {
    sora-admin audit --action 'messages delete' --limit 1 | grep -o 'run-[0-9a-f]*' > /run/picked-run
}
[ ! -e /run/picked-run ] || read -r RUN < /run/picked-run

upload_twice() {
    in_mailbox ann@example.org INBOX "[imap.append('INBOX', None, '\"01-Jun-2025 08:00:00 +0000\"', b'From: eve@example.net\r\nSubject: %d\r\n\r\n' % (n % 5)) for n in range(10)]"
}

make_second_sent_folder() {
    in_mailbox ann@example.org INBOX "imap.create('\"Sent Items\"'); imap.append('\"Sent Items\"', None, None, b'From: ann@example.org\r\n\r\n')"
}

save_drafts_in_loop() {
    in_mailbox ann@example.org Drafts "[imap.append('Drafts', '(\\\\Deleted)', None, b'Subject: %d\\r\\n\\r\\n' % n + b'Text\\r\\n' * 100_000) for n in range(20)]; imap.expunge()"
}

expect_only_real_invoice() {
    in_mailbox ann@example.org INBOX "assert len(imap.search(None, 'FROM partner')[1][0].split()) == 1"
    in_mailbox ann@example.org INBOX "assert imap.search(None, 'SUBJECT Invoice')[1][0]"
}

receive_blocked_mail() {
    submit_from billing@partner-billing.example billing@partner-billing.example Pay bob@example.org
}

# ---------------------------------------------------------------- losses

wait_for_journal() {
    wait_for has_uploaded
    wait_for has_no_notes
}

has_no_notes() {
    run_sql 'SELECT * FROM journal_notes WHERE noted_at IS NOT NULL' | grep -F '(0 rows)'
}

# Thirty seconds before the next command, the journal has a state without this mistake.
make_mistake() {
    wait_for_journal
    sleep 30
    sora-admin accounts delete --email bob@example.org --yes
    send_mail ann@example.org 'After the mistake'
}

# Goes back to a copy of PostgreSQL's files that lacks an account, and a new timeline, which it cannot replay.
set_database_back() {
    systemctl stop sora
    cp -a /var/lib/sora/postgres /srv/page/postgres
    systemctl start sora
    run_sql 'TRUNCATE awaited_addresses'
    create_account carl@example.org
    systemctl stop sora
    rm -r /var/lib/sora/postgres
    mv /srv/page/postgres /var/lib/sora/
    systemctl start sora
}

read_rehearsed_mail() {
    python3 -c "
import imaplib
imap = imaplib.IMAP4('127.0.0.1', 1143)
imap.login('ann@example.org', '$PASSWORD')
imap.select()
assert b'After the backup' in imap.fetch('*', 'BODY[]')[1][0][1]"
}

lose_bodies() {
    wait_for has_uploaded
    find /var/lib/sora/objects/objects/domain+ -type f -delete
}

# Puts the mail and the backups on one small disk, and fills it. The administrator must be told, and only once.
fill_disk() {
    local place
    use_smarthost --report-to you@example.net
    systemctl stop sora
    mkdir /srv/page/disk
    mount -t tmpfs -o size=1g,mode=755 tmpfs /srv/page/disk
    for place in /var/lib/sora /var/backups/sora /var/spool/postfix/{incoming,maildrop} /var/lib/sora-doctor; do
        mkdir -p "$place"
        cp -a "$place" "/srv/page/disk/${place//\//-}"
        mount --bind "/srv/page/disk/${place//\//-}" "$place"
        echo "$place" >> /run/small-disk
    done
    systemctl start sora
    in_mailbox ann@example.org Projects "
import base64, os
for number in range(15):
    imap.append('Projects', None, None, b'Subject: Video\n\n' + base64.encodebytes(os.urandom(7_500_000)))
imap.noop()
imap.store('4:*', '+FLAGS', r'\Deleted')
imap.expunge()"
    sora-admin backup
    dd if=/dev/zero of=/srv/page/disk/other-files bs=1M 2> /dev/null || true
    if submit_mail ann@example.org Refused; then return 1; fi
    sora-admin doctor --report
    sora-admin doctor --report
    [ "$(grep -c '^Subject: .*mail is at risk (disk' /srv/page/smarthost.mbox)" = 1 ]
}

wait_for_cleanup() {
    for _ in $(seq 200); do [ "$(du -sm /var/lib/sora/objects | cut -f 1)" -lt 20 ] && return; sleep 1; done
    return 1
}

# ---------------------------------------------------------------- other servers

# use_smarthost [OPTION]...: lets quickstart set the host up with a smarthost.
use_smarthost() {
    start_smarthost
    echo "$PASSWORD" > /srv/page/smarthost-password
    sora-admin quickstart example.org --email ann --no-spam-filter --yes --smarthost smtp.example.net:587 \
        --smarthost-user ann@example.net --smarthost-password-file /srv/page/smarthost-password "$@"
}

start_smarthost() {
    # The smarthost needs the same ports at another address.
    postconf -e 'inet_interfaces = 127.0.0.1, localhost' 'inet_protocols = ipv4'
    postfix stop
    postfix start
    # Under systemd, Debian copies these files to where Postfix's processes are confined.
    install -D -m 644 -t /var/spool/postfix/etc /etc/{hosts,nsswitch.conf,services}
    setsid python3 "$(dirname "$BASH_ENV")/smarthost.py" "$PASSWORD" 127.0.0.3 > /srv/page/smarthost.log 2>&1 < /dev/null &
    echo $! > /run/smarthost.server
    wait_for grep listening /srv/page/smarthost.log
}

# No authority can be reached, so Caddy makes its certificates itself.
start_caddy() {
    { printf '{\nlocal_certs\nskip_install_trust\n}\n'; cat /etc/caddy/Caddyfile; } > /etc/caddy/offline
    HOME=/srv/page setsid caddy run --adapter caddyfile --config /etc/caddy/offline > /srv/page/caddy.log 2>&1 < /dev/null &
    echo $! > /run/caddy.server
    wait_for grep -E 'serving initial|^Error' /srv/page/caddy.log
    ! grep ^Error /srv/page/caddy.log
}

# fetch_page URL [OPTION]...: asks the web server as a client at another address does.
fetch_page() {
    curl --silent --include --insecure --noproxy '*' --http1.1 --interface 127.0.0.9 --connect-to ::127.0.0.1: "$@"
}

# Uses all that the web server must pass on.
try_web_server() {
    local site=https://mail.example.org ann=(--user "ann@example.org:$PASSWORD") session account
    wait_for fetch_page --fail $site/
    fetch_page $site/ | grep -i '<html'
    fetch_page http://mail.example.org/ | grep -i "^location: $site/"
    for name in mail autoconfig autodiscover; do
        fetch_page "http://$name.example.org/.well-known/acme-challenge/token" | grep 'there is no such challenge'
        wait_for fetch_page --fail "https://$name.example.org/mail/config-v1.1.xml?emailaddress=ann@example.org"
    done
    session=$(fetch_page --location --no-include "${ann[@]}" $site/.well-known/jmap)
    read_session() { python3 -c "import json, sys; session = json.load(sys.stdin); print($1)" <<< "$session"; }
    account=$(read_session "next(iter(session['accounts']))")
    head -c 30M /dev/zero | fetch_page "${ann[@]}" --data-binary @- --header 'Content-Type: application/octet-stream' \
        "$(read_session "session['uploadUrl'].format(accountId='$account')")" | grep '"size": *31457280'
    # The stream stays open, so a web server that buffers would keep the event.
    fetch_page "${ann[@]}" --max-time 120 --no-buffer \
        "$(read_session "session['eventSourceUrl'].format(types='*', closeafter='no', ping=0)")" > /srv/page/events &
    announce_mail() { send_mail ann@example.org Push && grep 'event: state' /srv/page/events; }
    wait_for announce_mail
    # Caddy would not stop before this request has ended.
    kill $(cat /proc/$!/task/$!/children)
    fetch_page "${ann[@]}" --max-time 2 --header 'Connection: Upgrade' --header 'Upgrade: websocket' \
        --header 'Sec-WebSocket-Version: 13' --header 'Sec-WebSocket-Protocol: jmap' \
        --header 'Sec-WebSocket-Key: c2l4dGVlbiBvY3RldHMuLg==' \
        "$(read_session "session['capabilities']['urn:ietf:params:jmap:websocket']['url'].replace('wss:', 'https:')")" |
        grep '101 Switching'
    : > /var/log/sora.log
    fetch_page --location --user bob@example.org:wrong --header 'X-Forwarded-For: 192.0.2.66' $site/.well-known/jmap
    wait_for grep -a 'refused.*127\.0\.0\.9' /var/log/sora.log
}

start_ldap() {
    mkdir /srv/page/ldap
    cat > /srv/page/slapd.conf <<END
$(printf 'include /etc/ldap/schema/%s.schema\n' core cosine inetorgperson)
moduleload back_mdb
TLSCertificateFile /srv/others.pem
TLSCertificateKeyFile /srv/others.key
pidfile /run/ldap.server
database mdb
directory /srv/page/ldap
suffix dc=example,dc=org
rootdn cn=sora,dc=example,dc=org
rootpw "$PASSWORD"
END
    slapadd -f /srv/page/slapd.conf <<END
dn: dc=example,dc=org
objectClass: domain

dn: ou=people,dc=example,dc=org
objectClass: organizationalUnit

dn: ou=groups,dc=example,dc=org
objectClass: organizationalUnit

dn: uid=dora,ou=people,dc=example,dc=org
objectClass: inetOrgPerson
cn: Dora Klein
sn: Klein
mail: dora@example.org
userPassword: $PASSWORD
END
    slapd -f /srv/page/slapd.conf -h ldaps:/// < /dev/null
}

as_postgres() {
    (cd /; setpriv --reuid=postgres --regid=postgres --init-groups \
        env PATH="$(printf '%s:' /usr/lib/postgresql/*/bin)$PATH" PGHOST=/srv/page "$@")
}
createuser() { as_postgres createuser "$@"; }
createdb() { as_postgres createdb "$@"; }
psql() { as_postgres psql "$@"; }

start_postgresql() {
    as_postgres initdb -D /srv/page/postgresql --auth-host=scram-sha-256 --no-sync --encoding=UTF8
    install -m 600 -o postgres /srv/others.key /srv/page/postgresql/server.key
    cp /srv/others.pem /srv/page/postgresql/server.crt
    as_postgres pg_ctl -D /srv/page/postgresql -l /srv/page/postgresql.log -o '-c ssl=on -k /srv/page' start < /dev/null
}

# Runs the SQL of its input in a database like PostfixAdmin's.
start_postfixadmin() {
    start_postgresql
    createdb postfixadmin
    as_postgres psql postfixadmin -v ON_ERROR_STOP=1 -f - <<END
CREATE TABLE domain AS SELECT 'example.org' AS domain, true AS active;
CREATE TABLE alias AS SELECT 'dora.klein@example.org' AS address, 'dora@example.org' AS goto, true AS active;
CREATE TABLE mailbox AS SELECT 'dora@example.org' AS username, 'example.org' AS domain, 'Dora Klein' AS name,
    '$(openssl passwd -6 "$PASSWORD")' AS password, 0::bigint AS quota, true AS active, now() AS created;
$(cat)
END
    echo 'choose one' | install -m 640 -g sora /dev/stdin /etc/sora/directory-password
}

write_dovecot_users() {
    mkdir -p /etc/dovecot
    for name in erik fay; do echo "$name@example.org:{SHA512-CRYPT}$(openssl passwd -6 "$PASSWORD")::::::"; done \
        > /etc/dovecot/users
}

# write_maildir [NAME]: makes a Maildir with three messages, and the account in sora.
write_maildir() {
    local folder=/var/vmail/${1:-dora}/Maildir
    mkdir -p "$folder"/{cur,new,tmp}
    for number in 1 2 3; do
        printf 'Subject: Letter %s\n\nHello\n' $number > "$folder/cur/170000000$number.M1P1.old:2,S"
    done
    chown -R nobody: /var/vmail
    create_account "${1:-dora}@example.org"
}

write_takeout() {
    for label in Inbox Travel; do
        printf 'From 1@xxx Thu Jan 01 00:00:00 +0000 2026\nX-GM-THRID: 1\nX-Gmail-Labels: %s\nSubject: %s\n\nHello\n\n' \
            $label $label
    done > mail.mbox
    python3 -m zipfile -c takeout.zip mail.mbox
}

# A Dovecot with the mail of Carl, on the port for IMAP.
start_old_server() {
    write_maildir carl
    echo "$PASSWORD" > /etc/sora/old-password
    sed -i 's/addr = ":993"/addr = ":1993"/' /etc/sora.toml
    systemctl restart sora
    echo "carl@example.org:{PLAIN}$PASSWORD:$(id -u nobody):$(id -g nobody)::/var/vmail/carl::" > /etc/dovecot/users
    cat > /etc/dovecot/dovecot.conf <<END
protocols = imap
listen = 127.0.0.1
log_path = /srv/page/dovecot.log
mail_location = maildir:~/Maildir
ssl_cert = </srv/others.pem
ssl_key = </srv/others.key
passdb {
  driver = passwd-file
  args = /etc/dovecot/users
}
userdb {
  driver = passwd-file
  args = /etc/dovecot/users
}
END
    setsid dovecot -F < /dev/null > /dev/null 2>&1 &
    echo $! > /run/dovecot.server
    wait_for doveadm user carl@example.org
}

prepend_dovecot_settings() {
    cat - /etc/dovecot/dovecot.conf > /srv/page/dovecot.conf
    cp /srv/page/dovecot.conf /etc/dovecot/dovecot.conf
}

# Dovecot refuses Carl, but still lists him, and a later run does not follow it any longer.
expect_moved_user() {
    doveadm auth test carl@example.org "$PASSWORD" | grep 'auth failed' &&
        doveadm flags add -u carl@example.org '\Flagged' mailbox INBOX &&
        sora-admin migrate-dovecot --all | grep 'copied, 3 were copied earlier$'
}

# ---------------------------------------------------------------- several nodes

start_second_node() {
    cat > /srv/page/node-2.toml <<END
[embedded]
state = "/srv/page/node-2"
[process]
workers = 0
[servers.imap]
addr = "127.0.0.2:143"
[cluster]
enabled = true
node_id = "node-2"
bind_port = 7947
peers = ["node-1.example.org:7946"]
secret_key = "file:/etc/sora/cluster.key"
END
    start_server node-2 /srv/page/node-2.toml
}

wait_for_second_node() {
    wait_for sh -c 'sora-admin cluster members | grep node-2'
}

add_proxy() {
    add_settings <<END
[servers.backend]
type = "imap"
addr = "127.0.0.1:143"
[servers.imap_proxy]
addr = "127.0.0.1:1143"
remote_addrs = ["mail1:143", "mail2:143"]
END
}

# describe_database SECTION NAME
describe_database() {
    printf '[%s]\nhosts = ["127.0.0.1"]\nname = "%s"\nuser = "sora"\npassword = "%s"\n' "$1" "$2" "$PASSWORD"
}

# describe_pool NAME BACKEND OBJECTS
describe_pool() {
    printf '[[pool]]\nname = "%s"\nbackends = ["%s"]\nobjects = "%s"\n' "$@"
    describe_database pool.database "$1"
}

prepare_first_cell() {
    start_postgresql
    as_postgres psql -c "CREATE ROLE sora LOGIN PASSWORD '$PASSWORD'"
    for name in directory one two; do createdb --owner=sora $name; done
    systemctl stop sora
    sora-admin backup
    describe_database database one | add_settings
    sora-admin restore
    systemctl start sora
    {
        cat /etc/sora.toml
        describe_database cells.directory directory
        describe_pool one mail1 /var/lib/sora/objects
    } > /etc/sora-cells.toml
}

use_cells() {
    cat /etc/sora-cells.toml > /etc/sora.toml
    systemctl restart sora
}

add_second_pool() {
    install -d -o sora -g sora /srv/page/two /srv/page/two/objects
    describe_pool two mail2 /srv/page/two/objects | add_settings
    systemctl reload sora
}

start_second_cell() {
    {
        printf '[embedded]\nstate = "/srv/page/two"\n[process]\nworkers = 0\nhostname = "mail2"\n'
        printf '[servers.imap]\naddr = "127.0.0.2:143"\n'
        describe_database database two
        sed -n '/^\[cells.directory\]/,$p' /etc/sora.toml
    } > /srv/page/two.toml
    start_server two /srv/page/two.toml
}

start_two_cells() {
    prepare_first_cell
    sora-admin cells init one --config /etc/sora-cells.toml
    use_cells
    add_second_pool
    sora-admin cells add two
    start_second_cell
}

# ---------------------------------------------------------------- a trial

# Replaces the host's server by that of `make run`, with the present folder as the clone.
start_trial() {
    local environment
    environment=$(dirname "$(dirname "$(command -v twistd)")")
    stop_server sora
    rm /etc/sora.toml
    ln -sfn "$environment" .venv
    ln -sfn /srv/page/trial var
    setsid make -C "$(dirname "$BASH_ENV")/../.." run STATE=/srv/page/trial > /var/log/trial.log 2>&1 < /dev/null &
    echo $! > /run/trial.server
    wait_for grep -q 'Everything is stored here' /var/log/trial.log
}

# Each account must have filed its message, saved the attachment, and answered Ben.
check_tickets() {
    local account
    for account in "$@"; do
        wait_for grep "$account has a ticket" /var/log/receiver.log || { cat /var/log/receiver.log; return 1; }
        .venv/bin/sora-admin messages search --email "$account" --mailbox Done | grep Broken || return 1
        wait_for sh -c ".venv/bin/sora-admin messages search --email ben@example.org --from $account | grep 'Re: Broken'" || return 1
    done
    # A sender without an address gets a ticket, and no unsent reply stays behind.
    printf 'From: root\nSubject: Cron\n\nHello\n' | .venv/bin/sora-admin deliver --from ben@example.org --to "$1"
    wait_for grep "$1 has a ticket for 'Cron'" /var/log/receiver.log || return 1
    ! .venv/bin/sora-admin messages search --email "$1" --mailbox Sent | grep Cron || return 1
    test "$(cat var/tickets/*/1-log.csv | grep -c 1,2)" = $# && stop_server receiver
}

start_receiver() {
    setsid .venv/bin/python receiver.py > /var/log/receiver.log 2>&1 < /dev/null &
    echo $! > /run/receiver.server
    wait_for bash -c ': < /dev/tcp/127.0.0.1/8025' || { cat /var/log/receiver.log; return 1; }
}
