"""Gives Rspamd a DNS resolver of its own, Unbound, because blocklists refuse public resolvers and those of hosters.

Rspamd uses Unbound only after Unbound has resolved a name, since a firewall may close port 53. Quickstart and each
start of the container try that anew. All other programs keep the system's resolver.
"""

import re
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from sora.core.system.file_status import is_present
from sora.host.setup import host, spam_filter
from sora.host.setup.files import TextFile
from sora.storage.disk.root_access import write_file_safely

PACKAGE: Final = "unbound"
ADDRESS: Final = ("127.0.0.1", 5335)
"""Another program may have port 53, and with that port Debian can make Unbound the resolver of the whole system."""
SETTINGS_FILE: Final = Path("/etc/unbound/unbound.conf.d/sora.conf")
PROBE_ATTEMPTS: Final = 6
PROBE_TIMEOUT: Final = 1.0
"""Seconds for each attempt."""
_SETTINGS: Final = f"""\
# From `sora-admin quickstart`. Only Rspamd uses this resolver.
server:
    interface: {ADDRESS[0]}@{ADDRESS[1]}
    module-config: "iterator"
    # Enough for one filter, and it saves memory.
    outgoing-range: 512
    num-queries-per-thread: 256
    # Some blocklists deny that the parents of their entries exist.
    qname-minimisation: no
    # After a network outage, try the name servers again at once.
    infra-keep-probing: yes
"""
_DEFAULTS_FILE: Final = Path("/etc/default/unbound")
_DEFAULTS: Final = "# From `sora-admin quickstart`. Unbound must ask the lists itself.\nUSE_RESOLVCONF_FORWARDS=no\n"
_CHOICE: Final = f'dns {{ nameserver = ["{ADDRESS[0]}:{ADDRESS[1]}"]; }}\n'
_NAME_SERVER: Final = re.compile(r"""\bnameserver["\s=:\[]*["']?(?:[a-z-]{4,}:(?=\d+\.))?([^\s"',;]+)""")


def find_operator_resolver() -> str | None:
    """Return the first resolver that the operator has given Rspamd, as it is written there."""
    found = _NAME_SERVER.search(spam_filter.read_operator_settings("options.inc"))
    return found and found[1]


def find_resolver() -> str | None:
    """Return the resolver that Rspamd asks, as `HOST` or `HOST:PORT`; None for that of the system."""
    is_chosen = is_present(spam_filter.RESOLVER_FILE) and spam_filter.includes_resolver()
    return find_operator_resolver() or (f"{ADDRESS[0]}:{ADDRESS[1]}" if is_chosen else None)


def is_wanted() -> bool:
    """Tell whether Unbound is sora's to set up. A resolver of the operator stays as it is, also if it is an Unbound."""
    if host.is_container_host():
        return True
    if host.has_program(PACKAGE):
        return is_present(SETTINGS_FILE)
    return find_operator_resolver() is None and not host.is_port_used(*ADDRESS) and host.can_install(PACKAGE)


def list_missing_packages() -> list[str]:
    """Return the packages to install."""
    return [PACKAGE] if not host.has_program(PACKAGE) and is_wanted() else []


def make_files() -> list[TextFile]:
    """Return Unbound's settings, unless they exist."""
    return [TextFile(path=SETTINGS_FILE, text=_SETTINGS)] if not is_present(SETTINGS_FILE) and is_wanted() else []


def start_unbound() -> str | None:
    """Install and start Unbound; returns why Rspamd cannot use it, or None if it can."""
    try:
        for file in make_files():
            file.write_file()
        if packages := list_missing_packages():
            host.install_packages(packages)
            with _DEFAULTS_FILE.open("a", encoding="utf-8") as defaults:
                defaults.write(_DEFAULTS)
        host.start_service(PACKAGE, again=bool(packages))
    except (host.HostCommandFailed, OSError) as error:
        return str(error)
    return None if can_resolve() else "Unbound reaches no name servers, so outgoing port 53 seems to be closed"


def can_resolve() -> bool:
    """Tell whether Unbound gets an answer from the name servers of a top-level domain."""
    # This import is slow, and only this function needs it.
    from twisted.names import dns

    query, answer = dns.Message(recDes=1), dns.Message()
    query.queries = [dns.Query(b"org", dns.SOA)]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(PROBE_TIMEOUT)
        client.connect(ADDRESS)
        for _ in range(PROBE_ATTEMPTS):
            with suppress(OSError, EOFError, ValueError):
                try:
                    client.send(query.toStr())
                    answer.fromStr(client.recv(512))
                except ConnectionRefusedError:
                    # It is still starting.
                    time.sleep(PROBE_TIMEOUT)
                else:
                    return bool(answer.rCode == dns.OK)
    return False


def choose_resolver(*, has_unbound: bool) -> bool:
    """Let Rspamd use Unbound or do without it, from its next start; returns whether that is a change."""
    uses_unbound = has_unbound and find_operator_resolver() is None
    if uses_unbound == is_present(spam_filter.RESOLVER_FILE):
        return False
    if uses_unbound:
        write_file_safely(spam_filter.RESOLVER_FILE, _CHOICE.encode(), 0o644)
    else:
        spam_filter.RESOLVER_FILE.unlink()
    return True


def set_up_resolver(report: Callable[[str], object]) -> bool:
    """Start Unbound if it is wanted, and choose Rspamd's resolver; returns whether Rspamd needs a restart."""
    if not is_wanted():
        return choose_resolver(has_unbound=False)
    problem = start_unbound()
    if problem is not None and find_operator_resolver() is None:
        report(f"Rspamd keeps the system's resolver, which blocklists may refuse: {problem}")
    return choose_resolver(has_unbound=problem is None)
