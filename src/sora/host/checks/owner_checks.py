"""Asks who owns the domains that may be customers, until the operator has said so."""

from typing import Final

from sora.app.wiring.storage import OpenStorage
from sora.host.checks.examined_service import NO_DATABASE, DoctorFinding, ExaminedService, make_warning

NAMED_DOMAINS_MAX: Final = 10


async def check_owners(service: ExaminedService) -> list[DoctorFinding]:
    """Return one question about all undeclared domains that count as customers, or have rights of their own."""
    if service.storage is None:
        return [NO_DATABASE]
    doubtful = await service.storage.store.domains.list_doubtful_owners()
    if isinstance(service.storage, OpenStorage) and (router := service.storage.cell_router) is not None:
        for domain in list(doubtful):
            # Any cell may store a customer's key, but only its home knows whether it was declared.
            placement = await router.find_placement(domain)
            if placement is not None and placement.is_customer and not doubtful[domain]:
                del doubtful[domain]
    if not doubtful:
        return []
    reasons = {True: "counts as a customer", False: "counts as yours, but has its own key or administrator"}
    named = [f"{domain} ({reasons[is_customer]})" for domain, is_customer in doubtful.items()][:NAMED_DOMAINS_MAX]
    others = f" and {len(doubtful) - len(named)} more" if len(doubtful) > len(named) else ""
    subject = next(iter(doubtful)) if len(doubtful) == 1 else "DOMAIN"
    own, customer = (
        service.format_command(f"organisations set {subject} --owner {one}") for one in ("operator", "customer")
    )
    step = f"run {own} if it is yours, or else {customer}; `organisations set-default` answers for all domains"
    return [make_warning(f"nobody has said whether you or a customer owns {', '.join(named)}{others}", step)]
