# The mail host behind nginx and Caddy. container_scenes.sh reads this file.

SHARED_CERTIFICATES=/var/lib/sora-host/tls
SITE=https://mail.example.org

# Hides this machine's own sites and jobs.
set_up_web_servers() {
    local folder
    for folder in /etc/{nginx,caddy,cron.d} /var/lib/{nginx,sora-host} /var/log/nginx; do
        mount --mkdir -t tmpfs -o mode=755 tmpfs $folder
    done
    mkdir /etc/nginx/conf.d
    echo 'events {} http { include conf.d/*.conf; server { listen 80 default_server; } }' > /etc/nginx/nginx.conf
    printf '{\nacme_ca https://acme.example.net/dir\nacme_ca_root /srv/others.pem\nstorage file_system /srv/caddy\n}\n' \
        > /etc/caddy/Caddyfile
}

systemctl() {
    case "$*" in
        'reload nginx') nginx -s reload ;;
        'reload caddy') caddy reload --config /etc/caddy/Caddyfile ;;
        *) return 1 ;;
    esac
}

run_cron_job() {
    [ ! -e /etc/cron.d/sora-host ] || eval "$(cut -d ' ' -f 7- /etc/cron.d/sora-host)" || true
}

# Runs the commands at the head of the printed settings.
install_web_settings() {
    eval "$(in_host sora-admin web-server "$1" < /dev/null | sed -n 's/^#   //p')" < /dev/null
}

fetch_page() {
    "${OUTSIDE[@]}" curl --silent --show-error --max-time 60 --cacert /srv/root.pem "$@"
}

# Prints the serial number of a port's certificate, which must be the authority's.
print_serial() {
    "${OUTSIDE[@]}" openssl s_client -connect "mail.example.org:$1" -CAfile /srv/root.pem -verify_return_error \
        < /dev/null 2> /dev/null | openssl x509 -noout -serial
}

# has_new_certificate PORT FORMER_SERIAL
has_new_certificate() {
    run_cron_job
    print_serial "$1" | grep -vxF "$2"
}

# try_web_server ADDRESS:PASSWORD
try_web_server() {
    local port former
    for port in 993 443; do wait_for has_new_certificate $port none; done
    wait_for fetch_page --fail $SITE/
    fetch_page --location http://mail.example.org/ | grep -i '<html'
    fetch_page --location --user "$1" $SITE/.well-known/jmap | grep -o "$SITE/"
    fetch_page --location http://autoconfig.example.org/ | grep "href=\"$SITE/\""
    expect_failure 'connect' fetch_page http://mail.example.org:8444/
    # Another worker may need some seconds more to notice the certificate.
    for _ in $(seq 60); do former=$(print_serial 993) && break; sleep 0.5; done
    test -n "$former"
    in_host sora-admin tls renew mail.example.org
    for port in 993 443; do wait_for has_new_certificate $port "$former"; done
    in_host sora-admin doctor ports > /srv/doctor.log || { cat /srv/doctor.log; return 1; }
    relay_from_gateway
}

# The web server names this client by the gateway's address, whatever the client claims. So the delays grow.
try_guessing_from_gateway() {
    local number gateway
    gateway=$(podman inspect --format '{{range .NetworkSettings.Networks}}{{.Gateway}}{{end}}' $CONTAINER)
    for number in $(seq 6); do
        curl --silent --insecure --max-time 120 --resolve "mail.example.org:443:$gateway" --write-out '%{http_code} %{time_total}\n' \
            --header "X-Forwarded-For: 198.51.100.$number" --output /dev/null \
            --data "{\"email\": \"guessed@example.org\", \"password\": \"wrong $number\"}" $SITE/user/v1/auth/login
    done | tee /dev/stderr | awk 'END { exit !($1 == 401 && $2 >= 4) }'
}

try_new_host_behind_caddy() {
    start_daemon caddy caddy run --config /etc/caddy/Caddyfile
    printf 'SORA_DOMAIN=example.org\nSORA_HOSTNAME=mail.example.org\nSORA_WEB_SERVER=machine\n' > .env
    echo "COMPOSE_PROJECT_NAME=$PROJECT" >> .env
    docker compose up --wait
    install_web_settings caddy
    wait_for in_host sora-admin tls renew mail.example.org
    try_web_server "postmaster@example.org:$(in_host cat /etc/sora-host/first-password)"
    caddy stop
    docker compose down --volumes
    rm .env
}

try_nginx_on_machine() {
    expect_failure 'no web server answers' in_host sora-admin doctor ports
    start_daemon nginx nginx -g 'daemon off;'
    wait_for test -s /run/nginx.pid
    install_web_settings nginx
    try_web_server "ann@example.org:$PASSWORD"
    try_guessing_from_gateway
    nginx -s stop
    rm /etc/nginx/conf.d/sora.conf
}

# The mail host's image has the libraries that this machine's nginx needs.
try_nginx_in_container() {
    sed -i 's/=machine/=container/' .env
    # This start also serves try_unmounted_backups.
    SORA_BACKUPS=/srv/unmounted docker compose up --wait
    docker run --detach --name web --network "${PROJECT}_default" --publish 80:80 --publish 443:443 --no-healthcheck \
        --volume /usr/sbin/nginx:/usr/sbin/nginx:ro --volume /etc/nginx:/etc/nginx:ro --tmpfs /var/lib/nginx --tmpfs /var/log/nginx \
        --volume $SHARED_CERTIFICATES:$SHARED_CERTIFICATES:ro --entrypoint nginx sora-host -g 'daemon off;'
    NAME=web FOLDER=/etc/nginx/conf.d install_web_settings nginx
    try_web_server "ann@example.org:$PASSWORD"
    podman rm --force web
}

remove_web_server() {
    sed -i /SORA_WEB_SERVER/d .env
    docker compose up --wait
    fetch_page --fail --output /dev/null $SITE/
}
