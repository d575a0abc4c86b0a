# What upgrade.py does around the guides: a firm's own authority, with a relay and an LDAP server that it has signed.

# The authority has the defaults of `openssl req -x509`, and only the host's certificates have it.
start_firms_servers() {
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=firm -keyout /srv/firm.key -out /usr/local/share/ca-certificates/firm.crt
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=server -keyout /srv/server.key -out /srv/server.pem \
        -CA /usr/local/share/ca-certificates/firm.crt -CAkey /srv/firm.key \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
    update-ca-certificates
    postconf -M '127.0.0.1:2526/inet=127.0.0.1:2526 inet n - n - - smtpd -o smtpd_milters= -o content_filter=discard:'
    postconf -P 127.0.0.1:2526/inet/smtpd_tls_{security_level=encrypt,chain_files=/srv/server.key\,/srv/server.pem}
    postfix reload

    mkdir /srv/ldap
    printf '%s\n' 'include /etc/ldap/schema/'{core,cosine,inetorgperson}.schema 'moduleload back_mdb' \
        'TLSCertificateFile /srv/server.pem' 'TLSCertificateKeyFile /srv/server.key' 'database mdb' 'directory /srv/ldap' \
        'suffix dc=example,dc=org' 'rootdn cn=sora,dc=example,dc=org' 'rootpw reader' > /srv/slapd.conf
    printf '%s\n' 'dn: dc=example,dc=org' 'objectClass: domain' '' 'dn: uid=dora,dc=example,dc=org' \
        'objectClass: inetOrgPerson' 'cn: Dora' 'sn: Klein' 'mail: dora@example.org' 'userPassword: lantern' | slapadd -f /srv/slapd.conf
    printf '%s\n' '[Service]' 'ExecStart=/usr/sbin/slapd -d 0 -f /srv/slapd.conf -h ldaps://127.0.0.1' \
        '[Install]' 'WantedBy=multi-user.target' > /etc/systemd/system/firms-ldap.service
    systemctl enable --now firms-ldap
    printf '%s\n' '' '[directory]' 'domains = ["example.org"]' '[directory.ldap]' 'urls = ["ldaps://127.0.0.1"]' \
        'bind_dn = "cn=sora,dc=example,dc=org"' 'bind_password = "reader"' 'base = "dc=example,dc=org"' >> /etc/sora.toml
    systemctl restart sora
}

# Its argument is the Python of the installation.
try_firms_servers() {
    "$1" -I - <<'END'
import imaplib

from twisted.internet import task

from sora.app.wiring.relaying import make_carrier
from sora.config.load import parse_configuration
from sora.core.network.tls_context import make_client_context
from sora.storage.interfaces.carrier import OutgoingLetter

with imaplib.IMAP4_SSL("127.0.0.1", ssl_context=make_client_context(verify=False), timeout=60) as client:
    client.login("dora@example.org", "lantern")
relay = parse_configuration('[relay]\ntype = "smtp"\nsmtp_host = "127.0.0.1:2526"\nsmtp_use_starttls = true').relay
letter = OutgoingLetter("", "dora@example.org", b"Subject: trust\r\n\r\n")
task.react(lambda reactor: make_carrier(relay, "mail.example.org", reactor).send(letter))
END
}

# From Debian 13 on, the server runs on Debian's OpenSSL, and an update of that restarts it.
try_own_runtime() {
    mkdir -p /srv/modules && echo 'raise SystemExit(1)' > /srv/modules/email.py
    PYTHONPATH=/srv/modules PYTHONHOME=/usr sora-admin version --details
    local pid own=0
    pid=$(systemctl show --property=MainPID --value sora)
    grep -q /usr/lib/sora/python/lib/libssl "/proc/$pid/maps" || own=$?
    if grep -qx 'VERSION_ID="12"' /etc/os-release; then
        test $own = 0
    else
        test $own = 1
        apt-get install -y --reinstall libssl3t64
        test "$(systemctl show --property=MainPID --value sora)" != "$pid"
    fi
    sora-admin health
}
