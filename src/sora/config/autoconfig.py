"""The section about automatic setup of mail clients."""

import re
from typing import Any, Final

import attrs

from sora.config.kinds import HOST_NAME, SERVICE, TEXT, SettingKind, ValueOrigin, list_of
from sora.config.setting import setting
from sora.core.network.mail_service import MailService


def _read_dkim_name(value: Any, origin: ValueOrigin) -> str:
    name: str = TEXT.read(value, origin).lower().removesuffix(".")
    if not re.fullmatch(r"[a-z0-9-]+\._domainkey(?:\.[a-z0-9-]+)+", name):
        raise ValueError('must be the name of a DKIM record, such as "key1._domainkey.example.org"')
    return name


_DKIM_NAME: Final = SettingKind("text", _read_dkim_name)


@attrs.frozen(kw_only=True)
class AutoconfigSection:
    """Settings that servers of type `autoconfig` send to mail clients, and that `sora-admin dns` prints."""

    services: tuple[MailService, ...] = setting(
        list_of(SERVICE),
        (),
        "Addresses that clients connect to, the best first. `imaps`, `pop3s`, `submissions` and `jmap` use TLS "
        "from the start; `imap`, `pop3`, `submission` and `sieve` use STARTTLS. Default: this configuration's "
        "servers that use TLS and accept connections from other hosts.",
        example=["imaps://imap.example.org", "submissions://smtp.example.org", "jmap://webmail.example.org"],
    )
    mx_hosts: tuple[str, ...] = setting(
        list_of(HOST_NAME),
        (),
        "Mail servers for the MX records of all domains. Default: process.hostname.",
        example=["mx1.example.org", "mx2.example.org"],
    )
    dkim_records: tuple[str, ...] = setting(
        list_of(_DKIM_NAME),
        (),
        "Names of the DKIM records whose keys sign for all domains. Each domain refers to them by CNAME records.",
        example=["key1._domainkey.example.org"],
    )
    display_name: str | None = setting(
        TEXT, None, "Name of the mail provider. Default: the domain of the address.", example="Example Mail"
    )
    documentation: str | None = setting(
        TEXT, None, "URL of a page that explains these settings to users.", example="https://www.example.org/help/mail"
    )
    oauth_client_id: str | None = setting(
        TEXT,
        None,
        "Public OAuth client that mail clients use with the provider of [oauth]. Default: clients are not told "
        "about OAuth.",
        example="mail",
    )
    oauth_scope: str = setting(TEXT, "openid email offline_access", "Scopes that clients request, besides oauth.scope.")
    oauth_auth_url: str | None = setting(
        TEXT, None, "The provider's authorization endpoint.", example="https://login.example.org/realms/mail/auth"
    )
    oauth_token_url: str | None = setting(
        TEXT, None, "The provider's token endpoint.", example="https://login.example.org/realms/mail/token"
    )
