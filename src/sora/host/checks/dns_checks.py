"""Checks the DNS records of the host and of its mail domains."""

import re
from collections.abc import Awaitable
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from sora.host.checks.blocklist_checks import check_blocklists
from sora.host.checks.dkim_signature import find_record_problem
from sora.host.checks.examined_service import DoctorFinding, ExaminedService, make_error, make_failure, make_warning
from sora.host.checks.sender_policy import (
    SenderPolicyResult,
    evaluate_sender_policy,
    find_invalid_term,
    list_sender_policies,
)
from sora.host.setup.container_engine import NAME_SERVER_STEP
from sora.net.dns_client import DnsUnavailable
from sora.protocols.autoconfig.records import DMARC_RECORD, has_dmarc_policy, make_records

ADDRESS_TYPES: Final = ("A", "AAAA")
_OWN_TERM: Final = re.compile(r"[-+~?]?(?:a|mx|all)", re.IGNORECASE)
_TRANSPORT_POLICY_ID: Final = re.compile(r"v=STSv1[ \t]*;(?:.*;)?[ \t]*id=[A-Za-z0-9]{1,32}[ \t]*(?:;|\Z)")
"""The beginning of a valid record for MTA-STS (RFC 8461 3.1)."""
_TRANSPORT_POLICY_FIELDS: Final = {
    "version": ("STSv1", "STSv1"),
    "mode": ("enforce|testing|none", "enforce"),
    "max_age": ("[0-9]{1,10}", "604800"),
}
"""The fields that a policy needs, each with its pattern and an example (RFC 8461 3.2)."""


async def check_dns(service: ExaminedService) -> list[DoctorFinding]:
    """Check addresses, reverse names, MX, SPF, DKIM, DMARC, MTA-STS, the records for mail clients, and blocklists."""
    relay_host = await service.run_in_thread(service.host.find_relay_host)
    try:
        addresses = await _find_addresses(service, service.hostname)
    except DnsUnavailable as error:
        if not await _answers_at_all(service):
            step = NAME_SERVER_STEP if service.host.is_compose_host() else "correct /etc/resolv.conf"
            return [make_failure(f"DNS: {error}", f"{step}, or name another server with --dns-server")]
        addresses, findings = [], [_make_failure(error)]
    else:
        findings = await _check_host(service, addresses, sends_itself=relay_host is None)
    if await service.run_in_thread(service.rewrites_senders):
        # Forwarded mail has a sender at the host's name.
        findings += await _catch_failure(
            _check_sender_policy(service, service.hostname, addresses, relay_host, term="a")
        )
    for domain in service.domains:
        findings += await _catch_failure(_check_incoming(service, domain))
        findings += await _catch_failure(_check_sender_policy(service, domain, addresses, relay_host))
        findings += await _catch_failure(_check_dkim(service, domain))
        findings += await _catch_failure(_check_dmarc(service, domain))
        findings += await _catch_failure(_check_transport_policy(service, domain))
        findings += await _catch_failure(_check_client_records(service, domain))
    return list(dict.fromkeys(findings + await check_blocklists(service)))


async def _answers_at_all(service: ExaminedService) -> bool:
    """Tell whether the DNS server answers about the first domain."""
    try:
        for domain in service.domains[:1]:
            await service.query_dns(domain, "MX")
    except DnsUnavailable:
        return False
    return bool(service.domains)


async def _catch_failure(check: Awaitable[list[DoctorFinding]]) -> list[DoctorFinding]:
    """Return the findings of a check. A name whose servers fail is a finding, and does not end the other checks."""
    try:
        return await check
    except DnsUnavailable as error:
        return [_make_failure(error)]


def _make_failure(error: DnsUnavailable) -> DoctorFinding:
    return make_failure(f"DNS: {error}", "ask the operator of that name's DNS servers: other names are answered")


async def _find_addresses(service: ExaminedService, hostname: str) -> list[IPv4Address | IPv6Address]:
    return [ip_address(text) for type in ADDRESS_TYPES for text in await service.query_dns(hostname, type)]


async def _check_host(
    service: ExaminedService, addresses: list[IPv4Address | IPv6Address], *, sends_itself: bool
) -> list[DoctorFinding]:
    """Check whether the host's name leads here and, if other servers see its addresses, their names."""
    name, own = service.hostname, service.public_addresses
    if not addresses:
        record = f"{'AAAA' if own and own[0].version == 6 else 'A'} {own[0] if own else 'and its public address'}"
        return [make_error(f"{name} has no address, so nobody can reach it", f"add the DNS record {name}. {record}")]
    findings = []
    for address in addresses:
        own_addresses = [str(candidate) for candidate in own if candidate.version == address.version]
        if address.version == 6 and not own_addresses and service.host.is_compose_host():
            text = f"{name} leads to {address}, but the engine may drop IPv6 clients, or hide their addresses"
            findings.append(make_warning(text, f"remove the AAAA record of {name}"))
        elif own_addresses and str(address) not in own_addresses:
            text = f"{name} leads to {address}, which is not this host: it has {', '.join(own_addresses)}"
            findings.append(make_error(text, f"change the address of {name} in the DNS to {own_addresses[0]}"))
        elif sends_itself:
            findings += await _catch_failure(_check_reverse_name(service, address))
    if not sends_itself:
        return findings
    for version, type in zip((4, 6), ADDRESS_TYPES, strict=True):
        unlisted = next((address for address in own if address.version == version), None)
        if unlisted is None or any(address.version == version for address in addresses):
            continue
        if await service.run_in_thread(service.host.sends_by_ip_version, version):
            text = f"mail also leaves from {unlisted}, which {name} does not lead to: many servers refuse it"
            other = "ipv6" if version == 4 else "ipv4"
            step = f"add the DNS record {name}. {type} {unlisted}, or set `inet_protocols = {other}` in Postfix"
            findings.append(make_warning(text, step))
    return findings


async def _check_reverse_name(service: ExaminedService, address: IPv4Address | IPv6Address) -> list[DoctorFinding]:
    """Check whether an address has a name that leads back to it."""
    reverse = await service.query_dns(address.reverse_pointer, "PTR")
    for candidate in reverse:
        if address in await _find_addresses(service, candidate):
            return []
    named = f"the name {reverse[0]}, which does not lead back" if reverse else "no name"
    text = f"{address} has {named}: many servers refuse its mail"
    return [make_error(text, f"let the provider of {address} set its reverse DNS name to {service.hostname}")]


async def _check_incoming(service: ExaminedService, domain: str) -> list[DoctorFinding]:
    """Check whether mail for a domain comes to this host."""
    # Name servers vary the order, and a finding with another text would be reported again.
    hosts = [record.partition(" ")[2] for record in sorted(await service.query_dns(domain, "MX"))]
    own_hosts = service.configuration.autoconfig.mx_hosts or (service.hostname,)
    record = f"{domain}. MX 10 {own_hosts[0]}."
    if not hosts:
        return [make_error(f"{domain} has no MX record, so no mail comes in", f"add the DNS record {record}")]
    if hosts in ([""], ["."]):
        return [make_error(f"the MX record of {domain} says that it accepts no mail", f"replace it by {record}")]
    if set(own_hosts).isdisjoint(hosts):
        text = f"mail for {domain} goes to {', '.join(hosts)}, not to {own_hosts[0]}"
        return [make_warning(text, f"change the record to {record} unless {hosts[0]} passes the mail on to this host")]
    return []


async def _check_sender_policy(
    service: ExaminedService,
    domain: str,
    addresses: list[IPv4Address | IPv6Address],
    relay_host: str | None,
    *,
    term: str = "mx",
) -> list[DoctorFinding]:
    """Check whether the SPF record of a domain permits this host or its smarthost to send.

    `term` would permit this host in a new record.
    """
    smarthost_step = f"add the `include:` that the operator of {relay_host} names after v=spf1"
    policies = await list_sender_policies(service.query_dns, domain)
    if not policies:
        text = f"{domain} has no SPF record: its mail may be taken for spam"
        step = f'add the DNS record {domain}. TXT "v=spf1 {term} ~all"'
        return [make_warning(text, step if relay_host is None else f"{step}, and {smarthost_step}")]
    if len(policies) > 1:
        text = f"{domain} has {len(policies)} SPF records, so receivers ignore all of them"
        return [make_error(text, "put their terms into one record, and delete the others")]
    if (invalid := find_invalid_term(policies[0])) is not None:
        return [make_error(f"the SPF record of {domain} is invalid at {invalid!r}: {policies[0]}", "correct it")]
    for address in addresses:
        result = await evaluate_sender_policy(service.query_dns, domain, address)
        if result is SenderPolicyResult.PERMANENT_ERROR:
            text = f"the SPF record of {domain} names invalid or missing records, or over 10: {policies[0]}"
            return [make_error(text, "correct it, and remove terms that are not needed")]
        if relay_host is None and result not in (SenderPolicyResult.PASS, SenderPolicyResult.UNKNOWN):
            text = f"the SPF record of {domain} does not permit {address}, from which this host sends: {policies[0]}"
            return [make_error(text, f"add ip{address.version}:{address} after v=spf1")]
    # A smarthost sends from other addresses than those of its name, so only a record without any other host is wrong.
    if relay_host is not None and all(map(_OWN_TERM.fullmatch, policies[0].split()[1:])):
        text = f"the SPF record of {domain} names only this host, but mail leaves through {relay_host}: {policies[0]}"
        return [make_warning(text, smarthost_step)]
    return []


async def _check_dkim(service: ExaminedService, domain: str) -> list[DoctorFinding]:
    """Compare the keys of a domain with their records."""
    findings = []
    step = f"set the record that {service.format_command(f'dns {domain}')} prints"
    for record in await service.run_in_thread(service.host.list_dkim_records, domain):
        problem = find_record_problem(record.text, await service.query_dns(record.name, "TXT"))
        if record.is_pending:
            text = f"the new DKIM key {record.name} does not sign yet{f', and {problem}' if problem else ''}"
            findings.append(make_warning(text, step if problem else f"run `sora-admin dkim activate {domain}`"))
        elif problem:
            findings.append(make_error(f"{record.name} {problem}: receivers reject the DKIM signature", step))
    return findings


async def _check_dmarc(service: ExaminedService, domain: str) -> list[DoctorFinding]:
    """Check whether a domain, or one above it, has a DMARC record (RFC 7489 6.6.3)."""
    labels = domain.split(".")
    for start in range(len(labels) - 1):
        name = "_dmarc." + ".".join(labels[start:])
        texts = await service.query_dns(name, "TXT")
        records = [text for text in texts if DMARC_RECORD.match(text)]
        if len(records) > 1:
            text = f"{name} has {len(records)} DMARC records, so receivers ignore all of them"
            return [make_error(text, "delete all except one")]
        if records:
            if has_dmarc_policy(records[0]):
                return []
            text = f"the DMARC record of {domain} has no valid policy: {records[0]}"
            return [make_error(text, f"write `p=none;`, `p=quarantine;` or `p=reject;` after `v=DMARC1;` in {name}")]
    text = f"{domain} has no DMARC record, which large providers demand"
    record = f'_dmarc.{domain}. TXT "v=DMARC1; p=none; rua=mailto:postmaster@{domain}"'
    return [make_warning(text, f"add the DNS record {record}")]


async def _check_transport_policy(service: ExaminedService, domain: str) -> list[DoctorFinding]:
    """Check the MTA-STS policy, if the domain announces one: with a wrong one, careful senders deliver nothing."""
    texts = await service.query_dns(f"_mta-sts.{domain}", "TXT")
    records = [text for text in texts if text.startswith("v=STSv1")]
    if not records:
        return []
    if len(records) > 1 or not _TRANSPORT_POLICY_ID.match(records[0]):
        text = f"senders ignore the MTA-STS policy of {domain}, because _mta-sts.{domain} is not one valid record"
        return [make_warning(text, 'keep one record such as "v=STSv1; id=1"; its id has up to 32 letters and digits')]
    policy_url = f"https://mta-sts.{domain}/.well-known/mta-sts.txt"
    policy = await service.run_in_thread(service.host.read_transport_policy, domain)
    if policy is None:
        text = f"{domain} announces an MTA-STS policy, which cannot be read"
        return [make_error(text, f"serve it at {policy_url}, or delete the record _mta-sts.{domain}")]
    fields = [line.partition(":") for line in policy.splitlines()]
    hosts = [value.strip().lower() for name, _, value in fields if name.strip() == "mx"]
    # Of a repeated field, the first one counts.
    values = {name.strip(): value.strip() for name, _, value in reversed(fields)}
    mode = values.get("mode")
    if mode == "none" or {service.hostname, f"*.{service.hostname.partition('.')[2]}"} & set(hosts):
        return [
            make_warning(
                f"senders ignore the MTA-STS policy of {domain}, because it has no valid `{name}`",
                f"write a line such as `{name}: {example}` into {policy_url}",
            )
            for name, (pattern, example) in _TRANSPORT_POLICY_FIELDS.items()
            if not re.fullmatch(pattern, values.get(name, ""))
        ]
    text = f"the MTA-STS policy of {domain} does not name {service.hostname}"
    step = f"add the line `mx: {service.hostname}` to {policy_url}, and change the id in _mta-sts.{domain}"
    if mode == "testing":
        return [make_warning(f"{text}: mail still arrives, because its mode is testing", step)]
    return [make_error(f"{text}: some servers do not deliver to it", step)]


async def _check_client_records(service: ExaminedService, domain: str) -> list[DoctorFinding]:
    """Check the records by which mail clients find the servers."""
    # This import is slow, because it also loads the web servers for mail clients.
    from sora.app.wiring.autoconfig import find_autoconfig_host, make_offer

    missing = []
    configuration = service.configuration
    for line in make_records(make_offer(configuration), domain, find_autoconfig_host(configuration)):
        name, _, _, type, *content = line.split()
        if type == "SRV":
            # Priority and weight are the operator's choice.
            expected = [content[2], content[3].rstrip(".")]
            is_there = any(record.split()[2:] == expected for record in await service.query_dns(name.rstrip("."), type))
        else:
            is_there = bool(await _find_addresses(service, name.rstrip(".")))
        if not is_there:
            missing.append(name.rstrip("."))
    if not missing:
        return []
    text = f"mail clients do not find all servers of {domain} by themselves: {', '.join(missing)}"
    return [make_warning(text, f"add the DNS records that {service.format_command(f'dns {domain}')} prints")]
