"""The values that calls get. Operations and commands share them, by the names of their parameters.

The first value of a parameter is its usual one. Each further value makes one more call.
"""

from fnmatch import fnmatchcase
from typing import Any, Final

from sora.rest.value_kinds import ValueRole
from tests.compatible.installations import (
    ALIAS,
    ANN,
    BOB,
    GONE,
    GROUP,
    HELP,
    HOME,
    LIST,
    MESSAGE,
    NEWCOMER,
    OUTSIDER,
    PASSWORD,
    SCRIPT,
    TEAM,
    SampleInstallation,
)

MESSAGE_ID: Final = "{message}"
"""Stands for the id of Ann's first message, which only the server knows."""
_NEW_DOMAIN: Final = "third.example"
USUAL_OPTIONS: Final = {
    "create_account|set_password|create_profile|add_master|accounts create": ("email", "password"),
    "leave_account|accounts leave": ("successor",),
    "deliver_mail": ("recipients",),
    "set_administrator|administrators set": ("domains", "domain"),
    "set_flags|update_message": ("add_flags",),
    "forwards set": ("targets",),
    "quota set": ("storage",),
    "credentials add|sieve *": ("name",),
    "restore_messages|messages restore": ("mailbox",),
    "mailboxes restore": ("names",),
    "deliver": ("message",),
    "*-maildir": ("path",),
    "trace_message|messages trace": ("recipient",),
    "relay delete|relay retry": ("ids",),
    "*": ("confirm", "json"),
}
"""The optional parameters that each call gets, by patterns for the names of operations and commands."""


def matches_pattern(name: str, patterns: str) -> bool:
    """Tell whether a name matches one of some shell patterns, which `|` separates."""
    return any(fnmatchcase(name, pattern) for pattern in patterns.split("|"))


def make_files(installation: SampleInstallation) -> dict[str, str]:
    """Return the texts of the files that commands read, by their names."""
    return {
        "script.sieve": SCRIPT,
        "message.eml": MESSAGE,
        "accounts.csv": f"email,password,aliases\ndee@{HOME},{PASSWORD},new@{installation.other_domain}\n",
        "virtual": f"hello@{HOME} {ANN}\n",
        "passwd": f"{NEWCOMER}:{{PLAIN}}{PASSWORD}\n",
    }


class SampleValues:
    """Finds the values for a parameter in one installation."""

    def __init__(self, installation: SampleInstallation) -> None:
        other, neighbour = installation.other_domain, installation.neighbour
        new_addresses = [NEWCOMER, f"new@{other}"]
        self._by_role = {
            ValueRole.ASSIGNED: new_addresses,
            ValueRole.GROUP: [GROUP],
            ValueRole.DOMAIN: [HOME],
            ValueRole.ACCOUNT: [ANN],
            ValueRole.OTHER_ACCOUNT: [BOB, neighbour],
        }
        self._by_name: list[tuple[str, str, list[Any]]] = [
            ("create_account|create_profile|accounts create", "email", [f"dee@{HOME}", f"new@{other}"]),
            ("create_team|teams create", "email", new_addresses),
            ("*team*", "email", [TEAM]),
            ("*forward*", "email", [LIST, ANN, NEWCOMER]),
            ("restore_account|accounts restore", "email", [GONE]),
            ("*_address|credentials delete", "email", [ALIAS]),
            ("update_account|accounts update", "email", [ALIAS]),
            ("*administrator*", "email", [HELP]),
            ("remove_alias", "alias", [ALIAS]),
            ("create_group|groups create", "group", [NEWCOMER]),
            ("create_organisation|organisations create|*alias_domain|domains *-alias", "domain", [_NEW_DOMAIN, other]),
            ("add_alias_domain|domains add-alias", "main_domain|of", [HOME]),
            ("rename_domain|domains rename", "main_domain|to", [_NEW_DOMAIN]),
            ("restore_m*|*s restore", "mailbox|names", ["Old"]),
            ("* create", "mailbox", ["Fresh"]),
            ("create_*|add_*|rename_*|* create|* add", "name", ["fresh"]),
            ("*_message|get_text|get_part|set_flags|[cdm]*_messages", "id|ids", [MESSAGE_ID]),
            ("forwards remove", "targets", [ANN]),
            ("acl *", "user", [BOB, neighbour]),
            ("credentials revoke", "account", [ANN]),
            ("deliver|sieve explain", "message", ["message.eml"]),
            ("sieve *", "file|files|script", ["script.sieve"]),
            ("accounts import", "file", ["accounts.csv"]),
            ("accounts import-passwd", "file", ["passwd"]),
            ("forwards import", "file", ["virtual"]),
            ("import-files", "path", ["message.eml"]),
            ("*-maildir", "path", ["Maildir"]),
            ("*_certificate|tls *", "name", ["mail.example.org"]),
            ("*_profile", "owner", [BOB]),
            ("*_profile", "mailbox", ["INBOX"]),
            ("relay *", "ids", [1]),
            ("end_access|accounts end-access", "kind", ["forward"]),
            ("*_removal|remove_messages|messages remove", "sender", [OUTSIDER]),
            ("undo_run|messages undo", "run", ["run-5f1c09ab37d2"]),
            ("move_chosen_messages|messages move", "into", ["Archive"]),
            ("remove_messages", "copies", ["1.1"]),
            ("change_blocked_senders|senders *", "blocked|unblocked|names", ["spam.example"]),
            ("*", "email|owner|user|to|recipient|recipients", [ANN]),
            ("*", "alias|aliases|add_alias", [*new_addresses, f"new@{_NEW_DOMAIN}"]),
            ("*", "primary|remove_alias|removed_aliases", [ALIAS]),
            ("*", "successor|identifier|members|*ed_members|*ed_senders", [BOB, neighbour]),
            ("*", "targets", [BOB, neighbour, OUTSIDER]),
            ("*", "joined_lists|left_lists", [LIST, f"board@{other}"]),
            ("*", "group", [GROUP]),
            ("*", "domain", [HOME]),
            ("*", "other_domain", [other]),
            ("*", "password|current", [PASSWORD]),
            ("*", "new|new_name", ["another-long-word-7"]),
            ("*", "mailbox|old_name", ["Projects"]),
            ("*", "name|old|which", ["spare"]),
            ("*", "rights", ["lrs"]),
            ("*", "add_flags", ["\\Flagged"]),
            ("*", "script", [SCRIPT]),
            ("*", "message", [MESSAGE]),
            ("*", "table", [make_files(installation)["accounts.csv"]]),
            ("*", "reason|reply|text|vacation_text|chain|key", ["Some text."]),
            ("*", "storage|storage_quota", [1_000_000]),
            ("*", "messages|max_accounts|max_recipients|id|number", [1]),
            ("start_debug", "seconds", [60]),
            ("*", "hash", ["0" * 64]),
            ("*", "backend", ["127.0.0.1"]),
            ("*webhook*", "url", ["http://127.0.0.1:9/"]),
            ("*", "hostname", ["mail.example.org"]),
        ]

    def find_values(self, action: str, parameter: str, role: ValueRole = ValueRole.NONE) -> list[Any]:
        """Return the values for a parameter of an operation or a command: by its name, or else by its role."""
        for actions, parameters, values in self._by_name:
            if matches_pattern(action, actions) and matches_pattern(parameter, parameters):
                return values
        return next((values for one, values in self._by_role.items() if one in role), [])
