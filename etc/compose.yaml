# sora and its PostgreSQL, for your own mail server; ../compose.yaml is a whole mail host. In a checkout, as root:
#
#   make image
#   openssl rand -hex 24 > etc/database-password && chown 990 etc/database-password && chmod 400 etc/database-password
#   docker compose --file etc/compose.yaml up --wait
#   docker compose --file etc/compose.yaml exec sora sora-admin accounts create --email you@example.org
#
# Mail clients connect to ports 993 and 4190, and browsers to 443. The admin page is at
# https://127.0.0.1:9443/dashboard. A mail server on this host delivers by LMTP to 127.0.0.1:24; docs/operate/containers.md
# says what else a mail host needs. Neither git nor the build of the image sees the password.
name: sora

services:
  sora:
    build: ..
    image: sora
    # Relays demand a full name, and a replaced container must keep it. compose.toml says why it is not SORA_HOSTNAME.
    hostname: sora.localdomain
    depends_on:
      database:
        condition: service_healthy
    restart: unless-stopped
    # Reaps what its children leave behind.
    init: true
    # Clients are told, and what is under way ends, before the rest is stopped.
    stop_grace_period: 60s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    environment:
      SORA_CONFIG: /etc/sora/sora.toml
      # These come from the shell, or from the file etc/.env.
      SORA_HOSTNAME:
      SORA_BACKUP_PLACE:
      SORA_BACKUP_KEY:
      SORA_PASSWORD_MIN_LENGTH:
      SORA_IMAP_URL:
      SORA_SUBMISSION_URL:
      SORA_JMAP_URL:
      SORA_RELAY_TYPE:
      SORA_RELAY_SMTP_HOST:
      SORA_RELAY_SMTP_TLS:
      SORA_RELAY_SMTP_USE_STARTTLS:
      SORA_RELAY_SMTP_USERNAME:
      SORA_RELAY_SMTP_PASSWORD:
    ports:
      - "993:1993"
      - "443:8443"
      - "4190:4190"
      - "127.0.0.1:9443:9443"
      - "127.0.0.1:24:2003"
    configs:
      - source: sora
        target: /etc/sora/sora.toml
    secrets: [database-password]
    tmpfs: [/tmp]
    volumes:
      - state:/var/lib/sora
      - backups:/var/backups/sora
      - sockets:/run/postgresql

  database:
    image: postgres:18
    restart: unless-stopped
    stop_grace_period: 60s
    # The default is 64 MB, too little for large queries.
    shm_size: 256mb
    environment:
      POSTGRES_USER: sora
      POSTGRES_PASSWORD_FILE: /run/secrets/database-password
      POSTGRES_INITDB_ARGS: --encoding=UTF8 --locale=C.UTF-8 --data-checksums --auth-local=scram-sha-256
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, sora]
      interval: 5s
      retries: 60
    secrets: [database-password]
    volumes:
      - database:/var/lib/postgresql
      - sockets:/run/postgresql

configs:
  sora:
    # Compose cannot put an inline text into a read-only container.
    file: ./compose.toml

secrets:
  database-password:
    file: ./database-password

volumes:
  state:
  backups:
  database:
  # Only the two of them speak to each other here, so that nothing has to be encrypted.
  sockets:
