"""Brings a lost host back on an empty one: its files, its mail, and the services around it."""

import errno
import os
import re
import sys
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import attrs

from sora.admin.backup.backup_location import PLACE_MARK, open_place
from sora.admin.backup.host_files import POSTFIX_FILES, SETTINGS_FOLDER, HostFiles, is_beside_postfix
from sora.admin.backup.saved_settings import (
    DATA_FOLDER,
    PLAIN_PATH,
    find_password_leaks,
    find_unsafe_references,
    find_unsafe_settings,
    list_server_folders,
)
from sora.admin.quickstart.run import set_up_restored_host
from sora.admin.terminal import print_text
from sora.app.wiring.closers import Closers
from sora.config.load import SecretRequirement, parse_configuration
from sora.config.location import HOST_FILE
from sora.config.model import Configuration
from sora.core.errors import SoraError
from sora.core.system.file_status import is_folder, is_link, is_present, is_regular_file
from sora.host.container import volumes
from sora.host.setup import host, postfix, root_alias, sender_rewriting, spam_filter, unit
from sora.host.setup.answers import parse_domain
from sora.host.setup.dkim_keys import parse_key_file
from sora.host.setup.files import TextFile, find_unused_name, keep_copy
from sora.host.setup.plan import UNIT_FOLDER
from sora.host.setup.toml_editing import set_setting
from sora.recovery.errors import BackupFailed
from sora.storage.disk.object_store import STORE_FOLDERS
from sora.storage.disk.root_access import FileOwner, find_directory_owner, open_folder_safely, write_file_safely

if TYPE_CHECKING:
    from sora.aio import Reactor


_BACKUP_SETTING: Final = "backup.place"
_DOMAINS_SETTING: Final = "virtual_mailbox_domains"
_ROOT_ALIAS: Final = re.compile(r"inline:\{root=[^@]*@([^}]*)")
"""The alias that quickstart makes, with the domain of the first account."""
_BY_HAND: Final = "look at it with --files, install it by hand, and restore without --new-host"


@attrs.frozen
class NewHost:
    """The changes that make this host the one in a backup. Nothing may change while there is an obstacle."""

    saved: HostFiles
    files: dict[Path, bytes] = attrs.field(repr=False)
    """The configuration and the files that it names, by their paths on this host."""
    configuration: Configuration
    """The configuration, without the secrets that are in files."""
    domains: list[str]
    """The domains for which Postfix is set up; none if quickstart did not make the host."""
    folders: dict[str, Path]
    """All folders that the server's account gets, by their settings."""

    @property
    def secrets(self) -> dict[Path, bytes]:
        """The DKIM keys and postsrsd's secret, by their paths on this host."""
        secret = self.saved.files.get(sender_rewriting.SECRET_FILE)
        return self.saved.list_dkim_keys() | ({sender_rewriting.find_secret_file(): secret} if secret else {})

    def find_faults(self) -> Iterator[str]:
        """Yield the reasons why no host accepts the saved configuration."""
        reasons = list(find_unsafe_settings(self.configuration))
        for key, path in self.folders.items():
            if not _is_data_folder(path):
                reasons.append(f"needs the folder {str(path)!r} for {key}, which is not a data folder")
        if any(parent in self.folders.values() for parent in self.configuration.embedded.state.parents):
            reasons.append(self._explain_exchangeable_state())
        if self.domains and (hostname := self.configuration.process.hostname):
            try:
                parse_domain(hostname)
            except ValueError:
                reasons.append(f"has the host name {hostname!r}, but Postfix needs one like mail.example.org")
        return map(_explain_refusal, dict.fromkeys(reasons))

    def find_obstacles(self, *, replace: bool) -> Iterator[str]:
        """Yield the faults, and the reasons why root must not make these changes on this host."""
        if not replace and is_present(HOST_FILE) and HOST_FILE.read_bytes() != self.files[HOST_FILE]:
            yield f"this host has another {HOST_FILE}: --replace replaces its configuration, its keys and its mail"
        if self.domains and host.has_other_mail_server():
            yield "the backup needs Postfix: `apt-get install postfix` brings it, and removes this host's mail server"
        yield from self.find_faults()
        reasons = list(find_password_leaks(self.configuration))
        for key, path in self.folders.items():
            if _is_data_folder(path) and not _is_available(key, path):
                reasons.append(f"needs the folder {str(path)!r} for {key}, where this host has something else")
        # Their owner could replace the state by a link, whose target systemd would give to the server.
        parents = self.configuration.embedded.state.parents
        if unit.STATE.parent in parents and any(map(find_directory_owner, parents)):
            reasons.append(self._explain_exchangeable_state())
        yield from map(_explain_refusal, dict.fromkeys(reasons))

    def _explain_exchangeable_state(self) -> str:
        return f"keeps its state in {str(self.configuration.embedded.state)!r}, in another account's folder"

    def format_changes(self) -> Iterator[str]:
        """Yield a description of the changes, line by line."""
        for path in sorted([*self.files, *self.secrets]):
            yield f"{path}: {'replaced' if os.path.lexists(path) else 'new'}"
        database = self.configuration.database
        destination = self.configuration.embedded.state if database is None else f"the database {database.name!r}"
        hosts = f" on {', '.join(map(repr, database.hosts))}" if database is not None and database.hosts else ""
        yield f"accounts and mail: into {destination}{hosts}"
        for folder in dict.fromkeys(self.folders.values()):
            yield f"{folder}: a folder of the account {unit.ACCOUNT}"
        if self.domains:
            yield f"Postfix, Rspamd and the nightly backup: as quickstart sets them up, for {', '.join(self.domains)}"
            yield f"    your own changes to these are not applied: compare the files in {SETTINGS_FOLDER}/restored"

    def list_warnings(self) -> Iterator[str]:
        """Yield what the operator must add before all mail arrives and is signed as it was."""
        if not self.domains:
            if is_beside_postfix(self.configuration):
                yield "the backup names no domain, so Postfix is not set up: run `sora-admin quickstart DOMAIN`"
            return
        for item in _read_postfix_list(self.saved, _DOMAINS_SETTING):
            if item != postfix.DOMAINS_MAP and _is_table(item):
                yield f"Postfix refuses the domains of {item!r} until you add that to {_DOMAINS_SETTING} again"
        if _read_postfix_list(self.saved, "alias_maps") and self._find_root_recipient() is None:
            yield "mail for root stays in /var/mail until you name its recipient in /etc/aliases and run `newaliases`"
        has_relay_port = self.configuration.relay.smtp_host == sender_rewriting.RELAY_ADDRESS
        rewrote_senders = has_relay_port and self.configuration.process.hostname not in self.domains
        if rewrote_senders and sender_rewriting.SECRET_FILE not in self.saved.files:
            yield "the backup lacks postsrsd's secret, so bounces of mail that the lost host has forwarded are refused"
        for domain in self.domains if self.saved.list_dkim_keys() else ():
            if domain not in _list_signed_domains(self.saved):
                yield f"{domain} gets a new DKIM key: `sora-admin dns {domain}` prints its DNS record"

    def describe_later_domains(self, restored: Iterable[str]) -> Iterator[str]:
        """Yield a warning for each domain of the restored accounts that the saved settings of Postfix lack."""
        if not self.domains or any(map(_is_table, _read_postfix_list(self.saved, _DOMAINS_SETTING))):
            return
        for domain in _parse_domains(restored):
            if domain not in self.domains:
                yield (
                    f"the saved files lack the domain {domain}, so its accounts get no mail: run "
                    f"`sora-admin quickstart {domain}`, and set the DNS records that it prints"
                )

    def install_files(self) -> Configuration:
        """Create the server's account, write the files, and return the configuration. Raises `OSError`."""
        if host.is_container_host():
            volumes.record_restore_start("settings", "mail")
        if host.has_systemctl() and is_present(UNIT_FOLDER / "sora.service"):
            host.run_program("systemctl", "stop", "sora")
        if not host.has_account():
            host.make_account(self.configuration.embedded.state)
        for path, data in self.files.items():
            _install_file(path, data, host.find_owner("root", unit.ACCOUNT))
        # The group of Rspamd may not exist yet. With the keys in place, no new ones are made.
        for path, data in self.secrets.items():
            _install_file(path, data, FileOwner(0, 0))
        self._make_folders()
        text = self.files[HOST_FILE].decode()
        installed = parse_configuration(text, HOST_FILE, secrets=SecretRequirement.WHEN_NEEDED)
        return installed.with_state_directory(None, HOST_FILE)

    def _make_folders(self) -> None:
        """Create the server's folders, and let its unit write to them."""
        state = self.configuration.embedded.state
        # The place of the backups may be on a disk that is not mounted yet.
        folders = sorted({path for key, path in self.folders.items() if key != _BACKUP_SETTING})
        for path in folders:
            host.make_folder(path, owner=unit.ACCOUNT, group=unit.ACCOUNT, mode=0o750 if path == state else 0o700)
        # A folder below /run is gone after a reboot, which must not prevent the start.
        lines = [
            f'ReadWritePaths="{"-" if path.is_relative_to("/run") else ""}{path}"\n'
            for path in folders
            if not path.is_relative_to(state)
        ]
        if lines:
            TextFile(
                path=UNIT_FOLDER / "sora.service.d/restored.conf", text="[Service]\n" + "".join(lines)
            ).write_file()
        for name, text in unit.make_place_drop_ins(self.configuration.backup.place).items():
            if (file := TextFile(path=UNIT_FOLDER / name, text=text)).has_changes():
                file.write_file()

    def start_services(self) -> None:
        """Set up and start the server and, if the lost host had them, Postfix and Rspamd."""
        if host.is_container_host():
            volumes.record_restore_end("mail")
        if self.domains:
            self._start_mail_host()
        else:
            self._start_server_alone()
        if host.is_container_host():
            volumes.record_restore_end("settings")

    def _start_mail_host(self) -> None:
        keys = self.saved.list_dkim_keys()
        packages = ["postfix"] if not host.has_program("postconf") else []
        if keys:
            # Rspamd starts as soon as it is installed, and must find its settings then.
            for file in spam_filter.make_files():
                file.write_file()
            packages += spam_filter.list_missing_packages()
        if packages:
            host.install_packages(packages)
        if keys:
            host.make_folder(spam_filter.KEY_FOLDER, owner="root", group=spam_filter.GROUP, mode=0o750)
        for path, data in keys.items():
            write_file_safely(path, data, 0o640, host.find_owner("root", spam_filter.GROUP))
        if postfix.DOMAINS_MAP in _read_postfix_list(self.saved, _DOMAINS_SETTING):
            # Only the database knows all domains.
            change = postfix.PostfixChange(name=_DOMAINS_SETTING, old=None, new=postfix.DOMAINS_MAP)
            postfix.Postfix().apply_changes([change], [])
        self._restore_root_recipient()
        if sender_rewriting.find_secret_file() in self.secrets and host.has_program(sender_rewriting.PACKAGE):
            # It reads its secret only when it starts.
            host.start_service(sender_rewriting.PACKAGE, again=True)
        set_up_restored_host(HOST_FILE, self.domains, wants_spam_filter=bool(keys))
        if host.has_systemctl():
            host.run_program("systemctl", "start", "--no-block", unit.BACKUP_SERVICE)

    def _find_root_recipient(self) -> str | None:
        """Return who got root's mail by quickstart's table; None if the operator had replaced that."""
        saved = root_alias.find_root_recipient(",".join(_read_postfix_list(self.saved, "alias_maps")))
        try:
            return root_alias.parse_root_recipient(saved or "")
        except ValueError:
            return None

    def _restore_root_recipient(self) -> None:
        """Give root's mail to its former recipient. Quickstart would choose a postmaster, who may be a customer."""
        # As its own alias, root keeps its mail on this host.
        recipient = self._find_root_recipient() or "root"
        aliases = root_alias.set_root_recipient(root_alias.DEFAULT_ALIASES, recipient)
        postfix.Postfix().apply_changes([postfix.PostfixChange(name="alias_maps", old=None, new=aliases)], [])

    def _start_server_alone(self) -> None:
        programs = Path(sys.executable).parent
        text = unit.make_unit(programs=programs, config=HOST_FILE, state=self.configuration.embedded.state)
        file = TextFile(path=UNIT_FOLDER / "sora.service", text=text)
        if file.read_present() is None and text != unit.make_package_units()[unit.SERVICE]:
            file.write_file()
        if not host.has_systemctl():
            print_text(f"start the server with: {' '.join(host.make_server_command(programs, HOST_FILE))}")
            return
        host.run_program("systemctl", "daemon-reload")
        host.start_service("sora", again=True)


async def prepare_nightly_backups(configuration: Configuration, reactor: Reactor, closers: Closers) -> None:
    """Make quickstart's directory ready for further backups of the restored database.

    That database remembers backups in the directory, so an empty one would be taken for a disk that is not mounted.
    """
    location = str(unit.BACKUPS)
    if configuration.backup.place not in (None, location):
        return
    host.give_backups_to_server(unit.BACKUPS)
    try:
        await open_place(configuration, location, reactor, closers).open(create=True)
    except BackupFailed:
        # Quickstart has made a backup of the empty host, with a key of its own.
        print_text(f"what was there is kept in {_set_backups_aside(unit.BACKUPS)}")
        host.give_backups_to_server(unit.BACKUPS)
        await open_place(configuration, location, reactor, closers).open(create=True)


def _set_backups_aside(place: Path) -> Path:
    """Move the backups to an unused name, and return it. Those of a mount point, such as a volume, stay inside it."""
    try:
        return place.rename(find_unused_name(place))
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
    kept = find_unused_name(place / place.name)
    with open_folder_safely(kept, create=True) as folder:
        for name in STORE_FOLDERS:
            with suppress(FileNotFoundError):
                os.rename(place / name, name, dst_dir_fd=folder)
    return kept


def plan_new_host(saved: HostFiles) -> NewHost:
    """Return the changes for the files of a backup. Raises `BackupFailed` and `ConfigurationInvalid`."""
    files = saved.relocate_files()
    text = _name_state_directory(files[HOST_FILE].decode())
    files[HOST_FILE] = text.encode()
    # A text that is no TOML gets its error from the parser, which then reads nothing.
    with suppress(tomllib.TOMLDecodeError):
        if reasons := dict.fromkeys(find_unsafe_references(text)):
            raise BackupFailed(_explain_refusal(", and ".join(reasons)))
    parsed = parse_configuration(text, HOST_FILE, secrets=SecretRequirement.WHEN_NEEDED)
    configuration = parsed.with_state_directory(None, HOST_FILE)
    return NewHost(saved, files, configuration, _list_domains(saved, configuration), _list_folders(configuration))


def list_new_host_faults(saved: HostFiles) -> list[str]:
    """Return why `plan_new_host` or its plan would refuse the files of a backup on an empty host."""
    try:
        return list(plan_new_host(saved).find_faults())
    except SoraError as error:
        return [str(error)]


def _explain_refusal(reason: str) -> str:
    return f"the saved configuration {reason}: {_BY_HAND}"


def _list_folders(configuration: Configuration) -> dict[str, Path]:
    folders = {"embedded.state": configuration.embedded.state, **list_server_folders(configuration)}
    if configuration.storage.objects is not None:
        folders["storage.objects"] = configuration.storage.objects
    if (location := configuration.backup.place or "").startswith("/"):
        folders[_BACKUP_SETTING] = Path(location)
    return folders


def _name_state_directory(text: str) -> str:
    """Return a configuration with the usual state directory, if the present one would be below `/etc`.

    A text that is no valid configuration stays as it is.
    """
    with suppress(ValueError, TypeError):
        section = tomllib.loads(text).get("embedded", {})
        if "state" not in section or section["state"][:1] not in ("/", "~"):
            return set_setting(text, ("embedded", "state"), str(unit.STATE))
    return text


def _read_postfix_list(saved: HostFiles, name: str) -> list[str]:
    """Return the items of a setting in the saved main.cf. Comments and empty lines do not end it (postconf(5))."""
    items: list[str] = []
    current = ""
    for line in saved.files.get(POSTFIX_FILES[0], b"").decode("utf-8", "replace").split("\n"):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        if not line[0].isspace():
            key, _, line = line.partition("=")
            current = key.strip()
            if current == name:
                items = []
        if current == name:
            items += re.findall(r"[^,\s]+", line)
    return items


def _is_table(item: str) -> bool:
    """Tell whether an item of a Postfix setting is a lookup table, a file or a variable, and not a domain."""
    return not set(item).isdisjoint(":/$")


def _list_domains(saved: HostFiles, configuration: Configuration) -> list[str]:
    """Return the domains of the lost host's Postfix.

    A DKIM key or a certificate may remain from a removed domain, so these count only for what main.cf does not tell.
    """
    if not is_beside_postfix(configuration):
        return []
    names = _read_postfix_list(saved, _DOMAINS_SETTING)
    tables = set(filter(_is_table, names))
    if tables:
        # A lookup table names no domain, but quickstart needs one.
        names += [match[1] for item in _read_postfix_list(saved, "alias_maps") if (match := _ROOT_ALIAS.match(item))]
    # The socketmap comes back, and with it all its domains.
    if tables - {postfix.DOMAINS_MAP} or not _parse_domains(names):
        ordered = configuration.active_letsencrypt
        names += ordered.autoconfig_domains if ordered is not None else ()
        names += _list_signed_domains(saved)
    return _parse_domains(names)


def _list_signed_domains(saved: HostFiles) -> list[str]:
    keys = map(parse_key_file, saved.list_dkim_keys())
    return [key.domain for key in keys if key is not None and not key.is_pending]


def _parse_domains(names: Iterable[str]) -> list[str]:
    """Return those of some names that are domains, each once."""
    domains = []
    for name in names:
        try:
            domains.append(parse_domain(name))
        except ValueError:
            # Postfix also takes the names of lookup tables.
            continue
    return list(dict.fromkeys(domains))


def _is_data_folder(path: Path) -> bool:
    """Tell whether a folder can be given to the server's account without giving it power over the host."""
    # A copy of the backups may have links that now belong to root.
    names = (path,) if path in (unit.STATE, unit.BACKUPS) else (path, os.path.realpath(path))
    is_plain = ".." not in path.parts and PLAIN_PATH.fullmatch(str(path)) is not None
    return is_plain and all(DATA_FOLDER.fullmatch(str(name)) for name in names)


def _has_only(path: Path, *names: str) -> bool:
    return not is_present(path) or set(os.listdir(path)) <= {"lost+found", *names}


def _is_available(key: str, path: Path) -> bool:
    """Tell whether the folder of a setting is missing or empty, or has only what an earlier attempt may have left."""
    if is_present(path, follow_symlinks=False) and not is_folder(path):
        return False
    if key == _BACKUP_SETTING:
        return _has_only(path, *STORE_FOLDERS) or is_regular_file(path / PLACE_MARK)
    if path == unit.STATE or _has_only(path, *(STORE_FOLDERS if key == "storage.objects" else ())):
        return True
    return host.has_account() and path.stat().st_uid == host.find_owner(unit.ACCOUNT, "root").uid


def _install_file(path: Path, data: bytes, owner: FileOwner) -> None:
    if is_regular_file(path) and not is_link(path) and path.read_bytes() != data:
        print_text(f"what was there is kept in {keep_copy(path)}")
    write_file_safely(path, data, 0o640, owner)
