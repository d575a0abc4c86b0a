# The machines on which the guides for containers are tested, and what must hold after their blocks.
# The engine's machine is 192.0.2.1. All other names lead to 192.0.2.2, in the network namespace "outside".

export CONTAINERS_CONF=$ENGINE/containers.conf CONTAINERS_STORAGE_CONF=$ENGINE/storage.conf
export DOCKER_HOST=unix:///run/podman.sock COMPOSE_PROGRESS=plain
HERE=$CHECKOUT/tests/documentation
PROJECT=sora-$(echo /srv/clone | cksum | cut -d ' ' -f 1)
HOST_IMAGE=docker.io/library/$PROJECT-mail
PREVIOUS_IMAGE=sora-host:$PREVIOUS_RELEASE
CONTAINER=$PROJECT-mail-1
PASSWORD='a long password'
trap 'echo "failed in ${FUNCNAME[*]}: $BASH_COMMAND" >&2' ERR
source "$HERE/container_web_scenes.sh"

wait_for() {
    for _ in $(seq 90); do "$@" > /dev/null 2>&1 && return; sleep 2; done
    "$@"
}

# expect_failure TEXT COMMAND...
expect_failure() {
    local printed
    if printed=$("${@:2}" 2>&1); then echo "no failure: $printed"; return 1; fi
    grep -F -- "$1" <<< "$printed" || { echo "$printed"; return 1; }
}

# ---------------------------------------------------------------- the engine

configure_engine() {
    [ ! -d /var/lib/containers ] || mount -t tmpfs tmpfs /var/lib/containers
    printf '[storage]\ndriver = "overlay"\ngraphroot = "%s/storage"\nrunroot = "%s/run"\n' "$ENGINE" "$ENGINE" \
        > "$CONTAINERS_STORAGE_CONF"
    cat > "$CONTAINERS_CONF" <<END
[containers]
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=4096:4096"]
# Those that both Docker and Podman give.
default_capabilities = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE", "SETFCAP", "SETGID", "SETPCAP", "SETUID"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
network_config_dir = "$ENGINE/networks"
END
}

make_base_image() {
    local base=$ENGINE/base
    debootstrap --variant=minbase --include=ca-certificates trixie "$base"
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$base/usr/sbin/policy-rc.d"
    # A mirror of packages may have a certificate that only this host trusts.
    cp /etc/ssl/certs/ca-certificates.crt "$base/etc/host-certificates.crt"
    printf '[global]\ncert=/etc/host-certificates.crt\n' > "$base/etc/pip.conf"
    echo 'APT::Keep-Downloaded-Packages "false"; Dir::Cache::pkgcache ""; Dir::Cache::srcpkgcache "";' \
        > "$base/etc/apt/apt.conf.d/no-cache"
    rm -r "$base"/var/cache/apt/archives/*.deb "$base"/var/lib/apt/lists/*
    tar -C "$base" -c . | podman import --change 'ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin' - debian:13
    podman tag debian:13 debian:13-slim
    rm -r "$base"
}

build_image() {
    podman build --format docker --isolation chroot --network host --pull-never "$@"
}

build_images() {
    configure_engine
    podman image exists debian:13-slim || make_base_image
    if ! podman image exists "$PREVIOUS_IMAGE"; then
        git archive --prefix=previous/ "$PREVIOUS_RELEASE" | tar -x -C "$ENGINE"
        build_image --target host --tag "$PREVIOUS_IMAGE" "$ENGINE/previous"
        rm -r "$ENGINE/previous"
    fi
    build_image --target host --tag sora-host .
    build_image --tag docker.io/library/sora .
    build_image --tag docker.io/library/postgres:18 --file "$HERE/postgres.Dockerfile" "$HERE"
}

# The images are built already.
make() {
    [ "$*" = image ]
}

git() {
    if [ "$*" = 'checkout FORMER_COMMIT' ]; then
        command git -C "$CHECKOUT" show "$PREVIOUS_RELEASE:compose.yaml" > /srv/clone/compose.yaml
    else
        command git "$@"
    fi
}

docker() {
    case "$*" in
        # Only the rollback builds without options.
        'compose build') podman tag "$PREVIOUS_IMAGE" $HOST_IMAGE ;;
        'compose build '*)
            printf 'FROM sora-host\nRUN echo "# newer" | tee -a %s\n' \
                "$(echo /usr/share/sora-host/etc/{rspamd/rspamd.conf,postfix/main.cf})" |
                build_image --tag $HOST_IMAGE --file - /srv/clone ;;
        # With --rm, Podman 4.3 tells Compose no exit code.
        'compose run --rm '*)
            local status=0
            [[ $* != *BACKUP_NAME* ]] || set -- "${@/BACKUP_NAME/$(cat /srv/backup-name)}"
            timeout --foreground 900 docker-compose run --name once "${@:4}" || status=$?
            podman rm --force once > /dev/null 2>&1
            return $status ;;
        'compose '*) timeout --foreground 900 docker-compose "${@:2}" ;;
        # Docker adds neither writable folders nor an account.
        'run '*) podman run --pull=never --read-only-tmpfs=false --passwd=false "${@:2}" ;;
        *) podman "$@" ;;
    esac
}

# Podman leaves that to systemd.
run_health_checks() {
    while sleep 8; do
        podman ps --quiet --filter health=starting | xargs --no-run-if-empty --max-args=1 podman healthcheck run || true
    done
}

remove_containers() {
    podman rm --all --force --time 0
    podman volume rm --all
    podman network prune --force
}

print_logs() {
    for name in $(podman ps --all --quiet); do podman logs --tail 40 "$name" || true; done
}

print_sizes() {
    local name pid
    for name in $(podman ps --format '{{.Names}}'); do
        echo -n "         $name: image $(($(podman inspect --format '{{.Size}}' "$(podman inspect --format '{{.Image}}' "$name")") / 1000000)) MB, "
        for pid in $(podman top "$name" hpid | tail -n +2); do grep -s ^Pss: "/proc/$pid/smaps_rollup" || true; done |
            awk '{ sum += $2 } END { printf "memory %d MiB (PSS)\n", sum / 1024 }'
    done
}

# ---------------------------------------------------------------- the machines

OUTSIDE=(nsenter --net=/run/netns/outside)

# start_daemon NAME COMMAND...
start_daemon() {
    setsid "${@:2}" > "/srv/$1.log" 2>&1 < /dev/null &
    echo $! > "/srv/$1.pid"
}

set_up_machines() {
    grep -q catatonit /proc/1/cmdline || { echo 'this is only for the namespaces of containers.py'; exit 1; }
    configure_engine
    mount -t tmpfs -o mode=755 tmpfs /srv
    echo 'nameserver 192.0.2.2' > /srv/resolv.conf
    mount -t tmpfs -o mode=755 tmpfs /run
    # It may be a link to a file below /run.
    [ -e /etc/resolv.conf ] || install -D /dev/null "$(realpath --canonicalize-missing /etc/resolv.conf)"
    mount --bind /srv/resolv.conf /etc/resolv.conf
    mount -t tmpfs tmpfs "$ENGINE/run"
    ip netns add outside
    ip link add uplink type veth peer name uplink netns outside
    printf '%s\n' 'link set lo up' 'link set uplink up' 'address add 192.0.2.1/24 dev uplink' | ip -batch -
    printf '%s\n' 'link set lo up' 'link set uplink up' 'address add 192.0.2.2/24 dev uplink' | ip -n outside -batch -
    start_internet
    set_up_web_servers
    install -D -m 644 -t /srv/clone/etc/host "$CHECKOUT/etc/host/web-server.yaml"
    install -t /srv/clone/etc/host "$CHECKOUT/etc/host/copy-backups"
    install -D -m 644 -t /srv/clone/etc "$CHECKOUT"/etc/compose.{yaml,toml}
    cp "$CHECKOUT/compose.yaml" /srv/clone
    cat > /srv/clone/compose.override.yaml <<END
services:
  mail:
    environment:
      SORA_QUICKSTART_OPTIONS: --acme-directory-url https://acme.example.net/dir --acme-ca-file /srv/others.pem
    volumes: ["/srv/others.pem:/srv/others.pem:ro", "/srv/others.pem:/etc/ssl/certs/ca-certificates.crt:ro"]
END
    remove_containers
    podman tag sora-host $HOST_IMAGE
    start_daemon engine podman system service --time 0 $DOCKER_HOST
    start_daemon health bash -c run_health_checks
    wait_for test -S /run/podman.sock
}

# Starts a name server that blocklists refuse, a certificate authority, the mail server of example.com, and a smarthost.
start_internet() {
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=others -keyout /srv/others.key -out /srv/others.pem \
        -addext subjectAltName=DNS:acme.example.net,DNS:smtp.example.net
    printf 'address add 192.0.2.%s/24 dev uplink\n' 3 4 | ip -n outside -batch -
    start_daemon lists "${OUTSIDE[@]}" "$PYTHON" -I "$CHECKOUT/tests/support/blocklists.py" answering 192.0.2.3
    start_daemon refusals "${OUTSIDE[@]}" "$PYTHON" -I "$CHECKOUT/tests/support/blocklists.py" refusing 192.0.2.4
    publish_records < /dev/null
    echo '{"pebble": {"listenAddress": ":443", "managementListenAddress": ":15000", "httpPort": 80, "tlsPort": 443,
        "certificate": "/srv/others.pem", "privateKey": "/srv/others.key"}}' > /srv/pebble.json
    start_daemon authority "${OUTSIDE[@]}" env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=0 \
        pebble -config /srv/pebble.json
    wait_for curl --fail --cacert /srv/others.pem --output /srv/root.pem https://acme.example.net:15000/roots/0
    cat /srv/root.pem >> /srv/others.pem
    install -d -o nobody /srv/page
    start_daemon sink "${OUTSIDE[@]}" smtp-sink -u nobody -d /srv/page/direct. 192.0.2.2:25 10
    start_daemon smarthost "${OUTSIDE[@]}" python3 "$HERE/smarthost.py" "$PASSWORD" 192.0.2.2
}

# Serves the MX and TXT records of its input.
publish_records() {
    sed -En 's/" "/","/g; s/^(\S+)\. .* IN TXT /txt-record=\1,/p; s/^(\S+)\. .* IN MX 10 (.*)\./mx-host=\1,\2/p' > /srv/records
    if [ -e /srv/dns.pid ]; then kill "$(cat /srv/dns.pid)"; wait_for test ! -d "/proc/$(cat /srv/dns.pid)"; fi
    # With --no-daemon, it would answer nobody while Rspamd holds a TCP connection.
    start_daemon dns "${OUTSIDE[@]}" dnsmasq --keep-in-foreground --no-resolv --no-hosts --conf-file=/srv/records --local=/#/ \
        --bind-interfaces --listen-address=192.0.2.2 --server=/spamhaus.org/uribl.com/surbl.org/192.0.2.4 \
        --host-record=mail.example.org,autoconfig.example.org,autodiscover.example.org,192.0.2.1 \
        --host-record=other.example.net,acme.example.net,smtp.example.net,192.0.2.2 \
        --mx-host=example.com,other.example.net '--txt-record=example.com,v=spf1 mx -all'
    wait_for getent hosts mail.example.org
}

in_host() {
    podman exec --interactive $CONTAINER "$@"
}

use_mail() {
    MAIL_HOST=mail.example.org "${OUTSIDE[@]}" python3 "$HERE/host_mail.py" "$@"
}

# ---------------------------------------------------------------- the mail host

# expect_signed_mail direct|smarthost
expect_signed_mail() {
    wait_for sh -c "grep -q ^Hello /srv/page/$1.*"
    cat /srv/page/"$1".* | dkimverify
    rm /srv/page/"$1".*
}

# try_mail EARLIER_MESSAGES direct|smarthost
try_mail() {
    use_mail receive /srv "$1"
    use_mail expect $(($1 + 1))
    use_mail send
    expect_signed_mail "$2"
    use_mail relay
    # As through an engine's proxy: from the gateway's address, and from loopback.
    relay_from_gateway
    in_host python3 - relay < "$HERE/host_mail.py"
}

relay_from_gateway() {
    MAIL_HOST=$(in_host hostname --ip-address) python3 "$HERE/host_mail.py" relay
}

try_wrong_variables() {
    expect_failure 'SORA_DOMAIN=example.org' env SORA_HOSTNAME=mail.example.org docker-compose up
    COMPOSE_PROJECT_NAME=$PROJECT SORA_DOMAIN=example.org SORA_HOSTNAME=mail \
        expect_failure 'correct SORA_HOSTNAME' docker compose run --rm mail
}

# A reload checks the configuration with the server's variables, which no shell could read.
try_environment_file() {
    echo 'LENGTH=many $letters' | in_host tee /etc/sora/environment
    in_host sed -i 's/^password_min_length = 12/password_min_length = "env-or-default:LENGTH"/' /etc/sora.toml
    expect_failure auth.password_min_length in_host systemctl reload sora
    in_host sed -i 's/"env-or-default:LENGTH"/12/' /etc/sora.toml
}

try_crash_of_rspamd() {
    in_host supervisorctl signal KILL rspamd
    wait_for in_host sh -c 'pgrep --parent "$(supervisorctl pid rspamd)" --full "^rspamd: rspamd_proxy"'
}

# Redis hangs, and then Postfix lacks the room for a message.
try_half_dead_host() {
    wait_for in_host check-health
    in_host bash -c 'supervisorctl signal STOP redis-server; : < /dev/tcp/127.0.0.1/6379'
    expect_failure 'nothing answers' in_host check-health
    in_host supervisorctl signal CONT redis-server
    in_host sed -i 's/^message_size_limit = .*/&000000000/' /etc/postfix/main.cf
    expect_failure 'disk is full' in_host check-health
    in_host sed -i '/^message_size_limit/s/000000000$//' /etc/postfix/main.cf
}

# Unbound reaches no name server at first, as where port 53 is closed. The next start finds the imitated ones.
try_refusing_blocklists() {
    in_host sora-admin doctor 2>&1 | grep 'blocklists do not answer'
    (cd "$CHECKOUT" && "$PYTHON" -c 'from tests.support import blocklists; print(blocklists.make_unbound_settings("192.0.2.3"))') |
        in_host tee /etc/unbound/unbound.conf.d/imitation.conf
}

is_listed_client_noticed() {
    printf 'Subject: Offer\n\nHello\n' | in_host rspamc --ip 198.51.100.66 | grep RBL_SPAMHAUS_CSS
}

try_answering_blocklists() {
    wait_for is_listed_client_noticed
    if in_host sora-admin doctor 2>&1 | grep -i spamhaus; then return 1; fi
    in_host rm /etc/unbound/unbound.conf.d/imitation.conf
}

try_page_of_rspamd() {
    local password page=(curl --silent --show-error --fail "http://$(podman port $CONTAINER 11334/tcp)/stat")
    password=$(in_host sed -n 's/^password = "\(.*\)";/\1/p' /etc/rspamd/local.d/worker-controller.inc)
    "${page[@]}" --header "Password: $password"
    expect_failure 'error: 40' "${page[@]}" --header 'Password: q1'
    expect_failure 'error: 40' "${page[@]}" --header 'X-Forwarded-For: 127.0.0.1'
}

try_unmounted_backups() {
    podman logs $CONTAINER 2>&1 | grep 'SORA_BACKUPS has no backups'
    expect_failure 'mount its disk' in_host sora-admin backup
    test -z "$(find /srv/unmounted -type f)"
}

try_pull_service() {
    expect_failure sora-pull.service in_host systemctl enable --now sora-pull
    echo "$PASSWORD" | in_host sora-admin accounts create --email copy@example.org --password-stdin
    echo "$PASSWORD" | in_host tee '/etc/pull secret'
    in_host tee /etc/systemd/system/sora-pull.service <<'END'
[Service]
ExecStart=/usr/bin/sora-admin pull --email copy@example.org --host mail.example.org --user ann@example.org \
    --password-from "file:/etc/pull secret" --every 10m
END
    echo '127.0.0.1 mail.example.org' | in_host tee --append /etc/hosts
    in_host systemctl enable --now sora-pull
    wait_for fetch_page --user "copy@example.org:$PASSWORD" 'imaps://mail.example.org/INBOX;UID=1'
    in_host sh -c 'hosts=$(grep -v mail.example.org /etc/hosts); echo "$hosts" > /etc/hosts'
    in_host systemctl disable --now sora-pull
    in_host systemctl status
}

try_new_host() {
    local password
    password=$(in_host cat /etc/sora-host/first-password)
    podman logs $CONTAINER > /srv/first.log 2>&1
    if grep -F -e "$password" -e 'with the key' /srv/first.log; then return 1; fi
    publish_records < /srv/first.log
    wait_for "${OUTSIDE[@]}" curl --fail --cacert /srv/root.pem https://mail.example.org/
    "${OUTSIDE[@]}" curl --cacert /srv/root.pem --user "postmaster@example.org:$password" imaps://mail.example.org/
    echo "$PASSWORD" | in_host sora-admin accounts create --email ann@example.org --password-stdin
    try_mail 0 direct
    in_host journalctl --since -1h --grep postfix | grep status=sent
    wait_for in_host grep done /etc/sora-host/last-backup
    in_host systemctl reload postfix
    try_environment_file
    in_host sora-admin doctor > /srv/doctor.log || { cat /srv/doctor.log; return 1; }
    if grep 'seems to hide' /srv/doctor.log; then return 1; fi
    for _ in $(seq 8); do relay_from_gateway; done
    in_host sora-admin doctor ports | grep 'seems to hide'
    try_page_of_rspamd
    try_pull_service
    try_refusing_blocklists
    try_crash_of_rspamd
    try_half_dead_host
    for service in postsrsd postfix sora; do
        in_host systemctl disable --now $service
        expect_failure unhealthy podman healthcheck run $CONTAINER
        in_host systemctl enable --now $service
    done
    wait_for podman healthcheck run $CONTAINER
}

# No server starts there. The dry run leaves an empty database, but must end its PostgreSQL.
try_dry_run_in_empty_volume() {
    local run=(docker compose run --rm --volume /srv/empty:/var/lib/sora mail)
    expect_failure 'waits for a restore' "${run[@]}" systemctl start sora
    "${run[@]}" sh -c 'sora-admin restore --dry-run; ! grep -sx postgres /proc/*/comm | grep .'
    expect_failure 'restore has not finished' "${run[@]}"
}

# Kills the container while a message is in Postfix's queue, and replaces it.
try_changed_host() {
    in_host postconf -e defer_transports=smtp
    in_host systemctl reload postfix
    use_mail send
    in_host postconf -X defer_transports
    in_host sed -i '1i # changed' /etc/sora.toml
    expect_failure 'Another container' docker compose run --rm mail true
    podman rm --force --time 0 $CONTAINER
    mkdir /srv/empty
    expect_failure '`mail` is empty' docker compose run --rm --volume /srv/empty:/var/lib/sora mail
    try_dry_run_in_empty_volume
    docker compose up --wait
    in_host postqueue -f
    expect_signed_mail smarthost
    try_mail 1 smarthost
}

expect_changes() {
    in_host grep '^# changed' /etc/sora.toml
    in_host postconf virtual_mailbox_domains | grep 'example.org, example.net'
}

try_upgraded_host() {
    in_host grep '^# newer' /etc/rspamd/rspamd.conf
    expect_changes
    try_mail 2 smarthost
    in_host systemctl start sora-backup
}

lose_volumes() {
    docker compose down --volumes
    SORA_BACKUPS=/srv/sora-copy expect_failure '`backups` belongs to an existing host' docker compose run --rm mail
    docker compose down --volumes
}

try_restored_host() {
    expect_changes
    try_mail 3 smarthost
    in_host systemctl start sora-backup
}

run_upgrade_of_guide() {
    eval "$(sed -n '/^docker compose build --pull/,/^docker compose.* up --wait/p' "$CHECKOUT/docs/start/compose.md")"
}

start_previous_release() {
    docker compose down --volumes
    printf 'SORA_DOMAIN=example.org\nSORA_HOSTNAME=mail.example.org\nCOMPOSE_PROJECT_NAME=%s\n' "$PROJECT" > .env
    git checkout FORMER_COMMIT
    docker compose build
    docker compose up --wait
    in_host sora-admin dns example.org | publish_records
    echo "$PASSWORD" | in_host sora-admin accounts create --email ann@example.org --password-stdin
    try_mail 0 direct
    wait_for in_host grep done /etc/sora-host/last-backup
    in_host sora-admin backup | grep -oE '[0-9]{8}T[0-9]{6}Z' | head -n 1 > /srv/backup-name
}

upgrade_previous_release() {
    local former
    former=$(podman inspect --format '{{.Id}}' $CONTAINER)
    cp "$CHECKOUT/compose.yaml" .
    in_host sed -i '1i misspelt = 1' /etc/sora.toml
    expect_failure misspelt run_upgrade_of_guide
    podman exec "$former" sed -i 1d /etc/sora.toml
    podman exec "$former" check-health
    run_upgrade_of_guide
    in_host grep 'only the score' /etc/rspamd/local.d/force_actions.conf
    in_host sora-admin quickstart example.org --yes
    in_host systemctl status unbound
    try_page_of_rspamd
    try_mail 1 direct
}

# ---------------------------------------------------------------- the store alone

deliver_to_store() {
    python3 -c "
import smtplib
smtplib.LMTP('127.0.0.1', 24).sendmail('bob@example.com', 'ann@example.org', 'Subject: numbered 0\r\n\r\nHello\r\n')"
}

try_store() {
    wait_for podman exec sora sora-admin health
    echo "$PASSWORD" | podman exec --interactive sora sora-admin accounts update --email ann@example.org --password-stdin
    deliver_to_store
    use_mail expect 1
    curl --insecure 'https://mail.example.org/mail/config-v1.1.xml?emailaddress=ann@example.org' | grep '<port>993<'
    echo short | expect_failure 12 podman exec --interactive sora sora-admin accounts create --email bob@example.org --password-stdin
    # The operator's own relay has this name.
    podman exec sora getent hosts mail.example.org | grep 192.0.2.1
    mkdir /srv/of-root
    expect_failure chown docker run --rm --volume /srv/of-root:/var/lib/sora sora
}

# Follows the head of etc/compose.yaml, and leaves only its backups.
lose_store_of_compose() {
    local compose=(docker compose --file etc/compose.yaml)
    eval "$(sed -n '/accounts create/d; s/^#   //p' etc/compose.yaml)"
    echo "$PASSWORD" | podman exec --interactive sora-sora-1 sora-admin accounts create --email ann@example.org --password-stdin
    deliver_to_store
    podman exec sora-sora-1 sora-admin backup
    "${compose[@]}" down
    podman volume rm sora_state sora_database sora_sockets
}
