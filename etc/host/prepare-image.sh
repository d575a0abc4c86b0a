#!/bin/sh
# Adapts Debian's settings to a container, as the last step of the mail host's image. Quickstart does the set-up.
set -eu
# The modes in the build context depend on the umask of the clone.
chmod 755 /usr/local/bin/*
install --directory --mode=700 /var/log/sora-host /etc/sora-host /etc/sora-host/doctor
ln -s /etc/sora-host/doctor /var/lib/sora-doctor

postconf -e 'maillog_file = /var/log/sora-host/postfix.log' 'myhostname = localhost' 'myorigin = $myhostname' \
    'mydestination = $myhostname, localhost' 'mynetworks = 127.0.0.0/8' 'inet_protocols = ipv4'
postconf -F '*/*/chroot = n'
# An engine may give strangers any address of its own, so port 25 relays for no address at all.
postconf -P 'smtp/inet/smtpd_relay_restrictions = defer_unauth_destination'

# Nothing rotates Rspamd's own file.
echo 'type = "console";' > /etc/rspamd/local.d/logging.inc
# The milter scans mail itself, which saves a process. local.d stays free for the operator, and overrules this.
if grep -qs 'default = yes;' /etc/rspamd/worker-proxy.inc; then
    sed -i 's/default = yes;/& self_scan = yes;/' /etc/rspamd/worker-proxy.inc
    echo 'enabled = false;' >> /etc/rspamd/worker-normal.inc
fi
# Each host makes its own.
rm /etc/postsrsd.secret

# /etc is a volume, which each start brings up to date from this copy.
/usr/lib/sora/bin/python -I -m sora.host.container.image_settings
