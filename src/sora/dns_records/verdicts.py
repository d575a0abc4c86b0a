"""Judges the MX, SPF and DMARC records of a domain by their effect, not by their spelling.

All functions that ask the DNS raise `DnsUnavailable`.
"""

import re
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

import attrs

from sora.dns_records.dkim_key import parse_tags
from sora.dns_records.sender_policy import (
    SenderPolicyResult,
    evaluate_sender_policy,
    find_invalid_term,
    list_sender_policies,
)
from sora.net.dns_client import DnsQuery

ADDRESS_TYPES: Final = ("A", "AAAA")
_OWN_TERM: Final = re.compile(r"[-+~?]?(?:a|mx|all)", re.IGNORECASE)
_UNLISTED_ADDRESS: Final = IPv4Address(0)
"""No SPF record names this address, so its evaluation reads all terms."""
_DMARC_RECORD: Final = re.compile(r"[vV]\s*=\s*DMARC1\s*(?:;|\Z)")
"""The beginning of a DMARC record."""


@attrs.frozen
class RecordProblem:
    """What is wrong with a record, and what to do about it."""

    text: str
    next_step: str
    is_error: bool = True
    """False if mail may still flow, or if the operator may want it so."""


@attrs.frozen
class RecordVerdict:
    """The published records that serve one purpose, and whether they work."""

    found: list[str]
    problem: RecordProblem | None


async def find_addresses(query: DnsQuery, *hosts: str) -> list[IPv4Address | IPv6Address]:
    """Return the IPv4 and IPv6 addresses of some hosts."""
    return [ip_address(text) for host in hosts for type in ADDRESS_TYPES for text in await query(host, type)]


async def judge_mx_records(query: DnsQuery, domain: str, own_hosts: Sequence[str]) -> RecordVerdict:
    """Judge whether mail for a domain goes to some hosts. Only the records with the lowest number count."""
    found = await query(domain, "MX")
    return RecordVerdict(found, _find_mx_problem(domain, _list_preferred_hosts(found), own_hosts))


def _list_preferred_hosts(records: list[str]) -> list[str]:
    ranked = [(int(number), host) for number, _, host in (record.partition(" ") for record in records)]
    lowest = min((number for number, _ in ranked), default=0)
    # Name servers vary the order, and a finding with another text would be reported again.
    return sorted({host for number, host in ranked if number == lowest})


def _find_mx_problem(domain: str, hosts: list[str], own_hosts: Sequence[str]) -> RecordProblem | None:
    record = f"{domain}. MX 10 {own_hosts[0]}."
    own_names = {host.lower().rstrip(".") for host in own_hosts}
    if not hosts:
        return RecordProblem(f"{domain} has no MX record, so no mail comes in", f"add the DNS record {record}")
    if hosts in ([""], ["."]):
        return RecordProblem(f"the MX record of {domain} says that it accepts no mail", f"replace it by {record}")
    if not (others := [host or "." for host in hosts if host not in own_names]):
        return None
    share = "mail" if len(others) == len(hosts) else "some mail"
    return RecordProblem(
        f"{share} for {domain} goes to {', '.join(others)}, not to {own_hosts[0]}",
        f"make {record} the only MX record with the lowest number, unless {others[0]} passes the mail on to this host",
        is_error=False,
    )


async def judge_spf_record(
    query: DnsQuery,
    domain: str,
    addresses: Sequence[IPv4Address | IPv6Address],
    *,
    smarthost: str | None = None,
    own_term: str = "mx",
) -> RecordVerdict:
    """Judge whether the SPF record of a domain permits some addresses to send, or else their smarthost.

    `own_term` would permit the addresses in a new record.
    """
    found = await list_sender_policies(query, domain)
    if not found:
        step = f'add the DNS record {domain}. TXT "v=spf1 {own_term} ~all"'
        step += f", and {_advise_include(smarthost)}" if smarthost else ""
        text = f"{domain} has no SPF record: its mail may be taken for spam"
        return RecordVerdict(found, RecordProblem(text, step, is_error=False))
    if len(found) > 1:
        text = f"{domain} has {len(found)} SPF records, so receivers ignore all of them"
        return RecordVerdict(found, RecordProblem(text, "put their terms into one record, and delete the others"))
    problem = await _find_spf_problem(query, domain, found[0], addresses, sends_itself=smarthost is None)
    if problem is None and smarthost is not None:
        problem = await _find_smarthost_problem(query, domain, found[0], smarthost)
    return RecordVerdict(found, problem)


def _advise_include(smarthost: str) -> str:
    return f"add the `include:` that the operator of {smarthost} names after v=spf1"


def _describe_broken_lookups(domain: str, policy: str) -> RecordProblem:
    text = f"the SPF record of {domain} names invalid or missing records, or needs more than 10 DNS lookups: {policy}"
    return RecordProblem(text, "correct it, and remove terms that are not needed")


async def _find_spf_problem(
    query: DnsQuery, domain: str, policy: str, addresses: Sequence[IPv4Address | IPv6Address], *, sends_itself: bool
) -> RecordProblem | None:
    if (invalid := find_invalid_term(policy)) is not None:
        return RecordProblem(f"the SPF record of {domain} is invalid at {invalid!r}: {policy}", "correct it")
    for address in addresses:
        result = await evaluate_sender_policy(query, domain, address)
        if result is SenderPolicyResult.PERMANENT_ERROR:
            return _describe_broken_lookups(domain, policy)
        if sends_itself and result not in (SenderPolicyResult.PASS, SenderPolicyResult.UNKNOWN):
            text = f"the SPF record of {domain} does not permit {address}, from which this host sends: {policy}"
            return RecordProblem(text, f"add ip{address.version}:{address} after v=spf1")
    return None


async def _find_smarthost_problem(query: DnsQuery, domain: str, policy: str, smarthost: str) -> RecordProblem | None:
    """Return what may keep a smarthost from sending. It sends from unknown addresses, so nothing here is certain."""
    if all(map(_OWN_TERM.fullmatch, policy.split()[1:])):
        text = f"the SPF record of {domain} names only this host, but mail leaves through {smarthost}: {policy}"
        return RecordProblem(text, _advise_include(smarthost), is_error=False)
    if await evaluate_sender_policy(query, domain, _UNLISTED_ADDRESS) is SenderPolicyResult.PERMANENT_ERROR:
        return attrs.evolve(_describe_broken_lookups(domain, policy), is_error=False)
    return None


async def judge_dmarc_record(query: DnsQuery, domain: str) -> RecordVerdict:
    """Judge the DMARC record of a domain, or else that of a domain above it (RFC 7489 6.6.3)."""
    labels = domain.split(".")
    for start in range(len(labels) - 1):
        name = "_dmarc." + ".".join(labels[start:])
        if found := [text for text in await query(name, "TXT") if _DMARC_RECORD.match(text)]:
            return RecordVerdict(found, _find_dmarc_problem(domain, name, found))
    text = f"{domain} has no DMARC record, which large providers demand"
    record = f'_dmarc.{domain}. TXT "v=DMARC1; p=none; rua=mailto:postmaster@{domain}"'
    return RecordVerdict([], RecordProblem(text, f"add the DNS record {record}", is_error=False))


def _find_dmarc_problem(domain: str, name: str, records: list[str]) -> RecordProblem | None:
    if len(records) > 1:
        text = f"{name} has {len(records)} DMARC records, so receivers ignore all of them"
        return RecordProblem(text, "delete all except one")
    tags = parse_tags(records[0].lower())
    # RFC 7489 6.3
    if {tags.get("p"), tags.get("sp", "none")} <= {"none", "quarantine", "reject"}:
        return None
    text = f"the DMARC record of {domain} has no valid policy: {records[0]}"
    return RecordProblem(text, f"write `p=none;`, `p=quarantine;` or `p=reject;` after `v=DMARC1;` in {name}")
