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


@attrs.define(kw_only=True)
class KnownFinding:
    """A finding that is present, or whose end has not been reported yet."""

    check: str
    severity: str
    text: str
    next_step: str
    is_confirmed: bool
    """False while it may be only a restart of a server, or one answer that did not come."""
    is_reported: bool = False
    absent_since: float | None = None

    @property
    def subject(self) -> tuple[str, str]:
        """The check and the text without its figures, which change from run to run."""
        return self.check, _FIGURE.sub("", self.text)

    @property
    def is_urgent(self) -> bool:
        """Whether mail is at risk."""
        return self.check == "disk" or (self.check in FREQUENT_CHECKS and self.severity == RemarkSeverity.ERROR.value)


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
        known = {(one.subject, one.severity): one for one in self.findings if one.check == check}
        present = {}
        results = [result for result in results if not isinstance(result, UnmailedFinding)]
        for result in [result for result in results if result.severity is not RemarkSeverity.INFO][:FINDINGS_MAX]:
            finding = KnownFinding(
                check=check,
                severity=result.severity.value,
                text=result.text[:TEXT_MAX],
                next_step=result.next_step[:TEXT_MAX],
                is_confirmed=check == "disk" or not (check in FREQUENT_CHECKS or isinstance(result, FailedCheck)),
            )
            if (former := known.get((finding.subject, finding.severity))) is not None:
                finding.is_confirmed, finding.is_reported = True, former.is_reported
            present[finding.subject, finding.severity] = finding
        absent = [one for key, one in known.items() if key not in present]
        if is_complete and not any(isinstance(result, SkippedCheck | FailedCheck) for result in results):
            absent = [one for one in absent if one.is_reported]
            for finding in absent:
                finding.absent_since = now if finding.absent_since is None else finding.absent_since
        # A finding that has only changed its severity is not solved.
        subjects = {subject for subject, _ in present}
        absent = [one for one in absent if one.subject not in subjects or not _is_solved(one, now)]
        self.findings = [*(one for one in self.findings if one.check != check), *present.values(), *absent]

    def keep_checks(self, checks: Collection[str]) -> None:
        """Forget the findings of all other checks."""
        self.findings = [one for one in self.findings if one.check in checks]

    def list_changes(self, now: float) -> FindingChanges:
        """Return what a message would say now."""
        present = [one for one in self.findings if one.absent_since is None]
        return FindingChanges(
            new=sorted(
                (one for one in present if one.is_confirmed and not one.is_reported),
                key=lambda one: (not one.is_urgent, one.severity != RemarkSeverity.ERROR.value),
            ),
            solved=[one for one in self.findings if _is_solved(one, now)],
            unchanged=[one for one in present if one.is_reported],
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

    def record_message(self, changes: FindingChanges) -> None:
        """Record that a message was sent."""
        causes = Counter({one.check for one in changes.new if one.is_urgent})
        self.urgent_messages = dict(Counter(self.urgent_messages) + causes)
        for finding in changes.new:
            finding.is_reported = True
        self.findings = [one for one in self.findings if one not in changes.solved]


def _is_solved(finding: KnownFinding, now: float) -> bool:
    if finding.absent_since is None:
        return False
    return finding.check not in FREQUENT_CHECKS or now - finding.absent_since >= SOLVED_AFTER
