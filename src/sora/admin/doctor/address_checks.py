"""Finds addresses whose mail waits after a restore."""

import shlex
from typing import Final

from sora.admin.doctor.examined_service import NO_DATABASE, DoctorFinding, ExaminedService, make_error
from sora.core.errors import ConfigurationInvalid, ObjectStoreUnavailable
from sora.mail.catalogue_mark import CatalogueMark

NAMED_ADDRESSES_MAX: Final = 100


async def check_addresses(service: ExaminedService) -> list[DoctorFinding]:
    """Name the addresses about which the operator must decide."""
    if service.storage is None:
        return [NO_DATABASE]
    findings = []
    for address in await service.storage.store.accounts.list_given_up_addresses(limit=NAMED_ADDRESSES_MAX):
        confirm = service.format_command(shlex.join(["accounts", "update", "--email", address, "--add-alias", address]))
        text = f"{address} takes neither mail nor sign-ins, because its account had given it up before a restore"
        step = f"give it to the account that the restore has named, or keep it where it is with {confirm}"
        findings.append(make_error(text, step))
    catalogue, import_command = service.storage.store.catalogue, service.format_command("import-s3")
    origin = await catalogue.identify_database()
    is_set_back = origin.needs_review
    if not is_set_back and service.configuration.catalogue.enabled and await catalogue.may_be_copy():
        try:
            mark = CatalogueMark(service.storage.store, service.storage.objects, needs_mark=True)
            is_set_back = await mark.is_set_back(origin)
        except (ObjectStoreUnavailable, ConfigurationInvalid) as error:
            text = "all mail waits, because only the object store can tell whether the database was restored"
            findings.append(make_error(text, str(error)))
    if is_set_back:
        text = "the database was set back, and its addresses have not been compared with the catalogue yet"
        step = f"wait for a server with background jobs to do that, or run {import_command}, which names any obstacle"
        findings.append(make_error(text, step))
    for address in await catalogue.list_awaited_addresses(limit=NAMED_ADDRESSES_MAX):
        location = await service.storage.store.accounts.locate_address(address)
        if location is not None and location.cell and not location.is_lost:
            continue
        text = f"mail for {address} waits, because only the catalogue has its account"
        findings.append(make_error(text, f"run {import_command}, or give the address to an account"))
    return findings
