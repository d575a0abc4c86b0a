"""Checks the files, certificates and directories that a configuration refers to, without starting a server."""

import contextlib
import os
import stat
from collections.abc import Callable, Generator, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING, Final

import attrs

from sora.auth.api_key import EXAMPLE_KEY_WARNING, is_example_key
from sora.config.host_role import HostRole, find_host_role
from sora.config.model import Configuration
from sora.config.secret import Secret
from sora.config.servers import HTTP_API, MAIL
from sora.config.storage import is_local_host
from sora.config.tls import CertificateFilesSection
from sora.core.errors import ConfigurationInvalid
from sora.core.formats.units import QUOTA_MIN
from sora.core.network.listening import UnixAddress
from sora.core.system.file_status import is_folder, is_present, is_regular_file
from sora.core.system.log_output import LogDestination, parse_log_output
from sora.storage.postgres.connection import trust

if TYPE_CHECKING:
    from cryptography import x509

EXPIRY_WARNING: Final = timedelta(days=14)
"""The time before a certificate's expiry in which there is a warning, at most a sixth of its lifetime."""
WIDE_PREFIXES: Final = {4: 16, 6: 48}
"""The longest prefix, by IP version, at which a trusted network causes a warning: it contains more than proxies."""


def is_expiry_near(time_left: timedelta, lifetime: timedelta) -> bool:
    """Tell whether a certificate should have been renewed by now."""
    return time_left < min(EXPIRY_WARNING, lifetime / 6)


class RemarkSeverity(Enum):
    """The severity of a remark."""

    ERROR = "error"
    """The server would not start, or a setting would have no effect."""
    WARNING = "warning"
    """The server works, but the setting is risky."""
    INFO = "info"
    """Nothing needs to be changed."""


@attrs.frozen
class ConfigurationRemark:
    """A remark on a setting of the configuration."""

    weight: RemarkSeverity
    where: str
    text: str


def _make_error(where: str, text: str) -> ConfigurationRemark:
    return ConfigurationRemark(RemarkSeverity.ERROR, where, text)


def _make_warning(where: str, text: str) -> ConfigurationRemark:
    return ConfigurationRemark(RemarkSeverity.WARNING, where, text)


def check_configuration(configuration: Configuration, *, certificates: bool = True) -> Iterator[ConfigurationRemark]:
    """Yield all errors and warnings about a configuration, if wanted also about the certificates for clients."""
    if not configuration.list_started_servers():
        yield _make_error("servers", "no server is started")
    if certificates:
        yield from _check_certificates(configuration)
    yield from _check_authorities(configuration)
    yield from _check_database_tls(configuration)
    yield from _check_directories(configuration)
    yield from _check_exposure(configuration)
    yield from _check_cluster(configuration)
    if (size := configuration.quota.storage) and size < QUOTA_MIN:
        text = f'is only {size} bytes, so most mail is refused; for megabytes, write "{size}mb"'
        yield _make_warning("quota.storage", text)


# ------------------------------------------------------------ certificates


def _check_certificates(configuration: Configuration) -> Iterator[ConfigurationRemark]:
    tls = configuration.tls
    if (
        configuration.active_letsencrypt is None
        and tls.enabled
        and tls.cert_file is not None
        and tls.key_file is not None
    ):
        yield from _check_served_certificate("tls", tls.cert_file, tls.key_file, tls.key_password)
    yield from _check_other_certificates("tls.certificates", tls.certificates if tls.enabled else ())
    for server in configuration.list_started_servers():
        yield from _check_other_certificates(f"servers.{server.name}.tls_certificates", server.tls_certificates)
        if server.tls_cert_file is not None and server.tls_key_file is not None:
            yield from _check_served_certificate(
                f"servers.{server.name}", server.tls_cert_file, server.tls_key_file, server.tls_key_password
            )
        elif (
            server.tls
            and (tls.cert_file is None or not tls.enabled)
            and configuration.active_letsencrypt is None
            and not is_local_only(configuration, server.name)
        ):
            yield _make_warning(
                f"servers.{server.name}", "no certificate is configured: clients will not trust the generated one"
            )


def _check_other_certificates(
    where: str, certificates: Sequence[CertificateFilesSection]
) -> Iterator[ConfigurationRemark]:
    for files in certificates:
        if files.cert_file is not None and files.key_file is not None:
            yield from _check_served_certificate(where, files.cert_file, files.key_file, files.key_password)


def _check_served_certificate(
    where: str, cert_file: Path, key_file: Path, password: Secret | None
) -> Iterator[ConfigurationRemark]:
    """Check a certificate that clients receive."""
    chain = yield from _check_pair(where, cert_file, key_file, password)
    if len(chain) == 1 and chain[0].issuer != chain[0].subject:
        yield _make_warning(
            where, f"{cert_file} lacks the issuer's certificate, without which many clients do not trust it"
        )


def _check_pair(
    where: str, cert_file: Path, key_file: Path, password: Secret | None = None
) -> Generator[ConfigurationRemark, None, Sequence[x509.Certificate]]:
    """Check a certificate and its key; returns the chain, which is empty if the certificate cannot be used."""
    from sora.net.tls import ServerCertificates

    try:
        chain = ServerCertificates(cert_file, key_file, password=password).pair.chain
    except ConfigurationInvalid as error:
        yield _make_error(where, "; ".join(error.complaints))
        return ()
    certificate = chain[0]
    time_left = certificate.not_valid_after_utc - datetime.now(UTC)
    if time_left < timedelta(0):
        yield _make_error(where, f"{cert_file} expired on {certificate.not_valid_after_utc:%Y-%m-%d}")
    elif is_expiry_near(time_left, certificate.not_valid_after_utc - certificate.not_valid_before_utc):
        yield _make_warning(where, f"{cert_file} expires on {certificate.not_valid_after_utc:%Y-%m-%d}")
    if certificate.not_valid_before_utc > datetime.now(UTC):
        yield _make_error(where, f"{cert_file} is not valid before {certificate.not_valid_before_utc:%Y-%m-%d}")
    if key_file.stat().st_mode & stat.S_IROTH:
        yield _make_warning(where, f"{key_file} can be read by everyone")
    return chain


def _check_database_tls(configuration: Configuration) -> Iterator[ConfigurationRemark]:
    """Check whether the database's certificate can be verified, and the client certificate."""
    section = configuration.database
    for section_name, endpoint in (("database", section), ("database.read", section and section.read_endpoint)):
        if endpoint is None:
            continue
        complaint = (
            trust.find_trust_complaint(endpoint.effective_sslmode, endpoint.hosts) if endpoint.ca_file is None else None
        )
        if complaint is not None:
            yield _make_error(f"{section_name}.sslmode", complaint)
        if endpoint.cert_file is not None and endpoint.key_file is not None:
            yield from _check_client_certificate(section_name, endpoint.cert_file, endpoint.key_file)


def _check_client_certificate(where: str, cert_file: Path, key_file: Path) -> Iterator[ConfigurationRemark]:
    """Check a client certificate for the database, and its key's permissions as libpq does."""
    yield from _check_pair(where, cert_file, key_file)
    with contextlib.suppress(OSError):
        status = key_file.stat()
        if status.st_mode & (0o037 if status.st_uid == 0 else 0o077):
            yield _make_error(f"{where}.key_file", f"{key_file} can be read by others, so libpq refuses it: chmod 600")


def _check_authorities(configuration: Configuration) -> Iterator[ConfigurationRemark]:
    database, s3 = configuration.database, configuration.s3
    files = [
        ("database.ca_file", database.ca_file if database is not None else None),
        (
            "database.read.ca_file",
            database.read.ca_file if database is not None and database.read is not None else None,
        ),
        ("s3.ca_file", s3.ca_file if s3 is not None else None),
        ("relay.smtp_tls_ca_file", configuration.relay.used_ca_file),
        ("oauth.ca_file", configuration.oauth.ca_file),
        ("single_sign_on.ca_file", configuration.single_sign_on.ca_file),
        (
            "tls.letsencrypt.ca_file",
            configuration.active_letsencrypt.ca_file if configuration.active_letsencrypt is not None else None,
        ),
        *(
            (f"servers.{server.name}.tls_ca_file", server.tls_ca_file)
            for server in configuration.list_started_servers()
        ),
    ]
    for setting, file in files:
        if file is None:
            continue
        # Few configurations name such a file, and this import takes longer than all other checks.
        from sora.core.network.tls_context import make_client_context

        try:
            make_client_context(ca_file=file)
        except ConfigurationInvalid as error:
            yield _make_error(setting, error.complaints[0])


# ------------------------------------------------------------ directories


def _check_directories(configuration: Configuration) -> Iterator[ConfigurationRemark]:
    directories: list[tuple[str, Path]] = []
    if configuration.database is None or configuration.s3 is None:
        directories.append(("embedded.state", configuration.embedded.state))
    if configuration.s3 is None and configuration.storage.objects is not None:
        directories.append(("storage.objects", configuration.storage.objects))
    if configuration.local_cache.is_used and configuration.local_cache.path is not None:
        directories.append(("local_cache.path", configuration.local_cache.path))
    for server in configuration.list_started_servers():
        if isinstance(server.listen_address, UnixAddress):
            directories.append((f"servers.{server.name}.addr", Path(server.listen_address.path).parent))
    checks: list[tuple[str, Path, Callable[[Path], str | None]]] = [(*one, _find_obstacle) for one in directories]
    log = parse_log_output(configuration.logging.output)
    if log.kind is LogDestination.FILE:
        checks.append(("logging.output", Path(log.path), _find_log_obstacle))
    if configuration.database is None and configuration.embedded.binaries is not None:
        checks.append(("embedded.binaries", configuration.embedded.binaries, _find_binaries_problem))
    for setting, path, find_problem in checks:
        try:
            problem = find_problem(path)
        except OSError as error:
            problem = f"{path} cannot be examined: {error.strerror}"
        if problem is not None:
            yield _make_error(setting, problem)


def _find_binaries_problem(binaries: Path) -> str | None:
    return None if is_regular_file(binaries / "postgres") else f"{binaries} contains no postgres program"


def _find_log_obstacle(file: Path) -> str | None:
    """Return why the log file cannot be written; None if it can. The server does not create its directory."""
    if is_folder(file):
        return f"{file} is a directory"
    if not is_folder(file.parent):
        return f"the directory {file.parent} does not exist"
    return None if os.access(file if is_present(file) else file.parent, os.W_OK) else f"{file} cannot be written to"


def _find_obstacle(directory: Path) -> str | None:
    """Return why a directory cannot be written to or created; None if it can."""
    existing = directory.absolute()
    while not is_present(existing) and existing != existing.parent:
        existing = existing.parent
    if not is_folder(existing):
        return f"{existing} is not a directory"
    if not os.access(existing, os.W_OK | os.X_OK):
        return f"{existing} cannot be written to" + (
            "" if existing == directory else f", so {directory} cannot be created"
        )
    return None


# ------------------------------------------------------------ exposure


def is_local_only(configuration: Configuration, name: str) -> bool:
    """Tell whether a server listens only on this host."""
    address = configuration.servers[name].listen_address
    return isinstance(address, UnixAddress) or is_local_host(address.host)


def _check_trusted_networks(configuration: Configuration) -> Iterator[ConfigurationRemark]:
    """Warn of large trusted networks.

    Every host in them can claim to connect for any client, so that delays and limits by address have little effect.
    """
    served = [server for server in configuration.list_started_servers() if server.type in MAIL]
    lists = {f"servers.{server.name}": server.trusted_networks for server in served if server.trusted_networks}
    if len(lists) < len(served):
        lists = {"server": configuration.server.trusted_networks, **lists}
    for section_name, networks in lists.items():
        for network in networks:
            if network.prefixlen <= WIDE_PREFIXES[network.version]:
                text = f"any program in {network} can claim any client address; list only the proxies"
                yield _make_warning(f"{section_name}.trusted_networks", text)


def _check_exposure(configuration: Configuration) -> Iterator[ConfigurationRemark]:
    for server in configuration.list_started_servers():
        public = server.type in MAIL and not is_local_only(configuration, server.name)
        if public and configuration.insecure_auth(server) and not server.tls:
            yield _make_warning(f"servers.{server.name}", "passwords may be sent in the clear (insecure_auth)")
        if server.type == HTTP_API and server.api_key is not None and is_example_key(server.api_key.reveal()):
            yield _make_warning(f"servers.{server.name}.api_key", EXAMPLE_KEY_WARNING)
        elif server.api_key is not None and len(server.api_key.reveal()) < 16:
            yield _make_warning(f"servers.{server.name}.api_key", "is shorter than 16 characters, so it can be guessed")
    yield from _check_trusted_networks(configuration)
    database, s3 = configuration.database, configuration.s3
    if database is not None:
        if database.effective_sslmode != "verify-full" and not all(map(is_local_host, database.hosts)):
            yield _make_warning(
                "database.sslmode", f"{database.effective_sslmode} does not verify the identity of the database"
            )
        if database.allow_unsafe:
            yield _make_warning(
                "database.allow_unsafe", "unsafe settings of PostgreSQL are accepted, so acknowledged mail may be lost"
            )
    if s3 is not None and not s3.verify:
        yield _make_warning("s3.verify", "the object store's certificate is not checked")
    if s3 is None and database is not None and find_host_role(configuration) is HostRole.STORE:
        yield _make_warning("s3", "bodies are stored in a directory of this node only; other nodes cannot read them")


# ------------------------------------------------------------ other nodes


def _check_cluster(configuration: Configuration) -> Iterator[ConfigurationRemark]:
    section = configuration.cluster
    if not section.enabled:
        return
    from sora.app.shared_state.nodes import make_cluster_settings

    try:
        make_cluster_settings(section, "")
    except ConfigurationInvalid as error:
        setting, _, text = error.complaints[0].partition(": ")
        yield _make_error(setting, text)
    if not section.peers:
        yield _make_warning("cluster.peers", "is empty: this node waits for others to contact it")
