"""Tells from its volumes whether a container is a new mail host, an existing one, or only a part of one.

A new database is made only if no volume shows an earlier host. It would refuse that host's mail for good: at once
with a user directory, and otherwise as soon as a command has created an account.

Many commands leave a database in an empty mail volume. So the entry point marks that volume before it runs any command,
and no server starts on it until a restore has succeeded, or the files of a whole volume are copied into it.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

from sora.core.errors import Impossible
from sora.core.system.file_status import is_present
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
_RESTORING_FILES: Final = {"settings": "etc/sora-host/restoring", "mail": "var/lib/sora/restoring"}
"""The marks of volumes that were empty, and wait for a restore. `etc/host/bin/systemctl` reads that of the mail."""
_WHOLE_FILE: Final = "var/lib/sora/whole"
"""A mail volume on which a host has started has this file. It comes along with a copy, and then cancels the mark."""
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


def is_used(name: str, root: Path) -> bool:
    """Tell whether a volume below `root` has the files of a host."""
    return any(any((root / MOUNT_POINTS[name].lstrip("/")).glob(pattern)) for pattern in _TRACES[name])


def record_restore_start(*names: str, root: Path = Path("/")) -> None:
    """Keep half restored volumes from starting. Used ones must still start if the restore is refused."""
    for name in names:
        if not is_used(name, root):
            if name == "mail":
                (root / _WHOLE_FILE).unlink(missing_ok=True)
            write_file_safely(root / _RESTORING_FILES[name], b"", 0o600)


def record_restore_end(*names: str, root: Path = Path("/")) -> None:
    """Let the restored volumes start, and without the quickstart that an earlier start has left unfinished."""
    if "settings" in names:
        (root / UNFINISHED_FILE).unlink(missing_ok=True)
    for name in names:
        (root / _RESTORING_FILES[name]).unlink(missing_ok=True)


def record_host_start(root: Path) -> None:
    """Note that `needs_quickstart` has accepted the mail volume."""
    record_restore_end("mail", root=root)
    # A host with a full disk must still start.
    with suppress(OSError):
        write_file_safely(root / _WHOLE_FILE, b"", 0o644)


def guard_mail_volume(root: Path) -> None:
    """Before any command: see that nothing which it leaves in an empty volume passes for an existing host's mail."""
    if not _is_mail_half_restored(root):
        record_restore_end("mail", root=root)
    if not _is_new_host(root):
        record_restore_start("mail", root=root)


def _is_mail_half_restored(root: Path) -> bool:
    return is_present(root / _RESTORING_FILES["mail"]) and is_used("mail", root) and not is_present(root / _WHOLE_FILE)


def _list_used(root: Path) -> list[str]:
    return [name for name in MOUNT_POINTS if is_used(name, root)]


def _is_new_host(root: Path) -> bool:
    used = _list_used(root)
    # Backups without a database are those of another host, also after an interrupted first start.
    return not used or (is_present(root / UNFINISHED_FILE) and ("mail" in used or "backups" not in used))


def needs_quickstart(root: Path) -> bool:
    """Tell whether the volumes below `root` are those of a new host. Raises `Impossible` for a part of a host."""
    if is_present(root / (file := _RESTORING_FILES["settings"])):
        raise Impossible(
            f"the restore has not finished, as /{file} shows: run `docker compose stop`, and then the restore again"
        )
    if _is_mail_half_restored(root):
        raise Impossible(
            "the volume `mail` was empty, and its restore has not finished: run `docker compose stop`, and then the "
            f"restore. If you have brought the mail back in another way, remove /{_RESTORING_FILES['mail']}"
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
