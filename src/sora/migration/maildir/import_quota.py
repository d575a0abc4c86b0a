"""Makes an account's quota follow its source, if an import has set it or found it equal. Any other one stays."""

from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from sora.core.mailbox.quota import QuotaLimits
from sora.mail.account_report import AccountReport
from sora.migration.maildir.import_rights import MERGE_TEXT
from sora.migration.settings_merge import ImportedSetting, SettingsMerge

QUOTA_FILE: Final = "maildirsize"
_KEY: Final = "limits"


def parse_quota(data: bytes) -> QuotaLimits | None:
    """Parse the first line of `maildirsize` (Maildir++): octets end with S, messages with C; 0 means no limit.

    None: it has no rule. Dovecot removes the file when it counts anew.
    """
    rules = data.decode("ascii", "replace").partition("\n")[0].strip().split(",")
    numbers = {rule[-1:]: int(rule[:-1]) for rule in rules if rule[:-1].isdecimal() and len(rule) < 20}
    if numbers.keys().isdisjoint("SC"):
        return None
    return QuotaLimits(storage=numbers.get("S") or None, messages=numbers.get("C") or None)


def undo_rounding(limits: QuotaLimits, exact: QuotaLimits | None) -> QuotaLimits:
    """Return limits with the storage of `exact`, if they differ only because Dovecot rounds to KiB."""
    is_same = exact and exact.storage and limits.storage and abs(exact.storage - limits.storage) < 1024
    return attrs.evolve(limits, storage=exact.storage) if exact and is_same else limits


def _format_setting(limits: QuotaLimits) -> str:
    return f"{limits.storage or 0}S,{limits.messages or 0}C"


def _describe_limits(limits: QuotaLimits) -> str:
    numbers = {"bytes": limits.storage, "messages": limits.messages}
    return " and ".join(f"{number:,} {unit}" for unit, number in numbers.items() if number) or "unlimited"


def name_other_limits(
    report: AccountReport, here: QuotaLimits, domain: QuotaLimits, there: Mapping[str, Sequence[int]]
) -> None:
    """Add a remark if the result of `Dovecot.ask_quota_limits` differs from the limits here.

    They include the limits of a whole domain, which are not copied.
    """
    storage, messages = [1024 * limit for limit in there.get("STORAGE", ())], there.get("MESSAGE", ())
    # Dovecot rounds to KiB.
    has_storage = any(abs(here.storage - limit) < 1024 for limit in storage) if here.storage else not storage
    has_messages = here.messages in messages if here.messages else not messages
    if there and not (has_storage and has_messages):
        least = QuotaLimits(storage=min(storage, default=None), messages=min(messages, default=None))
        # A remark of the import says the same, or is outdated.
        earlier = (f"{QUOTA_FILE}: the quota", "Dovecot: the quota")
        report.remarks = [remark for remark in report.remarks if not remark.startswith(earlier)]
        is_lost = (storage and not (here.storage or domain.storage)) or (
            messages and not (here.messages or domain.messages)
        )
        (report.add_lost_setting if is_lost else report.add_remark)("Dovecot", _describe_difference(here, least))


def _describe_difference(here: QuotaLimits, there: QuotaLimits) -> str:
    difference = f"the quota stays {_describe_limits(here)} here, and is {_describe_limits(there)} there"
    return f"{difference}; `sora-admin quota set` changes it"


def _choose_greater(one: int | None, other: int | None) -> int | None:
    return None if one is None or other is None else max(one, other)


@attrs.frozen
class QuotaImport:
    """The import of the quota of one account. `source` has its limits there, if they are known."""

    merge: SettingsMerge
    report: AccountReport
    source: QuotaLimits | None
    place: str = QUOTA_FILE
    """Where the source's limits come from."""

    async def _read_limits(self) -> QuotaLimits:
        return (await self.merge.store.quotas.read_account_usage(self.merge.account)).limits

    async def raise_quota(self) -> None:
        """Follow raised limits before the mail is copied, which may need them. Lowered ones wait until it is here."""
        if (source := self.source) is None:
            return
        here = await self._read_limits()
        if self.merge.is_recorded(ImportedSetting.QUOTA, _KEY, _format_setting(here)):
            storage, messages = (
                _choose_greater(here.storage, source.storage),
                _choose_greater(here.messages, source.messages),
            )
            await self._merge_limits(QuotaLimits(storage=storage, messages=messages), here)

    async def import_quota(self, *, is_first: bool, is_merge: bool) -> None:
        """Follow the source after the mail was copied, or name the difference.

        `is_merge`: the source's quota was made for another account.
        """
        source, here = self.source, await self._read_limits()
        if is_first and not (here or is_merge or await self.merge.store.quotas.read_own_limits(self.merge.account)):
            await self.merge.begin_record(ImportedSetting.QUOTA, {_KEY: _format_setting(here)})
        if source is None:
            return
        if is_merge:
            if _format_setting(source) != _format_setting(here):
                self.report.add_remark(QUOTA_FILE, f"the quota is not copied: {MERGE_TEXT}")
        elif not await self._merge_limits(undo_rounding(source, here), here):
            self.report.add_remark(self.place, _describe_difference(here, source))

    async def _merge_limits(self, wanted: QuotaLimits, here: QuotaLimits) -> bool:
        """Set the limits, unless those here come from no import. Return whether the account has them now."""
        merge, limits = self.merge, {"storage": wanted.storage, "messages": wanted.messages}
        changes = {name: limit for name, limit in limits.items() if limit != getattr(here, name)}
        outcome = await merge.merge_settings(
            ImportedSetting.QUOTA,
            {_KEY: _format_setting(wanted)},
            {_KEY: _format_setting(here)},
            lambda _: merge.store.quotas.update_limits(merge.account, changes),
        )
        return not (outcome.spared or outcome.refused)
