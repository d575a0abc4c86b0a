"""Installs the certificate that sora and Postfix share: the operator's, or a self-signed one."""

import os
import re
import shutil
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import attrs
from cryptography import x509

from sora.core.errors import ConfigurationInvalid
from sora.core.system.file_status import is_present
from sora.host.setup import host
from sora.host.setup.configuration import CERTIFICATE_FILE, KEY_FILE, TLS_FOLDER
from sora.host.setup.files import TextFile, keep_copy
from sora.host.setup.unit import ACCOUNT
from sora.net import key_pair
from sora.net.key_pair import TlsKeyPair
from sora.net.tls import ensure_self_signed

LETSENCRYPT: Final = Path("/etc/letsencrypt")
"""The folder of certbot, with its certificates and renewal hooks."""
_CONTAINER_HOOK: Final = Path("/etc/sora-host/certbot-hook")
"""certbot works outside the container, so `etc/host/bin/run-service` runs the hook there, as root.

It is not in `/etc/sora`, which a restore fills from backups that the server's account can write.
"""
_HOOK_TEMPLATE: Final = """\
#!/bin/sh
# certbot runs this when it has renewed a certificate: sora and Postfix read a copy, because its keys are root's alone.
set -e
[ "$RENEWED_LINEAGE" = "{lineage}" ] || exit 0
install -m 644 "$RENEWED_LINEAGE/fullchain.pem" {certificate}
install -m 640 -g {group} "$RENEWED_LINEAGE/privkey.pem" {key}
# sora looks at the files by itself.
postfix reload
"""
_HOOK_LINEAGE: Final = re.compile(r'(?<="\$RENEWED_LINEAGE" = ")[^"]*')


@attrs.frozen
class OperatorCertificate:
    """The files of a certificate that the operator has provided."""

    cert_file: Path
    key_file: Path

    @property
    def lineage(self) -> Path | None:
        """The folder in which certbot renews the certificate; None if it is not certbot's."""
        folder = self.cert_file.absolute().parent
        return folder if folder.parent == LETSENCRYPT / "live" else None


def is_valid_for(pair: TlsKeyPair, hostname: str) -> bool:
    """Tell whether the names in a certificate match a host name."""
    return bool({hostname, f"*.{hostname.partition('.')[2]}"} & pair.hostnames)


def is_self_made(pair: TlsKeyPair) -> bool:
    """Tell whether a certificate is self-signed."""
    return pair.chain[0].issuer == pair.chain[0].subject


def check_certificate(cert_file: Path, key_file: Path, hostname: str) -> OperatorCertificate:
    """Return a certificate that was checked for a host name.

    Raises `ConfigurationInvalid` if it is not valid for it.
    """
    pair = key_pair.read_key_pair(cert_file, key_file)
    if not is_valid_for(pair, hostname):
        names = ", ".join(sorted(pair.hostnames)) or "no host"
        raise ConfigurationInvalid([f"{cert_file}: is for {names}, not for {hostname}"])
    return OperatorCertificate(cert_file, key_file)


def find_certbot_certificate(hostname: str) -> OperatorCertificate | None:
    """Return certbot's certificate for a host, or None. Its folder has the first of its names, or a chosen one.

    Of several, the installed one stays while it is valid. A certificate from elsewhere is replaced only by that in the
    host's own folder.
    """
    served, now = read_served_pair(hostname), datetime.now(UTC)
    ranks: dict[OperatorCertificate, tuple[bool, bool, bool, datetime]] = {}
    for folder in sorted((LETSENCRYPT / "live").glob("*")):
        found = OperatorCertificate(folder / "fullchain.pem", folder / "privkey.pem")
        pair = read_served_pair(hostname, (found.cert_file, found.key_file))
        if pair is None or not os.access(found.key_file, os.R_OK):
            continue
        end, is_hosts_own, is_followed = pair.chain[0].not_valid_after_utc, folder.name == hostname, is_installed(found)
        is_needed = served is None or is_self_made(served) or served.chain[0].not_valid_after_utc < now
        if is_hosts_own or (end > now and (is_followed or is_needed)):
            ranks[found] = end > now, is_followed, is_hosts_own, end
    return max(ranks, key=ranks.__getitem__, default=None)


def read_served_pair(hostname: str, files: tuple[Path, Path] | None = None) -> TlsKeyPair | None:
    """Return the certificate in two files, by default the installed one; None if there is none for the host.

    The key is missing if this process may not read it.
    """
    cert_file, key_file = files or (CERTIFICATE_FILE, KEY_FILE)
    try:
        if is_present(key_file) and not os.access(key_file, os.R_OK):
            chain = tuple(x509.load_pem_x509_certificates(cert_file.read_bytes()))
            pair = TlsKeyPair(chain, None, is_chain_ordered=True)
        else:
            pair = key_pair.read_key_pair(cert_file, key_file)
    except ConfigurationInvalid, OSError, ValueError:
        return None
    return pair if is_valid_for(pair, hostname) else None


def is_installed(certificate: OperatorCertificate) -> bool:
    """Tell whether a certificate is installed already."""
    try:
        pairs = ((certificate.cert_file, CERTIFICATE_FILE), (certificate.key_file, KEY_FILE))
        return all(source.read_bytes() == target.read_bytes() for source, target in pairs)
    except OSError:
        return False


def make_renewal_hook(certificate: OperatorCertificate) -> TextFile | None:
    """Return the hook with which certbot installs renewed certificates; None for other certificates."""
    if certificate.lineage is None:
        return None
    text = _HOOK_TEMPLATE.format(lineage=certificate.lineage, certificate=CERTIFICATE_FILE, key=KEY_FILE, group=ACCOUNT)
    path = _CONTAINER_HOOK if host.is_container_host() else LETSENCRYPT / "renewal-hooks/deploy/sora"
    return TextFile(path=path, text=text, mode=0o755)


def is_changed_hook(hook: TextFile) -> bool:
    """Tell whether the present hook differs from a new one in more than comments and the certificate's folder."""
    present, new = (
        [_HOOK_LINEAGE.sub("", line) for line in text.splitlines() if not line.startswith("#")]
        for text in (hook.read_present() or hook.text, hook.text)
    )
    return present != new


def install_certificate(certificate: OperatorCertificate | None, hostname: str) -> None:
    """Install the given certificate, or a self-signed one if none is installed for the host."""
    TLS_FOLDER.mkdir(parents=True, exist_ok=True)
    TLS_FOLDER.chmod(0o755)
    if certificate is not None:
        for source, target in ((certificate.cert_file, CERTIFICATE_FILE), (certificate.key_file, KEY_FILE)):
            draft = target.with_name(f".{target.name}.new")
            draft.touch(mode=0o600)
            draft.write_bytes(source.read_bytes())
            draft.replace(target)
    elif read_served_pair(hostname) is None:
        if is_present(CERTIFICATE_FILE):
            # This may be a certificate from an authority for the host's former name.
            keep_copy(CERTIFICATE_FILE)
            keep_copy(KEY_FILE)
            CERTIFICATE_FILE.unlink()
        ensure_self_signed(TLS_FOLDER, hostname)
    CERTIFICATE_FILE.chmod(0o644)
    shutil.chown(KEY_FILE, "root", ACCOUNT)
    KEY_FILE.chmod(0o640)
