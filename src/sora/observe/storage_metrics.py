"""Metrics of storage, queues and health, whose names are released and must not change.

Many of them repeat a metric of `metrics` under another name, with the buckets and labels that belong to that name.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from sora.observe import metrics
from sora.observe.metrics import REGISTRY

_PART: Final = REGISTRY.add_chapter(
    "Storage, queues and health",
    "Some repeat metrics above, under a second name that stays valid too. `untyped` values can fall, although their "
    "names end like a counter's. `sora_auth_rate_limiter_…` always has the protocol `all`: servers share failures.",
)
QUERIES: Final = _PART.add_counter(
    "sora_db_queries_total",
    "Counts the statements that the database answered, with `success` or `failure`.",
    ("operation", "status", "role"),
)
QUERY_SECONDS: Final = _PART.add_histogram(
    "sora_db_query_duration_seconds",
    "Measures how long the database took to answer a statement.",
    ("operation", "role"),
    buckets=(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 30, 60),
)
POOL_CONNECTIONS: Final = _PART.add_gauge(
    "sora_db_pool_total_conns", "Shows how many connections to the database are open, in use or not.", ("role",)
)
POOL_IDLE: Final = _PART.add_gauge(
    "sora_db_pool_idle_conns", "Shows how many connections to the database are open and unused.", ("role",)
)
POOL_IN_USE: Final = _PART.add_gauge(
    "sora_db_pool_in_use_conns", "Shows how many connections to the database are in use.", ("role",)
)
POOL_EXHAUSTED: Final = _PART.add_counter(
    "sora_db_pool_exhaustion_total",
    "Counts the requests that had to wait for a free connection to the database.",
    ("role",),
)
TRANSACTIONS: Final = _PART.add_counter(
    "sora_db_transactions_total",
    "Counts database transactions by how they ended. A single statement counts as one.",
    ("status",),
)
TRANSACTION_SECONDS: Final = _PART.add_histogram(
    "sora_db_transaction_duration_seconds",
    "Measures how long transactions with several statements take.",
    buckets=(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 30, 60),
)
_LOCK: Final = ("protocol", "lock_type")
INBOX_LOCK_SECONDS: Final = _PART.add_histogram(
    "sora_mailbox_lock_duration_seconds",
    "Measures how long a POP3 session took to lock its INBOX, or (`refused`) to learn that another session has it.",
    (*_LOCK, "result"),
    buckets=(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5),
)
_LOCK_TIMEOUTS: Final = _PART.add_counter(
    "sora_mailbox_lock_timeouts_total",
    "Counts the changes that were aborted because the mailbox was locked for too long. The protocol is always `all`.",
    _LOCK,
)
MAILBOX_BUSY: Final = _LOCK_TIMEOUTS.labels("all", "write")
TEXTS_CUT: Final = _PART.add_counter(
    "sora_large_body_storage_skipped_total",
    "Counts the messages with more text than is stored for searches. Searches read the rest from the body.",
)
ACCOUNTS: Final = _PART.add_gauge(
    "sora_accounts_total", "Shows the database's estimate of the number of accounts.", highest=True
)
MAILBOXES: Final = _PART.add_gauge(
    "sora_mailboxes_total", "Shows the database's estimate of the number of mailboxes.", highest=True
)

S3_OPERATIONS: Final = _PART.add_counter(
    "sora_s3_operations_total",
    "Counts the attempts of S3 requests, with `success` or `failure`.",
    ("operation", "status"),
)
S3_OPERATION_SECONDS: Final = _PART.add_histogram(
    "sora_s3_operation_duration_seconds",
    "Measures how long S3 operations take, including their retries.",
    ("operation",),
    buckets=(0.01, 0.05, 0.1, 0.5, 1, 2, 5, 10),
)
STORAGE_ERRORS: Final = _PART.add_counter(
    "sora_storage_errors_total", "Counts the failed attempts of S3 requests, by cause.", ("operation", "error_type")
)
_UPLOAD_ATTEMPTS: Final = _PART.add_counter(
    "sora_s3_upload_attempts_total",
    "Counts the attempts to move a body from the database to the object store.",
    ("result",),
)
_UPLOAD_JOBS: Final = _PART.add_counter(
    "sora_upload_worker_jobs_total",
    "Counts the attempts to move a body from the database to the object store.",
    ("result",),
)
for _uploads in (_UPLOAD_ATTEMPTS, _UPLOAD_JOBS):
    REGISTRY.show_sum(_uploads.labels("success"), of=[metrics.UPLOAD_DONE])
    REGISTRY.show_sum(_uploads.labels("failure"), of=[metrics.UPLOAD_FAILED])
UPLOAD_JOB_SECONDS: Final = _PART.add_histogram(
    "sora_upload_worker_duration_seconds",
    "Measures how long an upload to the object store takes, including its retries.",
    buckets=(0.1, 0.5, 1, 2, 5, 10, 30),
)

_CACHE: Final = _PART.add_counter(
    "sora_cache_operations_total",
    "Counts the reads of bodies that were a `hit` or a `miss` in the caches, or an `error`.",
    ("operation", "result"),
)
REGISTRY.show_sum(_CACHE.labels("get", "hit"), of=[metrics.READ_MEMORY, metrics.READ_DISK])
REGISTRY.show_sum(_CACHE.labels("get", "miss"), of=[metrics.READ_STAGED, metrics.READ_OBJECT])
REGISTRY.show_sum(_CACHE.labels("get", "error"), of=[metrics.READ_FAILED, metrics.READ_CORRUPT])
_CACHE_SIZE: Final = _PART.add_gauge("sora_cache_size_bytes", "Shows the total size of the bodies in the disk cache.")
REGISTRY.show_sum(_CACHE_SIZE, of=[metrics.CACHE_OCTETS])
_CACHE_OBJECTS: Final = _PART.add_gauge("sora_cache_objects_total", "Shows how many bodies the disk cache holds.")
REGISTRY.show_sum(_CACHE_OBJECTS, of=[metrics.CACHE_BODIES])

_DEPTH: Final = _PART.add_gauge(
    "sora_queue_depth",
    "Shows how many bodies wait for their upload, and how many messages for the relay.",
    ("queue_type",),
)
_LAG: Final = _PART.add_gauge(
    "sora_queue_processing_lag_seconds",
    "Shows how long the oldest item of each queue has been waiting.",
    ("queue_type",),
    highest=True,
)
for _queue in ("s3_upload", "s3_upload_pending"):
    REGISTRY.show_sum(_DEPTH.labels(_queue), of=[metrics.STAGED_BODIES])
REGISTRY.show_sum(
    _DEPTH.labels("relay"), of=[metrics.RELAY_QUEUE.labels("pending"), metrics.RELAY_QUEUE.labels("processing")]
)
REGISTRY.show_sum(_LAG.labels("s3_upload"), of=[metrics.STAGED_AGE])
REGISTRY.show_sum(_LAG.labels("relay"), of=[metrics.RELAY_OLDEST])

_RELAY_DEPTH: Final = _PART.add_gauge(
    "sora_relay_queue_depth", "Shows how many messages are in the outgoing queue, which all nodes share.", ("state",)
)
for _state in ("pending", "processing", "failed"):
    REGISTRY.show_sum(_RELAY_DEPTH.labels(_state), of=[metrics.RELAY_QUEUE.labels(_state)])
RELAY_DELIVERIES: Final = _PART.add_counter(
    "sora_relay_delivery_total",
    "Counts the attempts to send an outgoing message, by the kind of message.",
    ("type", "result"),
)
RELAY_SECONDS: Final = _PART.add_histogram(
    "sora_relay_delivery_duration_seconds",
    "Measures how long an attempt to send an outgoing message takes.",
    ("type", "result"),
    buckets=(0.1, 0.5, 1, 2, 5, 10, 30),
)
RELAY_AGE: Final = _PART.add_histogram(
    "sora_relay_queue_age_seconds",
    "Measures how long outgoing messages had waited when they were sent.",
    ("type",),
    buckets=(1, 10, 60, 300, 1_800, 3_600, 14_400, 86_400),
)
RELAY_OPERATIONS: Final = _PART.add_counter(
    "sora_relay_queue_operations_total",
    "Counts the operations on the outgoing queue, with `success` or `error`.",
    ("operation", "result"),
)
RELAY_OPERATION_SECONDS: Final = _PART.add_histogram(
    "sora_relay_queue_operation_duration_seconds",
    "Measures how long operations on the outgoing queue take.",
    ("operation",),
    buckets=(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5),
)


@contextmanager
def queue_operation(name: str) -> Iterator[None]:
    """Count an operation on the outgoing queue, with its result and duration."""
    began, result = time.monotonic(), "error"
    try:
        yield
        result = "success"
    finally:
        RELAY_OPERATIONS.labels(name, result).inc()
        RELAY_OPERATION_SECONDS.labels(name).observe(time.monotonic() - began)


_SENT_ON: Final = _PART.add_counter(
    "sora_lmtp_external_relay_total",
    "Counts the attempts to send an outgoing message, with `success` or `failure`.",
    ("result",),
)
REGISTRY.show_sum(_SENT_ON.labels("success"), of=[metrics.RELAY_SENT])
REGISTRY.show_sum(_SENT_ON.labels("failure"), of=[metrics.RELAY_REFUSED, metrics.RELAY_POSTPONED])

_SIGN_IN_CACHE: Final = _PART.add_counter(
    "sora_auth_cache_operations_total",
    "Counts the sign-ins that were a `hit` or a `miss` in the cache of verified passwords.",
    ("result",),
)
SIGN_IN_CACHE_HITS: Final = _SIGN_IN_CACHE.labels("hit")
SIGN_IN_CACHE_MISSES: Final = _SIGN_IN_CACHE.labels("miss")
SIGN_IN_CACHE_ENTRIES: Final = _PART.add_gauge(
    "sora_auth_cache_entries_total", "Shows how many verified sign-ins are cached.", highest=True
)

LOOKUP_CACHE_HITS: Final = _PART.add_counter(
    "sora_lookup_cache_hits_total", "Counts the remote lookups that were answered from the cache."
)
LOOKUP_CACHE_MISSES: Final = _PART.add_counter(
    "sora_lookup_cache_misses_total", "Counts the remote lookups whose answer was not in the cache."
)
LOOKUPS_JOINED: Final = _PART.add_counter(
    "sora_lookup_cache_shared_fetches_total",
    "Counts the remote lookups that waited for the answer to an identical one.",
)
LOOKUP_CACHE_ENTRIES: Final = _PART.add_gauge(
    "sora_lookup_cache_entries_total", "Shows for how many users the backend is cached."
)
_PART.add_gauge(
    "sora_lookup_cache_hit_rate", "Shows the percentage of remote lookups that were answered from the cache."
)
REGISTRY.show_percentage(
    "sora_lookup_cache_hit_rate", of="sora_lookup_cache_hits_total", others="sora_lookup_cache_misses_total"
)

_DELAYED: Final = ("protocol",)
DELAYS: Final = _PART.add_gauge(
    "sora_auth_delay_queue_depth", "Shows how many sign-ins are being delayed because of earlier failures.", _DELAYED
)
DELAYS_REFUSED: Final = _PART.add_counter(
    "sora_auth_delay_rejections_total",
    "Counts the sign-ins that were refused without a check because too many were delayed.",
    _DELAYED,
)
DELAYS_COMPLETED: Final = _PART.add_counter(
    "sora_auth_delay_completed_total", "Counts the sign-ins that were checked after their delay.", _DELAYED
)
DELAYS_CANCELLED: Final = _PART.add_counter(
    "sora_auth_delay_cancelled_total", "Counts the sign-ins whose client left during the delay.", _DELAYED
)
_LIMITER: Final = ("protocol", "server_name", "hostname")
THROTTLED: Final = {
    what: _PART.add_gauge(f"sora_auth_rate_limiter_{what}", text, _LIMITER, highest=True)
    for what, text in (
        ("ip_username_entries", "Shows how many pairs of name and network have remembered failures."),
        ("ip_entries", "Shows how many networks have remembered failures."),
        ("username_entries", "Shows how many names have remembered failures."),
        ("blocked_ips", "Shows how many networks are blocked, except for names that lately signed in from there."),
    )
}
"""By the kind of entry. All workers have the same entries, so a sum would have no meaning."""

HEALTH: Final = _PART.add_gauge(
    "sora_component_health_status",
    "Shows the state of a component: 3 healthy, 2 degraded, 1 unhealthy, 0 not reached.",
    ("component", "hostname"),
    highest=True,
)
HEALTH_CHECKS: Final = _PART.add_counter(
    "sora_component_health_checks_total",
    "Counts the health checks of each component, by the state that they found.",
    ("component", "hostname", "status"),
)
HEALTH_SECONDS: Final = _PART.add_histogram(
    "sora_component_health_check_duration_seconds",
    "Measures how long the health check of a component takes.",
    ("component", "hostname"),
    buckets=(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5),
)

_CELLS: Final = REGISTRY.add_chapter("Cells", "Only nodes with `[cells]` set these.")
MOVES: Final = _CELLS.add_gauge(
    "sora_moves",
    "Shows how many moves between cells have not ended: `running`, or `hanging` if the command is silent.",
    ("state",),
)
LOST_ACCOUNTS: Final = _CELLS.add_gauge(
    "sora_lost_accounts", "Shows how many moved accounts are in no cell, and could not be brought back."
)
CELL_DIRECTORY_AWAY: Final = _CELLS.add_gauge(
    "sora_cell_directory_away", "Shows 1 while the cell directory does not answer this node."
)

_REPLICATION: Final = REGISTRY.add_chapter(
    "Replication", "Each node asks the hosts of its database once a minute. Without standbys these have no values."
)
HOST_ROLE: Final = _REPLICATION.add_gauge(
    "sora_database_host_role", "Shows the role of a database host: 2 primary, 1 standby, 0 no answer.", ("host",)
)
HOST_TIMELINE: Final = _REPLICATION.add_gauge(
    "sora_database_host_timeline",
    "Shows the timeline of each of several database hosts. A standby may show a new one some minutes late.",
    ("host",),
)
STANDBY_SYNCHRONOUS: Final = _REPLICATION.add_gauge(
    "sora_standby_synchronous", "Shows 1 if commits wait for a standby, otherwise 0.", ("standby",)
)
STANDBY_LAG_OCTETS: Final = _REPLICATION.add_gauge(
    "sora_standby_lag_bytes", "Shows how much of the primary's log a standby has not replayed yet.", ("standby",)
)
STANDBY_LAG_SECONDS: Final = _REPLICATION.add_gauge(
    "sora_standby_lag_seconds", "Shows how long a standby took to replay the latest changes.", ("standby",)
)
REPLICATION_PROBLEMS: Final = _REPLICATION.add_gauge(
    "sora_replication_problems", "Shows how many findings `sora-admin doctor replication` has, by kind.", ("kind",)
)
REPLICATION_GAUGES: Final = (
    HOST_ROLE,
    HOST_TIMELINE,
    STANDBY_SYNCHRONOUS,
    STANDBY_LAG_OCTETS,
    STANDBY_LAG_SECONDS,
    REPLICATION_PROBLEMS,
)
