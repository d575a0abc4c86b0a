# A whole mail host: sora, PostgreSQL, Postfix and Rspamd. docs/start/compose.md is its guide.
# The variables come from the file .env beside this one.
# Clones with the same name share their volumes, so the guide replaces this one by COMPOSE_PROJECT_NAME in .env.
name: sora-host

services:
  mail:
    extends:
      file: etc/host/web-server.yaml
      service: web-server-${SORA_WEB_SERVER:-none}
    build:
      context: .
      target: host
    # Not SORA_HOSTNAME, which the engine's name server would then resolve to the container's private address.
    hostname: sora-host
    environment:
      SORA_DOMAIN: ${SORA_DOMAIN:?write your mail domain into the file .env, as in SORA_DOMAIN=example.org}
      SORA_HOSTNAME: ${SORA_HOSTNAME:?write the name of this host into the file .env, as in SORA_HOSTNAME=mail.example.org}
      SORA_EMAIL: ${SORA_EMAIL:-postmaster}
      SORA_QUICKSTART_OPTIONS: ${SORA_QUICKSTART_OPTIONS:-}
      SORA_WEB_SERVER: ${SORA_WEB_SERVER:-}
      SORA_PROJECT: ${COMPOSE_PROJECT_NAME:-}
      # For logs, Sieve scripts and the hour of the backup, as in TZ=Europe/Paris. The default is UTC.
      TZ:
    restart: unless-stopped
    init: true
    stop_grace_period: 2m
    # The default is 64 MB, too little for large queries.
    shm_size: 256mb
    # Give the host no AAAA record: Docker passes IPv6 on through a proxy, which hides the addresses of clients.
    # "0.0.0.0:25:25" would prevent that, but Podman 4.3 then passes on no connection at all.
    ports:
      - "25:25"
      - "465:465"
      - "587:587"
      - "993:993"
      - "4190:4190"
      - "${SORA_ADMIN_ADDRESS:-8443}:8443"
      # Rspamd's page gets any free port, because the machine may have an Rspamd of its own.
      - "127.0.0.1::11334"
    logging:
      driver: json-file
      options: {max-size: 100m}
    volumes:
      - settings:/etc
      - mail:/var/lib/sora
      - rspamd:/var/lib/rspamd
      - queue:/var/spool/postfix
      - ${SORA_BACKUPS:-backups}:/var/backups/sora

volumes:
  settings:
  mail:
  rspamd:
  queue:
  backups:
