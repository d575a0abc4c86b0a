"""The error of backups, restores and the journal that an operator must act on."""

from sora.core.errors import SoraError


class BackupFailed(SoraError):
    """A backup cannot be made, read or restored; the text says why and what to do."""
