"""What an account has besides its mail and its secrets: read from a database, and given to an account that returns.

A restore of one account reads it from the backup's database, and a rebuild from the catalogue. Each step of giving can
be repeated, and leaves alone what the account has already.
"""

from collections.abc import AsyncIterable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, Final, cast

import attrs

from sora.core.accounts.password_marker import get_person_id, is_marker
from sora.core.errors import AccountExists, Impossible, NoSuchScript
from sora.core.ids import AccountId, PermanentId
from sora.core.toolkit.value import value
from sora.storage.interfaces.accounts import AccountRow, describe_given_up_address
from sora.storage.interfaces.contacts import (
    FIRST_BOOK,
    AddressBookSettings,
    CardContent,
    ContactStore,
    iterate_card_pages,
)
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.identities import IdentitySettings, StoredIdentity
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.single_sign_on import LinkPurpose, ProviderLink
from sora.storage.interfaces.vacations import VacationRow

UNLIMITED: Final = 2**31 - 1
"""What an account had is always accepted, whatever the limits are now."""
_NOBODY: Final = PermanentId("00000000-0000-0000-0000-000000000000")
"""For a member of a forward whose permanent id is unknown."""


@value
class SavedScript:
    """A filter script."""

    name: str
    text: str
    active: bool


@attrs.frozen(kw_only=True)
class AccountSettings:
    """The settings of an account at one moment. They contain no secrets and no row numbers of other accounts."""

    forward: ForwardRow | None = None
    quota: Mapping[str, int | None] = attrs.Factory(dict)
    """The limits that were set for the account, by their names in `QuotaLimits`."""
    vacation: VacationRow | None = None
    identities: Sequence[StoredIdentity] = ()
    held_for: str | None = None
    given_up_addresses: Sequence[str] = ()
    books: Mapping[int, AddressBookSettings] = attrs.Factory(dict)
    provider_links: Sequence[ProviderLink] = ()
    person_id: str = ""
    """The person of the user directory whose password opens the account."""
    is_suspended_by_directory: bool = False
    has_second_factor: bool = False
    protocols_off: Sequence[str] = ()
    is_passwordless: bool = False
    """This and the next one are rules of the account's domain."""
    requires_second_factor: bool = False


async def read_scripts(store: MailStore, account: AccountId) -> tuple[SavedScript, ...]:
    """Return the filter scripts of an account."""
    scripts = []
    for script in await store.scripts.list_script_rows(account):
        with suppress(NoSuchScript):
            text = await store.scripts.read_script(account, script.name)
            scripts.append(SavedScript(script.name, text.decode("utf-8", "replace"), script.active))
    return tuple(scripts)


async def read_settings(store: MailStore, row: AccountRow) -> AccountSettings:
    """Return the settings of an account."""
    domain, forward = row.address.rpartition("@")[2], await store.accounts.find_forward(row.id)
    main_hash = await store.credentials.find_main_hash(row.id) or ""
    if forward is not None:
        targets = [
            ForwardTarget(target.address, target.permanent_id or (_NOBODY if target.is_account else None))
            for target in forward.targets
        ]
        forward = attrs.evolve(forward, targets=tuple(targets))
    identities = [one for one in await store.identities.list_identities(row.id) if one.owner is None]
    return AccountSettings(
        forward=forward,
        quota=await store.quotas.read_own_limits(row.id),
        vacation=await store.vacations.find(row.id),
        identities=[one for one in identities if one.is_user_defined or one.settings != IdentitySettings()],
        held_for=None if row.held_since is None else row.held_for or "",
        given_up_addresses=row.given_up_addresses,
        books={book.id: book.settings for book in await store.contacts.list_books(row.id)},
        provider_links=await store.single_sign_on.list_links(row.id),
        person_id=get_person_id(main_hash) if is_marker(main_hash) else "",
        is_suspended_by_directory=is_marker(main_hash) and await store.credentials.is_suspended_by_directory(row.id),
        has_second_factor=bool(await store.second_factors.list_factors(row.id)),
        protocols_off=row.protocols_off,
        is_passwordless=await store.single_sign_on.is_passwordless(domain),
        requires_second_factor=await store.second_factors.is_required(domain),
    )


def decode_settings(values: Mapping[str, Any]) -> AccountSettings:
    """Return the settings from the JSON of an earlier release. Raises `ValueError`, `TypeError` and `KeyError`."""
    forward, vacation = values.get("forward"), values.get("vacation")
    if forward is not None:
        forward = make_known(
            ForwardRow, forward, targets=tuple(make_known(ForwardTarget, one) for one in forward["targets"])
        )
    if vacation is not None:
        moments = {name: datetime.fromisoformat(vacation[name]) for name in ("starts_at", "ends_at") if vacation[name]}
        vacation = make_known(VacationRow, vacation, **moments)
    return make_known(
        AccountSettings,
        values,
        forward=forward,
        vacation=vacation,
        given_up_addresses=tuple(values.get("given_up_addresses", ())),
        identities=[_decode_identity(identity) for identity in values.get("identities", ())],
        books={int(id): make_known(AddressBookSettings, book) for id, book in values.get("books", {}).items()},
        provider_links=tuple(
            make_known(ProviderLink, link, purpose=LinkPurpose(link["purpose"]))
            for link in values.get("provider_links", ())
        ),
    )


def _decode_identity(values: Mapping[str, Any]) -> StoredIdentity:
    settings = values["settings"]
    people = {name: tuple(map(tuple, settings[name])) for name in ("reply_to", "bcc") if settings[name] is not None}
    return make_known(StoredIdentity, values, settings=make_known(IdentitySettings, settings, **people))


def make_known[T](kind: type[T], values: Mapping[str, Any], **converted: Any) -> T:
    """Return an instance of an attrs class from JSON values, without the fields that a later version has added."""
    known = attrs.fields_dict(cast("Any", kind))
    return kind(**{name: member for name, member in values.items() if name in known} | converted)


async def restore_settings(
    store: MailStore, row: AccountRow, aliases: Iterable[str], settings: AccountSettings, *, sets_domain_rules: bool
) -> list[str]:
    """Give a returning account its aliases and settings, and return what could not be given.

    `sets_domain_rules`: false if the domain has rules of its own, which may be newer.
    """
    problems, domain = [], row.address.rpartition("@")[2]
    if sets_domain_rules and settings.requires_second_factor:
        await store.second_factors.set_required(domain, is_required=True)
    if sets_domain_rules and settings.is_passwordless:
        await store.single_sign_on.set_passwordless(domain, is_passwordless=True)
    login = await store.accounts.find_login_account(row.address) if settings.provider_links else None
    for link in settings.provider_links:
        if login is None or not await store.accounts.link_provider(login, link):
            problems.append(
                f"it is not linked with {link.issuer}: its user at that provider is linked with another account now"
            )
    problems += await _restore_addresses(store, row, aliases, settings.given_up_addresses)
    if settings.forward is not None and await store.accounts.find_forward(row.id) is None:
        await store.accounts.set_forward(row.id, settings.forward)
    if settings.held_for is not None and row.held_since is None:
        await store.recoveries.set_hold(row.id, settings.held_for)
    if settings.protocols_off:
        await store.accounts.switch_protocols(row.id, off=settings.protocols_off)
    if settings.quota and not await store.quotas.read_own_limits(row.id):
        await store.quotas.update_limits(row.id, settings.quota)
    if settings.vacation is not None and await store.vacations.find(row.id) is None:
        await store.vacations.set_vacation(row.id, settings.vacation)
    await _restore_identities(store, row.id, settings.identities)
    return problems


async def _restore_addresses(
    store: MailStore, row: AccountRow, aliases: Iterable[str], given_up: Iterable[str]
) -> list[str]:
    problems = []
    for alias in aliases:
        try:
            if alias not in row.aliases:
                await store.accounts.add_alias(row.id, alias)
        except (AccountExists, Impossible) as error:
            problems.append(f"{alias}: {error}")
    for address in given_up:
        if await store.accounts.mark_given_up(row.id, address):
            problems.append(describe_given_up_address(address))
    return problems


async def _restore_identities(store: MailStore, account: AccountId, identities: Iterable[StoredIdentity]) -> None:
    present = [one for one in await store.identities.list_identities(account) if one.owner is None]
    unchanged = {one.id for one in present if one.settings == IdentitySettings()}
    made = {(one.address, one.settings) for one in present if one.is_user_defined}
    for identity in identities:
        if not identity.is_user_defined and identity.id in unchanged:
            await store.identities.set_identity(account, identity.id, identity.settings)
        elif identity.is_user_defined and (identity.address, identity.settings) not in made:
            await store.identities.add_identity(account, identity.address, identity.settings, count_max=UNLIMITED)


async def list_missing_members(store: MailStore, account: AccountId) -> list[str]:
    """Return a problem for each target of an account's forward that this installation lacks.

    Such targets stay in the forward, and get its mail as soon as they are restored too.
    """
    forward = await store.accounts.find_forward(account)
    targets = [(target, id) for target in (forward.targets if forward else ()) if (id := target.permanent_id)]
    found = await store.accounts.locate_accounts([id for _, id in targets])
    return [
        f"the forward's target {target.address} is not here, and gets no mail: restore it too, or remove it from the "
        "forward and add its present address"
        for target, id in targets
        if (await store.grants.find_group(id) is None if target.is_group else id not in found or found[id].is_deleted)
    ]


async def restore_scripts(store: MailStore, account: AccountId, scripts: Iterable[SavedScript]) -> int:
    """Add the scripts whose names an account lacks, and return their number. An active script stays active."""
    present = await store.scripts.list_script_rows(account)
    names, count = {row.name for row in present}, 0
    for script in scripts:
        if script.name not in names:
            await store.scripts.store_script(account, script.name, script.text.encode(), count_max=UNLIMITED)
            count += 1
        if script.active and not any(row.active for row in present):
            await store.scripts.activate(account, script.name)
    return count


async def restore_contacts(
    store: ContactStore,
    account: AccountId,
    books: Mapping[int, AddressBookSettings],
    pages: AsyncIterable[Sequence[CardContent]],
) -> None:
    """Add the cards whose uids an account lacks, and the address books that they need. Other cards stay as they are."""
    present = {book.settings.name: book.id for book in await store.list_books(account)}
    uids = {card.content.uid async for page in iterate_card_pages(store, account, with_media=False) for card in page}
    async for page in pages:
        missing = []
        for card in page:
            if card.uid in uids:
                continue
            book = FIRST_BOOK
            if card.book != FIRST_BOOK and (settings := books.get(card.book)) is not None:
                if settings.name not in present:
                    present[settings.name] = await store.add_book(account, settings, count_max=UNLIMITED)
                book = present[settings.name]
            missing.append(attrs.evolve(card, book=book))
        if missing:
            await store.add_cards(account, missing, count_max=UNLIMITED, size_max=2**62)
