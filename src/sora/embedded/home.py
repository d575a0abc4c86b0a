"""The account and the directories of the embedded PostgreSQL.

PostgreSQL refuses to run as root. If we are root, it runs as the owner of the data or of the state directory, or as an
unprivileged account, which may be unable to enter the state directory (in /root, for example). Existing directories are
never opened for it: it gets a directory in `OUTSIDE_DIRECTORIES`, whose path is noted in the state directory.

Root works in these directories only with the rights of their owners (`act_in`), so their links lead it nowhere.
"""

import contextlib
import os
import pwd
import secrets
import shutil
import stat
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from shlex import quote
from typing import Final

import attrs
from twisted.logger import Logger

from sora.core.errors import ConfigurationInvalid
from sora.core.system.file_status import is_folder, is_present
from sora.embedded import status as cluster_status
from sora.storage.disk.file_writing import replace_file
from sora.storage.disk.root_access import (
    FileOwner,
    act_as_owner,
    act_in,
    find_directory_owner,
    find_last_owner,
    hand_over_tree,
    open_folder_safely,
)

OUTSIDE_DIRECTORIES: Final = ("/var/lib", "/var/local", "/srv")
"""Where the data directory is made if PostgreSQL cannot enter the state directory; never in /tmp."""
UNPRIVILEGED_ACCOUNTS: Final = ("postgres", "nobody")
_POINTER_FILE: Final = "postgres.location"
_OWNER_FILE: Final = "sora-state-directory"
_EMPTY_DIRECTORIES: Final = (
    *("pg_commit_ts", "pg_dynshmem", "pg_logical/mappings", "pg_logical/snapshots", "pg_notify", "pg_replslot"),
    *("pg_serial", "pg_snapshots", "pg_stat", "pg_stat_tmp", "pg_tblspc", "pg_twophase", "pg_wal/archive_status"),
)
"""Directories that PostgreSQL requires even if they are empty; some copying tools leave those out."""

# Changes to the account if one is given, leaves our process group (Ctrl-C is only for us) and runs the command.
_LAUNCH_SCRIPT: Final = """
import os, sys
uid, name, gid = int(sys.argv[1]), sys.argv[2], int(sys.argv[3])
os.setsid()
os.umask(0o077)
if uid >= 0:
    os.initgroups(name, gid) if name else os.setgroups([]); os.setgid(gid); os.setuid(uid)
os.chdir(sys.argv[4])
os.execv(sys.argv[5], sys.argv[5:])
"""
# Changes to the account, and tells whether it can read and execute the files and enter the directories.
_PROBE_SCRIPT: Final = """
import os, sys
uid, name, gid = int(sys.argv[1]), sys.argv[2], int(sys.argv[3])
if uid >= 0:
    os.initgroups(name, gid) if name else os.setgroups([]); os.setgid(gid); os.setuid(uid)
sys.exit(0 if all(os.access(path, os.R_OK | os.X_OK) for path in sys.argv[4:]) else 1)
"""

log = Logger()


@attrs.frozen
class SystemAccount:
    """The account that runs PostgreSQL; `uid` -1 means our own."""

    name: str
    uid: int
    gid: int

    def make_launcher_arguments(self) -> list[str]:
        """Return the arguments for the launch script."""
        return [str(self.uid), self.name, str(self.gid)]

    def take_ownership(self, path: Path) -> None:
        """Give a directory and its content to the account. Links of other accounts are not followed."""
        if self.uid >= 0:
            with open_folder_safely(path) as folder:
                hand_over_tree(".", folder, FileOwner(self.uid, self.gid))

    def can_reach(self, *paths: Path) -> bool:
        """Return whether the account can read and enter (or execute) all these paths."""
        if self.uid < 0:
            return all(os.access(path, os.R_OK | os.X_OK) for path in paths)
        probe = [sys.executable, "-IS", "-c", _PROBE_SCRIPT, *self.make_launcher_arguments(), *map(str, paths)]
        # Ctrl-C must not end the probe: that would count as a refusal, and move the data out of the state directory.
        done = subprocess.run(probe, check=False, cwd="/", capture_output=True, start_new_session=True)  # noqa: S603
        return done.returncode == 0

    def make_command(self, directory: Path, command: Sequence[str]) -> list[str]:
        """Return the arguments that run `command` (with an absolute path) as the account in `directory`."""
        return [sys.executable, "-IS", "-c", _LAUNCH_SCRIPT, *self.make_launcher_arguments(), str(directory), *command]


def choose_account(name: str | None, state: Path) -> SystemAccount:
    """Return the account that runs PostgreSQL. Raises `ConfigurationInvalid` if it does not exist."""
    if os.geteuid() != 0:
        if name is not None and _find_account_name(os.geteuid()) != name:
            raise ConfigurationInvalid([f"only root can run the embedded PostgreSQL as {name!r}"])
        return SystemAccount("", -1, -1)
    if name is None:
        home = find_home(state)
        for owned in [*([home / "data", home] if home is not None else []), state]:
            if is_folder(owned) and (owner := owned.stat()).st_uid != 0:
                return _find_account(*(find_last_owner(owned) or (owner.st_uid, owner.st_gid)))
    for candidate in UNPRIVILEGED_ACCOUNTS if name is None else (name,):
        try:
            entry = pwd.getpwnam(candidate)
        except KeyError:
            continue
        if entry.pw_uid != 0:
            return SystemAccount(entry.pw_name, entry.pw_uid, entry.pw_gid)
    account_names = " or ".join(UNPRIVILEGED_ACCOUNTS) if name is None else repr(name)
    raise ConfigurationInvalid(
        [f"PostgreSQL does not run as root, and there is no unprivileged account {account_names}"]
    )


def _find_account(uid: int, gid: int) -> SystemAccount:
    """Return the account with a number, which may have no name: a volume may come from another machine."""
    try:
        entry = pwd.getpwuid(uid)
    except KeyError:
        return SystemAccount("", uid, gid)
    return SystemAccount(entry.pw_name, uid, entry.pw_gid)


def _find_account_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def explain_access_error(path: Path, error: OSError) -> str:
    """Return why a file of the state directory cannot be used, and the remedy if it belongs to another account."""
    failure = f"{path}: {error.strerror}"
    with contextlib.suppress(OSError):
        owner, we = path.stat().st_uid, os.geteuid()
        if isinstance(error, PermissionError) and owner != we != 0:
            accounts = f"it belongs to {_find_account_name(owner)!r}. To serve it as {_find_account_name(we)!r}"
            return f"{failure}; {accounts}: {_make_chown_command(path)}"
    return failure


def _make_chown_command(path: Path) -> str:
    return f"chown -R {_find_account_name(os.geteuid())}: {quote(str(path))}"


def _take_over_home(home: Path, account: SystemAccount) -> None:
    """Give a home directory to the account that runs PostgreSQL, and close it to others: it may be a copy.

    Only root can change the owner, and no process may work in the directory. Raises `ConfigurationInvalid` with the
    remedy.
    """
    data = home / "data"
    if cluster_status.find_processes(data):
        return
    owner_uid = account.uid if account.uid >= 0 else os.geteuid()
    theirs = [
        directory.stat().st_uid
        for directory in (home, data)
        if is_folder(directory) and directory.stat().st_uid != owner_uid
    ]
    if theirs and os.geteuid() != 0:
        raise ConfigurationInvalid(
            [f"{home} belongs to {_find_account_name(theirs[0])!r}: {_make_chown_command(home)}"]
        )
    if theirs:
        log.info("{home} now belongs to {name}", event="home-given", home=home, name=account.name or account.uid)
        account.take_ownership(home)
    elif any(entry.lstat().st_uid == 0 for entry in home.glob("binaries-*")):
        # Earlier versions made these copies as root.
        with contextlib.suppress(OSError):
            account.take_ownership(home)
    with act_in(home):
        if not is_folder(data):
            return
        if stat.S_IMODE(data.stat().st_mode) not in (0o700, 0o750):
            data.chmod(0o700)
        for name in _EMPTY_DIRECTORIES if is_present(data / "PG_VERSION") else ():
            if not is_present(data / name):
                (data / name).mkdir(mode=0o700, parents=True)


# ---------------------------------------------------------------- the home directory


def find_home(state: Path) -> Path | None:
    """Return the directory that holds data, sockets and copies, or None if there is none yet."""
    try:
        with act_as_owner(state):
            pointed = _read_path(state / _POINTER_FILE)
    except OSError:
        return state / "postgres" if is_folder(state / "postgres") else None
    return pointed if is_folder(pointed) and _may_point_to(state, pointed) else None


def _may_point_to(state: Path, home: Path) -> bool:
    """Tell whether a state directory may name a home: its owner must not choose whose rights root uses."""
    owner = find_directory_owner(state)
    if owner is None:
        return True
    if str(home.parent) not in OUTSIDE_DIRECTORIES:
        return False
    with contextlib.suppress(OSError), act_in(home):
        return home.lstat().st_uid == owner.uid or _read_path(home / _OWNER_FILE) == state.resolve()
    return False


def remove_tree(path: Path, home: Path) -> None:
    """Remove a directory if it exists, as far as the owner of a home can."""
    with act_in(home):
        shutil.rmtree(path, ignore_errors=True)


def make_home(state: Path, account: SystemAccount) -> Path:
    """Return the home directory, made if necessary. Raises `ConfigurationInvalid` with the remedy."""
    pointer = state / _POINTER_FILE
    if is_present(pointer):
        return _open_pointed_home(state, pointer, account)
    inside = state / "postgres"
    if is_folder(inside):
        _take_over_home(inside, account)
        if not account.can_reach(inside):
            raise ConfigurationInvalid([_explain_unreachable(inside, account)])
        return inside
    if account.can_reach(state):
        _make_directory(inside, account)
        return inside
    for directory in OUTSIDE_DIRECTORIES:
        if is_folder(Path(directory)) and os.access(directory, os.W_OK) and account.can_reach(Path(directory)):
            outside = Path(directory) / f"sora-{secrets.token_hex(4)}"
            _make_directory(outside, account)
            with act_in(outside):
                _write_path(outside / _OWNER_FILE, state.resolve())
            with act_as_owner(state):
                _write_path(pointer, outside)
            return outside
    raise ConfigurationInvalid([_explain_unreachable(state, account)])


def _make_directory(home: Path, account: SystemAccount) -> None:
    owner = find_directory_owner(home.parent)
    if owner is not None and owner.uid == account.uid:
        with act_in(home.parent):
            home.mkdir(mode=0o700)
    else:
        home.mkdir(mode=0o700)
        account.take_ownership(home)


def _open_pointed_home(state: Path, pointer: Path, account: SystemAccount) -> Path:
    with act_as_owner(state):
        home = _read_path(pointer)
    if not is_folder(home):
        raise ConfigurationInvalid(
            [f"{pointer} names {home}, which has the data and is not here: copy it, too, or delete {pointer.name}"]
        )
    if not _may_point_to(state, home):
        raise ConfigurationInvalid(
            [
                f"root does not use {home} for the owner of {pointer}: run this as that account, "
                f"or move that folder into {state}"
            ]
        )
    with act_in(home):
        former = _read_path(home / _OWNER_FILE)
    if former != state.resolve():
        with contextlib.suppress(FileNotFoundError, NotADirectoryError), act_as_owner(former):
            if _read_path(former / _POINTER_FILE) == home:
                raise ConfigurationInvalid([f"{home} belongs to {former}, and {state} seems to be a copy of that"])
    _take_over_home(home, account)
    if former != state.resolve():
        with act_in(home):
            _write_path(home / _OWNER_FILE, state.resolve())
    if not account.can_reach(home):
        raise ConfigurationInvalid([_explain_unreachable(home, account)])
    return home


def _read_path(path: Path) -> Path:
    return Path(path.read_text("utf-8").strip())


def _write_path(path: Path, named: Path) -> None:
    """Write a path into a file atomically."""
    replace_file(path, f"{named}\n".encode(), 0o644)


def _explain_unreachable(path: Path, account: SystemAccount) -> str:
    account_text = f"account {account.name!r}, which runs PostgreSQL," if account.uid >= 0 else "user we run as"
    return (
        f"the {account_text} cannot enter {path}: it or a directory above it is closed to it. Choose another state "
        "directory, or set `embedded.account` to an account that may enter"
    )
