"""A node's local copies of the certificates, with which its servers start even if the database is unavailable."""

from collections.abc import Collection
from functools import partial
from pathlib import Path

from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.certificates.pair import CertificatePair, make_pair_path
from sora.certificates.schedule import HostAttempt, attempt_directly
from sora.certificates.vault import PrivateKeyVault
from sora.core.system.file_status import is_regular_file
from sora.storage.disk.file_writing import replace_file
from sora.storage.interfaces.certificates import CertificateRow, CertificateStore


class CertificateDirectory:
    """A directory with a file for each host name; the servers notice when a file changes."""

    log = Logger()

    def __init__(
        self,
        directory: Path,
        names: Collection[str],
        certificates: CertificateStore,
        vault: PrivateKeyVault,
        *,
        reactor: Reactor,
    ) -> None:
        """`names` are the host names that this node serves."""
        self._directory = directory
        self._names = names
        self._certificates = certificates
        self._vault = vault
        self._reactor = reactor
        self._copied: dict[str, tuple[str, int]] = {}
        """By host name: the object that was copied, and the inode of the file, to notice a file that was replaced by
        someone else."""

    async def copy_new_certificates(self, attempt: HostAttempt = attempt_directly) -> None:
        """Copy new certificates from the object store; files whose certificate is not available stay unchanged."""
        rows = (await self._certificates.list_certificates()).rows
        for name in self._names:
            row = rows.get(name)
            if row is None or row.object_key is None:
                continue
            file = make_pair_path(self._directory, name)
            if self._copied.get(name) == (row.object_key, _get_inode(file)):
                continue
            await attempt(name, partial(self._copy_certificate, row, row.object_key, file))

    async def _copy_certificate(self, row: CertificateRow, object_key: str, file: Path) -> None:
        pem_texts = await self._vault.get(object_key)
        # A missing object was replaced in the meantime; the next run copies the new one.
        if pem_texts is not None:
            written = await aio.run_in_own_thread(
                self._reactor, self._write_file, file, CertificatePair(pem_texts["chain"], pem_texts["key"])
            )
            self._copied[row.name] = (object_key, _get_inode(file))
            if written:
                self.log.info(
                    "the certificate of {name} is here, good until {until}",
                    event="certificate-here",
                    name=row.name,
                    until=row.ends_at,
                )

    def _write_file(self, file: Path, pair: CertificatePair) -> bool:
        """Write a certificate with its key into a file; return False if the file already has this content."""
        if is_regular_file(file) and file.read_bytes() == pair.file_content:
            return False
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(file, pair.file_content, 0o600)
        return True


def _get_inode(file: Path) -> int:
    try:
        return file.stat().st_ino
    except OSError:
        return 0
