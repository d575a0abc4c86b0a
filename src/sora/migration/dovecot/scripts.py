"""Reads and replaces the filter scripts of a Dovecot user through `doveadm sieve`.

Everything here blocks.
"""

import os
import re
from collections.abc import Mapping
from typing import Final

from sora.migration.dovecot.doveadm import DoveadmLacksCommand, DoveadmRefusesData, Dovecot

_PROBE_NAME: Final = "sora-probe"
_NOT_INSTALLED_TEXT: Final = "`doveadm sieve` is not installed"


class DovecotScripts:
    """The filter scripts of one user."""

    def __init__(self, dovecot: Dovecot, user: str) -> None:
        self._dovecot = dovecot
        self._user = user

    def list_scripts(self) -> dict[str, bool]:
        """Return the names of the user's filter scripts, and whether each is active. Raises `PathUnreadable`."""
        lines = self._dovecot.run_doveadm(["-f", "tab", "sieve", "list", "-u", self._user]).splitlines()[1:]
        return {line.partition("\t")[0]: line.endswith("\tACTIVE") for line in lines if line}

    def read_script(self, name: str) -> bytes:
        """Return the text of a filter script. Raises `PathUnreadable`."""
        answer = self._dovecot.run_doveadm(["-f", "pager", "sieve", "get", "-u", self._user, "--", name])
        return re.sub(r"\Asieve script: ?\n?", "", answer).encode("utf-8", "surrogateescape")

    def find_active_path(self) -> str:
        """Return the path at which Dovecot looks for the user's active script. Raises `PathUnreadable`."""
        fields = self._dovecot.ask_user_fields(self._user)
        settings = [
            fields.get("sieve"),
            *(section.settings.get("sieve") for section in self._dovecot.list_sections("plugin")),
            *(section.settings.get("active_path") for section in self._dovecot.list_sections("sieve_script")),
        ]
        setting = next(filter(None, settings), "~/.dovecot.sieve")
        path = setting.rpartition(";active=")[2].partition(";")[0].removeprefix("file:")
        return self._dovecot.expand_path(self._user, path, fields.get("home", ""))

    def find_refusal(self, text: bytes) -> str | None:
        """Return why Dovecot cannot run a script, or None. Raises `PathUnreadable`.

        Only storing a script checks it. If a kill leaves the probe behind, `replace_scripts` deletes it.
        """
        try:
            self._run_sieve("put", _PROBE_NAME, input_data=text)
        except DoveadmRefusesData as error:
            return str(error)
        except DoveadmLacksCommand:
            return _NOT_INSTALLED_TEXT
        self._run_sieve("delete", _PROBE_NAME)
        return None

    def replace_scripts(self, scripts: Mapping[str, bytes], active: str | None) -> dict[str, str]:
        """Replace all filter scripts of the user; `active` is the active script. Raises `PathUnreadable`.

        Returns the scripts that Dovecot cannot run, with the reasons. It keeps no outdated version of these.
        """
        try:
            before, refused = self.list_scripts(), {}
        except DoveadmLacksCommand:
            if os.path.lexists(self.find_active_path()):
                # That script may be outdated, and cannot be ended.
                raise
            return dict.fromkeys(scripts, _NOT_INSTALLED_TEXT)
        for name, text in scripts.items():
            try:
                self._run_sieve("put", name, input_data=text)
            except DoveadmRefusesData as error:
                refused[name] = str(error)
        if active is not None and active not in refused:
            try:
                self._run_sieve("activate", active)
            except DoveadmRefusesData as error:
                refused[active] = str(error)
        if (active is None or active in refused) and (any(before.values()) or os.path.isfile(self.find_active_path())):
            self._run_sieve("deactivate")
        for name in before.keys() - (scripts.keys() - refused.keys()):
            self._run_sieve("delete", name)
        return refused

    def _run_sieve(self, command: str, *names: str, input_data: bytes = b"") -> None:
        self._dovecot.run_doveadm(["sieve", command, "-u", self._user, *names], input_data=input_data)
