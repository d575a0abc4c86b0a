"""The user directory as sign-ins and deliveries meet it: it checks passwords, and says whose an address is."""

from collections.abc import Sequence
from hashlib import blake2b
from typing import Final

from twisted.logger import Logger

from sora.aio import Reactor
from sora.auth.password_verifier import PasswordUnusable
from sora.auth.refused_passwords import RefusedPasswords
from sora.config.directory import DirectorySection
from sora.core.accounts.account_states import AccountKind, AccountState
from sora.core.accounts.password_marker import get_person_id, is_marker
from sora.core.errors import AccountExists, DirectoryUnavailable, Impossible
from sora.core.ids import AccountId
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.directory.account_editor import LinkedAccountEditor, find_account_link
from sora.directory.client import DirectoryClient
from sora.directory.people import DirectoryPerson, PasswordVerdict, select_addresses
from sora.directory.sync_plan import describe_contest, describe_missing_id, drop_contested, find_claims, is_absent
from sora.storage.interfaces.accounts import AccountStatus, LoginAccount
from sora.storage.interfaces.directory_links import CellLinks, DirectoryLinkStore, LinkedAccount
from sora.storage.interfaces.mail_store import MailStore

_CONFIRMED_TOKENS_MAX: Final = 20_000
"""Tokens and certificates of which each process remembers that they may open their account."""
AWAY_TEXT: Final = "the user directory cannot answer now, try again later"
"""The text for clients. The reason names servers and entries, so only the log has it."""


class UserDirectory:
    """The directory of one store."""

    log = Logger()

    def __init__(
        self,
        section: DirectorySection,
        client: DirectoryClient,
        store: MailStore,
        links: DirectoryLinkStore,
        reactor: Reactor,
        cells: CellLinks,
    ) -> None:
        self.section = section
        self.password_ttl = section.password_ttl
        self.client = client
        self.store = store
        self.links = links
        self.reactor = reactor
        self.editor = LinkedAccountEditor(store, links, cells)
        self.cells = cells
        self._confirmed_until = BoundedCache[bytes, float](_CONFIRMED_TOKENS_MAX)

    async def check_password(self, marker: str, password: bytes, refusals: RefusedPasswords) -> bool:
        """Return whether the person of a marker has a password. Raises `PasswordUnusable` and temporary errors."""
        if not password:
            return False
        try:
            # By id, so that a person who gets the account's address does not get the account.
            person = await self.client.find_by_id(get_person_id(marker))
            if person is not None and not person.is_enabled:
                await self._suspend_person(person)
            if person is None or not person.has_mail:
                raise PasswordUnusable("the person is disabled or missing in the user directory, or has no address")
            if not await self._try_password(person, password, refusals):
                return False
        except DirectoryUnavailable:
            raise DirectoryUnavailable(AWAY_TEXT) from None
        await self.editor.update_marker(marker, person)
        return True

    async def _suspend_person(self, person: DirectoryPerson) -> None:
        """Suspend the account of a disabled person, without waiting for the next sync."""
        link = await self.links.find_link(person.id)
        if link is not None and link.state is AccountState.ACTIVE:
            await self.editor.suspend_account(link)

    async def _try_password(self, person: DirectoryPerson, password: bytes, refusals: RefusedPasswords) -> bool:
        """Return whether the directory accepts a password. One that it has called wrong is not sent again soon."""
        if person.password_problem:
            self.log.warn(
                "{person} cannot sign in: {reason}",
                event="user-directory-hash-unusable",
                person=person.label,
                reason=person.password_problem,
            )
            raise PasswordUnusable("the user directory has no usable password for the person")
        subject = f"{person.password_marker} {person.revision}"
        if refusals.is_refused(subject, password, self.section.refusal_ttl):
            return False
        verdict = await self.client.check_password(person, password)
        if verdict is PasswordVerdict.WRONG:
            refusals.record_refusal(subject, password)
        elif verdict is PasswordVerdict.EXPIRED:
            raise PasswordUnusable("the person must first change the password in the user directory")
        elif verdict is PasswordVerdict.REFUSED:
            raise PasswordUnusable("wrong password, or the user directory refuses the person, as after a lock-out")
        return verdict is PasswordVerdict.ACCEPTED

    async def confirm_address(self, login: LoginAccount, address: str, evidence: bytes, *, accepts_alias: bool) -> bool:
        """Return whether a token or certificate for an address may open the account that has it.

        The address may have passed to another person since the last sync. That person has another `evidence`, so the
        answer is remembered for each token. Raises temporary errors.
        """
        key, now = blake2b(f"{login.account}\0{address}\0".encode() + evidence).digest(), self.reactor.seconds()
        if now < (self._confirmed_until.get(key) or 0.0):
            return True
        try:
            is_confirmed = await self._is_owner_address(
                login, await self.client.resolve_address(address), accepts_alias=accepts_alias
            )
        except DirectoryUnavailable:
            raise DirectoryUnavailable(AWAY_TEXT) from None
        if is_confirmed:
            self._confirmed_until.put(key, now + self.password_ttl)
        return is_confirmed

    async def _is_owner_address(self, login: LoginAccount, address: str, *, accepts_alias: bool) -> bool:
        link = await find_account_link(await self.cells.find_links(login.address), login.account)
        main = login.main_credential
        if link is not None:
            person_id, given = link.person_id, link.applied.addresses
        elif main is not None and is_marker(main.hash):
            # The next sync restores the link.
            person_id, given = get_person_id(main.hash), ()
        else:
            return accepts_alias or address == login.address
        claimants = find_claims(await self.client.find_by_addresses([address])).get(address, [])
        if claimants or address in (login.address, *given):
            return {person.id for person in claimants} == {person_id}
        # This alias was added in sora.
        owner = await self.client.find_by_id(person_id) if accepts_alias else None
        return owner is not None and owner.has_mail

    async def has_passed_on(self, address: str, account: AccountId) -> bool:
        """Return whether the next sync will give an account's address to another person; False during an outage."""
        link = await find_account_link(self.links, account)
        if link is None or address not in (link.address, *link.applied.addresses):
            return False
        try:
            claimants = find_claims(await self.client.find_by_addresses([address])).get(address, [])
        except DirectoryUnavailable:
            return False
        return bool(claimants) and all(person.id and person.id != link.person_id for person in claimants)

    async def find_leaver(self, account: AccountId) -> LinkedAccount | None:
        """Return the link of an account if its person is disabled or gone; during an outage, as of the last sync.

        A team has no person, whatever its entry says.
        """
        link = await find_account_link(self.links, account)
        if link is None or link.kind is AccountKind.TEAM:
            return None
        try:
            person = await self.client.find_by_id(link.person_id)
        except DirectoryUnavailable:
            return link if link.applied.has_left else None
        return link if person is None or not person.is_enabled or is_absent(link, person) else None

    async def list_own_passwords(self) -> list[str]:
        """Return the addresses of the active linked accounts whose main password was set in sora."""
        addresses: list[str] = []
        after = 0
        while page := await self.links.list_links(after=after):
            after = page[-1].account
            addresses += [
                link.address
                for link in page
                if link.password_marker is None
                and link.state.rules.signs_in
                and await self.store.credentials.find_main_hash(link.account) is not None
            ]
        return addresses

    async def is_linked(self, account: AccountId) -> bool:
        """Return whether an account belongs to a person of the directory."""
        return await find_account_link(self.links, account) is not None

    async def find_person(self, address: str, *, or_disabled: bool = False) -> DirectoryPerson | None:
        """Return the enabled person with an address. Raises `AccountExists` if several have it, and `Impossible`.

        `or_disabled`: a disabled person counts if no enabled one has the address.
        """
        people = await self.client.find_by_addresses([address])
        claimants = find_claims(people).get(address, people if or_disabled else [])
        if len(claimants) > 1:
            raise AccountExists(describe_contest(address, claimants))
        if claimants and not claimants[0].id:
            raise Impossible(describe_missing_id(claimants[0]))
        return claimants[0] if claimants else None

    async def has_entry(self, address: str) -> bool:
        """Return whether an entry has an address, also a disabled one. Raises as `find_person`."""
        is_served = address.rpartition("@")[2] in self.section.domains
        return is_served and await self.find_person(address, or_disabled=True) is not None

    async def provide_team_account(self, address: str) -> None:
        """Create the missing account of the entry with this primary address, also of a disabled one."""
        if address.rpartition("@")[2] not in self.section.domains:
            return
        person = await self.find_person(address, or_disabled=True)
        if person is None or await self.links.find_link(person.id) is not None:
            return
        if person.addresses[:1] != (address,):
            raise AccountExists(
                f"{address} is a further address of {person.label} in the user directory, not the primary one"
            )
        await self.editor.create_account(drop_contested(person, None, await self.find_rivals(person)))

    async def check_aliases(self, address: str, aliases: Sequence[str]) -> None:
        """Raise `AccountExists` if an alias for the account with an address would take another person's mail."""
        wanted = select_addresses(aliases, self.section.domains)
        try:
            people = await self.client.find_by_addresses(wanted) if wanted else []
        except DirectoryUnavailable:
            raise DirectoryUnavailable(AWAY_TEXT) from None
        for alias, claimants in find_claims(people).items():
            if alias in wanted and not any(address in person.addresses for person in claimants):
                links = [await self.links.find_link(person.id) for person in claimants]
                # The addresses of a deleted account are free, as those of a local one are.
                if not any(
                    link and (link.address == address or link.status is AccountStatus.DELETED) for link in links
                ):
                    raise AccountExists(f"{alias} belongs to a person of the user directory")

    async def find_rivals(self, person: DirectoryPerson) -> dict[str, list[DirectoryPerson]]:
        """Return the enabled people by the addresses of a person."""
        if len(person.addresses) == 1:
            return {person.addresses[0]: [person]}
        return find_claims(await self.client.find_by_addresses(person.addresses))
