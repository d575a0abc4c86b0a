"""Reads Dovecot's configuration: its settings, its sections, and the namespaces of a user."""

import re
from collections.abc import Iterable, Mapping
from typing import Final

import attrs

_OWNER_VARIABLES: Final = (("u", "n", "user", "username"), ("d", "domain"))
"""The variables for a user's name and for the domain in the prefix of a namespace, in Dovecot 2.3 and 2.4."""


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
    def has_unlisted_mail(self) -> bool:
        """Whether a namespace has private mail of its own that no list of all mailboxes shows."""
        return self.has_other_mail and not (self.is_listed or self.is_shared)

    @property
    def fixed_prefix(self) -> str:
        """The prefix of a namespace, up to the variable for another user's name."""
        return re.split(r"[%$]", self.settings.get("prefix", ""))[0]

    def find_owner(self, mailbox: str) -> str | None:
        """Return the user who owns a mailbox of a shared namespace, by the variables in the prefix; else None."""
        prefix, parts = self.settings.get("prefix", ""), {}
        levels = zip(prefix.split(prefix[-1:] or "/")[:-1], mailbox.split(prefix[-1:] or "/"), strict=False)
        for variable, level in levels if self.settings.get("type") == "shared" else ():
            parts[variable.lstrip("%$")] = level
        name, domain = (next(filter(None, map(parts.get, keys)), None) for keys in _OWNER_VARIABLES)
        return f"{name}@{domain}" if name and domain and "@" not in name else name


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


@attrs.frozen
class DovecotConfiguration:
    """The output of `doveadm config`."""

    settings: dict[str, str] = attrs.field(factory=dict, repr=False)
    """The settings by the keys of the option `-o`, such as `plugin/quota`. `dict file {` gives `dict=file`."""
    sections: list[DovecotSection] = attrs.field(factory=list, repr=False)
    """The sections at any depth. Their keys lack the kind of the section, which Dovecot 2.4 may put before them."""

    @property
    def plugins(self) -> frozenset[str]:
        """The mail plugins. Dovecot 2.4 can have a section for them, with lines such as `mail_crypt = no`."""
        switches = {key.partition("/")[2]: on for key, on in self.settings.items() if key.startswith("mail_plugins/")}
        names = re.findall(r"\w+", self.settings.get("mail_plugins", ""))
        return frozenset(name for name in (*names, *switches) if switches.get(name) != "no")


def parse_doveadm_config(text: str) -> DovecotConfiguration:
    """Parse the output of `doveadm config`, of Dovecot 2.3 or 2.4."""
    parsed = DovecotConfiguration()
    opened = [("", DovecotSection("", ""))]
    for line in map(str.strip, text.splitlines()):
        path, section = opened[-1]
        key, sign, value = line.partition(" =")
        if sign:
            parsed.settings[path + key] = section.settings[key.removeprefix(f"{section.kind}_")] = _unquote(value)
        elif line.endswith("{"):
            kind, _, name = line[:-1].partition(" ")
            parsed.sections.append(inner := DovecotSection(kind, _unquote(name), parent=section.name))
            if inner.name or path + kind not in parsed.settings:
                parsed.settings[path + kind] = inner.name
            opened.append((path + (f"{kind}/{inner.name}/" if inner.name else f"{kind}/"), inner))
        elif line == "}" and len(opened) > 1:
            opened.pop()
    return parsed


def _unquote(text: str) -> str:
    text = text.strip()
    return re.sub(r'\\(["\\])', r"\1", text[1:-1]) if len(text) > 1 and text[0] == text[-1] == '"' else text


def merge_sections(
    kind: str, configured: Iterable[DovecotSection], user_fields: Mapping[str, str]
) -> list[DovecotSection]:
    """Return a user's sections of a kind. The user database can change the configured ones, and add others."""
    # Several sections can be without a name.
    merged = [attrs.evolve(section, settings=dict(section.settings)) for section in configured]
    for key, value in user_fields.items():
        start, name, setting = [*key.split("/", 2), "", ""][:3]
        if start == kind and name and setting and "/" not in setting:
            if all(section.name != name for section in merged):
                merged.append(DovecotSection(kind, name))
            section = next(section for section in merged if section.name == name)
            section.settings[setting.removeprefix(f"{kind}_")] = value
    return merged


def merge_namespaces(configured: Iterable[DovecotSection], user_fields: Mapping[str, str]) -> DovecotNamespaces:
    """Return the enabled namespaces of a user."""
    merged = merge_sections("namespace", configured, user_fields)
    return DovecotNamespaces(tuple(section for section in merged if section.settings.get("disabled") != "yes"))


def is_own_quota(settings: Mapping[str, str], name: str) -> bool:
    """Tell whether the quota with a name in `doveadm quota get` limits all mail of one user, and only that."""
    for key, value in settings.items():
        # Up to 2.3, the value is `DRIVER:NAME:OPTIONS`. The first option of `dict` names who shares the quota.
        driver, label, owner, *options = f"{value}::".split(":")
        if re.fullmatch(r"(plugin/)?quota\d*", key) and value and label in (name, ""):
            is_partial = any(one == "noenforcing" or one.startswith("ns=") for one in (owner, *options))
            is_shared = driver == "dict" and owner not in ("", "%u", "%{user}")
            return not (is_partial or is_shared or driver in ("fs", "imapc"))
    section = {
        key.rpartition("/")[2].removeprefix("quota_"): value
        for key, value in settings.items()
        if key.startswith(f"quota/{name}/")
    }
    return section.get("driver", "count") in ("count", "maildir") and section.get("enforce") != "no"
