"""The balance of an import: what the source has, what is here, what was left out, and what is missing.

An import counts what the source has before it copies, and then counts what it finds here or leaves out on purpose.
It never counts what is missing: that is the remainder. So whatever an import overlooks or fails at shows as missing.
"""

from typing import Final

import attrs

NOT_CHOSEN_TEXT: Final = "not chosen by the options"
REMOVED_HERE_TEXT: Final = "copied earlier, and then moved or deleted here"
VIEW_TEXT: Final = "a second view of mail in other mailboxes"


@attrs.define
class BalanceLine:
    """The numbers of messages, of mailboxes, or of filter scripts."""

    source: int = 0
    here: int = 0
    left_out: int = 0
    missing: int = 0


@attrs.define
class ImportOmission:
    """Everything that was left out for one reason."""

    reason: str
    has_other_copy: bool
    """Whether the source has the same mail in another place, where it is counted again."""
    places: list[str] = attrs.Factory(list)
    messages: int = 0
    mailboxes: int = 0
    scripts: int = 0


@attrs.define
class ImportBalance:
    """The comparison of one account with its source."""

    is_dry_run: bool = False
    messages: BalanceLine = attrs.Factory(BalanceLine)
    mailboxes: BalanceLine = attrs.Factory(BalanceLine)
    scripts: BalanceLine | None = None
    """None: the source does not show its filter scripts."""
    omissions: list[ImportOmission] = attrs.Factory(list)
    may_hide_mail: bool = False
    """Whether the source may have more than was counted. A remark of the report says why."""
    is_complete: bool = False
    """Whether all that the source has is here, or was left out on purpose."""
    verdict: str = ""
    """One sentence that says whether anything exists only at the source."""

    def leave_out(
        self,
        place: str,
        reason: str,
        *,
        messages: int = 0,
        mailboxes: int = 0,
        scripts: int = 0,
        has_other_copy: bool = False,
    ) -> None:
        """Record that things which were counted at the source are left out on purpose."""
        if not (messages or mailboxes or scripts):
            return
        omission = next((omission for omission in self.omissions if omission.reason == reason), None)
        if omission is None:
            self.omissions.append(omission := ImportOmission(reason, has_other_copy))
        if omission.places[-1:] != [place]:
            omission.places.append(place)
        omission.messages += messages
        omission.mailboxes += mailboxes
        omission.scripts += scripts
        self.messages.left_out += messages
        self.mailboxes.left_out += mailboxes
        if self.scripts is not None:
            self.scripts.left_out += scripts

    def count_mailbox(self, messages: int) -> None:
        """Count a mailbox of the source, and its messages."""
        self.mailboxes.source += 1
        self.messages.source += messages

    def list_lines(self) -> dict[str, BalanceLine]:
        """Return the lines by the names of the things that they count."""
        scripts = {} if self.scripts is None else {"filter scripts": self.scripts}
        return {"messages": self.messages, "mailboxes": self.mailboxes, **scripts}

    def describe_missing(self) -> str:
        """Return the numbers of missing things as text; empty if nothing is missing."""
        return " and ".join(f"{line.missing:,} {name}" for name, line in self.list_lines().items() if line.missing)

    def draw_verdict(self, *, has_problems: bool) -> None:
        """Compute what is missing, and the verdict."""
        for line in self.list_lines().values():
            line.missing = max(line.source - line.here - line.left_out, 0)
        missing = self.describe_missing()
        self.is_complete = not (missing or has_problems or self.may_hide_mail)
        if missing:
            self.verdict = f"{missing} exist only at the source{', and perhaps more' * self.may_hide_mail}."
        elif not self.is_complete:
            self.verdict = "Some mail may exist only at the source, because not everything could be checked."
        else:
            exceptions = ["what was left out"] * any(not omission.has_other_copy for omission in self.omissions)
            exceptions += ["any filter scripts"] * (self.scripts is None)
            ending = f", except {' and '.join(exceptions)}" if exceptions else ""
            self.verdict = f"Nothing exists only at the source{ending}."
