"""Tells from its volumes whether a container is a new mail host, an existing one, or only a part of one.

Quickstart runs only if no volume shows an earlier host: with its first account, a new database would refuse that host's
mail for good. A database that another command leaves in an empty volume has no account, and so defers all mail.
"""

from pathlib import Path
from typing import Final

from sora.core.errors import Impossible
from sora.storage.disk.root_access import write_file_safely

MOUNT_POINTS: Final = {
    "settings": "/etc",
    "mail": "/var/lib/sora",
    "rspamd": "/var/lib/rspamd",
    "queue": "/var/spool/postfix",
    "backups": "/var/backups/sora",
}
UNFINISHED_FILE: Final = "etc/sora-host/unfinished"
"""This file exists from the first start until quickstart has succeeded."""
_RESTORING_FILE: Final = "etc/sora-host/restoring"
"""This file exists while a restore fills an empty volume `settings`."""
_TRACES: Final = {
    "settings": ("sora.toml",),
    "mail": ("postgres", "objects", "tls"),
    "rspamd": ("dkim/*.key",),
    "queue": ("sora",),
    "backups": ("objects/*",),
}
"""Patterns of the entries that only a used volume has."""


def require_mounts(mount_table: str) -> None:
    """Raise `Impossible` if a volume is missing in the text of `/proc/mounts`."""
    mounted = {line.split()[1] for line in mount_table.splitlines()}
    for name, path in MOUNT_POINTS.items():
        if path not in mounted:
            raise Impossible(f"{path} would be lost with this container: mount the volume `{name}` there")


def _is_used(name: str, root: Path) -> bool:
    return any(any((root / MOUNT_POINTS[name].lstrip("/")).glob(pattern)) for pattern in _TRACES[name])


def record_restore_start(root: Path = Path("/")) -> None:
    """Keep half restored settings from starting. Used ones must still start if the restore is refused."""
    if not _is_used("settings", root):
        write_file_safely(root / _RESTORING_FILE, b"", 0o600)


def record_restore_end(root: Path = Path("/")) -> None:
    """Let the restored volumes start, and without the quickstart that an earlier start has left unfinished."""
    for file in (UNFINISHED_FILE, _RESTORING_FILE):
        (root / file).unlink(missing_ok=True)


def _list_used(root: Path) -> list[str]:
    return [name for name in MOUNT_POINTS if _is_used(name, root)]


def _is_new_host(root: Path) -> bool:
    used = _list_used(root)
    # Backups without a database are those of another host, also after an interrupted first start.
    return not used or ((root / UNFINISHED_FILE).exists() and ("mail" in used or "backups" not in used))


def needs_quickstart(root: Path) -> bool:
    """Tell whether the volumes below `root` are those of a new host. Raises `Impossible` for a part of a host."""
    if (root / (file := _RESTORING_FILE)).exists():
        raise Impossible(
            f"the restore has not finished, as /{file} shows: run `docker compose stop`, and then the restore again"
        )
    if _is_new_host(root):
        return True
    used = _list_used(root)
    signs_mail = any(root.glob("etc/sora/dkim/*.txt"))
    for name in ("mail", "settings", *(("rspamd",) if signs_mail else ())):
        if name not in used:
            raise Impossible(
                f"the volume `{name}` is empty, but `{used[0]}` belongs to an existing host: "
                "mount the right volume, or restore the host as docs/start/compose.md says"
            )
    return False
