# Stands in for the official image in etc/compose.yaml, with Debian's PostgreSQL and the same variables.
FROM docker.io/library/sora
USER root
ENV PATH=/usr/lib/postgresql/17/bin:$PATH PGDATA=/var/lib/postgresql/data
WORKDIR /
STOPSIGNAL SIGINT
ENTRYPOINT install -d -o postgres -m 3777 /run/postgresql && install -o postgres "$POSTGRES_PASSWORD_FILE" /tmp/password \
    && exec setpriv --reuid=postgres --regid=postgres --init-groups sh -ec ' \
        if [ ! -d $PGDATA ]; then \
            initdb --username=$POSTGRES_USER --pwfile=/tmp/password $POSTGRES_INITDB_ARGS; \
            echo "CREATE DATABASE $POSTGRES_USER" | postgres --single postgres; \
        fi; \
        exec postgres'
