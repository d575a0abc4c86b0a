"""The metrics of a process: connections, commands, bodies, the object store, jobs and more.

Meters with fixed labels are constants beside their metric, because a lookup costs more than counting.
"""

from typing import Final

from sora.observe.meters import MetricRegistry

REGISTRY: Final = MetricRegistry()

_SECONDS: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)

ACCEPTED: Final = REGISTRY.add_counter(
    "sora_connections_accepted_total", "Counts the client connections that were accepted, by protocol.", ("protocol",)
)
CONNECTIONS_REFUSED: Final = REGISTRY.add_counter(
    "sora_connections_refused_total",
    "Counts the connections that were refused because of a limit or the client's address.",
    ("protocol",),
)
for _protocol in ("imap", "lmtp"):
    # Shown from the start, because Prometheus does not see an increase from nothing.
    ACCEPTED.labels(_protocol)
    CONNECTIONS_REFUSED.labels(_protocol)

BACKEND_FAILURES: Final = REGISTRY.add_counter(
    "sora_backend_failures_total",
    "Counts how often a proxy could not reach a backend, or got an invalid response from it.",
    ("protocol",),
)

LOGINS: Final = REGISTRY.add_counter(
    "sora_logins_total", "Counts sign-ins by their outcome: `ok`, `refused` or `throttled`.", ("outcome",)
)
LOGIN_OK: Final = LOGINS.labels("ok")
LOGIN_REFUSED: Final = LOGINS.labels("refused")
LOGIN_THROTTLED: Final = LOGINS.labels("throttled")

IMAP_COMMANDS: Final = REGISTRY.add_counter(
    "sora_imap_commands_total", "Counts the IMAP commands that clients have sent, by name.", ("command",)
)
POP3_COMMANDS: Final = REGISTRY.add_counter(
    "sora_pop3_commands_total", "Counts the POP3 commands that clients have sent, by name.", ("command",)
)

DELIVERIES: Final = REGISTRY.add_counter(
    "sora_deliveries_total", "Counts the LMTP replies to messages, one for each recipient, by outcome.", ("outcome",)
)
DELIVERY_STORED: Final = DELIVERIES.labels("stored")
DELIVERY_DUPLICATE: Final = DELIVERIES.labels("duplicate")
DELIVERY_REFUSED: Final = DELIVERIES.labels("refused")
DELIVERY_DEFERRED: Final = DELIVERIES.labels("deferred")
DELIVERY_TAKEN: Final = DELIVERIES.labels("taken")

QUOTA_WARNINGS: Final = REGISTRY.add_counter(
    "sora_quota_warnings_total", "Counts how often an account reached a warning threshold of its quota.", ("percent",)
)

S3_REQUESTS: Final = REGISTRY.add_counter(
    "sora_s3_requests_total",
    "Counts the attempts of S3 requests; each retry is another attempt.",
    ("operation", "outcome"),
)
S3_SECONDS: Final = REGISTRY.add_histogram(
    "sora_s3_seconds",
    "Measures how long S3 operations take, including their retries.",
    ("operation",),
    buckets=_SECONDS,
)
S3_BREAKER_OPEN: Final = REGISTRY.add_gauge(
    "sora_s3_breaker_open",
    "Is 1 while S3 requests are refused without an attempt, after repeated failures.",
    highest=True,
)

BODY_READS: Final = REGISTRY.add_counter(
    "sora_body_reads_total",
    "Counts the reads of message bodies, by where the body was found or why the read failed.",
    ("source",),
)
READ_MEMORY: Final = BODY_READS.labels("memory")
READ_DISK: Final = BODY_READS.labels("disk")
READ_STAGED: Final = BODY_READS.labels("staged")
READ_OBJECT: Final = BODY_READS.labels("object")
READ_RANGE: Final = BODY_READS.labels("range")
READ_FAILED: Final = BODY_READS.labels("failed")
READ_CORRUPT: Final = BODY_READS.labels("corrupt")

_TEXTS: Final = REGISTRY.add_counter(
    "sora_fetched_texts_total",
    "Counts the envelopes and other unchanging data that FETCH returned, by where they were found.",
    ("source",),
)
TEXTS_KEPT: Final = _TEXTS.labels("memory")
TEXTS_READ: Final = _TEXTS.labels("database")

CACHE_OCTETS: Final = REGISTRY.add_gauge(
    "sora_body_cache_octets", "Shows the total size of the bodies in the disk cache."
)
CACHE_BODIES: Final = REGISTRY.add_gauge("sora_body_cache_bodies", "Shows how many bodies the disk cache holds.")
CACHE_CORRUPT: Final = REGISTRY.add_counter(
    "sora_body_cache_corrupt_total", "Counts the cached bodies that were dropped because their hash was wrong."
)
CACHE_ERRORS: Final = REGISTRY.add_counter(
    "sora_body_cache_errors_total", "Counts the errors in reading or writing the disk cache."
)
CACHE_SKIPPED: Final = REGISTRY.add_counter(
    "sora_body_cache_skipped_total",
    "Counts the bodies that were not cached because too many were waiting to be written.",
)

UPLOADS: Final = REGISTRY.add_counter(
    "sora_uploads_total", "Counts the attempts to move a body from the database to the object store.", ("outcome",)
)
UPLOAD_DONE: Final = UPLOADS.labels("done")
UPLOAD_FAILED: Final = UPLOADS.labels("failed")
UPLOAD_SECONDS: Final = REGISTRY.add_histogram(
    "sora_upload_seconds",
    "Measures how long an upload to the object store takes, including its retries.",
    buckets=_SECONDS,
)
STAGED_BODIES: Final = REGISTRY.add_gauge(
    "sora_staged_bodies", "Shows how many bodies wait in the database for their upload to the object store."
)
STAGED_OCTETS: Final = REGISTRY.add_gauge(
    "sora_staged_octets", "Shows the total size of the bodies that wait for their upload."
)
STAGED_AGE: Final = REGISTRY.add_gauge(
    "sora_staged_oldest_seconds", "Shows how long the oldest body has been waiting for its upload.", highest=True
)

TEXTS_PACKED: Final = REGISTRY.add_counter(
    "sora_texts_packed_total", "Bodies whose header and search texts were written into a text pack."
)
TEXTS_WAITING: Final = REGISTRY.add_gauge(
    "sora_texts_waiting", "Bodies whose header and search texts wait for a text pack.", highest=True
)
ATTACHMENTS_READ: Final = REGISTRY.add_counter(
    "sora_attachments_read_total",
    "Attached files whose text was wanted for searches, by outcome: `extracted`, `cut`, `empty`, `unsupported`,"
    " `damaged`, `encrypted`, `too_large`, `too_slow` or `too_many`.",
    ("outcome",),
)
ATTACHMENTS_WAITING: Final = REGISTRY.add_gauge(
    "sora_attachments_waiting", "Bodies whose attachments wait to be read for searches.", highest=True
)
OBJECTS_DELETED: Final = REGISTRY.add_counter(
    "sora_objects_deleted_total", "Counts the unused objects that were deleted from the object store."
)
DESCRIPTIONS: Final = REGISTRY.add_counter(
    "sora_descriptions_total", "Counts the stored bodies that were parsed again after an upgrade.", ("outcome",)
)
DESCRIPTION_DONE: Final = DESCRIPTIONS.labels("done")
DESCRIPTION_FAILED: Final = DESCRIPTIONS.labels("failed")
PARSED_APART: Final = REGISTRY.add_counter(
    "sora_parsed_apart_total", "Counts the tasks for large messages that a parsing process completed."
)
PARSING_GIVEN_UP: Final = REGISTRY.add_counter(
    "sora_parsing_given_up_total",
    "Counts the parsing tasks that were aborted, by the exceeded limit (`time`, `memory`) or `crash`.",
    ("reason",),
)
JOB_FAILURES: Final = REGISTRY.add_counter(
    "sora_job_failures_total", "Counts the failed runs of each background job.", ("job",)
)
JOB_STUCK_ITEMS: Final = REGISTRY.add_gauge(
    "sora_job_stuck_items",
    "Shows the items at which a background job has failed, and which it tries again later.",
    ("job",),
    highest=True,
)

WEBHOOK_EVENTS: Final = REGISTRY.add_counter(
    "sora_webhook_events_total",
    "Counts the events of each webhook that were `sent`, have `failed` once more, or were `dropped` for their age.",
    ("webhook", "outcome"),
)
WEBHOOK_WAITING: Final = REGISTRY.add_gauge(
    "sora_webhook_waiting_events", "Shows the events that wait for each webhook.", ("webhook",), highest=True
)
WEBHOOK_OLDEST: Final = REGISTRY.add_gauge(
    "sora_webhook_oldest_event_seconds", "Shows the age of each webhook's oldest event.", ("webhook",), highest=True
)
WEBHOOK_FAILURES: Final = REGISTRY.add_gauge(
    "sora_webhook_consecutive_failures",
    "Shows the failed first attempts and probes of each webhook since its last successful request.",
    ("webhook",),
    highest=True,
)
WEBHOOK_GAUGES: Final = (WEBHOOK_WAITING, WEBHOOK_OLDEST, WEBHOOK_FAILURES)

LOG_DROPPED: Final = REGISTRY.add_counter(
    "sora_log_lines_dropped_total", "Counts the log lines that were dropped because the log was written too slowly."
)

UNRECORDED: Final = REGISTRY.add_counter(
    "sora_unrecorded_total",
    "Counts the records of the audit log and the delivery trace that could not be written.",
    ("what",),
)

REACTOR_BLOCKED: Final = REGISTRY.add_histogram(
    "sora_reactor_blocked_seconds",
    "Measures the times for which a process served no other client, if longer than 50 ms.",
    buckets=(0.1, 0.25, 0.5, 1.0, 2.5, 5.0),
)

RELAY_MESSAGES: Final = REGISTRY.add_counter(
    "sora_relay_messages_total",
    "Counts the attempts to send an outgoing message: `sent`, `refused` or `postponed`.",
    ("outcome",),
)
RELAY_SENT: Final = RELAY_MESSAGES.labels("sent")
RELAY_REFUSED: Final = RELAY_MESSAGES.labels("refused")
RELAY_POSTPONED: Final = RELAY_MESSAGES.labels("postponed")
RELAY_PAUSED: Final = REGISTRY.add_gauge(
    "sora_relay_paused", "Is 1 while outgoing mail waits because the relay cannot be reached."
)
RELAY_QUEUE: Final = REGISTRY.add_gauge(
    "sora_relay_queue", "Shows how many messages are in the outgoing queue, which all nodes share.", ("state",)
)
RELAY_OLDEST: Final = REGISTRY.add_gauge(
    "sora_relay_oldest_seconds", "Shows how long the oldest outgoing message has been waiting."
)

# ---------------------------------------------------------------- set by `app/monitoring/process_metrics` on request

CONNECTIONS: Final = REGISTRY.add_gauge(
    "sora_connections", "Shows how many client connections are open, by protocol.", ("protocol",)
)
IMAP_SESSIONS: Final = REGISTRY.add_gauge(
    "sora_imap_sessions", "Shows how many IMAP sessions are in each state.", ("state",)
)

DATABASE_CONNECTIONS: Final = REGISTRY.add_gauge(
    "sora_database_connections", "Shows how many connections to the database are open, in use or not.", ("pool",)
)
DATABASE_CONNECTIONS_MAX: Final = REGISTRY.add_gauge(
    "sora_database_connections_max", "Shows how many connections to the database may be open.", ("pool",)
)
DATABASE_IN_USE: Final = REGISTRY.add_gauge(
    "sora_database_connections_in_use", "Shows how many connections to the database are in use.", ("pool",)
)
DATABASE_WAITING: Final = REGISTRY.add_gauge(
    "sora_database_waiting", "Shows how many requests wait for a free connection to the database.", ("pool",)
)
DATABASE_COUNTED: Final = {
    field: REGISTRY.add_counter(f"sora_database_{field}_total", text, ("pool",))
    for field, text in (
        ("round_trips", "Counts the statements that were sent to the database."),
        ("waits", "Counts the requests that had to wait for a free connection to the database."),
        ("connected", "Counts the connections to the database that were opened."),
        ("lost", "Counts the connections to the database that were lost."),
        ("rolled_back", "Counts the connections that were returned to the pool with an open transaction."),
        ("cancelled", "Counts the statements that were cancelled while they ran."),
    )
}
"""By the names of the counters of a connection pool."""
FEED_CONNECTED: Final = REGISTRY.add_gauge(
    "sora_feed_connected", "Shows how many processes are connected to the change feed."
)

READY: Final = REGISTRY.add_gauge("sora_ready", "Is 1 while a worker is running and the database answers it.")
CHILDREN: Final = REGISTRY.add_gauge("sora_children", "Shows how many child processes are running or starting.")
CHILDREN_WANTED: Final = REGISTRY.add_gauge(
    "sora_children_wanted", "Shows how many child processes the configuration asks for."
)
CHILDREN_SILENT: Final = REGISTRY.add_gauge(
    "sora_children_silent", "Shows how many child processes did not report their metrics in time."
)
CHILD_STARTS: Final = REGISTRY.add_counter(
    "sora_child_starts_total",
    "Counts the child processes that were started in each slot, including replacements.",
    ("slot",),
)
DISK_OCTETS: Final = REGISTRY.add_gauge(
    "sora_disk_octets", "Shows the size of the file system that holds the `state` directory or the `cache`.", ("place",)
)
DISK_FREE: Final = REGISTRY.add_gauge(
    "sora_disk_free_octets",
    "Shows the free space of the file system that holds the `state` directory or the `cache`.",
    ("place",),
)

LAST_BACKUP: Final = REGISTRY.add_gauge(
    "sora_last_backup_seconds",
    "Shows the Unix time of the last complete `sora-admin backup`, or 0 if there is none.",
    highest=True,
)
BACKUP_LAG: Final = REGISTRY.add_gauge(
    "sora_backup_lag_seconds",
    "Shows how far `backup.place` is behind the server, or 0 if the server is not to copy there.",
    highest=True,
)

JOURNAL_LAG: Final = REGISTRY.add_gauge(
    "sora_journal_lag_seconds",
    "Shows the age of the oldest change that would be lost with the database, because the journal lacks it.",
    highest=True,
)
WAITING_FOR_OPERATOR: Final = REGISTRY.add_gauge(
    "sora_waiting_for_operator",
    "Shows 1 while the database waits for the operator after a restore or a fail-over, and takes no mail.",
    highest=True,
)

LAST_DIRECTORY_SYNC: Final = REGISTRY.add_gauge(
    "sora_user_directory_last_sync_seconds",
    "Shows the Unix time at which the last sync with the user directory ended, or 0 if there is none.",
    highest=True,
)
DIRECTORY_SYNC_PROBLEMS: Final = REGISTRY.add_gauge(
    "sora_user_directory_sync_problems",
    "Shows whether the last sync with the user directory `failed`, its `held` accounts, and its `conflicts`.",
    ("kind",),
    highest=True,
)

CERTIFICATE_START: Final = REGISTRY.add_gauge(
    "sora_certificate_start_seconds",
    "Shows the Unix time from which a host's certificate is valid.",
    ("host",),
)
CERTIFICATE_END: Final = REGISTRY.add_gauge(
    "sora_certificate_end_seconds",
    "Shows the Unix time at which a host's certificate expires.",
    ("host",),
)

PROCESS_SECONDS: Final = REGISTRY.add_counter(
    "sora_process_cpu_seconds_total", "Counts the CPU time of each process, user and system together.", ("slot",)
)
PROCESS_OCTETS: Final = REGISTRY.add_gauge(
    "sora_process_resident_octets",
    "Shows the resident memory of each process, including memory that processes share.",
    ("slot",),
)
PROCESS_DESCRIPTORS: Final = REGISTRY.add_gauge(
    "sora_process_descriptors", "Shows how many file descriptors each process has open.", ("slot",)
)
PROCESS_START: Final = REGISTRY.add_gauge(
    "sora_process_start_seconds", "Shows the Unix time at which each process started.", ("slot",)
)
BUILD_INFO: Final = REGISTRY.add_gauge(
    "sora_build_info", "Is 1 for each version of sora that runs in this server.", ("version",), highest=True
)

CLUSTER_NODES: Final = REGISTRY.add_gauge(
    "sora_cluster_nodes", "Shows how many nodes of the cluster this node sees in each state.", ("state",)
)
CLUSTER_LEADS: Final = REGISTRY.add_gauge("sora_cluster_leads", "Is 1 while this node is the leader of the cluster.")
CLUSTER_STRAIN: Final = REGISTRY.add_gauge(
    "sora_cluster_strain", "Shows how unreliable this node's view of the cluster seems, from 0 (reliable) to 7."
)
CLUSTER_FACTS: Final = REGISTRY.add_gauge(
    "sora_cluster_facts", "Shows how many facts that the nodes share are in force."
)
CLUSTER_SENT: Final = REGISTRY.add_counter(
    "sora_cluster_sent_total", "Counts the messages that this node sent to other nodes."
)
CLUSTER_RECEIVED: Final = REGISTRY.add_counter(
    "sora_cluster_received_total", "Counts the messages that this node received from other nodes."
)
CLUSTER_OCTETS_SENT: Final = REGISTRY.add_counter(
    "sora_cluster_sent_octets_total", "Counts the bytes that this node sent to other nodes."
)
CLUSTER_OCTETS_RECEIVED: Final = REGISTRY.add_counter(
    "sora_cluster_received_octets_total", "Counts the bytes that this node received from other nodes."
)
CLUSTER_DROPPED: Final = REGISTRY.add_counter(
    "sora_cluster_dropped_total",
    "Counts ignored messages of other nodes, and connections without the cluster's key (`stranger`).",
    ("reason",),
)
