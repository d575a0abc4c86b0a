"""Log lines about the database, the object store and background jobs."""

from typing import Final

from sora.observe.log_event import LogEvent, bug, critical, debug, error, info, warn

STORAGE_EVENTS: Final[dict[str, tuple[LogEvent, ...]]] = {
    "Background jobs": (
        warn("job-failed", "{job}: {reason}; again in {delay:.1f} s"),
        bug("job-broke", "{job} failed; again in {delay:.1f} s"),
        warn(
            "upload-failed",
            "upload of body {body} failed: {reason}; again in {delay:.0f} s",
            "The body stays safe in the database.",
        ),
        error("staged-damaged", "staged body {body} ({key}) is damaged: {reason}", "Check the disk of the database."),
        bug("upload-broke", "upload of body {body} failed; again in {delay:.0f} s"),
        warn("uploads-unrecorded", "{count} uploads could not be recorded: {reason}"),
        warn("upload-unrecorded", "a failed upload could not be recorded: {reason}"),
        bug("upload-note-broke", "a failed upload could not be recorded"),
        info(
            "days-forgotten",
            "{what}: {count} old days were deleted",
            "These records were older than their retention time.",
        ),
        warn(
            "unrecorded",
            "{count} {what} were not written down",
            "The database did not accept them for too long. `sora-admin audit` or `messages trace` lacks them.",
        ),
        debug("records-wait", "{what} cannot be written down now: {error}"),
        bug("recording-broke", "writing down {what} broke"),
        error("pack-damaged", "{pack} stays as it is: {reason}", "`sora-admin check --contents` lists damaged bodies."),
        info("pack-renewed", "{count} bodies moved out of {pack}, which had garbage"),
        info("collected", "collect: {count} objects deleted"),
        info(
            "expired",
            "expire: {count} messages were expunged because of their age",
            "The limit is `cleanup.max_age_restriction`.",
        ),
        debug("uncatalogued", "account {account} was deleted while it was written into the catalogue"),
        debug("unlabelled", "bodies are uploaded without their labels: {reason}"),
        info("described", "describe: {count} bodies were described again"),
        warn(
            "undescribed",
            "body {body} ({key}) keeps its old description: {error}",
            "The body cannot be read. Run `sora-admin check`.",
        ),
    ),
    "Outgoing mail": (
        info("sent", "{reason} {id} from <{sender}> to <{recipient}> was taken by {host}: {text}"),
        info("mail-submitted", "{address} sends message {id} to {count} recipients"),
        info(
            "relay-refused",
            "{reason} {id} from <{sender}> to <{recipient}> was refused: {why}",
            "For good. The sender is informed.",
        ),
        info(
            "sending-refused",
            "a message of {address} may not leave: {why}",
            "The account is not active, has reached `submission.rate_limit`, or does not own an address in From.",
        ),
        info("relay-postponed", "{reason} {id} to <{recipient}> again in {pause:.0f} s: {why}"),
        warn(
            "relay-given-up",
            "{reason} {id} from <{sender}> to <{recipient}> is given up: {why}",
            "There were too many attempts. The sender is informed, and `sora-admin relay` can send it again.",
        ),
        info("relay-late", "{reason} {id} to <{recipient}> has missed its time limit and is returned"),
        warn(
            "relay-unreachable",
            "outgoing mail waits, and is tried again in {pause:.0f} s: {reason}",
            "Check the server in `[relay]`: its address, TLS, name and password. Logged again every 5 minutes.",
        ),
        info("relay-back", "the relay answers again: outgoing mail is sent"),
        warn(
            "relay-refuses",
            "the relay refused {count} messages in a row, the last one with: {why}",
            "Let the relay accept mail from this host, then run `sora-admin relay retry --all`.",
        ),
        warn("relay-left", "what became of message {id} of the queue is recorded later: {reason}"),
        warn(
            "relay-lease",
            "the leases of messages that are being sent cannot be extended: {reason}",
            "The database cannot be reached. After `relay_queue.lease` another node may send them a second time.",
        ),
        error("relay-body", "the body of queued message {id} cannot be read: {why}", "Run `sora-admin check`."),
        bug("relay-broke", "sending queued message {id} failed unexpectedly"),
    ),
    "Database": (
        info("schema", "the database schema is now at version {number}"),
        warn(
            "no-connection",
            "no database connection: {reason}",
            "PostgreSQL cannot be reached. Logged again with growing pauses.",
        ),
        warn(
            "connection-silent", "{place} does not answer; a connection is given up", "The database server may be down."
        ),
        warn(
            "read-only",
            "the database takes no changes: mail is refused for now, reading goes on",
            "`default_transaction_read_only` is on, or the server is connected to a standby.",
        ),
        info("writable", "the database takes changes again"),
        warn(
            "feed-lost",
            "the change feed was lost",
            "Clients are not notified until the feed is open again. Then open mailboxes are read again.",
        ),
        warn("user-events-late", "changes cannot be read yet: {error}"),
        warn("replica-away", "the read endpoint {what}; the primary is asked"),
        info("replica-back", "the read endpoint answers again"),
        warn("rehearsal", "the first statements failed: {error}", "The first clients wait a little longer."),
        warn(
            "start-waits",
            "the start continues when PostgreSQL is back: {error}",
            "The server waits for a minute at most.",
        ),
        bug("feed-broke", "the change feed could not be opened"),
        bug("listener-broke", "a listener of the change feed broke"),
        bug("connection-lost", "a connection could not be put back"),
        bug("inbox-locked", "an inbox could not be unlocked"),
    ),
    "Embedded PostgreSQL": (
        info("postgres-made", "created a PostgreSQL {major} cluster in {home}"),
        info("postgres-found", "the embedded PostgreSQL is still running, process {pid}"),
        warn("postgres-anew", "the embedded PostgreSQL does not answer and is restarted: {reason}"),
        info("postgres-busy", "PostgreSQL {doing}, for {seconds:.0f} s so far"),
        critical(
            "postgres-ended",
            "the embedded PostgreSQL has ended unexpectedly, status {code}",
            "PostgreSQL's own log is in `postgres/data/log` of the state directory. The server starts it again, "
            "with growing pauses.",
        ),
        critical(
            "postgres-unstartable",
            "the embedded PostgreSQL cannot be started: {error}",
            "PostgreSQL's own log has the details.",
        ),
        info("postgres-back", "the embedded PostgreSQL is running again, process {pid}"),
        warn("postgres-stopped", "PostgreSQL's process {pid} was stopped by a signal; it is continued"),
        warn("postgres-killed", "PostgreSQL's processes in {data} do not end and are killed"),
        warn("postgres-cut", "PostgreSQL's shutdown has not finished after {seconds:.0f} s and is forced"),
        info("home-given", "{home} now belongs to {name}"),
        warn(
            "postgres-of",
            "running PostgreSQL {major} from {place}",
            "The programs that created the data are no longer installed.",
        ),
        warn(
            "programs-uncopied",
            "the PostgreSQL binaries cannot be copied to {home}: {reason}",
            "A later upgrade may need them.",
        ),
        info(
            "moving", "converting {size} MB of data from PostgreSQL {former} to {newer}; mail waits until that is done"
        ),
        info("moved-part", "converted {done} MB of about {whole} MB"),
        info("moved", "the data was converted to PostgreSQL {newer} in {took:.0f} s"),
        info("former-removed", "removed {data}, the data of the former PostgreSQL version"),
        warn("move-outdated", "{data} was used after its conversion to {ready}, which is discarded"),
        critical(
            "move-failed",
            "PostgreSQL {former} stays in use, because the data cannot be converted for {newer}: {error}",
            "Mail is served as before.",
        ),
        warn(
            "postgres-settings",
            "PostgreSQL's former settings are not kept: {reason}",
            "Settings made with ALTER SYSTEM are lost.",
        ),
        warn("postgres-setting", "PostgreSQL's setting {name} is not kept: {error}"),
        bug("former-stays", "the data of former PostgreSQL versions cannot be removed"),
    ),
    "Object store": (
        info(
            "store-way", "about the object store: {way}", "The abilities of the object store that the server has found."
        ),
        debug("s3-again", "S3 {operation}: {reason}; trying again"),
        debug("s3-token-old", "a listing's token has become too old"),
        warn(
            "multipart-left",
            "a multipart upload could not be aborted: {reason}",
            "A lifecycle rule of the bucket should remove it.",
        ),
    ),
}
