"""The sections about what accounts hold and share: quotas, shared mailboxes, annotations, addresses."""

import attrs

from sora.config.kinds import BOOLEAN, DURATION, SIZE, SWITCH, TEXT, choice, in_range, integer, list_of
from sora.config.setting import setting
from sora.core.mailbox.quota import TRASH_MARGIN

_COUNT_MAX = 2**53


@attrs.frozen(kw_only=True)
class QuotaSection:
    """Limits for accounts without a quota of their own (`sora-admin quota`). If not set: unlimited."""

    storage: int | None = setting(SIZE, None, "Maximum size of all messages of an account.", example="10gb")
    messages: int | None = setting(
        integer(0, _COUNT_MAX), None, "Maximum number of messages of an account.", example=500_000
    )
    mailboxes: int | None = setting(
        integer(1, _COUNT_MAX), None, "Maximum number of mailboxes of an account.", example=1_000
    )
    refusal: str = setting(
        choice("temporary", "permanent"),
        "temporary",
        "Answer to mail for a full account. `temporary` (452 4.2.2): the sender tries again; `permanent` (552 "
        "5.2.2): the sender gets a bounce.",
    )
    trash_margin: int = setting(
        integer(0, 1_000),
        TRASH_MARGIN,
        "How far copies to the account's own trash may exceed its quota, in percent. Clients without MOVE delete "
        "by copying.",
    )
    warn_at: tuple[int, ...] = setting(
        list_of(integer(1, 100)), (80, 95), "Percent of a quota at which a warning is logged and counted."
    )
    notify: bool = setting(
        BOOLEAN, True, "At each of `warn_at`, put a message into the INBOX of the owner, or of the administrators."
    )
    domain_interval: float = setting(
        in_range(DURATION, 1.0), 60.0, "How often the usage of domains with a quota is counted.", shared=False
    )
    admins: tuple[str, ...] = setting(
        list_of(TEXT),
        (),
        "Accounts that may set the quotas of their domain's accounts over IMAP (SETQUOTA), by primary address or "
        "permanent id. With an address, the right passes to its next holder.",
        example=["postmaster@example.org"],
    )


@attrs.frozen(kw_only=True)
class MetadataSection:
    """Annotations of the server itself (RFC 5464 6.2.1)."""

    comment: str = setting(TEXT, "", "The annotation /shared/comment: a text for users.", example="Mail of example.org")
    admin: str = setting(
        TEXT,
        "",
        "The annotation /shared/admin: how to reach the administrator.",
        example="mailto:postmaster@example.org",
    )
    imapsieve_script: str = setting(
        TEXT,
        "",
        "The annotation /shared/imapsieve/script: name of the owner's script that runs when IMAP commands change "
        "mailboxes which name none.",
        example="imap",
    )


@attrs.frozen(kw_only=True)
class SharedMailboxesSection:
    """Mailboxes that several accounts use (RFC 4314)."""

    enabled: bool = setting(SWITCH, False, "Let users share mailboxes, and offer access control lists.")
    namespace_prefix: str = setting(TEXT, "Shared/", "Prefix of mailboxes that belong to a domain.")
    users_prefix: str = setting(TEXT, "Other Users/", "Prefix of other users' mailboxes.")
    allow_user_create: bool = setting(BOOLEAN, False, "Allow users to create mailboxes that belong to their domain.")
    default_rights: str = setting(TEXT, "lrswipkxtea", "Rights of the user who creates such a mailbox (RFC 4314 2.1).")
    allow_anyone_identifier: bool = setting(
        BOOLEAN, False, "Allow users to give rights to everyone in the domain (`anyone`)."
    )
    seen_per_user: bool = setting(
        BOOLEAN, False, "Keep \\Seen separately for each user of a shared mailbox, instead of one flag for all."
    )


@attrs.frozen(kw_only=True)
class AddressSuggestionsSection:
    """Colleagues that the webmail suggests while an address is typed."""

    enabled: bool = setting(
        SWITCH,
        False,
        "Let users find the names and addresses of their domain and of linked domains. Keep this off if strangers "
        "share a domain.",
    )
    max_results: int = setting(integer(1, 100), 10, "Maximum number of colleagues in one answer.")
