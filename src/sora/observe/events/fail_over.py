"""Log lines about the database's primary and its standbys."""

from typing import Final

from sora.observe.log_event import bug, warn

FAIL_OVER_EVENTS: Final = {
    "Fail-over": (
        warn(
            "primary-replaced",
            "the database at {place} is no longer used: {reason}",
            "Normal after a fail-over. Make sure that the former primary is stopped or becomes a standby.",
        ),
        warn(
            "standby-removed",
            "commits no longer wait for a standby",
            "`synchronous_standby_names` is empty now, so a fail-over can lose mail.",
        ),
        warn(
            "timeline-unsaved",
            "the timeline cannot be saved in {path}: {reason}",
            "After a restart, this node may not recognise a former primary.",
        ),
        bug("probe-broke", "a database host could not be probed"),
    ),
}
