"""Reads and writes filter scripts in Pigeonhole's format: files `NAME.sieve`, and a link to the active script."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import attrs

from sora.core.limits import SIEVE_SCRIPT_MAX
from sora.core.system.file_status import is_folder, is_link, is_present
from sora.migration.safe_files import PathUnreadable, open_folder, read_file

SCRIPT_ENDING: Final = ".sieve"
ACTIVE_LINK: Final = ".dovecot.sieve"
"""The link to the active script, in the folder or beside it."""
_DEFAULT_NAME: Final = "main"
"""The name of a script whose file has no name of its own, such as `.dovecot.sieve`."""


@attrs.frozen
class MaildirScript:
    """A filter script, and whether it is active."""

    name: str
    text: bytes
    is_active: bool
    file: str
    """The script's place, for reports."""


@attrs.define
class ScriptListing:
    """A user's scripts, as the source reports them."""

    scripts: list[MaildirScript] = attrs.Factory(list)
    unreadable: dict[str, str] = attrs.Factory(dict)
    """The reasons why scripts cannot be read, by their places."""
    has_answered: bool = True
    """Whether the source has listed all scripts."""

    @property
    def is_complete(self) -> bool:
        """Whether the user has no other scripts than `scripts`."""
        return self.has_answered and not self.unreadable


def read_active_script(path: Path, folder: int) -> MaildirScript:
    """Return the script in a file, as the active one. `folder` is the open parent. Raises `PathUnreadable`."""
    try:
        text = read_file(path.name, within=folder, size_max=SIEVE_SCRIPT_MAX)[0]
    except FileNotFoundError:
        raise PathUnreadable("there is no such file") from None
    called = path.name.removeprefix(".").removesuffix(SCRIPT_ENDING)
    return MaildirScript(_DEFAULT_NAME if called in ("", "dovecot") else called, text, True, str(path))


def check_user_path(path: Path) -> ScriptListing | None:
    """Return a listing without scripts if the path of one of many users is missing, or may lead to another's."""
    try:
        if not is_present(path, follow_symlinks=False):
            return ScriptListing(has_answered=False)
    except OSError as error:
        return ScriptListing(unreadable={str(path): error.strerror or str(error)})
    if not Path(os.path.realpath(path)).is_relative_to(os.path.realpath(path.parent)):
        return ScriptListing(unreadable={str(path): "it is a link out of its folder, and is not followed"})
    return None


def find_scripts(path: Path) -> ScriptListing:
    """Return the scripts of a folder, or the single script of a file, which is active.

    Raises `PathUnreadable` if the path does not exist.
    """
    if not is_folder(path):
        with open_folder(str(path.parent)) as folder:
            # The path may be the link to the active script, which has to be followed.
            name = path.name if not is_link(path) else os.readlink(path)
        target = path.parent / name
        with open_folder(str(target.parent)) as folder:
            return ScriptListing([read_active_script(target, folder)], has_answered=False)
    listing = ScriptListing()
    with open_folder(str(path)) as folder:
        link, active = _find_active(Path(os.path.abspath(path)))
        for name in sorted(os.listdir(folder)):
            if not name.endswith(SCRIPT_ENDING) or name.startswith(".") or name == link:
                continue
            file = f"{path}/{name}"
            try:
                text = read_file(name, within=folder, size_max=SIEVE_SCRIPT_MAX)[0]
            except (FileNotFoundError, PathUnreadable) as error:
                listing.unreadable[file] = str(error)
            else:
                listing.scripts.append(MaildirScript(name.removesuffix(SCRIPT_ENDING), text, name == active, file))
    return listing


def _find_active(path: Path) -> tuple[str, str]:
    """Return the link to a folder's active script, relative to the folder, and the script's file; or empty names."""
    # Mail-in-a-Box names the link after the folder, and iRedMail does not hide it.
    for name in (ACTIVE_LINK, f"../{ACTIVE_LINK}", f"../{path.name}.sieve", "dovecot.sieve", "../dovecot.sieve"):
        if is_link(link := path / name):
            target = Path(os.path.normpath(link.parent / os.readlink(link)))
            if target.parent == path:
                return name, target.name
    return "", ""


def write_scripts(path: Path, scripts: Mapping[str, bytes], active: str | None) -> None:
    """Write scripts into a folder, with the link to the active one. Raises `OSError`.

    Other scripts in the folder stay.
    """
    path.mkdir(parents=True, exist_ok=True)
    for name, text in scripts.items():
        file = path / f"{make_file_name(name)}{SCRIPT_ENDING}"
        arriving = file.with_name(f".{file.name}.new")
        arriving.write_bytes(text)
        os.replace(arriving, file)
    link = path / ACTIVE_LINK
    if active is not None:
        arriving = link.with_name(f"{ACTIVE_LINK}.new")
        arriving.unlink(missing_ok=True)
        arriving.symlink_to(f"{make_file_name(active)}{SCRIPT_ENDING}")
        os.replace(arriving, link)
    elif is_link(link):
        link.unlink()


def make_file_name(script: str) -> str:
    """Return the file name of a script, without its ending."""
    return script.replace("/", "_").removeprefix(".") or _DEFAULT_NAME
