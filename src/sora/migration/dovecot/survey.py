"""Asks Dovecot for what a user has besides the Maildir: filter scripts, special uses and further namespaces.

**Each namespace of the user is copied, is counted, or is named in the verdict.** Only a second view of other mailboxes
needs none of these.

Everything here blocks.
"""

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final

import attrs

from sora.mail.account_report import AccountReport
from sora.mail.import_balance import OmissionReason
from sora.migration.dovecot.config import DovecotNamespaces
from sora.migration.dovecot.doveadm import DoveadmLacksCommand, Dovecot, DovecotMailLocation
from sora.migration.dovecot.scripts import DovecotScripts
from sora.migration.import_root import open_root
from sora.migration.mailbox_patterns import is_excluded
from sora.migration.maildir.folder_names import FolderLayout
from sora.migration.maildir.folders import MaildirFolder, find_mailboxes
from sora.migration.maildir.script_translation import ForeignNaming
from sora.migration.maildir.scripts import SCRIPT_ENDING, MaildirScript, ScriptListing, find_scripts, read_active_script
from sora.migration.safe_files import PathUnreadable, open_folder

_ELSEWHERE_TEXT: Final = "it is in a namespace with another location: copy it with `pull --mailbox-filter`"
_SERVER_SCRIPT_KEY: Final = re.compile(r"sieve_(?:before\d*|after\d*|default|global_path)")


@attrs.frozen
class DovecotSurvey:
    """Dovecot's answers about one user."""

    dovecot: Dovecot
    user: str
    location: DovecotMailLocation

    @property
    def has_short_names(self) -> bool:
        """Whether Dovecot knows the user by a name without a domain."""
        return "@" not in self.location.user_fields.get("user", self.user)

    def is_user_name(self, name: str) -> bool:
        """Tell whether rights under a name can work in Dovecot, which compares names exactly.

        A lower-case name counts without asking Dovecot if it has a domain exactly when this user's name has one.
        Its user may have moved already, so Dovecot may no longer know it.
        """
        if ("@" not in name) == self.has_short_names and name == name.lower():
            return True
        return ("@" in name or self.has_short_names) and self.dovecot.ask_user_name(name) == name

    def read_scripts(self) -> ScriptListing:
        """Return the user's filter scripts, as Dovecot or else the home folder shows them."""
        scripts = DovecotScripts(self.dovecot, self.user)
        try:
            names = scripts.list_scripts()
        except PathUnreadable as error:
            lacks_command, path = isinstance(error, DoveadmLacksCommand), self.location.scripts_path
            # The command also fails for users who cannot have scripts, such as those without a home.
            if not lacks_command and os.path.lexists(scripts.find_active_path()):
                return ScriptListing(unreadable={"filter scripts": str(error)})
            listing = ScriptListing(has_answered=False) if path is None else find_scripts(Path(path))
            listing.has_answered &= lacks_command
            return listing
        listing = ScriptListing()
        for name, is_active in names.items():
            try:
                text = scripts.read_script(name)
                listing.scripts.append(MaildirScript(name, text, is_active, f"filter {name}"))
            except PathUnreadable as error:
                listing.unreadable[f"filter {name}"] = str(error)
        try:
            listing.scripts += [] if any(names.values()) else self._read_unlisted_script(list(names))
        except PathUnreadable as error:
            listing.unreadable["the active filter"] = str(error)
        return listing

    def _read_unlisted_script(self, taken_names: Sequence[str]) -> list[MaildirScript]:
        """Return a script in place of the link to the active one. Dovecot runs it, and does not list it."""
        path = DovecotScripts(self.dovecot, self.user).find_active_path()
        if not os.path.isfile(path):
            return []
        # This opens the path without following links that the user can change.
        with open_root(path) as root:
            script = read_active_script(Path(path), root.descriptor)
        while script.name in taken_names:
            script = attrs.evolve(script, name=f"{script.name}_")
        return [script]

    @cached_property
    def _namespaces(self) -> DovecotNamespaces:
        return self.dovecot.find_namespaces(self.location.user_fields)

    @cached_property
    def _default_separator(self) -> str:
        if self.location.is_copy:
            # The layout of the copy says nothing about that of the original.
            return self.dovecot.ask_default_separator(self.user, self.dovecot.find_namespaces().main.fixed_prefix)
        return "." if self.location.layout is FolderLayout.DOTS else "/"

    def find_naming(self) -> ForeignNaming:
        """Return how Dovecot writes the names of the user's mailboxes.

        The user database does not count here, because it does not count for the names in a staged copy either.
        """
        main = self.dovecot.find_namespaces().main
        aliases = [one for one in self.dovecot.list_sections("namespace") if not (one.is_shared or one.location)]
        prefixes = dict.fromkeys(namespace.fixed_prefix for namespace in (main, *aliases))
        return ForeignNaming(main.settings.get("separator") or self._default_separator, tuple(prefixes))

    def list_automatic_mailboxes(self) -> dict[str, bool]:
        """Return the names here of the mailboxes with the setting `auto`, and whether that subscribes to them."""
        namespace, separator = self.dovecot.find_namespaces().main.name, self.find_naming().separator or "/"
        return {
            mailbox.name.replace(separator, "/"): mailbox.settings["auto"] == "subscribe"
            for mailbox in self.dovecot.list_sections("mailbox")
            if mailbox.settings.get("auto") in ("create", "subscribe") and mailbox.parent in ("", namespace)
        }

    def list_special_names(self) -> dict[str, list[str]]:
        """Return the names, in lower case, to which Dovecot's configuration gives each special use."""
        names: dict[str, list[str]] = {}
        for mailbox in self.dovecot.list_sections("mailbox"):
            for use in re.findall(r"\w+", mailbox.settings.get("special_use", "")):
                spellings = (mailbox.name.lower(), mailbox.name.lower().replace(".", "/"))
                names.setdefault(f"\\{use.capitalize()}", []).extend(spellings)
        return names

    def add_to_balance(self, report: AccountReport, excluded: Sequence[str]) -> None:
        """Account for what the Maildir lacks, and name the mailboxes that Dovecot has renamed in its copy."""
        self._add_server_scripts(report)
        if self._has_server_rights():
            report.open_balance().add_exception("any rights that Dovecot's configuration gives or denies")
        self._add_unlisted_namespaces(report)
        namespaces = self._namespaces
        if not self.location.is_copy and len(namespaces.sections) < 2:
            return
        try:
            counts = self.dovecot.count_messages(self.user, self.location.user_fields)
            if any(namespace.is_shared for namespace in namespaces.sections):
                names = self.dovecot.list_mailboxes(self.user)
                counts = {name: 0 for name in names if namespaces.find_namespace(name).is_shared} | counts
        except PathUnreadable as error:
            report.add_doubt("Dovecot", f"its mailboxes cannot be counted: {error}")
            return
        balance, own_counts = report.open_balance(), {}
        copied_messages, copied_mailboxes = balance.messages.source, balance.mailboxes.source
        for name, count in counts.items():
            settings = namespaces.find_namespace(name).settings
            if name == "INBOX" or not settings or settings.get("inbox") == "yes":
                own_counts[name.removeprefix(settings.get("prefix", ""))] = count
                continue
            balance.count_mailbox(count)
            if reason := self._find_omission(name, count, excluded):
                balance.leave_out(name, reason, messages=count, mailboxes=1)
            else:
                report.add_problem(name, _ELSEWHERE_TEXT)
        if self.location.is_copy and balance.is_dry_run:
            balance.messages.source += max(sum(own_counts.values()) - copied_messages, 0)
            balance.mailboxes.source += max(len(own_counts) - copied_mailboxes, 0)
            if copied_mailboxes:
                report.add_doubt(
                    self.location.maildir,
                    "a dry run does not renew this copy, and compares only numbers of messages and mailboxes",
                )
        elif self.location.is_copy:
            self._report_changed_names(report, list(own_counts))

    def _add_unlisted_namespaces(self, report: AccountReport) -> None:
        """Name these without counting their mail, so that what `lazy_expunge` retains holds up no switch."""
        for namespace in self._namespaces.sections:
            is_further = not (namespace.is_shared or namespace is self._namespaces.main)
            if is_further and namespace.has_other_mail and not namespace.is_listed:
                name = namespace.fixed_prefix or namespace.name
                report.open_balance().add_exception(f"any mail in the unlisted namespace {name}")

    def _find_omission(self, name: str, count: int, excluded: Sequence[str]) -> OmissionReason | None:
        """Return why a mailbox of another namespace is left out; None if its `count` messages are missing."""
        namespace = self._namespaces.find_namespace(name)
        if namespace.is_shared:
            return OmissionReason.SHARED_IN_DOVECOT
        if not namespace.has_other_mail:
            return OmissionReason.SECOND_VIEW
        if is_excluded(name.replace(self.find_naming().separator or "/", "/"), excluded):
            return OmissionReason.EXCLUDED
        return None if count else OmissionReason.EMPTY_ELSEWHERE

    def _has_server_rights(self) -> bool:
        """Tell whether rights also come from elsewhere than each mailbox's own list."""
        return bool(self.dovecot.list_sections("acl")) or any(
            plugin.settings.get("acl", "").startswith("vfile:/")
            or plugin.settings.get("acl_defaults_from_inbox") == "yes"
            for plugin in self.dovecot.list_sections("plugin")
        )

    def _list_server_scripts(self) -> dict[str, str]:
        """Return the locations of the scripts that run besides the user's own, by the names of their settings."""
        settings = {key: value for one in self.dovecot.list_sections("plugin") for key, value in one.settings.items()}
        settings |= self.location.user_fields
        locations = {key: value for key, value in settings.items() if value and _SERVER_SCRIPT_KEY.fullmatch(key)}
        return locations | {
            section.name: section.settings.get("path", "")
            for section in self.dovecot.list_sections("sieve_script")
            if section.settings.get("type") in ("before", "after", "default")
        }

    def _add_server_scripts(self, report: AccountReport) -> None:
        """Account for these scripts. Panels keep each user's rules in such files, so these are named if they exist."""
        balance, fields = report.open_balance(), self.location.user_fields
        for name, location in self._list_server_scripts().items():
            path, reason = location.removeprefix("file:").partition(";")[0], OmissionReason.SERVER_FILTER
            if path.startswith(("/", "~", "%")) and (name in fields or path.startswith("~") or "%" in path):
                with suppress(PathUnreadable):
                    if not _has_script(path := self.dovecot.expand_path(self.user, path, fields.get("home", ""))):
                        continue
                    reason = OmissionReason.USERS_SERVER_FILTER
                    report.add_remark(path, f"Dovecot runs it as {name}, and it is not copied: set up its rules here")
            if balance.scripts is not None:
                balance.scripts.source += 1
            balance.leave_out(name, reason, scripts=1)

    def _report_changed_names(self, report: AccountReport, names: Sequence[str]) -> None:
        with open_folder(self.location.maildir) as root:
            copied = {folder.name for folder in find_mailboxes(root) if isinstance(folder, MaildirFolder)}
        separator = self._namespaces.find_namespace("INBOX").settings.get("separator") or "/"
        changed = {re.sub(r"\W", "_", name): name for name in copied.difference(names)}
        for name in names:
            if copied.isdisjoint((name, name.replace(separator, "/"), name.replace(".", "/"))):
                local_name = changed.get(re.sub(r"\W", "_", name))
                report.add_remark(
                    name, f"it is called {local_name} here" if local_name else "it is new, or has another name here"
                )


def _has_script(path: str) -> bool:
    """Tell whether a path may be a script with some text, or a folder with scripts."""
    try:
        if os.path.isdir(path):
            return any(name.endswith(SCRIPT_ENDING) for name in os.listdir(path))
        return os.path.getsize(path) > 0
    except OSError as error:
        return not isinstance(error, FileNotFoundError)
