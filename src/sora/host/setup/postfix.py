"""Determines and makes the changes to Postfix's main.cf and master.cf.

The settings are those of `docs/operate/postfix.md`. They are read and written with `postconf`, which leaves
all other settings unchanged.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs

from sora.config.model import Configuration
from sora.core import limits
from sora.host.setup import configuration, host
from sora.host.setup.answers import MailSite, list_spellings
from sora.host.setup.files import TextFile, keep_copy
from sora.host.setup.postfix_domains import OWN_TRANSPORT
from sora.host.setup.root_alias import DEFAULT_ALIASES, set_root_recipient
from sora.host.setup.sender_rewriting import FORWARD_MAP, RELAY_ADDRESS, REVERSE_MAP
from sora.host.setup.spam_filter import MILTER, RELAY_TAG

SOCKET_FOLDER: Final = "sora"
"""The folder for the sockets below Postfix's queue directory, because its processes may be confined to that."""
POLICY_CHECK: Final = f"check_policy_service unix:{SOCKET_FOLDER}/policy"
DOMAINS_MAP: Final = f"socketmap:unix:{SOCKET_FOLDER}/socketmap:domains"
GATE_MILTER: Final = f"{{unix:{SOCKET_FOLDER}/milter,default_action=tempfail}}"
"""The milter that checks users' mail. No mail may go past it, whatever `milter_default_action` says."""
SUBMISSION_SERVICES: Final = {
    "submissions": "smtpd_tls_wrappermode=yes",
    "submission": "smtpd_tls_security_level=encrypt",
}
"""The services for ports 465 and 587, each with its way of starting TLS."""
OLD_SERVICE_NAMES: Final = ("smtps/inet", "465/inet", "587/inet")
"""Other names of the submission services."""
REPORT_SERVICE: Final = "sora-reports"
"""The cleanup service for Postfix's own reports."""
_SIGN_IN_OPTION: Final = f"smtpd_sasl_path={SOCKET_FOLDER}/auth"
_REWRITING_OPTION: Final = "cleanup_service_name=sora-cleanup"
_SERVICE_OPTIONS: Final = (
    "smtpd_sasl_auth_enable=yes",
    "smtpd_sasl_type=dovecot",
    _SIGN_IN_OPTION,
    f"smtpd_sender_login_maps=socketmap:unix:{SOCKET_FOLDER}/socketmap:senders",
    "smtpd_sender_restrictions=reject_sender_login_mismatch",
    "smtpd_relay_restrictions=permit_sasl_authenticated,reject",
)
_SEPARATORS: Final = re.compile(r"[,\s]+")


@attrs.frozen(kw_only=True)
class PostfixSettings:
    """The present settings of Postfix."""

    settings: Mapping[str, str]
    """The settings that main.cf contains."""
    destinations: Sequence[tuple[str, str]]
    """The entries of `mydestination`, each as written and with its variables expanded."""
    services: Mapping[str, str]
    """The services of master.cf by name and type, each as one line."""
    origin: str = ""
    """The domain that Postfix appends to an address such as `root`."""


@attrs.frozen(kw_only=True)
class PostfixChange:
    """A change of a setting or a service."""

    name: str
    old: str | None
    new: str | None
    """The new value; None: remove the setting or the service."""


def _add_policy_check(restrictions: str) -> str:
    """Return restrictions that begin with a query to sora's policy server."""
    return (
        restrictions
        if POLICY_CHECK in _SEPARATORS.sub(" ", restrictions)
        else ", ".join(filter(None, (POLICY_CHECK, restrictions)))
    )


def _join_milters(milters: str) -> str:
    """Return a list of milters without spaces, as an option in master.cf needs it."""
    return _SEPARATORS.sub(",", re.sub(r"(?<=[{=])\s+|\s+(?=[}=])", "", milters)).strip(",")


def _plan_milters(now: Mapping[str, str], *, has_spam_filter: bool) -> dict[str, str]:
    """Return the settings for milters. sora's comes first, because it tells Rspamd which mail to sign."""
    milters = now.get("smtpd_milters", "")
    if not _join_milters(milters).startswith(GATE_MILTER):
        others = _join_milters(_join_milters(milters).replace(GATE_MILTER, ""))
        milters = ", ".join(filter(None, (GATE_MILTER, others)))
    if not has_spam_filter:
        return {"smtpd_milters": milters}
    settings = {
        "smtpd_milters": milters if MILTER in re.split(r"[,\s{}]+", milters) else f"{milters}, {MILTER}",
        # Without Rspamd mail still comes in.
        "milter_default_action": now.get("milter_default_action", "accept"),
    }
    # Mail from `sendmail` must leave while sora is away, so it passes no gate, and must not reach the signer.
    local = _join_milters(now.get("non_smtpd_milters", "")).split(",")
    if MILTER in local and f"{{{MILTER}" not in local:
        settings["non_smtpd_milters"] = ",".join(milter for milter in local if milter != MILTER)
    return settings


def _plan_defaults(site: MailSite, now: Mapping[str, str], message_max: int) -> dict[str, str]:
    """Return better values for settings that the operator has not made."""
    defaults = {
        "message_size_limit": str(message_max),
        # Postfix delivers nothing to local users if this is below message_size_limit.
        "mailbox_size_limit": "0",
        # Otherwise strangers can fill the mailboxes of system accounts.
        "local_recipient_maps": "$alias_maps",
    }
    settings = {name: now.get(name, value) for name, value in defaults.items()}
    aliases = now.get("alias_maps", DEFAULT_ALIASES)
    if "inline:{root=" not in aliases:
        settings["alias_maps"] = set_root_recipient(aliases, site.email)
    return settings


def plan_settings(
    site: MailSite,
    present: PostfixSettings,
    certificate_files: tuple[Path, Path] = (configuration.CERTIFICATE_FILE, configuration.KEY_FILE),
    *,
    has_spam_filter: bool = False,
    message_max: int = limits.MESSAGE_MAX,
) -> list[PostfixChange]:
    """Return the changes to main.cf. `certificate_files` are the certificate and its key, which may be one file."""
    now = present.settings
    domains = now.get("virtual_mailbox_domains", "")
    settings = {"myhostname": site.hostname}
    follows_name = "myorigin" in now and present.origin == now.get("myhostname") != site.hostname
    if follows_name and site.hostname in dict(present.destinations).values():
        # Debian's /etc/mailname keeps the former name, which the mail for `root` would still get.
        settings["myorigin"] = "$myhostname"
    if now.get("inet_interfaces", "all") in ("loopback-only", "localhost", "127.0.0.1"):
        settings["inet_interfaces"] = "all"
    if any(expanded_name == site.domain for _, expanded_name in present.destinations):
        # Postfix accepts a domain either for local users or for virtual mailboxes.
        settings["mydestination"] = ", ".join(
            text for text, expanded_name in present.destinations if expanded_name != site.domain
        )
    listed = _SEPARATORS.split(domains)
    if DOMAINS_MAP not in listed:
        # Postfix treats the Unicode and the ASCII form of a domain as two domains.
        missing = [name for name in list_spellings(site.domain) if name not in listed]
        settings["virtual_mailbox_domains"] = ", ".join(filter(None, (domains, *missing)))
    settings["virtual_transport"] = OWN_TRANSPORT
    for name in ("smtpd_recipient_restrictions", "smtpd_end_of_data_restrictions"):
        settings[name] = _add_policy_check(now.get(name, ""))
    if now.get("smtpd_tls_chain_files"):
        # Postfix ignores the other settings if this one is set.
        settings["smtpd_tls_chain_files"] = ", ".join(dict.fromkeys(map(str, reversed(certificate_files))))
    else:
        settings["smtpd_tls_cert_file"], settings["smtpd_tls_key_file"] = map(str, certificate_files)
    settings |= _plan_milters(now, has_spam_filter=has_spam_filter) | _plan_defaults(site, now, message_max)
    if now.get("smtpd_forbid_bare_newline") not in ("normalize", "reject"):
        # Against SMTP smuggling. "yes" means "normalize", which the first versions with this setting do not know.
        settings["smtpd_forbid_bare_newline"] = "yes"
    for side in ("smtpd", "smtp"):
        if not now.get(f"{side}_tls_security_level") and now.get(f"{side}_enforce_tls") != "yes":
            settings[f"{side}_tls_security_level"] = "may"
    return [
        PostfixChange(name=name, old=now.get(name), new=new)
        for name, new in settings.items()
        if now.get(name, "") != new
    ]


def make_report_rule(folder: Path) -> TextFile:
    """Return the header check of `REPORT_SERVICE`, in the folder of main.cf."""
    rule = "/^To: postmaster[+]unreturned(@|$)/ HOLD mail could neither leave nor return\n"
    return TextFile(path=folder / f"{REPORT_SERVICE}.regexp", text=rule)


def plan_report_services(present: PostfixSettings) -> list[PostfixChange]:
    """Return the changes to master.cf that put the report about an undeliverable report into the hold queue.

    It has the only copy of a message. Postfix would drop it if the postmaster's account were gone or stayed full.
    """
    chroot = _find_chroot(present)
    checks = [
        f"header_checks=regexp:$config_directory/{REPORT_SERVICE}.regexp",
        # Nothing may refuse a report for the message that it contains.
        *("mime_header_checks=", "nested_header_checks=", "body_checks=", "message_size_limit=0"),
    ]
    if "bounce" not in present.settings.get("internal_mail_filter_classes", ""):
        checks.append("non_smtpd_milters=")
    entries = {f"{REPORT_SERVICE}/unix": " -o ".join([f"{REPORT_SERVICE} unix n - {chroot} - 0 cleanup", *checks])}
    # `defer` reports the mail that has waited too long.
    for name in ("bounce", "defer"):
        entries[f"{name}/unix"] = (
            f"{name} unix - - {chroot} - 0 bounce -o cleanup_service_name={REPORT_SERVICE}"
            " -o internal_mail_filter_classes=bounce -o 2bounce_notice_recipient=postmaster+unreturned"
        )
    return _list_service_changes(present, entries)


def list_lost_recipients(
    site: MailSite, present: PostfixSettings, changes: Sequence[PostfixChange], in_force: Configuration
) -> Iterator[str]:
    """Yield a warning for each kind of recipient whose mail Postfix delivers now, and would not after the changes."""
    now, changed = present.settings, {change.name for change in changes}
    if "virtual_transport" in changed and (domains := now.get("virtual_mailbox_domains")):
        yield f"warning: mail for {domains} then goes to sora, and is refused or returned unless it has an account"
    if changed & {"virtual_transport", "mydestination"} and site.domain in dict(present.destinations).values():
        yield f"mail for {site.domain} then reaches only accounts of sora, not users of this host or /etc/aliases"
    refuses_unknown = any(server.refuse_unknown for server in in_force.list_started_servers("policy"))
    if refuses_unknown and changed & {"virtual_transport", "virtual_mailbox_domains"} and now.get("virtual_alias_maps"):
        yield (
            f"warning: addresses of {site.domain} that only virtual_alias_maps has are then refused: add them with "
            "`sora-admin forwards add`, or set `refuse_unknown = false` in [servers.policy]"
        )


def plan_bounce_settings(
    site: MailSite, present: PostfixSettings, changes: Sequence[PostfixChange]
) -> list[PostfixChange]:
    """Return `changes` with those by which bounces to rewritten senders reach the original ones."""
    now = present.settings
    settings = {}
    maps = now.get("recipient_canonical_maps", "")
    if REVERSE_MAP not in maps:
        settings["recipient_canonical_maps"] = ", ".join(filter(None, (maps, REVERSE_MAP)))
        if not maps:
            settings["recipient_canonical_classes"] = "envelope_recipient"
    local_names = dict(present.destinations).values()
    added = [] if site.hostname in local_names else ["$myhostname"]
    if REVERSE_MAP in maps and (former := now.get("myhostname")) not in (
        None,
        site.hostname,
        site.domain,
        *local_names,
    ):
        # Mail that was forwarded under the former name bounces to that name.
        added.append(str(former))
    if added:
        others = [text for text, expanded_name in present.destinations if expanded_name != site.domain]
        settings["mydestination"] = ", ".join((*others, *added))
    return merge_settings(present, changes, settings)


def merge_settings(
    present: PostfixSettings, changes: Sequence[PostfixChange], settings: Mapping[str, str | None]
) -> list[PostfixChange]:
    """Return `changes` with those for further settings, which take precedence. None removes a setting."""
    planned = {change.name: change for change in changes}
    planned |= {
        name: PostfixChange(name=name, old=present.settings.get(name), new=new) for name, new in settings.items()
    }
    return [change for change in planned.values() if change.old != change.new]


def plan_other_certificates(site: MailSite, present: PostfixSettings, in_force: Configuration) -> dict[str, str | None]:
    """Return the setting with which mail clients that use another name of the host get that name's certificate."""
    folder = configuration.find_certificate_files(in_force, site.hostname)[0].parent
    now = present.settings.get("tls_server_sni_maps")
    if now and not (now.startswith("inline:{") and f"={folder}/" in now):
        # The table is the operator's.
        return {}
    ordered = in_force.active_letsencrypt
    domains = [name.lower() for name in ordered.domains] if ordered is not None else []
    names = [name for name in domains if name != site.hostname and "*" not in name]
    # Postfix reads the files of this kind of table whenever a process starts, so it follows renewals.
    entries = ",".join(f"{name}={configuration.find_certificate_files(in_force, name)[0]}" for name in names)
    return {"tls_server_sni_maps": f"inline:{{{entries}}}" if entries else None}


def plan_relay_services(present: PostfixSettings, *, rewrites_senders: bool) -> list[PostfixChange]:
    """Return the changes to master.cf that add the port for sora's outgoing mail."""
    chroot = _find_chroot(present)
    options = f"-o syslog_name=postfix/sora -o milter_macro_daemon_name={RELAY_TAG}"
    entries = {f"{RELAY_ADDRESS}/inet": f"{RELAY_ADDRESS} inet n - {chroot} - - smtpd {options}"}
    if rewrites_senders:
        entries[f"{RELAY_ADDRESS}/inet"] += f" -o {_REWRITING_OPTION}"
        entries["sora-cleanup/unix"] = (
            f"sora-cleanup unix n - {chroot} - 0 cleanup -o sender_canonical_classes=envelope_sender"
            f" -o sender_canonical_maps=socketmap:unix:{SOCKET_FOLDER}/socketmap:own,{FORWARD_MAP}"
        )
    return _list_service_changes(present, entries)


def _list_service_changes(present: PostfixSettings, entries: Mapping[str, str]) -> list[PostfixChange]:
    entries = {name: _merge_service(present.services.get(name), entry) for name, entry in entries.items()}
    return [
        PostfixChange(name=name, old=present.services.get(name), new=entry)
        for name, entry in entries.items()
        if present.services.get(name) != entry
    ]


def _merge_service(old: str | None, entry: str) -> str:
    """Return a service with the limits and further options that the operator has given to its present form."""
    if old is None:
        return entry
    head, *present = " ".join(old.split()).split(" -o ")
    _, *options = entry.split(" -o ")
    names = {_find_option_name(option) for option in options}
    added = [one for one in present if _find_option_name(one) not in names and one != _REWRITING_OPTION]
    return " -o ".join((head, *options, *added))


def _find_option_name(option: str) -> str:
    return option.partition("=")[0].strip("{ ")


def _find_chroot(present: PostfixSettings) -> str:
    """Return the chroot setting of the SMTP service, which new services use, too."""
    return (present.services.get("smtp/inet", "").split() + ["-"] * 5)[4]


def plan_services(present: PostfixSettings, *, has_spam_filter: bool = False) -> list[PostfixChange]:
    """Return the changes to master.cf, which add the submission services on ports 465 and 587."""
    changes = [
        PostfixChange(name=name, old=present.services[name], new=None)
        for name in OLD_SERVICE_NAMES
        if name in present.services
    ]
    chroot = _find_chroot(present)
    # The new services repeat the milters, so that a later change of main.cf does not end the checks of users' mail.
    milters = _plan_milters(present.settings, has_spam_filter=has_spam_filter)
    repeated = [f"{name}={_join_milters(value)}" for name, value in milters.items() if name != "non_smtpd_milters"]
    for name, tls in SUBMISSION_SERVICES.items():
        options = (f"syslog_name=postfix/{name}", tls, *_SERVICE_OPTIONS, *repeated)
        entry = " ".join([name, "inet n -", chroot, "- - smtpd", *(f"-o {option}" for option in options)])
        old = present.services.get(f"{name}/inet")
        # Options that were made for another mail store could lead mail past sora's checks.
        if old is not None and _SIGN_IN_OPTION in old.split():
            entry = _merge_service(old, entry)
        if old is None or old.split() != entry.split():
            changes.append(PostfixChange(name=f"{name}/inet", old=old, new=entry))
    return changes


class Postfix:
    """The Postfix on this host."""

    def __init__(self) -> None:
        """Read the paths and the group of Postfix. Raises `HostCommandFailed`."""
        try:
            self.folder = Path(self._read_setting("config_directory"))
        except host.HostCommandFailed as error:
            if "main.cf: No such file" not in str(error):
                raise
            step = "run `dpkg-reconfigure postfix`, choose Internet Site, and then run this again"
            raise host.HostCommandFailed(f"Postfix is installed, but has no main.cf: {step}") from None
        self.sockets = Path(self._read_setting("queue_directory")) / SOCKET_FOLDER
        self.group = host.find_group(self._read_setting("mail_owner"))

    def _read_setting(self, name: str, *options: str) -> str:
        return host.run_program("postconf", "-h", *options, name).strip()

    def read_settings(self, hostname: str) -> PostfixSettings:
        """Return the present settings. `mydestination` is expanded with the new host name."""
        lines = (line.partition(" =") for line in host.run_program("postconf", "-n").splitlines())
        written = _SEPARATORS.split(self._read_setting("mydestination"))
        expanded_names = _SEPARATORS.split(self._read_setting("mydestination", "-x", "-o", f"myhostname={hostname}"))
        entries = (
            zip(written, expanded_names, strict=True)
            if len(written) == len(expanded_names)
            else ((entry, entry) for entry in expanded_names)
        )
        services = [line.split() for line in host.run_program("postconf", "-M").splitlines()]
        return PostfixSettings(
            settings={name: value.strip() for name, _, value in lines},
            destinations=[(text, name) for text, name in entries if text],
            services={f"{words[0]}/{words[1]}": " ".join(words) for words in services},
            origin=self._read_origin(),
        )

    def _read_origin(self) -> str:
        origin = self._read_setting("myorigin", "-x")
        if origin.startswith("/"):
            # Debian's Postfix reads the name from a file.
            with suppress(OSError):
                origin = Path(origin).read_text("utf-8", "replace").partition("\n")[0]
        return origin.strip().lower()

    def apply_changes(self, main: Sequence[PostfixChange], master: Sequence[PostfixChange]) -> list[Path]:
        """Change both files; returns the paths of the copies of the former files."""
        copy_paths = []
        if main:
            copy_paths.append(keep_copy(self.folder / "main.cf"))
        if settings := [f"{change.name} = {change.new}" for change in main if change.new is not None]:
            host.run_program("postconf", "-e", *settings)
        if removed := [change.name for change in main if change.new is None]:
            host.run_program("postconf", "-X", *removed)
        if master:
            copy_paths.append(keep_copy(self.folder / "master.cf"))
        for change in master:
            if change.new is None:
                host.run_program("postconf", "-M", "-X", change.name)
            else:
                host.run_program("postconf", "-M", f"{change.name}={change.new}")
        return copy_paths

    def reload(self) -> None:
        """Let a running Postfix use changed settings. Raises `HostCommandFailed`."""
        try:
            host.run_program("postfix", "status")
        except host.HostCommandFailed:
            return
        host.run_program("postfix", "reload")

    def restart(self) -> None:
        """Check the settings, and start or restart Postfix. Raises `HostCommandFailed`."""
        host.run_program("postfix", "check")
        if host.has_systemctl():
            host.run_program("systemctl", "enable", "postfix")
            # A reload would ignore a change of inet_interfaces.
            host.run_program("systemctl", "restart", "postfix")
            return
        try:
            host.run_program("postfix", "status")
        except host.HostCommandFailed:
            host.run_program("postfix", "start")
        else:
            host.run_program("postfix", "stop")
            host.run_program("postfix", "start")
