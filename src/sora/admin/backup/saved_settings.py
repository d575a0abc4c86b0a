"""Decides which settings of a backup root may install. Only those that are known to be harmless are accepted.

The server's account can write backups, and root's commands use the installed configuration from then on. Paths are
judged as they are written, because the kernel follows links before it follows `..`.
"""

import os
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from sora.admin.backup.host_files import ENVIRONMENT_FILE, FILE_REFERENCE, SETTINGS_FOLDER, list_values
from sora.config import kinds
from sora.config.load import OPTIONAL_VARIABLE
from sora.config.model import Configuration
from sora.config.setting import Setting, list_settings
from sora.core.system.log_output import LogDestination, parse_log_output

PLAIN_PATH: Final = re.compile(r"[\w/.+@ -]+")
"""A path without characters that have a meaning to other programs.

systemd's units have line ends and quotes, and libpq loads a library if the name of a key has a colon.
"""
DATA_FOLDER: Final = re.compile(
    r"/(?:var/(?:lib|backups|mail|cache|spool|log)/sora.*|run/sora.*|(?:var/local|srv|mnt|media)/.+|(?:data|backup).*)"
)
"""Folders from which the system executes nothing, and into which it writes nothing."""
HARMLESS_TEXTS: Final = frozenset(
    {
        *("account_claim", "addr", "admin", "admins", "audience", "bind_addr", "client_id", "comment", "contact"),
        *("default_rights", "deleted_prefix", "directory_url", "disable_caps", "disabled_caps", "display_name"),
        *("documentation", "eab_key_id", "email", "enabled_caps", "enabled_extensions", "endpoint", "http_url"),
        *("imapsieve_script", "introspection_url", "issuer", "jwks_url", "master_sasl_username", "name", "node_id"),
        *("namespace_prefix", "oauth_auth_url", "oauth_client_id", "oauth_scope", "oauth_token_url", "prefix"),
        *("reason", "scope", "smtp_username", "socket_group", "spam_score_header", "uri", "url", "user"),
        *("users_prefix", "active", "subject_claim", "trusted_audiences", "dkim_records", "password_help_url"),
        # Only the user directory gets these, and its query runs in a read-only transaction.
        *("bind_dn", "query"),
        # Only the server runs this, as its own account.
        "dns_command",
    }
)
"""Settings with free text that root neither opens nor runs. Other kinds of text have a fixed form."""
_FREE_TEXTS: Final = (kinds.TEXT.name, kinds.list_of(kinds.TEXT).name)
_DATA_SETTINGS: Final = ("embedded.state", "storage.objects", "backup.place")
"""Folders that root gives to the server's account. `NewHost` checks them."""
_SERVER_FOLDERS: Final = ("local_cache.path", "auth.cache_path", "relay_queue.path")
"""Folders to which only the server writes. `NewHost` checks them too."""
_OWN_VARIABLES: Final = "SORA_"


def find_unsafe_references(text: str) -> Iterator[str]:
    """Yield the files and variables that root must not read by parsing a configuration, as reasons."""
    for _, value in list_values(tomllib.loads(text)):
        variable = value.partition(":")[2]
        if value.startswith(FILE_REFERENCE) and not _is_settings_file(Path(value.removeprefix(FILE_REFERENCE))):
            yield f"reads {value.removeprefix(FILE_REFERENCE)!r}, which is not in the backup"
        elif value.startswith(("env:", OPTIONAL_VARIABLE)) and not variable.startswith(_OWN_VARIABLES):
            yield f"reads the variable {variable!r}, which is not in the backup"


def list_server_folders(configuration: Configuration) -> dict[str, Path]:
    """Return the folders besides its state and its bodies to which the server writes, by their settings."""
    folders = {}
    for key, setting, value in _list_changed_settings(configuration):
        if key in _SERVER_FOLDERS:
            folders[key] = value
        elif setting.kind is kinds.OUTPUT and parse_log_output(value).kind is LogDestination.FILE:
            folders[key] = Path(value).parent
    return folders


def find_password_leaks(configuration: Configuration) -> Iterator[str]:
    """Yield a reason for each database that would get a password of this host's root."""
    if (database := configuration.database) is not None and (source := _find_own_password()) is not None:
        for section in filter(None, (database, database.read_endpoint)):
            if section.password is None or not section.password.reveal():
                yield f"has a database without a password, to which root would send one from {source}"


def find_unsafe_settings(configuration: Configuration) -> Iterator[str]:
    """Yield what root must not accept in a configuration, on any host. Each reason begins with a verb."""
    for key, setting, value in _list_changed_settings(configuration):
        if isinstance(value, Path):
            yield from _check_path(key, setting, value)
        elif setting.kind.name in _FREE_TEXTS and not _is_harmless_text(key, value):
            yield f"sets {key}"


def _find_own_password() -> str | None:
    """Return where libpq would look for a password that a configuration lacks; None if there is nothing."""
    for name in ("PGPASSWORD", "PGSERVICE"):
        if os.environ.get(name):
            return name
    file = os.environ.get("PGPASSFILE") or os.path.expanduser("~/.pgpass")
    return file if os.path.exists(file) else None


def _is_harmless_text(key: str, value: str) -> bool:
    if key == "embedded.account":
        return value == "sora"
    return key in _DATA_SETTINGS or key.rpartition(".")[2] in HARMLESS_TEXTS


def _check_path(key: str, setting: Setting, path: Path) -> Iterator[str]:
    if key in _DATA_SETTINGS or key in _SERVER_FOLDERS:
        return
    if not PLAIN_PATH.fullmatch(str(path)):
        yield f"has special characters in the path {str(path)!r}"
    elif key == "embedded.binaries":
        yield f"sets {key}"
    elif setting.kind is kinds.PAGE_FOLDER:
        # After a link, the path that a backup of root saves would be another one than this folder.
        if ".." in path.parts:
            yield f"has .. in the path {str(path)!r}"
    elif not _is_settings_file(path):
        yield f"reads {str(path)!r}, which is not in the backup"


def _is_settings_file(path: Path) -> bool:
    """Tell whether a path leads below the settings folder, in which only root makes files and links."""
    return ".." not in path.parts and path.is_relative_to(SETTINGS_FOLDER) and path != ENVIRONMENT_FILE


def _list_changed_settings(section: Any, prefix: str = "") -> Iterator[tuple[str, Setting, Any]]:
    """Yield the key, the description and each value of all settings that differ from their defaults."""
    if isinstance(section, Configuration):
        for server in section.servers.values():
            yield from _list_changed_settings(server, "servers.")
    for name, (description, default) in list_settings(type(section)).items():
        if (value := getattr(section, name)) == default or value is None:
            continue
        for item in value if isinstance(value, tuple) else value.values() if isinstance(value, dict) else (value,):
            if isinstance(description, Setting):
                yield prefix + name, description, item
            else:
                yield from _list_changed_settings(item, f"{prefix}{name}.")
