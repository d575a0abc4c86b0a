"""Makes the data that are stored of a new password: its hash, and keys for SCRAM if that is offered."""

import attrs

from sora.config.auth import AuthSection
from sora.core.errors import ValueRefused
from sora.core.limits import CHOSEN_PASSWORD_MIN
from sora.protocols.sasl.passwords import find_problem, find_scram_keys, generate_password, hash_password
from sora.protocols.sasl.scram import make_stored_keys, parse_keys


@attrs.frozen
class NewPasswordData:
    """The data that are stored of a password."""

    hash: str = attrs.field(repr=False)
    scram: str | None = attrs.field(repr=False)


@attrs.frozen
class PasswordHasher:
    """Hashes new passwords with the configured settings. Hashing takes long and belongs in a thread."""

    bcrypt_cost: int
    """The cost of new bcrypt hashes."""
    scram_iterations: int | None
    """Iterations of SCRAM; None: SCRAM is not offered."""
    min_length: int = 1
    """Minimum length of a new password, in characters."""

    @property
    def form_min_length(self) -> int:
        """The characters that the forms of the webmail and the admin page demand."""
        return max(self.min_length, CHOSEN_PASSWORD_MIN)

    def check_length(self, password: str) -> None:
        """Raise `ValueError` if a new password is too short."""
        if 0 < len(password) < self.min_length:
            text = f"the password has {len(password)} characters, and needs at least {self.min_length}"
            raise ValueRefused(text).with_cause("shortPassword", minimum=self.min_length)

    def _make_scram_keys(self, password: str, salt: bytes | None = None) -> str | None:
        return (
            None
            if self.scram_iterations is None
            else make_stored_keys(password.encode(), self.scram_iterations, salt=salt)
        )

    def hash_new_password(self, password: str, former_scram: str | None = None) -> NewPasswordData:
        """Hash a new password. Raises `ValueError` with the reason if it is not acceptable.

        `former_scram` has the SCRAM keys of the replaced password. The salt stays the same, so that a device which
        still uses the former password can be told from an attacker.
        """
        self.check_length(password)
        return NewPasswordData(
            hash_password(password, cost=self.bcrypt_cost), self._make_scram_keys(password, _read_salt(former_scram))
        )

    def generate_new_password(self) -> tuple[NewPasswordData, str]:
        """Return a new random password and the data to store of it."""
        password, hash = generate_password()
        return NewPasswordData(hash, self._make_scram_keys(password)), password


def make_hasher(section: AuthSection) -> PasswordHasher:
    """Return the hasher for the settings of `[auth]`."""
    iterations = section.scram_iterations if section.scram != "off" else None
    return PasswordHasher(section.bcrypt_cost, iterations, section.password_min_length)


def _read_salt(scram: str | None) -> bytes | None:
    try:
        return None if scram is None else parse_keys(scram).salt
    except ValueError:
        return None


def check_foreign_hash(text: str) -> NewPasswordData:
    """Return the data to store for a hash from another server. Raises `ValueError` with the reason."""
    text = text.strip()
    reason = find_problem(text) if text.isascii() else "it is malformed"
    if reason is not None:
        raise ValueError(f"the hash cannot be used: {reason}")
    return NewPasswordData(text, find_scram_keys(text))
