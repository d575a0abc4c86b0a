"""Verifies bearer tokens: signed ones by their signature (RFC 7519), others by asking their issuer (RFC 7662)."""

import hashlib
import math
import secrets
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Protocol

import attrs
import jwt

from sora.auth.issuer_keys import DocumentFetcher, IssuerKeys
from sora.core.errors import Busy
from sora.storage.interfaces.single_sign_on import LinkPurpose, ProviderLink

INTROSPECTIONS_MAX: Final = 100
"""Maximum number of simultaneous requests to the issuer; further clients are told to retry."""
CACHED_TOKENS_MAX: Final = 10_000
"""Number of cached answers; the oldest ones are dropped first."""
SUBJECT_MAX: Final = 255
"""Characters of a subject (OpenID Connect Core 2)."""
GOOGLE_ISSUER: Final = "https://accounts.google.com"
"""Its tokens may name it without the scheme."""
_ENTRA_ISSUERS: Final = ("https://login.microsoftonline.com/", "https://sts.windows.net/")
_ENTRA_BACKDATING: Final = 300
"""Seconds by which Entra ID sets `iat` back. Other providers send `tid` too, so only the issuer tells."""
_TIMESTAMP_MAX: Final = 2.0**53
_ENTRA_ADVICE: Final = 'add the optional claims email and xms_edov there, or add upn and set account_claim = "upn"'


class TokenRefused(Exception):
    """A token is not valid; the text is for the log and contains nothing that could be used as a token."""


class ClaimRefused(TokenRefused):
    """A token does not meet the settings. The text names the setting, and may be shown to the token's user."""


@attrs.frozen
class TokenIdentity:
    """The identity in a valid token."""

    name: str
    """The account's address as the issuer knows it."""
    expires_at: float
    """The expiry time in seconds since 1970; `math.inf` if the token does not expire."""
    link: ProviderLink
    """The issuer's user. The subject is empty if the token names none."""
    issued_before: float = math.inf
    """A moment just after the token was issued, in seconds since 1970; `math.inf` if the token does not tell."""


@attrs.frozen(kw_only=True)
class RequiredClaims:
    """The claims that a token must have."""

    issuer: str
    audience: Sequence[str] = ()
    """Accepted audiences; empty: any."""
    account_claim: str = "email"
    """The claim that names the account."""
    account_domain: str = ""
    """The domain of account names without one."""
    subject_claim: str = "sub"
    """The claim that names the issuer's user for good."""
    required_claims: Mapping[str, str] = attrs.field(factory=dict)
    """Claims that must have a value, or be a list with that value."""
    accept_unverified_email: bool = False
    scope: str = ""
    """The required scope; empty: none."""
    clock_skew: float = 30.0
    """Tolerated difference between clocks, in seconds."""
    purpose: LinkPurpose = LinkPurpose.BEARER_TOKEN

    def check_claims(self, claims: Mapping[str, Any]) -> TokenIdentity:
        """Return the identity from verified claims. Raises `TokenRefused`."""
        if self.scope and self.scope not in _split_words(claims.get("scope", claims.get("scp"))):
            raise TokenRefused(f"the token lacks the required scope {self.scope!r}")
        name = claims.get(self.account_claim)
        if not isinstance(name, str) or not name:
            advice = _ENTRA_ADVICE if "tid" in claims else "let the provider send it, or set account_claim"
            raise ClaimRefused(f"the token has no claim {self.account_claim}: {advice}")
        if self.account_claim == "email" and not self.accept_unverified_email:
            self._check_verified(claims, name)
        for claim, wanted in self.required_claims.items():
            found = claims.get(claim)
            if wanted not in map(_format_claim, found if isinstance(found, list) else [found]):
                raise ClaimRefused(f"the claim {claim} of {name[:200]!r} lacks the value in required_claims")
        if self.account_domain and "@" not in name:
            name = f"{name}@{self.account_domain}"
        link = ProviderLink(self.purpose, self.issuer, self._read_subject(claims))
        # Issuers round `iat` down to a second.
        issued_before = _read_time(claims, "iat") + 1
        if self.issuer.startswith(_ENTRA_ISSUERS):
            issued_before += _ENTRA_BACKDATING
        return TokenIdentity(name, _read_time(claims, "exp") + self.clock_skew, link, issued_before)

    def _read_subject(self, claims: Mapping[str, Any]) -> str:
        subject = _format_claim(claims.get(self.subject_claim))
        # Only ID tokens must have `sub`.
        if not subject and self.subject_claim != "sub":
            raise ClaimRefused(f"the token has no claim {self.subject_claim}, which subject_claim names")
        if len(subject) > SUBJECT_MAX or not subject.isprintable():
            raise ClaimRefused(f"the claim {self.subject_claim} is malformed: set subject_claim to another one")
        return subject

    def _check_verified(self, claims: Mapping[str, Any], address: str) -> None:
        """Raise `ClaimRefused` if the issuer has not verified the address in `email`, which any user may enter.

        Most issuers report that by `email_verified`; an issuer that omits the claim must verify addresses itself. Entra
        ID never sends it, and its `email` may come from a user or another tenant. There, the optional claim `xms_edov`
        tells whether the owner of the domain is verified. Tokens of Entra ID are recognised by `tid`, the tenant.
        Anybody who once got mail at an address can have a private account at Google with it; those lack `hd`.
        """
        verified = {
            str(claims[name]).lower() for name in ("email_verified", "xms_edov") if claims.get(name) is not None
        }
        shown = repr(address[:200])
        if verified - {"true", "1"}:
            raise ClaimRefused(
                f"the issuer has not verified the address {shown}: mark it as verified there or, if users cannot "
                "change their addresses, set accept_unverified_email"
            )
        if not verified and "tid" in claims:
            raise ClaimRefused(f"Entra ID does not vouch for the address {shown}: {_ENTRA_ADVICE}")
        if self.issuer == GOOGLE_ISSUER and not claims.get("hd"):
            raise ClaimRefused(f"{shown} is a private account at Google, which needs accept_unverified_email")


class TokenVerifier(Protocol):
    """Verifies tokens."""

    claims: RequiredClaims

    async def verify(self, token: str) -> TokenIdentity:
        """Return the identity in a token. Raises `TokenRefused`, `IssuerUnavailable`, `Busy`."""


class SignedTokenVerifier:
    """Verifies tokens that are signed by their issuer: JWTs (RFC 7519, RFC 9068)."""

    def __init__(self, keys: IssuerKeys, claims: RequiredClaims, algorithms: Sequence[str]) -> None:
        self._keys = keys
        self.claims = claims
        self._algorithms = algorithms

    async def verify(self, token: str) -> TokenIdentity:
        """Return the identity in a valid token."""
        return self.claims.check_claims(await self.read_claims(token))

    async def read_claims(self, token: str) -> dict[str, Any]:
        """Check signature, issuer, audience and times, and return all claims."""
        try:
            header = jwt.get_unverified_header(token)
        except jwt.PyJWTError:
            raise TokenRefused("the token is not a JWT: opaque tokens need introspection_url") from None
        algorithm = header.get("alg")
        if algorithm in ("HS256", "HS384", "HS512"):
            raise ClaimRefused(
                f"the token is signed by an algorithm that is not allowed: {algorithm} uses a shared secret, so choose "
                "a signing key (RS256) for the client at the provider"
            )
        if not isinstance(algorithm, str) or algorithm not in self._algorithms:
            raise TokenRefused("the token is signed by an algorithm that is not allowed")
        key = await self._keys.find(header.get("kid"), algorithm)
        if key is None:
            raise TokenRefused("the token is signed with a key that the issuer does not publish")
        required_claims, issuer = self.claims, self.claims.issuer
        try:
            return jwt.decode(
                token,
                key,
                algorithms=[algorithm],
                issuer=[issuer, issuer.removeprefix("https://")] if issuer == GOOGLE_ISSUER else issuer,
                audience=list(required_claims.audience),
                leeway=required_claims.clock_skew,
                options={"require": ["exp", "iss", "aud"], "enforce_minimum_key_length": True},
            )
        except (jwt.InvalidIssuerError, jwt.InvalidAudienceError, jwt.MissingRequiredClaimError) as error:
            # The signature is right, so the issuer has written these values.
            found = jwt.decode(token, options={"verify_signature": False})
            values = f"its iss is {found.get('iss')!r:.200} and its aud {found.get('aud')!r:.200}"
            settings = "audience" if required_claims.purpose is LinkPurpose.BEARER_TOKEN else "client_id"
            raise TokenRefused(f"{type(error).__name__}: {error}; {values}: compare issuer and {settings}") from None
        except jwt.PyJWTError as error:
            raise TokenRefused(f"{type(error).__name__}: {error}") from None


class IntrospectedTokenVerifier:
    """Verifies tokens by asking their issuer (RFC 7662)."""

    def __init__(
        self,
        web: DocumentFetcher,
        claims: RequiredClaims,
        *,
        url: str,
        client: tuple[str, str],
        now: Callable[[], float],
        introspection_ttl: float = 60.0,
    ) -> None:
        """`client` is our name and secret for the issuer; `now` returns seconds since 1970."""
        self._web = web
        self.claims = claims
        self._url = url
        self._client = client
        self._now = now
        self._introspection_ttl = introspection_ttl
        self._key = secrets.token_bytes(32)
        self._cached_answers: dict[bytes, tuple[float, TokenIdentity]] = {}
        self._request_count = 0

    async def verify(self, token: str) -> TokenIdentity:
        """Ask the issuer about a token, unless its answer is cached."""
        digest = hashlib.blake2b(token.encode(), key=self._key, digest_size=32).digest()
        until, bearer = self._cached_answers.get(digest, (0.0, None))
        if bearer is not None and self._now() < until:
            return bearer
        if self._request_count >= INTROSPECTIONS_MAX:
            raise Busy("too many sign-ins at once, try again")
        self._request_count += 1
        try:
            form = {"token": token, "token_type_hint": "access_token"}
            answer = await self._web.fetch_document(self._url, form=form, user=self._client)
        finally:
            self._request_count -= 1
        bearer = self._check_answer(answer)
        self._cached_answers.pop(digest, None)
        self._cached_answers[digest] = (min(self._now() + self._introspection_ttl, bearer.expires_at), bearer)
        if len(self._cached_answers) > CACHED_TOKENS_MAX:
            del self._cached_answers[next(iter(self._cached_answers))]
        return bearer

    def _check_answer(self, answer: Mapping[str, Any]) -> TokenIdentity:
        """Check the issuer's answer, in which all fields except `active` may be missing (RFC 7662 2.2)."""
        required_claims = self.claims
        if answer.get("active") is not True:
            raise TokenRefused("the issuer reports the token as inactive")
        if answer.get("iss", required_claims.issuer) != required_claims.issuer:
            raise TokenRefused("the token comes from another issuer than the configured one")
        audience = set(_split_words(answer.get("aud")))
        client = answer.get("client_id")
        if not audience and client is not None:
            # Authelia's tokens have no audience by default. Their client tells the application.
            if client not in (self._client[0], *required_claims.audience):
                raise TokenRefused(
                    f"the token is meant for someone else: oauth.audience lacks its client {client!r:.200}"
                )
        elif required_claims.audience:
            if audience.isdisjoint(required_claims.audience):
                raise TokenRefused("the token is meant for someone else: its aud is not in oauth.audience")
        elif audience and self._client[0] not in (*audience, client):
            raise TokenRefused("the token is meant for someone else; if its aud means this server, set oauth.audience")
        begins = answer.get("nbf")
        if isinstance(begins, int | float) and begins > self._now() + required_claims.clock_skew:
            raise TokenRefused("the token is not valid yet")
        bearer = required_claims.check_claims(answer)
        if not bearer.expires_at > self._now():
            raise TokenRefused("the token has expired")
        return bearer


def _read_time(claims: Mapping[str, Any], name: str) -> float:
    """Return a claim in seconds since 1970; `math.inf` if it is missing."""
    moment = claims.get(name)
    return float(max(0, min(moment, _TIMESTAMP_MAX))) if isinstance(moment, int | float) else math.inf


def _format_claim(value: object) -> str:
    """Return a text as it is, an integer or a truth value as in JSON, and the empty text for other values."""
    return value if isinstance(value, str) else str(value).lower() if isinstance(value, int) else ""


def _split_words(value: object) -> list[str]:
    """Return the words of a list, or of a text with blanks between them."""
    if isinstance(value, str):
        return value.split()
    return [word for word in value if isinstance(word, str)] if isinstance(value, list) else []
