"""Opens the directory or bucket of the backups, and refuses places that are not what the operator means."""

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sora import aio
from sora.admin.terminal import print_note
from sora.app.wiring.backups import BUCKET_SCHEME, make_repository, open_backup_bucket, split_bucket
from sora.app.wiring.closers import Closers
from sora.app.wiring.objects import open_stored_objects
from sora.config.location import OBJECTS_DIRECTORY
from sora.config.model import Configuration
from sora.core.errors import ConfigurationInvalid
from sora.core.system.file_status import is_present, is_regular_file
from sora.host.setup.files import is_hanging
from sora.recovery.backup.repository import BackupRepository
from sora.recovery.errors import BackupFailed
from sora.storage.disk.deletion_lists import DirectoryWithDeletionLists
from sora.storage.disk.file_writing import inherit_owner
from sora.storage.disk.object_store import (
    DirectorySilent,
    find_link_in_store,
    find_store_owner,
    hand_over_store,
)
from sora.storage.disk.root_access import open_folder_safely
from sora.storage.interfaces.objects import ObjectStore

if TYPE_CHECKING:
    from sora.aio import Reactor


FILE_SYSTEM_TABLE: Final = Path("/etc/fstab")
PLACE_MARK: Final = "objects/format"
"""The file by which backups are recognised in a directory with other data."""
_COMMAND_PATIENCE: Final = 20
"""The factor for `backup.timeout` in a command, which has no next round, and deletes many files in one operation."""


def open_mail_objects(configuration: Configuration, reactor: Reactor, closers: Closers) -> ObjectStore:
    """Open the server's object store without decoding. Raises `ConfigurationInvalid` if secrets are missing."""
    configuration.require_references("s3", "storage")
    return open_stored_objects(configuration, reactor, closers, on_outage=print_note)


def check_mail_directory(configuration: Configuration, *, had_objects: bool) -> list[str]:
    """Return a warning if a restore would fill an empty directory of bodies. Raises `BackupFailed` if not mounted."""
    if configuration.s3 is not None:
        return []
    path = _get_mail_directory(configuration)
    _require_mounted(path)
    if not had_objects or os.path.isdir(path / OBJECTS_DIRECTORY):
        return []
    advice = "if only its disk is not mounted, stop the server, mount it, and repeat this command"
    return [f"{path} was empty, so the bodies that are newer than the backup are missing; {advice}"]


def _get_mail_directory(configuration: Configuration) -> Path:
    return configuration.storage.objects or configuration.embedded.state / OBJECTS_DIRECTORY


def _require_mounted(path: Path) -> None:
    if (mount_point := _find_unmounted(path)) is not None:
        raise BackupFailed(f"{path} is on {mount_point}, which {FILE_SYSTEM_TABLE} names and which is not mounted")


async def wait_for_place(configuration: Configuration, place: str, reactor: Reactor) -> None:
    """Raise `DirectorySilent` if a directory hangs. The functions below would then block without a limit."""
    if place.startswith(BUCKET_SCHEME):
        return
    if await aio.run_in_own_thread(reactor, is_hanging, Path(place), configuration.backup.timeout):
        raise DirectorySilent(place)


def open_place(configuration: Configuration, place: str, reactor: Reactor, closers: Closers) -> BackupRepository:
    """Return the repository in a normalized place, not yet opened. Raises `ConfigurationInvalid`."""
    configuration.require_references("backup")
    if not place.startswith(BUCKET_SCHEME):
        owner = find_store_owner(Path(place))
        try:
            os.listdir(place)
            # A copy that root has made has the links of the account that wrote the original.
            link = find_link_in_store(Path(place)) if owner is None and os.geteuid() == 0 else None
        except OSError as error:
            raise ConfigurationInvalid([f"{place}: {error.strerror}"]) from None
        if link is not None:
            raise ConfigurationInvalid([f"{str(link)!r} is a link, which root does not follow in backups: remove it"])
        if owner is not None:
            # Root may have copied backups into the directory. If this fails, reading them reports the reason.
            with suppress(OSError), open_folder_safely(Path(place)) as folder:
                hand_over_store(folder, owner)
        timeout = _COMMAND_PATIENCE * configuration.backup.timeout
        directory = DirectoryWithDeletionLists(Path(place), reactor=reactor, owner=owner, title=place, timeout=timeout)
        closers.append(directory.close)
        return make_repository(configuration, directory, reactor)
    return make_repository(
        configuration, open_backup_bucket(configuration, place, reactor, closers, print_note), reactor
    )


def find_place_nearby(place: str) -> Path | None:
    """Return a directory with backups that is just above or below a directory without any."""
    path = Path(place)
    with suppress(OSError):
        if path.is_absolute() and not is_regular_file(path / PLACE_MARK):
            nearby = (path.parent, *sorted(path.iterdir()))
            return next((folder for folder in nearby if os.path.isfile(folder / PLACE_MARK)), None)
    return None


def prepare_place(configuration: Configuration, place: str, *, must_exist: bool) -> None:
    """Check that a place suits new backups, and create its directory. Raises `BackupFailed`, `ConfigurationInvalid`."""
    if _overlaps_mail(configuration, place):
        raise ConfigurationInvalid(
            [f"{place} overlaps the server's own objects, and would be lost with them: choose another destination"]
        )
    if place.startswith(BUCKET_SCHEME):
        return
    path = Path(place)
    _require_mounted(path)
    if os.path.lexists(path):
        return
    if must_exist:
        raise explain_emptied_place(place)
    try:
        # Backups contain the mail and the password hashes of all accounts.
        path.mkdir(mode=0o700)
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            inherit_owner(descriptor, path.parent)
        finally:
            os.close(descriptor)
    except FileNotFoundError:
        raise ConfigurationInvalid([f"{path.parent} does not exist: mount its disk, or create it"]) from None
    except OSError as error:
        raise ConfigurationInvalid([f"{place}: {error.strerror}"]) from None


def explain_emptied_place(place: str) -> BackupFailed:
    """Return the error for a place whose backups are gone."""
    return BackupFailed(f"{place} had backups and is empty now: mount its disk, or begin again with --new-place")


def _overlaps_mail(configuration: Configuration, place: str) -> bool:
    mail = configuration.s3
    if not place.startswith(BUCKET_SCHEME):
        ours = Path(place).resolve()
        theirs = _get_mail_directory(configuration).resolve()
        # A repository keeps its files in the folder `objects`, as the state directory does.
        return mail is None and (ours.is_relative_to(theirs) or theirs.is_relative_to(ours / OBJECTS_DIRECTORY))
    if mail is None or (configuration.backup.s3 or mail).url != mail.url:
        return False
    bucket, prefix = split_bucket(place)
    return bucket == mail.bucket and (prefix.startswith(mail.prefix) or mail.prefix.startswith(prefix))


def _find_unmounted(path: Path) -> Path | None:
    """Return a directory above a path on which the system should have mounted a disk, and has not."""
    with suppress(OSError):
        # Looking into the directory mounts it if that is done on demand.
        is_present(path)
        for line in FILE_SYSTEM_TABLE.read_text("utf-8", "replace").splitlines():
            fields = line.partition("#")[0].split()
            if len(fields) > 1 and fields[1].startswith("/") and path.resolve().is_relative_to(_unescape(fields[1])):
                mounted = Path("/proc/self/mounts").read_text("utf-8", "replace").splitlines()
                if _unescape(fields[1]).resolve() not in {_unescape(mount.split()[1]) for mount in mounted} | {
                    Path("/")
                }:
                    return _unescape(fields[1])
    return None


def _unescape(field: str) -> Path:
    return Path(field.replace("\\040", " "))
