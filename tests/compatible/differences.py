"""Finds the differences between the recordings of two versions, and tells which of them `accepted.toml` explains."""

import re
import tomllib
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

ACCEPTED_FILE: Final = Path(__file__).with_name("accepted.toml")


class AcceptedDifference(NamedTuple):
    """An entry of `accepted.toml`."""

    releases: list[str]
    lines: list[str]
    """Regular expressions for whole lines of the report."""
    reason: str


def read_accepted(commit: str) -> list[AcceptedDifference]:
    """Return the accepted differences from a release."""
    entries = [AcceptedDifference(**entry) for entry in tomllib.loads(ACCEPTED_FILE.read_text()).get("difference", ())]
    return [entry for entry in entries if commit.startswith(tuple(entry.releases))]


def list_fields(value: Any, path: str = "") -> set[str]:
    """Return the paths of all members of a JSON value, such as `.accounts[].email`."""
    if isinstance(value, dict):
        return {one for name in value for one in (f"{path}.{name}", *list_fields(value[name], f"{path}.{name}"))}
    if isinstance(value, list):
        return {one for item in value for one in list_fields(item, f"{path}[]")}
    return set()


def compare_results(old: Mapping[str, Any], new: Mapping[str, Any]) -> Iterator[str]:
    """Yield what differs between two results of a call. A field that only the new one has is no difference."""
    if old["status"] != new["status"]:
        yield f"status {old['status']}, now {new['status']}"
        return
    missing = set(old["fields"]) - set(new["fields"])
    if outermost := sorted(one for one in missing if one.rpartition(".")[0].removesuffix("[]") not in missing):
        yield f"lacks {' '.join(outermost)}"
    for address, places in old["mail"].items():
        if places != new["mail"][address]:
            yield f"mail for {address}: {' '.join(places) or 'none'}, now {' '.join(new['mail'][address]) or 'none'}"


def report_differences(old: Mapping[str, Any], new: Mapping[str, Any], accepted: list[AcceptedDifference]) -> int:
    """Print the differences between two recordings, and return the number of those that are not accepted."""
    counts: Counter[str] = Counter()
    for name in old:
        for difference in compare_results(old[name], new[name]):
            line = f"{name}: {difference}"
            reason = next((one.reason for one in accepted if re.fullmatch("|".join(one.lines), line)), "")
            counts[reason] += 1
            if not reason:
                print(line + (f"\n    {new[name]['text']}" if difference.startswith("status") else ""))
    for entry in accepted:
        print(f"accepted {counts[entry.reason]} times: {' '.join(entry.reason.split())}")
    print(f"{len(old)} calls, {counts.total()} differences, {counts['']} of them not in {ACCEPTED_FILE.name}")
    return counts[""]
