"""Signs users in at an OpenID provider, by the code flow with PKCE (OpenID Connect Core 3.1, RFC 7636).

The server stores nothing about a flow. State, nonce and code verifier are derived from a random secret that only the
browser has, in a cookie. So each step may reach another node, and the last one reaches the account's own cell.
"""

import hashlib
import hmac
import json
import math
import time
from base64 import urlsafe_b64decode
from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol
from urllib.parse import urlencode, urlsplit

import attrs

from sora.auth.issuer_keys import DocumentFetcher, IssuerKeys, make_discovery_url
from sora.auth.tokens import ClaimRefused, RequiredClaims, SignedTokenVerifier, TokenIdentity, TokenRefused
from sora.config.oauth import ALGORITHMS, SingleSignOnSection
from sora.core.errors import Busy, Corrupt, IssuerUnavailable
from sora.core.formats.encoding import encode_base64url
from sora.storage.interfaces.single_sign_on import LinkPurpose
from sora.storage.seal import KeyRing, SealingKeyMissing, open_sealed_object, seal_object

METADATA_TTL: Final = 600.0
"""Seconds for which the provider's metadata are cached."""
REQUESTS_MAX: Final = 100
"""Simultaneous requests to the provider; further users are told to retry."""
_SEALED_NAME: Final = "tokens of the provider"


class ProviderClient(DocumentFetcher, Protocol):
    """Sends requests to the provider: `oauth_client.IssuerDocuments`."""

    async def fetch_answer(
        self,
        url: str,
        *,
        form: Mapping[str, str] | None = None,
        user: tuple[str, str] | None = None,
        token: str | None = None,
    ) -> tuple[int, dict[str, Any] | None]:
        """Return the status and the JSON object of a response. Raises `IssuerUnavailable`."""


class SingleSignOn:
    """The client of one provider. Methods raise `TokenRefused`, `IssuerUnavailable` and `Busy`."""

    def __init__(self, web: ProviderClient, section: SingleSignOnSection, *, clock: Callable[[], float]) -> None:
        self._web = web
        self._section = section
        self._clock = clock
        self._issuer, self._client_id = section.issuer or "", section.client_id or ""
        self.name = section.name or urlsplit(self._issuer).hostname
        """The provider's name for users."""
        self.claims = RequiredClaims(
            issuer=self._issuer,
            audience=[self._client_id],
            account_claim=section.account_claim,
            account_domain=section.account_domain or "",
            subject_claim=section.subject_claim,
            required_claims=section.required_claims,
            accept_unverified_email=section.accept_unverified_email,
            purpose=LinkPurpose.SINGLE_SIGN_ON,
        )
        keys = IssuerKeys(web, issuer=self._issuer, url=None, clock=clock)
        self._id_tokens = SignedTokenVerifier(keys, self.claims, ALGORITHMS)
        self._metadata: dict[str, Any] = {}
        self._metadata_until = -math.inf
        self._request_count = 0

    async def make_sign_in_url(self, secret: str, page: str) -> str:
        """Return where a browser signs in. The provider sends it back to `page`, if that URL is registered there."""
        query = {
            "response_type": "code",
            "client_id": self._client_id,
            "redirect_uri": page,
            "scope": self._section.scope,
            "state": _derive(secret, "state"),
            "nonce": _derive(secret, "nonce"),
            "code_challenge": encode_base64url(hashlib.sha256(_derive(secret, "verifier").encode()).digest()),
            "code_challenge_method": "S256",
        }
        url = await self._find_endpoint("authorization_endpoint")
        return url + ("&" if "?" in url else "?") + urlencode(query)

    async def redeem_code(self, secret: str, page: str, *, code: str, issuer: str) -> str:
        """Return the provider's tokens for a code, sealed so that scripts of the page cannot read them.

        `issuer` is the parameter `iss` of the provider's answer (RFC 9207); empty if there was none.
        """
        url, user = await self._find_endpoint("token_endpoint"), None
        if issuer != self._issuer and (issuer or self._metadata.get("authorization_response_iss_parameter_supported")):
            raise TokenRefused("the answer comes from another issuer, or lacks the parameter iss")
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": page,
            "code_verifier": _derive(secret, "verifier"),
        }
        methods = self._metadata.get("token_endpoint_auth_methods_supported")
        if self._section.client_secret is None:
            form["client_id"] = self._client_id
        elif isinstance(methods, list) and "client_secret_basic" not in methods:
            form |= {"client_id": self._client_id, "client_secret": self._section.client_secret.reveal()}
        else:
            user = (self._client_id, self._section.client_secret.reveal())
        answer = await self._ask(url, form=form, user=user)
        tokens = [answer.get("id_token"), answer.get("access_token")]
        if not all(isinstance(token, str) for token in tokens):
            raise TokenRefused("the provider has sent no ID token, or no access token")
        return encode_base64url(
            seal_object(_make_ring(secret), _SEALED_NAME, json.dumps([*tokens, time.time()]).encode())
        )

    async def find_identity(self, secret: str, sealed: str) -> TokenIdentity:
        """Verify the tokens from `redeem_code`, and return their user. The browser may have changed them."""
        id_token, access_token, redeemed_at = _open_tokens(secret, sealed)
        claims = await self._id_tokens.read_claims(id_token)
        if claims.get("nonce") != _derive(secret, "nonce"):
            raise TokenRefused("the ID token's nonce does not match the sign-in that this browser has started")
        if claims.get("azp", self._client_id) != self._client_id or not claims.get("sub"):
            raise TokenRefused("the ID token is for another client, or has no subject")
        # Other audiences must be trusted, unless the token names this client as the one that asked (Core 3.1.3.7).
        audiences = claims["aud"] if isinstance(claims["aud"], list) and "azp" not in claims else ()
        if others := sorted(set(audiences) - {self._client_id, *self._section.trusted_audiences}):
            raise ClaimRefused(f"the ID token is also for {others!r:.200}, which trusted_audiences does not name")
        if not claims.keys() >= {self.claims.account_claim, self.claims.subject_claim, *self.claims.required_claims}:
            # In the code flow, a provider may keep all claims about the user out of the ID token (Core 5.4).
            details = await self._ask(await self._find_endpoint("userinfo_endpoint"), token=access_token)
            if details.get("sub") != claims["sub"]:
                raise TokenRefused("the user information is about somebody else")
            claims = claims | {name: value for name, value in details.items() if value is not None}
        identity = self.claims.check_claims(claims)
        # The sealed time is more exact than `iat`. A browser that changes it gains less than a second.
        return attrs.evolve(identity, issued_before=min(identity.issued_before, redeemed_at))

    async def _find_endpoint(self, name: str) -> str:
        if self._clock() >= self._metadata_until:
            try:
                metadata = await self._ask(make_discovery_url(self._issuer))
            except TokenRefused as error:
                raise IssuerUnavailable(str(error)) from None
            if metadata.get("issuer") != self._issuer:
                raise IssuerUnavailable(f"{self._issuer} calls itself {str(metadata.get('issuer'))[:200]!r}")
            self._metadata, self._metadata_until = metadata, self._clock() + METADATA_TTL
        url = self._metadata.get(name)
        if not isinstance(url, str) or not url.startswith(("https://", self._issuer.partition("://")[0] + "://")):
            raise IssuerUnavailable(f"the metadata of {self._issuer} have no usable {name}")
        return url

    async def _ask(self, url: str, **request: Any) -> dict[str, Any]:
        if self._request_count >= REQUESTS_MAX:
            raise Busy("too many sign-ins at once, try again")
        self._request_count += 1
        try:
            status, document = await self._web.fetch_answer(url, **request)
        finally:
            self._request_count -= 1
        if 400 <= status < 500:
            raise TokenRefused(f"{url} answers {status} {str((document or {}).get('error', ''))[:100]!r}")
        if status != 200 or document is None:
            raise IssuerUnavailable(f"{url}: the answer has the status {status}, or is not a JSON object")
        return document


@attrs.define
class ProviderAnswerVerifier:
    """The `TokenVerifier` for the sealed tokens of the browser that has `secret`."""

    provider: SingleSignOn
    secret: str = attrs.field(repr=False)
    claims: RequiredClaims

    async def verify(self, token: str) -> TokenIdentity:
        """Return the identity in sealed tokens."""
        return await self.provider.find_identity(self.secret, token)


def is_state_of(secret: str, state: str) -> bool:
    """Return whether the provider's answer with a `state` belongs to the sign-in that began with a secret."""
    return hmac.compare_digest(state.encode(), _derive(secret, "state").encode())


def _derive(secret: str, purpose: str) -> str:
    return encode_base64url(hmac.digest(secret.encode(), purpose.encode(), "sha256"))


def _make_ring(secret: str) -> KeyRing:
    return KeyRing([hmac.digest(secret.encode(), b"sealing key", "sha256")])


def _open_tokens(secret: str, sealed: str) -> tuple[str, str, float]:
    try:
        opened = open_sealed_object(_make_ring(secret), _SEALED_NAME, urlsafe_b64decode(sealed + "=="))
        id_token, access_token, redeemed_at = json.loads(opened or b"")
    except ValueError, TypeError, RecursionError, Corrupt, SealingKeyMissing:
        id_token = access_token = redeemed_at = None
    if not isinstance(redeemed_at, float) or not all(
        isinstance(token, str) and token.isascii() and token.isprintable() for token in (id_token, access_token)
    ):
        raise TokenRefused("the tokens of the sign-in are invalid, or belong to another browser")
    return id_token, access_token, redeemed_at
