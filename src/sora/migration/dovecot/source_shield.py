"""Shields Dovecot from the `doveadm backup` that makes a staged copy. Everything here blocks.

**Before the switch, no run changes Dovecot's mail, keys, annotations, rights, shared folders or enforced quotas,
however it ends** (guarantee P16).

The copy has the same user and mailbox GUIDs as the original, so the two would share everything outside the mail's
directory:

| shared                | what dsync would do                                 | what it gets instead            |
|-----------------------|-----------------------------------------------------|---------------------------------|
| mailbox attributes    | delete keys and annotations with a staged mailbox   | a copy of their file, or none   |
| quota in a dictionary | charge the copy to the user                         | no such quota                   |
| list of who shares    | rebuild the list from the unfinished copy           | an empty list, or none          |
| `lazy_expunge`        | retain the mail that it deletes from the copy       | no retention                    |
| `welcome` script      | greet the user when it creates the staged INBOX     | no script                       |

Options of `doveadm` do this, so a kill leaves nothing to undo. They are also passed for plugins that seem to be
absent, because the user database can load further ones.

**Each option must outrank the user database and every section of the configuration.** `format_overrides` writes them
all. A set-up in which it cannot achieve that is refused.
"""

import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import attrs

from sora.mail.account_report import format_path
from sora.migration.dovecot.staged_copy import open_private_folder
from sora.migration.maildir.writing import write_file
from sora.migration.safe_files import CONTROL_FILE_MAX, PathUnreadable
from sora.storage.disk.root_access import FileOwner, act_as, read_file_safely

NO_WORKERS: Final = "doveadm_worker_count=0"
"""Keeps `doveadm` from passing its command to a server process, which would get none of the other options."""
_ATTRIBUTES_FILE: Final = "attributes"
_QUOTA_ROOT: Final = re.compile(r"quota\d*")
_COPY_STORAGE: Final = (
    "mail_driver=maildir",
    "mail_inbox_path=.",
    "mailbox_list_layout=maildir++",
    "mailbox_list_utf8=no",
    "mailbox_list_index_prefix=dovecot.list.index",
    "mailbox_directory_name=",
    "mailbox_root_directory_name=",
    "mailbox_subscriptions_filename=subscriptions",
    *(f"mail_{kind}_path=" for kind in ("index", "index_private", "cache", "control", "volatile", "alt")),
)
"""The settings of Dovecot 2.4 that make a copy a plain Maildir, with all its files below `mail_path`."""


def is_newer_dovecot(user_fields: Mapping[str, str]) -> bool:
    """Return whether an answer of the user database is from Dovecot 2.4 or later."""
    return "mail_path" in user_fields


def format_overrides(settings: Iterable[str], user_fields: Mapping[str, str], option: str = "-o") -> list[str]:
    """Return options of `doveadm` that enforce settings of the form `KEY=VALUE`.

    In Dovecot 2.4, a section such as `protocol` or `namespace` outranks a plain key, which therefore gets `*/`.
    A key with a section cannot have that: `*/mail_attribute/dict` has no effect, and an empty `mail_attribute/*/dict`
    also empties the dictionaries of other plugins. Only `protocol doveadm` outranks such a key.
    """
    if is_newer_dovecot(user_fields):
        settings = [setting if "/" in setting.partition("=")[0] else f"*/{setting}" for setting in settings]
    return [word for setting in settings for word in (option, setting)]


def refuse_outranking_sections(list_parents: Callable[[str], Iterable[str]]) -> None:
    """Raise `PathUnreadable` if no option can replace a dictionary. `list_parents` names the sections around a kind."""
    for kind in ("mail_attribute", "acl_sharing_map"):
        if "doveadm" in list_parents(kind):
            raise PathUnreadable(
                f"nothing is copied, because the copy would share the {kind} of `protocol doveadm`: "
                "set that outside the section, or use `sora-admin pull`"
            )


def format_copy_location(copy: str, user_fields: Mapping[str, str]) -> list[str]:
    """Return the last arguments of `doveadm backup`, which name a staged copy.

    In Dovecot 2.4, sections also outrank `maildir:PATH`. The option `-p` applies to the copy only.
    """
    storage = (f"mail_path={copy}", *_COPY_STORAGE) if is_newer_dovecot(user_fields) else ()
    return [*format_overrides(storage, user_fields, "-p"), f"maildir:{copy}"]


@attrs.frozen(kw_only=True)
class SourceShield:
    """The protection of one user's data in Dovecot."""

    settings: Mapping[str, str] = attrs.field(repr=False)
    """The configuration of `doveadm`, by paths such as `plugin/quota`."""
    user_fields: Mapping[str, str] = attrs.field(repr=False)
    """The answer of the user database, which outranks the configuration."""
    expand_variables: Callable[[str], str]
    mail_user: FileOwner | None
    is_encrypted: bool

    @property
    def _is_newer(self) -> bool:
        return is_newer_dovecot(self.user_fields)

    @contextmanager
    def divert_writes(self, copy: str) -> Iterator[list[str]]:
        """Yield the options for one call of dsync. Raises `PathUnreadable` and `OSError`.

        Each call needs new ones, because it may delete keys from its copy of the attributes.
        """
        attributes = self._read_attributes()
        with open_private_folder(copy, self.mail_user) as (folder, descriptor):
            if attributes is not None:
                write_file(_ATTRIBUTES_FILE, attributes, within=descriptor)
            file = None if attributes is None else f"{folder}/{_ATTRIBUTES_FILE}"
            overrides = self._list_newer_overrides(file) if self._is_newer else self._list_older_overrides(file, folder)
            yield format_overrides([NO_WORKERS, *overrides], self.user_fields)

    def _list_older_overrides(self, attributes: str | None, folder: str) -> Iterator[str]:
        yield f"mail_attribute_dict=file:{attributes}" if attributes else "mail_attribute_dict="
        # With an empty value, Dovecot prints errors.
        yield f"plugin/acl_shared_dict=file:{folder}/shares"
        yield "plugin/lazy_expunge="
        yield "plugin/quota_clone_dict="
        settings = {
            key.removeprefix("plugin/"): value for key, value in (*self.settings.items(), *self.user_fields.items())
        }
        roots = [key for key, value in settings.items() if value and _QUOTA_ROOT.fullmatch(key)]
        # This kind counts within the copy, where the import finds its limit.
        kept = [key for key in roots if settings[key].partition(":")[0] == "maildir"]
        for key in roots:
            if key not in kept:
                # Dovecot ignores all quotas after an empty one.
                stand_in = f"dict:{key}::file:{folder}/{key}" if key < max(kept, default="") else ""
                yield f"plugin/{key}={stand_in}"

    def _list_newer_overrides(self, attributes: str | None) -> Iterator[str]:
        """Dovecot 2.4 has no quotas in dictionaries."""
        if attributes:
            yield "mail_attribute/dict=sora"
            yield "mail_attribute/dict/sora/dict_driver=file"
            yield f"mail_attribute/dict/sora/dict_file_path={attributes}"
        else:
            yield "mail_attribute/dict="
        yield "acl_sharing_map/dict="
        yield "lazy_expunge_mailbox="
        yield "welcome/execute="

    def _read_attributes(self) -> bytes | None:
        """Return the content of the attributes' file; None if dsync gets no attributes."""
        try:
            path = self._find_newer_attributes() if self._is_newer else self._find_older_attributes()
        except PathUnreadable as error:
            raise PathUnreadable(
                f"nothing is copied, because the mailbox attributes cannot be found: {error}"
            ) from None
        if path is None:
            return None
        # Links on the way to the home are the operator's.
        home = (self.user_fields.get("home") or "/").rstrip("/") + "/"
        file = Path(os.path.realpath(home), re.sub(rf"^(?:~/|{re.escape(home)})/*", "", path))
        try:
            data, status = read_file_safely(file, CONTROL_FILE_MAX)
            if self.mail_user is not None and status.st_uid != self.mail_user.uid:
                # The copy must not show a file that is closed to the mail user.
                with act_as(self.mail_user):
                    data, _ = read_file_safely(file, CONTROL_FILE_MAX)
        except FileNotFoundError:
            return b""
        except OSError as error:
            if not self.is_encrypted:
                # A copy needs nothing from the attributes except keys.
                return None
            reason = f"{format_path(str(file))}: {error.strerror}"
            raise PathUnreadable(
                f"nothing is copied, because the mailbox attributes cannot be read: {reason}"
            ) from None
        return data

    def _find_older_attributes(self) -> str | None:
        """Return the path in `file:PATH:OPTIONS`; None for any other dictionary."""
        value = {**self.settings, **self.user_fields}.get("mail_attribute_dict", "")
        # Other values can contain a password, which must not reach a command line.
        if value.startswith(("file:", "%")):
            value = self._expand_setting(value)
        return value.split(":")[1] if value.startswith("file:") else None

    def _find_newer_attributes(self) -> str | None:
        """Return the path in `mail_attribute { dict NAME { … } }`; None if the dictionary is no file."""
        name = self._find_setting("mail_attribute/dict", "mail_attribute/dict+")
        section = f"mail_attribute/dict/{name}"
        if (self._find_setting(f"{section}/driver", f"{section}/dict_driver") or name) != "file":
            return None
        keys = [f"{section}/{key}" for key in ("path", "file_path", "dict_file_path")]
        if not (path := self._find_setting(*keys, "mail_attribute/dict_file_path", "dict_file_path")):
            raise PathUnreadable("`mail_attribute` has a file without a path")
        return self._expand_setting(path)

    def _expand_setting(self, value: str) -> str:
        # `doveadm` also ends with 0 if it cannot expand a variable.
        if not (expanded := self.expand_variables(value)):
            raise PathUnreadable(f"doveadm does not expand {format_path(value)}")
        return expanded

    def _find_setting(self, *spellings: str) -> str:
        return next((one[key] for one in (self.user_fields, self.settings) for key in spellings if key in one), "")
