"""The section `[auth]`: how users sign in."""

# ruff: noqa: RUF009  the calls declare attrs fields

from pathlib import Path

import attrs

from sora.config.kinds import (
    BOOLEAN,
    DURATION,
    DURATION_MAX,
    NETWORK,
    PATH,
    SECRET,
    Network,
    choice,
    in_range,
    integer,
    list_of,
)
from sora.config.secret import Secret
from sora.config.setting import setting
from sora.core import limits


@attrs.frozen(kw_only=True)
class AuthSection:
    """Sign-ins and passwords."""

    bcrypt_cost: int = setting(integer(10, 14), 12, "Cost of new bcrypt hashes. Each step doubles the work.")
    password_min_length: int = setting(
        integer(1, 72), 1, "Minimum length of new passwords, in characters. Existing ones stay valid.", shared=True
    )
    scram: str = setting(
        choice("off", "prepare", "offer"),
        "off",
        "SCRAM-SHA-256. `prepare` stores data for it when a password is set or used; `offer` also lets clients use it.",
        shared=True,
    )
    scram_iterations: int = setting(
        integer(4_096, 65_536),
        65_536,
        "More make guessing harder and each sign-in costlier for the client; some clients refuse more than 65,536.",
    )
    certificate_fields: tuple[str, ...] = setting(
        list_of(choice("email", "principal_name", "subject_email", "common_name", "user_id")),
        ("email",),
        "Fields of a client certificate that may contain the account's address. `email` and `principal_name` are "
        "in subjectAltName, the others in the subject.",
        shared=True,
    )
    accept_alias_claims: bool = setting(
        BOOLEAN,
        False,
        "Whether a token or a certificate for an alias opens its account. Otherwise it must name the primary address "
        "or one from the user directory, unless the account is linked with the token's user.",
        shared=True,
    )
    insecure_auth: bool = setting(
        BOOLEAN, False, "Allow passwords without TLS. Loopback and trusted_networks may always send them."
    )
    trusted_networks: tuple[Network, ...] = setting(
        list_of(NETWORK),
        (),
        "Networks that may send passwords without TLS and are never throttled.",
        example=["10.0.0.0/8"],
    )
    cache_ttl: float | None = setting(
        in_range(DURATION, 0, 3600),
        None,
        "How long a successful sign-in is remembered, also after the end of its connection. 0: not remembered. "
        "Default: until its password has not been used for a day.",
        example="5m",
    )
    cache_size: int = setting(integer(1, 10_000_000), 30_000, "Maximum number of remembered sign-ins.")
    cache_path: Path | None = setting(
        PATH,
        None,
        "Directory that keeps remembered sign-ins while the server restarts. Default: RuntimeDirectory of the "
        "systemd unit.",
        example="/run/sora",
    )
    credentials_max: int = setting(
        integer(1, 1_000),
        limits.CREDENTIALS_MAX,
        "Passwords of an account: its main password and app passwords.",
        shared=True,
    )
    second_factor_keys: tuple[Secret, ...] = setting(
        list_of(SECRET),
        (),
        "Long random texts that seal the secrets of authenticator apps: the first seals, all open. Default: a key in "
        "the database.",
        example=["file:/etc/sora/second-factor.key"],
        shared=True,
    )
    master_uses_kept: float = setting(
        in_range(DURATION, 86_400, DURATION_MAX),
        365 * 86_400.0,
        "How long to keep the record of accounts that masters opened.",
        shared=True,
    )
    hashing_threads: int | None = setting(
        integer(1, 256),
        None,
        "Threads that compute password hashes. Default: one less than there are processors.",
        example=2,
    )
    hashing_queue: int = setting(
        integer(1, 100_000), 5_000, "How many sign-ins may wait for these threads in each worker."
    )
    throttle: bool = setting(BOOLEAN, True, "Delay the answers to repeated failed sign-ins.")
    throttle_delay: float = setting(
        in_range(DURATION, 0, 60), 1.0, "Delay after the second failure. It doubles with each further one."
    )
    throttle_delay_max: float = setting(in_range(DURATION, 0, 120), 15.0, "Maximum delay.")
    throttle_window: float = setting(in_range(DURATION, 1, 86_400), 600.0, "Failures are forgotten after this time.")
