"""The sections about OpenID providers: their bearer tokens, and single sign-on."""

# ruff: noqa: RUF009  the calls declare attrs fields

from pathlib import Path

import attrs

from sora.config.kinds import BOOLEAN, DURATION, HOST_NAME, PATH, SECRET, TEXT, choice, in_range, list_of, table_of
from sora.config.secret import Secret
from sora.config.setting import setting

ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
"""The permitted signature algorithms.

None is symmetric, because a published key must not be able to sign (RFC 8725 2.1).
"""
_SUBJECT_TEXT = "The claim that names a user for good. An account is linked with its value in the first token."
_REQUIRED_TEXT = "Claims that a token must have, each with this value or with a list that contains it."
_UNVERIFIED_TEXT = "Accept an `email` that the provider has not verified. Only safe if users cannot choose it."


@attrs.frozen(kw_only=True)
class OAuthSection:
    """Sign-in with bearer tokens of an OpenID Connect provider (OAUTHBEARER, XOAUTH2)."""

    issuer: str | None = setting(
        TEXT,
        None,
        "The provider, as the `iss` claim of its tokens names it. Default: no tokens are accepted.",
        example="https://login.example.org/realms/mail",
    )
    audience: tuple[str, ...] = setting(list_of(TEXT), (), "Accepted values of the `aud` claim.", example=["mail"])
    account_claim: str = setting(
        TEXT, "email", "The claim that has an address of the account. The provider must have verified it."
    )
    account_domain: str | None = setting(HOST_NAME, None, "Domain to add to a name without one.", example="example.org")
    subject_claim: str = setting(TEXT, "sub", _SUBJECT_TEXT)
    required_claims: dict[str, str] = setting(
        table_of(TEXT), attrs.Factory(dict), _REQUIRED_TEXT, example={"groups": "mail"}
    )
    accept_unverified_email: bool = setting(BOOLEAN, False, _UNVERIFIED_TEXT)
    scope: str | None = setting(
        TEXT, None, "Scope that a token must have. Clients are told to request it.", example="mail"
    )
    algorithms: tuple[str, ...] = setting(
        list_of(choice(*ALGORITHMS)), ("RS256", "PS256", "ES256", "EdDSA"), "Accepted signature algorithms of tokens."
    )
    jwks_url: str | None = setting(
        TEXT,
        None,
        "URL of the provider's keys. Default: as in its /.well-known/openid-configuration.",
        example="https://login.example.org/realms/mail/keys",
        shared=False,
    )
    keys_ttl: float = setting(in_range(DURATION, 60, 86_400), 3600.0, "How long these keys are cached.")
    introspection_url: str | None = setting(
        TEXT,
        None,
        "URL where the provider checks tokens (RFC 7662). Default: sora verifies them itself.",
        example="https://login.example.org/realms/mail/introspect",
        shared=False,
    )
    introspection_ttl: float = setting(
        in_range(DURATION, 0, 3600), 60.0, "How long the result of such a check is cached. 0: not cached."
    )
    client_id: str | None = setting(TEXT, None, "Client ID for these checks.", example="sora")
    client_secret: Secret | None = setting(
        SECRET, None, "Client secret for these checks.", example="env:SORA_OAUTH_SECRET", shared=False
    )
    clock_skew: float = setting(
        in_range(DURATION, 0, 600), 30.0, "Accepted difference between the provider's clock and this host's."
    )
    timeout: float = setting(in_range(DURATION, 0.1, 60), 10.0, "Timeout of a request to the provider.", shared=False)
    ca_file: Path | None = setting(
        PATH,
        None,
        "PEM certificates to trust for the provider. Default: the system's.",
        example="/etc/sora/login-ca.pem",
        shared=False,
    )


@attrs.frozen(kw_only=True)
class SingleSignOnSection:
    """Sign-in to the webmail and the admin page at an OpenID Connect provider."""

    issuer: str | None = setting(
        TEXT,
        None,
        "The provider, as the `iss` claim of its tokens names it. Default: no single sign-on.",
        example="https://login.example.org/realms/mail",
    )
    client_id: str | None = setting(TEXT, None, "Client ID of the pages at the provider.", example="webmail")
    client_secret: Secret | None = setting(
        SECRET,
        None,
        "Client secret. Default: a public client.",
        example="file:/etc/sora/single-sign-on.secret",
        shared=False,
    )
    name: str | None = setting(
        TEXT, None, "The provider's name on the sign-in page. Default: its host name.", example="Example ID"
    )
    scope: str = setting(TEXT, "openid email", "Scopes to request, separated by blanks.")
    trusted_audiences: tuple[str, ...] = setting(
        list_of(TEXT), (), "Other values that the `aud` claim of an ID token without `azp` may have.", example=["mail"]
    )
    account_claim: str = setting(
        TEXT, "email", "The claim that has an address of the account. Users must not be able to choose its value."
    )
    account_domain: str | None = setting(HOST_NAME, None, "Domain to add to a name without one.", example="example.org")
    subject_claim: str = setting(TEXT, "sub", _SUBJECT_TEXT)
    required_claims: dict[str, str] = setting(
        table_of(TEXT), attrs.Factory(dict), _REQUIRED_TEXT, example={"groups": "mail"}
    )
    accept_unverified_email: bool = setting(BOOLEAN, False, _UNVERIFIED_TEXT)
    timeout: float = setting(in_range(DURATION, 0.1, 60), 10.0, "Timeout of a request to the provider.", shared=False)
    ca_file: Path | None = setting(
        PATH,
        None,
        "PEM certificates to trust for the provider. Default: the system's.",
        example="/etc/sora/login-ca.pem",
        shared=False,
    )
