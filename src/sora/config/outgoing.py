"""The sections about mail that leaves the house: where it is handed to, and how often that is tried."""

# ruff: noqa: RUF009  the calls declare attrs fields

from pathlib import Path

import attrs

from sora.config.kinds import BOOLEAN, DURATION, HOSTPORT, PATH, SECRET, TEXT, choice, in_range, integer, list_of
from sora.config.secret import Secret
from sora.config.setting import setting
from sora.core import limits

DAY = 86_400.0


@attrs.frozen(kw_only=True)
class RelaySection:
    """The relay for outgoing mail: redirects, automatic replies and notifications."""

    type: str = setting(
        choice("", "smtp", "http"),
        "",
        "Protocol of the relay. If empty, nothing is sent, and messages that would be redirected are kept.",
        shared=True,
    )
    smtp_host: str | None = setting(
        HOSTPORT, None, "The SMTP server that takes outgoing mail.", example="smtp.example.org:587"
    )
    smtp_hosts: tuple[str, ...] = setting(
        list_of(HOSTPORT),
        (),
        "Further SMTP servers, tried in this order if one does not answer.",
        example=["smtp2.example.org:587"],
    )
    smtp_tls: bool = setting(BOOLEAN, True, "Use TLS to the SMTP server.")
    smtp_tls_verify: bool = setting(BOOLEAN, True, "Check the SMTP server's certificate and name.")
    smtp_tls_ca_file: Path | None = setting(
        PATH,
        None,
        "PEM certificates to trust for the SMTP server. Default: the system's.",
        example="/etc/ssl/relay-ca.pem",
    )
    smtp_use_starttls: bool = setting(
        BOOLEAN, True, "Start TLS with STARTTLS. With false, TLS begins with the connection."
    )
    smtp_username: str | None = setting(
        TEXT, None, "Name to sign in with at the SMTP server. Default: no sign-in.", example="sora"
    )
    smtp_password: Secret | None = setting(
        SECRET, None, "Password for smtp_username.", example="env:SORA_RELAY_PASSWORD"
    )
    http_url: str | None = setting(
        TEXT, None, "URL that messages are posted to.", example="https://relay.example.org/send"
    )
    auth_token: Secret | None = setting(SECRET, None, "Bearer token for http_url.", example="env:SORA_RELAY_TOKEN")
    own_senders_only: bool = setting(
        BOOLEAN,
        False,
        "The relay or its smarthost takes only senders of your domains, as Amazon SES does. Forwards then leave in the "
        "name of their account, and automatic mail gets an envelope sender.",
        shared=True,
    )
    signing_tickets: bool | None = setting(
        BOOLEAN,
        None,
        "Mark accounts' own mail, so that sora's milter has it signed. Default: true if a server of type milter is "
        "configured.",
        example=True,
    )

    @property
    def servers(self) -> tuple[str, ...]:
        """All SMTP servers, in the order in which they are asked."""
        return tuple(dict.fromkeys((*((self.smtp_host,) if self.smtp_host else ()), *self.smtp_hosts)))

    @property
    def used_ca_file(self) -> Path | None:
        """`smtp_tls_ca_file`, if a certificate is checked with it."""
        return self.smtp_tls_ca_file if self.type == "smtp" and self.smtp_tls and self.smtp_tls_verify else None


@attrs.frozen(kw_only=True)
class RelayQueueSection:
    """The queue of outgoing mail. It is in the database, and every node sends from it."""

    enabled: bool = setting(BOOLEAN, False, "Also send the messages that an earlier version has left in a directory.")
    path: Path = setting(PATH, Path("/var/spool/sora/relay"), "That directory.")
    worker_interval: float = setting(
        in_range(DURATION, 0.1), 60.0, "How often to look for messages that are due. New messages are sent at once."
    )
    batch_size: int = setting(integer(1, 100_000), 100, "Messages taken from the queue at once.")
    concurrency: int = setting(integer(1, 1_000), 20, "Maximum number of messages sent at the same time.")
    destination_concurrency: int = setting(
        integer(1, 1_000), 5, "The same for one domain, so that a slow domain does not block others."
    )
    lease: float = setting(
        in_range(DURATION, 1.0), 60.0, "If a node dies while sending, another node sends its messages after this time."
    )
    max_attempts: int = setting(integer(1, 1_000), 10, "A message is given up after this many attempts.", shared=True)
    retry_backoff: tuple[float, ...] = setting(
        list_of(in_range(DURATION, 0.1)),
        (60.0, 300.0, 900.0, 3_600.0, 21_600.0, DAY),
        "Pauses between attempts, with some random variation. The last one repeats.",
    )
    max_age: float = setting(
        in_range(DURATION, 60.0),
        5 * DAY,
        "A message is given up this long after its first attempt, even if attempts are left.",
        shared=True,
    )
    failed_retention: float = setting(
        DURATION, 7 * DAY, "How long messages that were given up are kept for a manual retry.", shared=True
    )
    submission_retention: float = setting(
        DURATION, 30 * DAY, "How long JMAP clients can see what became of a message that a user sent.", shared=True
    )


@attrs.frozen(kw_only=True)
class SubmissionSection:
    """Limits for the mail that accounts send: over JMAP, by filters, and through the milter."""

    max_recipients: int = setting(integer(1, 100_000), 1_000, "Maximum number of recipients of one message.")
    rate_limit: int = setting(
        integer(1, 1_000_000),
        2_000,
        "Recipients to whom an account may send mail within an hour, in all ways together.",
    )
    user_forwards: str = setting(
        choice("anywhere", "domain", "never"),
        "anywhere",
        "Where users may forward their own mail: anywhere, within their domain, or never. For filter scripts, see "
        "sieve.max_redirects.",
    )
    max_forward_targets: int = setting(
        integer(1, limits.FORWARD_TARGETS_CEILING),
        limits.FORWARD_TARGETS_MAX,
        "Addresses and groups of one forward or list. A group counts as one.",
    )
    max_forward_depth: int = setting(
        integer(1, 30), limits.FORWARD_DEPTH_MAX, "How many forwards and lists may lead to each other in a row."
    )
    max_delay: float = setting(
        DURATION, 366 * DAY, "How far ahead users can choose when a message is sent. 0: all are sent at once."
    )
    undo_delay: float = setting(
        DURATION, 10.0, "How long a message waits so that it can be undone, unless the client says how long."
    )


@attrs.frozen(kw_only=True)
class WebPushSection:
    """Web Push, which tells JMAP clients of new mail while they are not connected."""

    enabled: bool = setting(BOOLEAN, True, "Let clients subscribe, and send to their push services.")
    allowed_hosts: tuple[str, ...] = setting(
        list_of(HOSTPORT),
        (),
        "Push services that may be used; these may have private addresses and other ports. Default: all hosts with"
        " public addresses, on port 443.",
        example=["fcm.googleapis.com", "updates.push.services.mozilla.com", "ntfy.internal:8443"],
    )
    new_subscriptions_per_hour: int = setting(
        integer(1, 100_000), 100, "Subscriptions that an account may create. Each sends a request to its push service."
    )
    contact: str | None = setting(
        TEXT,
        None,
        "URL by which push services can reach you. Default: `mailto:postmaster@` and the host name.",
        example="mailto:admin@example.org",
    )


@attrs.frozen(kw_only=True)
class WebhooksSection:
    """Webhooks, which tell programs of deliveries and changed accounts. `sora-admin webhooks` sets the receivers."""

    max_age: float = setting(
        in_range(DURATION, 1), 7 * DAY, "An event that its receiver has not accepted within this time is dropped."
    )
