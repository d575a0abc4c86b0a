"""Evaluates SPF records (RFC 7208): may a host send mail for a domain?"""

import re
from enum import Enum
from ipaddress import IPv4Address, IPv6Address, ip_network
from typing import Final

from sora.net.dns_client import DnsQuery

LOOKUPS_MAX: Final = 10
"""Terms that ask the DNS in one evaluation (RFC 7208 4.6.4)."""
EMPTY_LOOKUPS_MAX: Final = 2
"""Those of them that find nothing."""
_VERSION: Final = "v=spf1"
_MACRO: Final = r"%\{[slodiphcrtv][0-9]*r?[-.+,/_=]*\}|%[%_-]"
_MACROS: Final = rf"(?:{_MACRO}|[!-$&-~])"
_DOMAIN: Final = rf"{_MACROS}*?(?:\.(?![0-9]+(?![a-z0-9-]))[a-z0-9](?:[a-z0-9-]*[a-z0-9])?\.?|{_MACRO})"
_PREFIXES: Final = r"(?:/(?:3[0-2]|[12]?[0-9]))?(?://(?:12[0-8]|1[01][0-9]|[1-9]?[0-9]))?"
_BAD_LABEL: Final = re.compile(r"(?i)^[-+~?]?(?:include:|exists:|a:|mx:|ptr:|redirect=)(?:[^%]*\.)?(?:\.|[^.%/]{64})")
"""A term with a name that has an empty or overlong label (RFC 7208 4.3 and 4.8)."""
_TERM: Final = re.compile(
    rf"[-+~?]?(?:all|(?:include|exists):{_DOMAIN}|(?:a|mx)(?::{_DOMAIN})?{_PREFIXES}|ptr(?::{_DOMAIN})?"
    rf"|ip(?P<version>[46]):(?P<network>[0-9a-f:.]+(?:/[0-9]+)?))"
    rf"|(?P<single>redirect|exp)={_DOMAIN}|(?!redirect=|exp=)[a-z][a-z0-9_.-]*={_MACROS}*",
    re.IGNORECASE | re.ASCII,
)
"""A mechanism or a modifier (RFC 7208 12)."""


class SenderPolicyResult(Enum):
    """The result for one address (RFC 7208 2.6)."""

    PASS = "pass"  # noqa: S105  no password
    FAIL = "fail"
    SOFTFAIL = "softfail"
    NEUTRAL = "neutral"
    NONE = "none"
    """There is no record."""
    PERMANENT_ERROR = "permerror"
    """The record is invalid, so that receivers ignore it or refuse mail."""
    UNKNOWN = "unknown"
    """The record has macros, which are not evaluated here."""


_QUALIFIERS: Final = {
    "+": SenderPolicyResult.PASS,
    "-": SenderPolicyResult.FAIL,
    "~": SenderPolicyResult.SOFTFAIL,
    "?": SenderPolicyResult.NEUTRAL,
}


class _EvaluationEnded(Exception):
    """The evaluation ends early with a result."""

    def __init__(self, result: SenderPolicyResult) -> None:
        super().__init__(result)
        self.result = result


async def list_sender_policies(query: DnsQuery, domain: str) -> list[str]:
    """Return the SPF records of a domain. More than one is an error."""
    return [text for text in await query(domain, "TXT") if text.lower().partition(" ")[0] == _VERSION]


def find_invalid_term(policy: str) -> str | None:
    """Return the first mistake in an SPF record, or None. A mistake anywhere makes it invalid (RFC 7208 4.6)."""
    modifiers = set[str]()
    for term in filter(None, policy.split(" ")[1:]):
        match = _TERM.fullmatch(term)
        if match is None or _BAD_LABEL.search(term) or (match["single"] or "").lower() in modifiers:
            return term
        if match["single"]:
            modifiers.add(match["single"].lower())
        try:
            if match["network"] and ip_network(match["network"], strict=False).version != int(match["version"]):
                return term
        except ValueError:
            return term
    return None


async def evaluate_sender_policy(
    query: DnsQuery, domain: str, address: IPv4Address | IPv6Address
) -> SenderPolicyResult:
    """Return whether the domain's record permits an address to send. Raises `DnsUnavailable`."""
    try:
        return await _PolicyEvaluation(query, address).evaluate(domain)
    except _EvaluationEnded as end:
        return end.result


class _PolicyEvaluation:
    """One evaluation, with the number of lookups that it may still make."""

    def __init__(self, query: DnsQuery, address: IPv4Address | IPv6Address) -> None:
        self._query = query
        self._address = address
        self._lookups_left = LOOKUPS_MAX
        self._empty_lookups_left = EMPTY_LOOKUPS_MAX

    async def evaluate(self, domain: str) -> SenderPolicyResult:
        policies = await list_sender_policies(self._query, domain)
        if not policies:
            return SenderPolicyResult.NONE
        if len(policies) > 1 or find_invalid_term(policies[0]) is not None:
            return SenderPolicyResult.PERMANENT_ERROR
        redirect = None
        for term in policies[0].split()[1:]:
            name, equals, value = term.partition("=")
            if equals and ":" not in name:
                redirect = value if name.lower() == "redirect" else redirect
                continue
            if "%" in term:
                raise _EvaluationEnded(SenderPolicyResult.UNKNOWN)
            qualifier = term[0] if term[0] in _QUALIFIERS else "+"
            if await self._matches(term.removeprefix(qualifier), domain):
                return _QUALIFIERS[qualifier]
        if redirect is None:
            return SenderPolicyResult.NEUTRAL
        if "%" in redirect:
            raise _EvaluationEnded(SenderPolicyResult.UNKNOWN)
        self._count_lookup()
        result = await self.evaluate(redirect)
        return SenderPolicyResult.PERMANENT_ERROR if result is SenderPolicyResult.NONE else result

    def _count_lookup(self) -> None:
        self._lookups_left -= 1
        if self._lookups_left < 0:
            raise _EvaluationEnded(SenderPolicyResult.PERMANENT_ERROR)

    async def _look_up(self, name: str, type: str) -> list[str]:
        """Return the records that a term asks for, and count it if there are none."""
        records = await self._query(name, type)
        self._empty_lookups_left -= not records
        if self._empty_lookups_left < 0 or (type == "MX" and len(records) > LOOKUPS_MAX):
            raise _EvaluationEnded(SenderPolicyResult.PERMANENT_ERROR)
        return records

    async def _matches(self, mechanism: str, domain: str) -> bool:
        """Tell whether a mechanism matches the address (RFC 7208 5)."""
        name, _, value = mechanism.partition(":")
        name, slash, prefix = name.partition("/")
        name = name.lower()
        if name == "all":
            return True
        if name in ("ip4", "ip6"):
            return self._is_in_network(value)
        self._count_lookup()
        if name == "include":
            result = await self.evaluate(value)
            if result in (SenderPolicyResult.NONE, SenderPolicyResult.PERMANENT_ERROR):
                raise _EvaluationEnded(SenderPolicyResult.PERMANENT_ERROR)
            return result is SenderPolicyResult.PASS
        if name == "exists":
            return bool(await self._look_up(value, "A"))
        if name == "ptr":
            # `ptr` needs the reverse names, and RFC 7208 advises against it.
            raise _EvaluationEnded(SenderPolicyResult.UNKNOWN)
        if not slash:
            value, slash, prefix = value.partition("/")
        type = "A" if self._address.version == 4 else "AAAA"
        if name == "a":
            return self._is_among(await self._look_up(value or domain, type), prefix)
        for record in await self._look_up(value or domain, "MX"):
            if self._is_among(await self._query(record.partition(" ")[2], type), prefix):
                return True
        return False

    def _is_among(self, addresses: list[str], prefix: str) -> bool:
        """Tell whether the address is one of some, or in the network of one: `24`, `24//64`, `/64`."""
        narrow, _, wide = prefix.partition("/")
        length = narrow if self._address.version == 4 else wide.removeprefix("/")
        return any(self._is_in_network(f"{text}/{length}" if length else text) for text in addresses)

    def _is_in_network(self, text: str) -> bool:
        return self._address in ip_network(text, strict=False)
