"""The operation that shows the DNS records of a domain."""

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.parameters import DOMAIN
from sora.rest.operation import OperationList, path

OPERATIONS = OperationList()


@attrs.frozen
class AskDnsRecords:
    domain: str = path(DOMAIN, "The domain. It needs no accounts yet.")


@attrs.frozen
class SuggestedRecord:
    """A DNS record that a domain should have."""

    name: str
    type: str
    value: str


@attrs.frozen
class SuggestedRecords:
    """The DNS records that a domain should have."""

    records: tuple[SuggestedRecord, ...]


@OPERATIONS.add("GET", "/domains/{domain}/dns")
async def list_dns_records(caller: AdministrationCaller, command: AskDnsRecords) -> SuggestedRecords:
    """List the DNS records of a domain that uses this host: MX, SPF, DMARC, quickstart's DKIM key, client settings."""
    from sora.protocols.autoconfig.records import make_mail_records

    services = caller.services
    mail_records = make_mail_records(command.domain, services.hostname, services.autoconfig)
    lines = [*mail_records, *services.make_host_records(command.domain)]
    fields = (line.split(maxsplit=4) for line in lines)
    return SuggestedRecords(tuple(SuggestedRecord(name, type, value) for name, _, _, type, value in fields))
