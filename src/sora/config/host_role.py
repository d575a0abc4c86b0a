"""The role of a host, which says what its commands may open. A proxy must never answer from a store of its own."""

from enum import Enum, auto

from sora.config.model import Configuration
from sora.config.servers import PROXIES
from sora.core.errors import NothingKept


class HostRole(Enum):
    """What a host's configuration reaches."""

    STORE = auto()
    """Accounts and mail."""
    PROXY_WITH_ACCOUNTS = auto()
    """The database, but not the object store."""
    PROXY_WITH_CERTIFICATES = auto()
    """An embedded database that has nothing but the certificates which the proxy orders."""
    PROXY = auto()
    """No store, whatever its state directory contains."""

    @property
    def has_accounts(self) -> bool:
        """Whether the host has the database with the accounts."""
        return self in (HostRole.STORE, HostRole.PROXY_WITH_ACCOUNTS)


def find_host_role(configuration: Configuration) -> HostRole:
    """Return the role of the host that has a configuration."""
    proxies = [server for server in configuration.list_started_servers() if server.type in PROXIES]
    if not proxies or configuration.uses_mail_storage():
        return HostRole.STORE
    if configuration.database is not None or any(proxy.master_sasl_username for proxy in proxies):
        has_objects = configuration.s3 is not None or configuration.storage.objects is not None
        return HostRole.STORE if has_objects else HostRole.PROXY_WITH_ACCOUNTS
    return HostRole.PROXY if configuration.active_letsencrypt is None else HostRole.PROXY_WITH_CERTIFICATES


def make_proxy_refusal(missing: str = "accounts or mail") -> NothingKept:
    """Return the error for a command that needs something which a proxy does not have."""
    return NothingKept([f"this host runs only proxies, and has no {missing}: run the command on a backend"])
