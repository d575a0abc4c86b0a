"""Reads Dovecot's configuration: its settings, its sections, and the namespaces of a user."""

import re
from collections.abc import Iterable, Mapping

import attrs


@attrs.frozen
class DovecotSection:
    """A section of Dovecot's configuration, such as `namespace inbox`."""

    kind: str
    name: str
    settings: dict[str, str] = attrs.Factory(dict)
    parent: str = ""
    """The name of the section around it."""

    @property
    def is_shared(self) -> bool:
        """Whether a namespace has other users' or public mailboxes."""
        return self.settings.get("type", "private") != "private"

    @property
    def location(self) -> str:
        """Where a namespace has its mail; empty for the user's usual place."""
        return self.settings.get("location") or self.settings.get("mail_driver", "") + self.settings.get(
            "mail_path", ""
        )

    @property
    def has_other_mail(self) -> bool:
        """Whether a namespace has a location, and is no second view of the mail in other namespaces."""
        return bool(self.location) and not (self.location.startswith("virtual") or self.settings.get("alias_for"))

    @property
    def is_listed(self) -> bool:
        """Whether a namespace appears in a list of all mailboxes."""
        return self.settings.get("list") != "no"

    @property
    def fixed_prefix(self) -> str:
        """The prefix of a namespace, up to the variable for another user's name."""
        return re.split(r"[%$]", self.settings.get("prefix", ""))[0]


@attrs.frozen
class DovecotNamespaces:
    """The namespaces of a user."""

    sections: tuple[DovecotSection, ...] = ()

    @property
    def main(self) -> DovecotSection:
        """The namespace that has INBOX."""
        found = (one for one in self.sections if one.settings.get("inbox") == "yes")
        return next(found, DovecotSection("namespace", "inbox"))

    def find_namespace(self, mailbox: str) -> DovecotSection:
        """Return the namespace of a mailbox; an empty section if there is none."""
        found, length = DovecotSection("namespace", ""), -1
        for namespace in self.sections:
            prefix = namespace.fixed_prefix
            if (mailbox + prefix[-1:]).startswith(prefix) and len(prefix) > length:
                found, length = namespace, len(prefix)
        return found


def merge_namespaces(configured: Iterable[DovecotSection], user_fields: Mapping[str, str]) -> DovecotNamespaces:
    """Return the enabled namespaces. The user database can change the configured ones, and add others."""
    # Several sections can be without a name.
    merged = [attrs.evolve(section, settings=dict(section.settings)) for section in configured]
    for key, value in user_fields.items():
        if match := re.fullmatch(r"namespace/([^/]+)/(?:namespace_)?(\w+)", key):
            if all(section.name != match[1] for section in merged):
                merged.append(DovecotSection("namespace", match[1]))
            next(section for section in merged if section.name == match[1]).settings[match[2]] = value
    return DovecotNamespaces(tuple(section for section in merged if section.settings.get("disabled") != "yes"))


def parse_settings(text: str) -> dict[str, str]:
    """Parse the output of `doveadm config` into the keys of its option `-o`. `dict file {` gives `dict=file`."""
    settings, prefixes = {}, [""]
    for line in map(str.strip, text.splitlines()):
        key, sign, value = line.partition(" =")
        if sign:
            settings[prefixes[-1] + key] = value.strip().strip('"')
        elif line.endswith("{"):
            kind, _, name = line[:-1].partition(" ")
            settings[prefixes[-1] + kind] = name = name.strip().strip('"')
            prefixes.append(prefixes[-1] + (f"{kind}/{name}/" if name else f"{kind}/"))
        elif line == "}" and len(prefixes) > 1:
            prefixes.pop()
    return settings


def parse_sections(text: str) -> list[DovecotSection]:
    """Parse the output of `doveadm config`. Dovecot 2.4 may begin a key with the kind of its section."""
    sections: list[DovecotSection] = []
    opened: list[DovecotSection] = []
    for line in map(str.strip, text.splitlines()):
        key, sign, value = line.partition(" =")
        if sign and opened:
            opened[-1].settings[key.removeprefix(f"{opened[-1].kind}_")] = value.strip().strip('"')
        elif line.endswith("{") and not sign:
            kind, _, name = line[:-1].partition(" ")
            opened.append(DovecotSection(kind, name.strip().strip('"'), parent=opened[-1].name if opened else ""))
            sections.append(opened[-1])
        elif line == "}":
            del opened[-1:]
    return sections
