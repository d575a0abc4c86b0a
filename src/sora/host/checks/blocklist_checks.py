"""Checks whether the main blocklists answer Rspamd's resolver, by their test entries (RFC 5782 5)."""

import re
from ipaddress import IPv4Address
from typing import Final, NamedTuple

from sora.core.system.file_status import is_present
from sora.host.checks.examined_service import DoctorFinding, ExaminedService, make_error, make_warning
from sora.host.setup import filter_resolver, spam_filter
from sora.net.dns_client import DNS_PORT, DnsClient, DnsQuery, DnsUnavailable


class Blocklist(NamedTuple):
    """A list that Rspamd asks by default."""

    rule: str
    """Its name in Rspamd's `rbl.conf`."""
    zone: str
    test_entry: str


BLOCKLISTS: Final = (
    Blocklist("spamhaus", "zen.spamhaus.org", "2.0.0.127"),
    Blocklist("DBL", "dbl.spamhaus.org", "dbltest.com"),
    Blocklist("URIBL_MULTI", "multi.uribl.com", "test.uribl.com"),
    Blocklist("SURBL_MULTI", "multi.surbl.org", "test.surbl.org"),
)
_LISTED: Final = re.compile(r"127\.0\.(?!0\.(?:1|255)$)\d+\.\d+")
"""Spamhaus refuses with 127.255.255.*, and the others with 127.0.0.1 or 127.0.0.255."""
_SETTINGS_TOKEN: Final = re.compile(
    r"""(?P<section>\w*)["'\s=:]*{|}|\b(?P<change>enabled\W+(?i:false|no|off)\b|rbl"?\s*[=:])"""
)
"""The start or end of a section in `rbl.conf`, or a setting that turns off or replaces a list."""
_GUIDE: Final = "docs/operate/mail-in-spam.md"


async def check_blocklists(service: ExaminedService) -> list[DoctorFinding]:
    """Ask the lists as Rspamd does, if Postfix uses Rspamd."""
    if not await service.run_in_thread(_has_spam_filter, service):
        return []
    resolver = await service.run_in_thread(filter_resolver.find_resolver)
    try:
        server = None if resolver is None else _parse_resolver(resolver)
    except ValueError:
        # Rspamd also takes names and IPv6 addresses, which the DNS client does not.
        return []
    query_dns = service.query_dns if server is None else DnsClient(service.clock, server)
    set_up = f"run {service.format_command(f'quickstart {service.domains[0]}' if service.domains else 'quickstart')}"
    try:
        await query_dns("org", "A")
    except DnsUnavailable:
        if server is None:
            # The other checks report the system's resolver.
            return []
        text = f"Rspamd's resolver {resolver} does not work, so it checks no blocklists, SPF, DKIM or DMARC"
        step = f"{set_up}, which starts Unbound or else goes back to the system's resolver"
        return [make_error(text, step if server == filter_resolver.ADDRESS else "correct it in Rspamd's options.inc")]
    lists = await service.run_in_thread(_list_used_blocklists)
    refusing = [one.zone for one in lists if not await _has_test_entry(query_dns, one)]
    if not refusing:
        return []
    text = f"blocklists do not answer Rspamd's resolver, so more spam gets through: {', '.join(refusing)}"
    if server is None and await service.run_in_thread(_is_resolver_left_to_operator):
        return [make_warning(text, f"name a resolver in Rspamd's options.inc, as {_GUIDE} says")]
    if server is None:
        return [make_warning(text, f"open outgoing port 53 and {set_up}, or name a resolver as {_GUIDE} says")]
    return [make_warning(text, f"ask these lists for access, or turn them off as {_GUIDE} says")]


def _has_spam_filter(service: ExaminedService) -> bool:
    return service.host.has_postfix() and spam_filter.MILTER in service.host.read_postfix_list("smtpd_milters")


def _is_resolver_left_to_operator() -> bool:
    """Tell whether Unbound works, but the operator's options do not name it. Quickstart cannot change that."""
    return is_present(spam_filter.RESOLVER_FILE) and not spam_filter.includes_resolver()


def _parse_resolver(text: str) -> tuple[str, int]:
    """Return the address and the port in `ADDRESS[:PORT[:WEIGHT]]`. Raises `ValueError`."""
    address, *numbers = text.split(":")
    return str(IPv4Address(address)), int(numbers[0]) if numbers else DNS_PORT


def _list_used_blocklists() -> list[Blocklist]:
    """Return the lists that the operator has neither turned off nor given another zone, as for a subscription."""
    sections, changed = [""], set()
    for token in _SETTINGS_TOKEN.finditer(spam_filter.read_operator_settings("rbl.conf")):
        if token["section"] is not None:
            sections.append(token["section"])
        elif token["change"]:
            changed.add(sections[-1])
        elif len(sections) > 1:
            sections.pop()
    return [one for one in BLOCKLISTS if not changed & {"", one.rule}]


async def _has_test_entry(query_dns: DnsQuery, blocklist: Blocklist) -> bool:
    try:
        return any(map(_LISTED.fullmatch, await query_dns(f"{blocklist.test_entry}.{blocklist.zone}", "A")))
    except DnsUnavailable:
        return False
