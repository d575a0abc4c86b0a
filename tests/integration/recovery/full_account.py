"""Fills an account with everything that a restore must bring back."""

from datetime import UTC, datetime

from sora.core.mailbox.rights import ALL_RIGHTS, RightsEdit
from sora.storage.interfaces.contacts import AddressBookSettings, CardContent
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.identities import IdentitySettings, make_address_id
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from sora.storage.interfaces.single_sign_on import LinkPurpose, ProviderLink
from sora.storage.interfaces.vacations import VacationRow
from tests.integration.recovery.installation import ANN, BOB


async def fill_account(store: MailStore) -> None:
    """Give Ann something of each part."""
    ann, bob = [await store.accounts.read_account(address) for address in (ANN, BOB)]
    await store.scripts.store_script(ann.id, "main", b"keep;", count_max=3)
    await store.scripts.activate(ann.id, "main")
    targets = ForwardTarget(BOB, bob.permanent_id), ForwardTarget("eve@example.net")
    await store.accounts.set_forward(ann.id, ForwardRow(targets=targets, is_list=True))
    await store.vacations.set_vacation(ann.id, VacationRow(text="Away", ends_at=datetime(2100, 1, 1, tzinfo=UTC)))
    book = await store.contacts.add_book(ann.id, AddressBookSettings("Work"), count_max=9)
    await store.contacts.add_cards(ann.id, [CardContent(book, "u1", '{"uid":"u1"}')], count_max=9, size_max=999)
    await store.identities.set_identity(ann.id, make_address_id("a@example.org"), IdentitySettings(name="A"))
    await store.identities.add_identity(ann.id, ANN, IdentitySettings(bcc=((None, BOB),)), count_max=9)
    await store.quotas.update_limits(ann.id, {"storage": 5_000_000, "messages": None})
    await store.recoveries.set_hold(ann.id, "case 7")
    login = await store.accounts.find_login_account(ANN)
    await store.accounts.link_provider(login, ProviderLink(LinkPurpose.SINGLE_SIGN_ON, "https://id.example", "7"))
    await store.second_factors.add_factors(ann.id, [NewFactor(id="p", kind=FactorKind.TOTP, data="x")], are_first=True)
    await store.second_factors.read_key(ann.id, b"key")
    await store.second_factors.set_required("example.org", is_required=True)
    await store.single_sign_on.set_passwordless("example.org", is_passwordless=True)
    await store.administrators.set_rights(ann.id, None)
    await store.grants.create_group("$sales@example.org")
    await store.grants.set_group_membership("$sales@example.org", ANN, member=True)
    inbox = await store.mailboxes.find(ann.id, "INBOX")
    await store.grants.change_rights(inbox.id, BOB, RightsEdit.REPLACE, ALL_RIGHTS, negative=False)
