"""What the connections of an IMAP server share: use cases, settings, and filters that hide capabilities."""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import attrs

from sora.config.guards import ClientFilterSection
from sora.core import limits
from sora.core.toolkit.value import value
from sora.mail.mailbox.mailboxes import MailboxUseCases
from sora.mail.mailbox.metadata import MetadataUseCases
from sora.mail.mailbox.sharing import MailboxSharing
from sora.mail.quota import QuotaUseCases, QuotaWatch
from sora.mail.reading.message_reader import MessageReader
from sora.mail.reading.part_reader import PartReader
from sora.mail.searching.order import MessageOrders
from sora.mail.searching.searcher import Searcher
from sora.mail.selected.mailbox_state_cache import MailboxStateCache
from sora.mail.selected.message_changer import MessageChanger
from sora.mail.storing.append import Appender
from sora.net.connection_limits import ConnectionLimits
from sora.protocols.imap import states
from sora.storage.transfers.budget import MessageMemory

Fields = tuple[tuple[str, str | None], ...]
LOGGED_FIELDS: Final = ("name", "version", "os", "vendor")
"""The fields of ID that are logged."""
LOGGED_VALUE_MAX: Final = 60
"""Characters of each logged field."""


@value
class ImapClientInfo:
    """The name, version and TLS fingerprint of a client."""

    name: str = ""
    version: str = ""
    ja4: str = ""


@value
class CapabilityFilter:
    """A filter: if all its patterns match a client, its capabilities (in upper case) are hidden."""

    name: re.Pattern[str] | None
    version: re.Pattern[str] | None
    ja4: re.Pattern[str] | None
    hidden: frozenset[bytes]
    reason: str

    @classmethod
    def compile(cls, configured: ClientFilterSection) -> CapabilityFilter:
        """Compile a filter of the configuration."""
        patterns = (configured.client_name, configured.client_version, configured.ja4_fingerprint)
        name, version, ja4 = (None if pattern is None else re.compile(pattern) for pattern in patterns)
        return cls(name, version, ja4, normalize_capabilities(configured.disable_caps), configured.reason)

    def matches(self, client: ImapClientInfo) -> bool:
        """Tell whether all patterns match the client; a filter without patterns matches none."""
        pairs = ((self.name, client.name), (self.version, client.version), (self.ja4, client.ja4))
        results = [pattern.search(text) is not None for pattern, text in pairs if pattern is not None]
        return bool(results) and all(results)


def find_hidden_capabilities(disabled: Iterable[str], enabled: Iterable[str]) -> frozenset[bytes]:
    """Return the capabilities, in upper case, that are disabled or need to be enabled and are not."""
    return normalize_capabilities(disabled) | (states.ON_REQUEST - normalize_capabilities(enabled))


def normalize_capabilities(names: Iterable[str]) -> frozenset[bytes]:
    """Return names of capabilities in upper case, for comparisons."""
    return frozenset(name.strip().upper().encode("ascii", "replace") for name in names)


def describe_client(fields: Fields) -> str:
    """Return the fields of an ID that are logged, short and printable."""
    values = {key.lower(): value for key, value in fields if value}
    descriptions = (f"{key} {values[key][:LOGGED_VALUE_MAX]!r}" for key in LOGGED_FIELDS if values.get(key))
    return ", ".join(descriptions) or "nothing"


@attrs.define
class ImapServices:
    """Use cases and settings of one IMAP server."""

    connection_limits: ConnectionLimits
    """Limits for connections and sign-ins."""
    mailboxes: MailboxUseCases
    mailbox_states: MailboxStateCache
    reader: MessageReader
    changer: MessageChanger
    searcher: Searcher
    orders: MessageOrders
    appender: Appender
    quotas: QuotaUseCases
    sharing: MailboxSharing
    metadata: MetadataUseCases
    quota_watch: QuotaWatch
    part_reader: PartReader = attrs.Factory(PartReader)
    hidden_capabilities: frozenset[bytes] = frozenset()
    """Capabilities hidden from all clients, in upper case."""
    capability_filters: Sequence[CapabilityFilter] = ()
    """Filters that hide capabilities from certain clients."""
    reads_client_hello: bool = False
    """Whether a filter needs the ClientHello."""
    wake_uploader: Callable[[], None] = lambda: None
    append_limit: int = limits.MESSAGE_MAX
    memory: MessageMemory = attrs.field(factory=MessageMemory)
    session_memory: int = limits.SESSION_MEMORY
    sieve_server: bytes = b""
    """The ManageSieve URL for event scripts (RFC 6785 2.1); empty without event scripts."""
    jmap_session_url: str = ""
    """Where JMAP clients begin (RFC 9698); empty if the configuration has no public JMAP server."""
    command_timeout: float = limits.COMMAND_TIME_MAX
    greeting: str = "ready"
    identity: tuple[tuple[str, str | None], ...] = (("name", "sora"),)
