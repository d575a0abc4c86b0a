"""Remembers the findings of `doctor` between its runs, and decides which of them the administrator must hear of.

A finding is reported once, and once more when it is solved. Only a check that has run can solve its findings.

    finding                                 reported                  solved
    any of `disk`                           at once                   after an hour without it, at once
    an error of another frequent check      if two runs have seen it  the same
    a warning of another frequent check     in the daily message      after an hour without it, in the daily message
    any of the other checks                 in the daily message      in the daily message

A daily check that could not run is reported only if that happens twice in a row.
A message has all that is new or solved, whatever has caused it.
"""

import re
from collections import Counter
from collections.abc import Collection, Sequence
from enum import Enum, StrEnum, auto
from typing import Final

import attrs

from sora.host.checks.examined_service import DoctorFinding, FailedCheck, SkippedCheck, UnmailedFinding
from sora.host.configuration_check import RemarkSeverity

FREQUENT_CHECKS: Final = ("server", "storage", "replication", "ports", "relay", "disk")
"""The checks of every run. Their errors mean that mail is at risk."""
DAY: Final = 86_400.0
SOLVED_AFTER: Final = 3_600.0
"""Seconds for which a frequent check must be without a finding until that is solved."""
URGENT_MESSAGES_MAX: Final = 3
"""Messages that new findings of one check may cause between two daily runs."""
FINDINGS_MAX: Final = 50
"""Findings of one check that are remembered and reported."""
TEXT_MAX: Final = 1_000
"""Characters of a finding's text, which may quote another server."""
_FIGURE: Final = re.compile(r"(?<![\w.@/-])\d[\d.,:-]*(?![\w.@-])(?: (?:second|minute|hour|day)s?\b)?")


class FindingState(StrEnum):
    """How far a finding has come."""

    SUSPECTED = auto()
    """It may be only a restart of a server, or one answer that did not come."""
    NEW = auto()
    REPORTED = auto()
    ABSENT = auto()
    """It was reported, and its end has not been."""
    FORGOTTEN = auto()


class FindingEvent(Enum):
    """What happens to a finding."""

    SEEN = auto()
    MISSED = auto()
    """Its check has run completely, without it."""
    SENT = auto()
    """A message has named it as new or as solved."""
    REGRADED = auto()
    """It would be solved, but is present with another severity."""


_TRANSITIONS: Final = {
    (FindingState.SUSPECTED, FindingEvent.SEEN): FindingState.NEW,
    (FindingState.SUSPECTED, FindingEvent.MISSED): FindingState.FORGOTTEN,
    (FindingState.NEW, FindingEvent.MISSED): FindingState.FORGOTTEN,
    (FindingState.NEW, FindingEvent.SENT): FindingState.REPORTED,
    (FindingState.REPORTED, FindingEvent.MISSED): FindingState.ABSENT,
    (FindingState.ABSENT, FindingEvent.SEEN): FindingState.REPORTED,
    (FindingState.ABSENT, FindingEvent.SENT): FindingState.FORGOTTEN,
    (FindingState.ABSENT, FindingEvent.REGRADED): FindingState.FORGOTTEN,
}
"""Any other event leaves the state as it is."""


@attrs.define(kw_only=True)
class KnownFinding:
    """A finding that is present, or whose end has not been reported yet."""

    check: str
    severity: str
    text: str
    next_step: str
    state: FindingState
    changed_at: float = 0.0
    """When it has entered its state."""

    @property
    def subject(self) -> tuple[str, str]:
        """The check and the text without its figures, which change from run to run."""
        return self.check, _FIGURE.sub("", self.text)

    @property
    def is_urgent(self) -> bool:
        """Whether mail is at risk."""
        return self.check == "disk" or (self.check in FREQUENT_CHECKS and self.severity == RemarkSeverity.ERROR.value)

    def is_solved(self, now: float) -> bool:
        """Tell whether it has been absent for long enough."""
        has_waited = self.check not in FREQUENT_CHECKS or now - self.changed_at >= SOLVED_AFTER
        return self.state is FindingState.ABSENT and has_waited

    def follow(self, event: FindingEvent, now: float) -> None:
        """Enter the state that an event leads to."""
        if (state := _TRANSITIONS.get((self.state, event))) is not None:
            self.state, self.changed_at = state, now


def _make_finding(check: str, result: DoctorFinding) -> KnownFinding:
    is_certain = check == "disk" or not (check in FREQUENT_CHECKS or isinstance(result, FailedCheck))
    return KnownFinding(
        check=check,
        severity=result.severity.value,
        text=result.text[:TEXT_MAX],
        next_step=result.next_step[:TEXT_MAX],
        state=FindingState.NEW if is_certain else FindingState.SUSPECTED,
    )


@attrs.frozen
class FindingChanges:
    """The contents of one message."""

    new: list[KnownFinding]
    solved: list[KnownFinding]
    unchanged: list[KnownFinding]


@attrs.define(kw_only=True)
class FindingHistory:
    """All that a run leaves for the next one. Times are seconds since 1970."""

    findings: list[KnownFinding] = attrs.Factory(list)
    run_count: int = 0
    last_daily_run: float | None = None
    is_daily_message_due: bool = False
    urgent_messages: dict[str, int] = attrs.Factory(dict)
    """By check, the messages that it has caused since the last daily run."""
    failing_since: float | None = None
    """Since when a message cannot be sent."""
    domains: list[str] = attrs.Factory(list)
    """The mail domains, for runs without the database."""
    hostname: str | None = None
    report_to: str | None = None
    report_from: str | None = None
    """These three are the last valid settings, for runs with an invalid configuration."""
    reports_shared_checks: bool = True
    """Whether this node reports what concerns all nodes of the database."""
    lease_turn: int | None = None

    def needs_daily_run(self, now: float) -> bool:
        """Tell whether all checks are due. They also are if the clock was set back."""
        return self.last_daily_run is None or not 0 <= now - self.last_daily_run < DAY

    def record_daily_run(self, now: float) -> None:
        """Record that all checks have run."""
        self.last_daily_run, self.is_daily_message_due, self.urgent_messages = now, True, {}

    def record_check(self, check: str, results: Sequence[DoctorFinding], now: float, *, is_complete: bool) -> None:
        """Record the results of a check. One that is not complete, is skipped or has failed solves nothing."""
        results = [result for result in results if not isinstance(result, UnmailedFinding)]
        is_complete = is_complete and not any(isinstance(result, SkippedCheck | FailedCheck) for result in results)
        seen = [_make_finding(check, one) for one in results if one.severity is not RemarkSeverity.INFO][:FINDINGS_MAX]
        present = {(one.subject, one.severity): one for one in seen}
        absent = {(one.subject, one.severity): one for one in self.findings if one.check == check}
        for key, finding in present.items():
            if (former := absent.pop(key, None)) is not None:
                finding.state = former.state
                finding.follow(FindingEvent.SEEN, now)
        for finding in absent.values():
            if is_complete:
                finding.follow(FindingEvent.MISSED, now)
            if finding.is_solved(now) and any(one.subject == finding.subject for one in seen):
                finding.follow(FindingEvent.REGRADED, now)
        self._keep([*(one for one in self.findings if one.check != check), *present.values(), *absent.values()])

    def _keep(self, findings: Sequence[KnownFinding]) -> None:
        self.findings = [one for one in findings if one.state is not FindingState.FORGOTTEN]

    def keep_checks(self, checks: Collection[str]) -> None:
        """Forget the findings of all other checks."""
        self.findings = [one for one in self.findings if one.check in checks]

    def list_changes(self, now: float) -> FindingChanges:
        """Return what a message would say now."""
        return FindingChanges(
            new=sorted(
                (one for one in self.findings if one.state is FindingState.NEW),
                key=lambda one: (not one.is_urgent, one.severity != RemarkSeverity.ERROR.value),
            ),
            solved=[one for one in self.findings if one.is_solved(now)],
            unchanged=[one for one in self.findings if one.state is FindingState.REPORTED],
        )

    def is_message_due(self, changes: FindingChanges) -> bool:
        """Tell whether changes must be sent now."""
        return (
            (self.is_daily_message_due and bool(changes.new or changes.solved))
            or any(one.is_urgent for one in changes.solved)
            or any(
                one.is_urgent and self.urgent_messages.get(one.check, 0) < URGENT_MESSAGES_MAX for one in changes.new
            )
        )

    def record_message(self, changes: FindingChanges, now: float) -> None:
        """Record that a message was sent."""
        causes = Counter({one.check for one in changes.new if one.is_urgent})
        self.urgent_messages = dict(Counter(self.urgent_messages) + causes)
        for finding in (*changes.new, *changes.solved):
            finding.follow(FindingEvent.SENT, now)
        self._keep(self.findings)
