"""The operation that shows the DNS records of a domain, and compares them with the published ones."""

import re
from enum import Enum
from functools import partial
from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.parameters import DOMAIN
from sora.aio import run_for_each
from sora.core.errors import Temporary
from sora.rest.operation import OperationList, path, query
from sora.rest.value_kinds import BOOLEAN

OPERATIONS = OperationList()
_FURTHER_SENDERS: Final = r"(?: +\+?(?:a|(?:a|include):[\w.-]+|ip[46]:[0-9a-f:./]+))*"
_SENDER_POLICY: Final = re.compile(rf"(?i)v=spf1{_FURTHER_SENDERS} +\+?mx{_FURTHER_SENDERS} +[-~]all *")
"""The suggested SPF record, also with further senders or a stricter end."""


@attrs.frozen
class AskDnsRecords:
    domain: str = path(DOMAIN, "The domain. It needs no accounts yet.")
    check: bool = query(BOOLEAN, "Also look each record up in the DNS.", False)


class DnsRecordState(Enum):
    """The result of looking up a suggested record. `unknown`: no DNS server has answered."""

    SET = "set"
    DIFFERENT = "different"
    MISSING = "missing"
    UNKNOWN = "unknown"


@attrs.frozen
class SuggestedRecord:
    """A DNS record that a domain should have."""

    name: str
    type: str
    value: str
    state: DnsRecordState | None = None
    """None without `check`."""
    found: tuple[str, ...] = ()
    """The published values that serve the same purpose."""


@attrs.frozen
class SuggestedRecords:
    """The DNS records that a domain should have."""

    records: tuple[SuggestedRecord, ...]


def _reduce_value(type: str, value: str) -> str:
    """Return the part of a value that must agree. Priorities and weights are the operator's choice."""
    if type == "TXT":
        return re.sub(r'[\s"()]', "", value).rstrip(";")
    return " ".join(value.rstrip(".").lower().split(" ")[-2 if type == "SRV" else -1 :])


def _find_preferred_hosts(records: list[str]) -> set[str]:
    """Return the hosts of the MX records that senders try first."""
    lowest = min(int(record.split()[0]) for record in records)
    return {_reduce_value("MX", record) for record in records if int(record.split()[0]) == lowest}


async def _check_record(caller: AdministrationCaller, record: SuggestedRecord) -> SuggestedRecord:
    from sora.protocols.autoconfig.records import DMARC_RECORD, has_dmarc_policy

    try:
        found = await caller.services.load_resolver()(record.name.rstrip("."), record.type)
    except Temporary:
        return attrs.evolve(record, state=DnsRecordState.UNKNOWN)
    # A name can also have texts for other purposes. Receivers ignore a policy that has two records.
    if record.value.startswith('"v=spf1'):
        found = [value for value in found if value.lower().startswith("v=spf1")]
        is_set = len(found) == 1 and bool(_SENDER_POLICY.fullmatch(found[0]))
    elif record.name.startswith("_dmarc."):
        found = [value for value in found if DMARC_RECORD.match(value)]
        is_set = len(found) == 1 and has_dmarc_policy(found[0])
    else:
        wanted = _reduce_value(record.type, record.value)
        values = [_reduce_value(record.type, value) for value in found]
        is_set = values == [wanted] if record.type == "TXT" else wanted in values
    if is_set and record.type == "MX":
        own_hosts = caller.services.autoconfig.mx_hosts or (caller.services.hostname,)
        is_set = _find_preferred_hosts(found) <= {_reduce_value("MX", host) for host in own_hosts}
    state = DnsRecordState.SET if is_set else DnsRecordState.DIFFERENT if found else DnsRecordState.MISSING
    return attrs.evolve(record, state=state, found=tuple(sorted(found)))


@OPERATIONS.add("GET", "/domains/{domain}/dns")
async def list_dns_records(caller: AdministrationCaller, command: AskDnsRecords) -> SuggestedRecords:
    """List the DNS records of a domain that uses this host: MX, SPF, DMARC, quickstart's DKIM key, client settings."""
    from sora.protocols.autoconfig.records import make_mail_records

    services = caller.services
    mail_records = make_mail_records(command.domain, services.hostname, services.autoconfig)
    lines = [*mail_records, *services.make_host_records(command.domain)]
    fields = (line.split(maxsplit=4) for line in lines)
    records = [SuggestedRecord(name, type, value) for name, _, _, type, value in fields]
    if command.check:
        records = await run_for_each(records, partial(_check_record, caller), concurrency=len(records))
    return SuggestedRecords(tuple(records))
