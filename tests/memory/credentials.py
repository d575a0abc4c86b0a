"""Passwords and other credentials in memory."""

import attrs

from sora.core.errors import CredentialExists, LimitReached, NoSuchCredential
from sora.core.events import PASSWORD_REVOKED, get_account_feed_id
from sora.core.ids import AccountId
from sora.storage.interfaces.accounts import CredentialKind, StoredCredentialHash
from sora.storage.interfaces.credentials import CredentialRow, NewCredential
from tests.memory.state import MemoryState, StoredCredential, returns_fired_deferred


class MemoryCredentials:
    """`CredentialStore` in memory."""

    def __init__(self, state: MemoryState) -> None:
        self._state = state

    @returns_fired_deferred
    def find_main_hash(self, account: AccountId) -> str | None:
        hashes = [credential.hash for credential in self._state.get_account(account).credentials]
        return next((stored.hash for stored in hashes if stored.kind is CredentialKind.MAIN), None)

    @returns_fired_deferred
    def is_suspended_by_directory(self, account: AccountId) -> bool:
        """The store in memory has no links to a user directory."""
        return False

    @returns_fired_deferred
    def record_directory_suspension(self, account: AccountId, person_id: str) -> None:
        raise NotImplementedError("only rebuilds need this, which are tested with PostgreSQL")

    @returns_fired_deferred
    def list_credentials(self, account: AccountId) -> list[CredentialRow]:
        owner = self._state.accounts.get(account)
        return [] if owner is None else [_make_row(credential) for credential in owner.credentials]

    @returns_fired_deferred
    def add(self, account: AccountId, new: NewCredential, *, count_max: int) -> int:
        owner = self._state.get_account(account)
        if new.kind is CredentialKind.APP and any(
            credential.hash.kind is CredentialKind.APP and credential.hash.name == new.name
            for credential in owner.credentials
        ):
            raise CredentialExists(f"the account has a password named {new.name!r} already")
        if len(owner.credentials) >= count_max:
            raise LimitReached(f"an account has at most {count_max} passwords")
        made = make_credential(self._state, new)
        owner.credentials.append(made)
        self._state.announce((get_account_feed_id(account), 0))
        if new.kind is CredentialKind.APP:
            self._state.log_object_change(account, "AppPassword", f"P{made.hash.id}", is_new=True)
        return made.hash.id

    @returns_fired_deferred
    def revoke(self, account: AccountId, credential: int) -> None:
        owner = self._state.accounts.get(account)
        credentials = (
            [stored for stored in owner.credentials if stored.hash.id == credential] if owner is not None else []
        )
        if owner is None or not credentials:
            raise NoSuchCredential("the account has no such password")
        owner.credentials.remove(credentials[0])
        self._state.announce((get_account_feed_id(account), 0))
        if credentials[0].hash.kind is CredentialKind.MAIN:
            self._state.end_sign_ins(owner, keeps_app_pushes=True)
        else:
            self._state.announce((get_account_feed_id(account), credential), reader=PASSWORD_REVOKED)
            self._state.log_object_change(account, "AppPassword", f"P{credential}", is_gone=True)


def make_credential(state: MemoryState, new: NewCredential) -> StoredCredential:
    """Return a credential with a new id."""
    held = StoredCredentialHash(
        state.take_number("credential"), **attrs.asdict(new, recurse=False, filter=lambda a, _: a.name != "expires_at")
    )
    return StoredCredential(held, created_at=state.now(), expires_at=new.expires_at)


def _make_row(one: StoredCredential) -> CredentialRow:
    return CredentialRow(
        id=one.hash.id,
        kind=one.hash.kind,
        name=one.hash.name,
        protocols=one.hash.protocols,
        networks=tuple(map(str, one.hash.networks)),
        created_at=one.created_at,
        expires_at=one.expires_at,
        last_used=one.last_used,
    )
