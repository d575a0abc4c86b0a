"""The kinds of ways into an account and out of it. `mail/access/listing.py` reads them for one account.

Each `AccountPart` names its kinds, and the manual's table is made from this file.
"""

from enum import Enum
from typing import Final

import attrs


class AccessDirection(Enum):
    """What an entry of an account's access is."""

    IN = "in"
    """A way into the account, or to send in its name."""
    REACH = "reach"
    """Something that the account can open."""
    OUT = "out"
    """A way by which mail, or news of it, leaves the account."""


class SecuringEffect(Enum):
    """What securing an account does with an entry."""

    ENDS = "ends"
    REVIEW = "review"
    """It stays, and a person must judge whether a thief has made it."""
    STAYS = "stays"


class AccessKind(Enum):
    """The kinds of entries, in the order of the list."""

    PASSWORD = "password"  # noqa: S105  the name of a kind
    APP_PASSWORD = "app_password"  # noqa: S105
    SECOND_FACTOR = "second_factor"
    PROVIDER_LINK = "provider_link"
    DIRECTORY_LINK = "directory_link"
    PROTOCOL = "protocol"
    """One that is switched off for the account."""
    SESSION = "session"
    CONNECTION = "connection"
    SHARE = "share"
    SENDER = "sender"
    CERTIFICATE = "certificate"
    MASTER = "master"
    API_KEY = "api_key"
    ADMINISTRATOR = "administrator"
    GROUP = "group"
    LIST = "list"
    TEAM = "team"
    SEND_AS = "send_as"
    FOLDERS = "folders"
    ADMINISTRATION = "administration"
    CREDENTIAL = "credential"
    """An API key, a master, an administrator or a webhook that the account has made or changed."""
    FORWARD = "forward"
    AUTOMATIC_REPLY = "automatic_reply"
    IDENTITY = "identity"
    SIGNATURE = "signature"
    WAITING_MAIL = "waiting_mail"
    PUSH = "push"
    SCRIPT = "script"
    WEBHOOK = "webhook"

    @property
    def rules(self) -> AccessKindRules:
        """What holds for the entries of this kind."""
        return _RULES[self]


@attrs.frozen
class AccessKindRules:
    """What the entries of one kind are, and how they end."""

    title: str
    direction: AccessDirection
    securing: SecuringEffect
    ended_by: str = ""
    """How an entry ends that is not the account's alone. Empty: `mail/access/ending.py` ends it."""


_IN, _REACH, _OUT = AccessDirection
_ENDS, _REVIEW, _STAYS = SecuringEffect
_RULES: Final = {
    AccessKind.PASSWORD: AccessKindRules("password", _IN, _ENDS),
    AccessKind.APP_PASSWORD: AccessKindRules("app password", _IN, _ENDS),
    AccessKind.SECOND_FACTOR: AccessKindRules("second factor", _IN, _REVIEW),
    AccessKind.PROVIDER_LINK: AccessKindRules("link to a provider", _IN, _REVIEW),
    AccessKind.DIRECTORY_LINK: AccessKindRules("link to the directory", _IN, _REVIEW, "`sora-admin directory unlink`"),
    AccessKind.PROTOCOL: AccessKindRules(
        "protocol that is off", _IN, _STAYS, "`sora-admin accounts update --with-protocol`"
    ),
    AccessKind.SESSION: AccessKindRules("session", _IN, _ENDS),
    AccessKind.CONNECTION: AccessKindRules("connection", _IN, _ENDS),
    AccessKind.SHARE: AccessKindRules("shared with", _IN, _REVIEW),
    AccessKind.SENDER: AccessKindRules("may send as it", _IN, _REVIEW),
    AccessKind.CERTIFICATE: AccessKindRules("client certificates", _IN, _STAYS, "a revocation list in `tls_ca_file`"),
    AccessKind.MASTER: AccessKindRules("master", _IN, _STAYS, "`sora-admin masters remove`"),
    AccessKind.API_KEY: AccessKindRules("API key", _IN, _STAYS, "`sora-admin api-keys revoke`"),
    AccessKind.ADMINISTRATOR: AccessKindRules("administered by", _IN, _STAYS, "`sora-admin administrators remove`"),
    AccessKind.GROUP: AccessKindRules("group", _REACH, _STAYS, "`sora-admin groups remove`"),
    AccessKind.LIST: AccessKindRules("gets the mail of", _REACH, _STAYS, "`sora-admin forwards remove`"),
    AccessKind.TEAM: AccessKindRules("team", _REACH, _STAYS, "`sora-admin teams remove`"),
    AccessKind.SEND_AS: AccessKindRules("sends as", _REACH, _STAYS, "`sora-admin send-as revoke`"),
    AccessKind.FOLDERS: AccessKindRules("folders of", _REACH, _STAYS, "`sora-admin acl revoke`"),
    AccessKind.ADMINISTRATION: AccessKindRules("administrator", _REACH, _REVIEW, "`sora-admin administrators remove`"),
    AccessKind.CREDENTIAL: AccessKindRules("credential", _REACH, _REVIEW),
    AccessKind.FORWARD: AccessKindRules("forward", _OUT, _ENDS),
    AccessKind.AUTOMATIC_REPLY: AccessKindRules("automatic reply", _OUT, _ENDS),
    AccessKind.IDENTITY: AccessKindRules("Reply-To or Bcc", _OUT, _ENDS),
    AccessKind.SIGNATURE: AccessKindRules("signature", _OUT, _REVIEW, "its owner's change in the webmail"),
    AccessKind.WAITING_MAIL: AccessKindRules("waiting mail", _OUT, _ENDS),
    AccessKind.PUSH: AccessKindRules("push subscription", _OUT, _ENDS),
    AccessKind.SCRIPT: AccessKindRules("script", _OUT, _ENDS),
    AccessKind.WEBHOOK: AccessKindRules("webhook", _OUT, _STAYS, "`sora-admin webhooks remove`"),
}

SERVER_KINDS: Final = (
    AccessKind.CERTIFICATE,
    AccessKind.MASTER,
    AccessKind.API_KEY,
    AccessKind.ADMINISTRATOR,
    AccessKind.CREDENTIAL,
    AccessKind.WEBHOOK,
)
"""The kinds that belong to no account. Only the provider sees them."""
