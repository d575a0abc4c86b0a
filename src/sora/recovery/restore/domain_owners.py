"""Decides in which domains a restored or merged account may get addresses.

The principle: a restore neither activates a domain against the provider's decision, nor enters one that has another
owner. See `docs/design/organisations.md`.
"""

from collections.abc import AsyncIterator, Collection, Iterable
from typing import Final

import attrs

from sora.core.accounts.organisation_states import OrganisationState
from sora.recovery.errors import BackupFailed
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.domains import OrganisationRow
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.interfaces.mail_store import MailStore

_ACCOUNTS_AT_ONCE: Final = 20
"""A page is small, because the first account usually shows who owns a domain."""


@attrs.frozen
class DomainOwnerCheck:
    """Compares the domains of a saved state with the live ones. Methods raise the errors of the stores."""

    _source: MailStore
    _target: MailStore
    _is_merge: bool = attrs.field(kw_only=True)
    """Whether the saved state is the later one, so that a missing domain is new, and not removed."""

    async def admit_account(self, former: AccountRow, advice: str) -> None:
        """Raise `BackupFailed` unless an account may be created with its primary address."""
        if (obstacle := await self._find_obstacle(former, _get_domain(former.address))) is not None:
            raise BackupFailed(f"{former.address} is not restored: {obstacle}. {advice}")

    async def has_other_owner(self, former: AccountRow) -> bool:
        """Tell whether the domain of an account's primary address is here, and may have another owner."""
        domain = _get_domain(former.address)
        is_here = await self._target.domains.find_organisation(domain) is not None
        return is_here and await self._find_obstacle(former, domain) is not None

    async def select_aliases(self, former: AccountRow, aliases: Iterable[str]) -> tuple[list[str], list[str]]:
        """Return the aliases that an account may get, and a problem for each other one."""
        admitted = []
        problems = []
        for alias in aliases:
            if (obstacle := await self._find_obstacle(former, _get_domain(alias))) is None:
                admitted.append(alias)
            else:
                problems.append(f"the alias {alias} is not restored: {obstacle}. Add it if it is still right")
        return admitted, problems

    async def _find_obstacle(self, former: AccountRow, domain: str) -> str | None:
        saved = await self._source.domains.find_organisation(domain)
        live = await self._target.domains.find_organisation(domain)
        if saved is None:
            return None
        if live is not None:
            is_same = saved.permanent_id == live.permanent_id or await self._has_same_owner(former, domain, saved, live)
            return None if is_same else f"{domain} may have another owner now"
        remedy = f"`sora-admin organisations set {domain}` with `--status prepared` or `--status active` creates it"
        if not self._is_merge and await self._is_same_database():
            return f"{domain} is no longer a domain of this server; {remedy}"
        state = OrganisationState.PREPARED if domain in saved.prepared_domains else saved.state
        if state is not OrganisationState.ACTIVE:
            return f"{domain} was {state.value}, and is missing here; {remedy}"
        return None

    async def _has_same_owner(
        self, former: AccountRow, domain: str, saved: OrganisationRow, live: OrganisationRow
    ) -> bool:
        """Judge by who uses a domain, because a link, a move or a restore gives the same people another id."""
        own = {*saved.domains, *await self._source.domains.list_organisation_domains(_get_domain(former.address))}
        has_strangers = False
        for name in live.domains:
            async for _, known in self._iterate_accounts(domain=name):
                if known is not None and _get_domain(known.address) in own:
                    return True
                has_strangers = True
        if await self._target.domains.is_administered(domain):
            return False
        # On a new server, the operator may have created accounts before the restore.
        if not await self._is_same_database():
            return True
        return not (has_strangers or await self._has_foreign_aliases(domain, own))

    async def _has_foreign_aliases(self, domain: str, own: Collection[str]) -> bool:
        """Tell whether only accounts outside the `own` domains have aliases in a domain, and some of these are new."""
        has_new = False
        async for row, known in self._iterate_accounts(address_part=f"@{domain}"):
            aliases = {alias for alias in row.aliases if _get_domain(alias) == domain}
            if aliases and known is not None and _get_domain(known.address) in own:
                return False
            if aliases.difference(() if known is None else known.aliases):
                has_new = True
        return has_new

    async def _iterate_accounts(
        self, *, domain: str | None = None, address_part: str | None = None
    ) -> AsyncIterator[tuple[AccountRow, AccountRow | None]]:
        """Yield live accounts, each with the same one of the saved state. Purged ones do not count in either."""
        after = ""
        while page := await self._target.accounts.list_accounts(
            after=after, limit=_ACCOUNTS_AT_ONCE, domain=domain, address_part=address_part
        ):
            for row in page:
                if not (row.is_purged or row.address.startswith(DOMAIN_OWNER_NAME)):
                    known = await self._source.accounts.find_account(row.permanent_id)
                    yield row, None if known is None or known.is_purged else known
            after = page[-1].address

    async def _is_same_database(self) -> bool:
        return await self._target.accounts.read_salt_key() == await self._source.accounts.read_salt_key()


def _get_domain(address: str) -> str:
    return address.rpartition("@")[2]
