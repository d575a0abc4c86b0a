"""Undoes what quickstart has set up for one domain, so that mail to that domain leaves the host."""

import re
from collections.abc import Iterator
from pathlib import Path

from sora.config.model import Configuration
from sora.core.errors import ConfigurationInvalid, Impossible
from sora.host.setup import configuration, dkim_keys, host
from sora.host.setup.answers import list_spellings
from sora.host.setup.files import TextFile
from sora.host.setup.postfix import Postfix, PostfixChange, PostfixSettings, merge_settings
from sora.host.setup.root_alias import DEFAULT_ALIASES, find_root_recipient, look_up_root_recipient, set_root_recipient


def check_host_recipients(domain: str, in_force: Configuration, root_to: str | None) -> None:
    """Raise `Impossible` if the host's own mail would go to the domain's next owner, unless the operator wants that.

    No other recipient can be guessed: each domain may belong to another customer.
    """
    endings = tuple(f"@{name}" for name in list_spellings(domain))
    recipient = find_root_recipient(",".join(host.read_postfix_list("alias_maps"))) or ""
    if root_to is None and recipient.lower().endswith(endings):
        raise Impossible(
            f"this host's mail for root goes to {recipient}: name its new recipient with --root-to ADDRESS"
        )
    if (in_front := look_up_root_recipient() or "") != recipient and in_front.endswith(endings):
        raise Impossible(f"this host's mail for root goes to {in_front}: change that in /etc/aliases first")
    if (report_from := (in_force.doctor.report_from or "").lower()).endswith(endings):
        raise Impossible(f"reports about this host come from {report_from}: change `report_from` in [doctor] first")
    report_to = (in_force.doctor.report_to or "").lower()
    if report_to.endswith(endings) and report_to != root_to:
        raise Impossible(f"reports about this host go to {report_to}: change `report_to` in [doctor] first")


def plan_removal(present: PostfixSettings, domain: str, root_to: str | None) -> list[PostfixChange]:
    """Return the changes to main.cf after which Postfix does not accept a domain, and `root_to` gets root's mail."""
    listed = re.findall(r"[^,\s]+", present.settings.get("virtual_mailbox_domains", ""))
    others = [name for name in listed if name.lower() not in list_spellings(domain)]
    settings = {"virtual_mailbox_domains": ", ".join(others)} if others != listed else {}
    if present.origin in list_spellings(domain):
        # Postfix would send the mail for `root` to root@ this domain, and so to its next owner.
        is_local = present.settings.get("myhostname") in dict(present.destinations).values()
        settings["myorigin"] = "$myhostname" if is_local else "localhost"
    if root_to is not None:
        settings["alias_maps"] = set_root_recipient(present.settings.get("alias_maps", DEFAULT_ALIASES), root_to)
    return merge_settings(present, [], settings)


def remove_domain(domain: str, in_force: Configuration, config: Path | None, root_to: str | None) -> Iterator[str]:
    """Remove a domain from Postfix, the certificates and the DKIM keys; yields a line for each change.

    It can be repeated. Raises `HostCommandFailed` and `OSError`.
    """
    mail_server = Postfix()
    changes = plan_removal(mail_server.read_settings(in_force.process.hostname or domain), domain, root_to)
    mail_server.apply_changes(changes, [])
    yield from (f"Postfix: {change.name} = {change.new}" for change in changes)
    mail_server.reload()
    yield from (f"removed {file}" for file in dkim_keys.remove_keys(domain))
    ordered = in_force.active_letsencrypt
    if config is None or ordered is None or domain not in ordered.autoconfig_domains:
        return
    others = [name for name in ordered.autoconfig_domains if name != domain]
    try:
        text = configuration.set_autoconfig_domains(config.read_text("utf-8"), others)
    except ConfigurationInvalid:
        yield f"remove {domain} from autoconfig_domains in {config} yourself, and reload sora"
        return
    TextFile(path=config, text=text, keeps_access=True).write_file()
    yield f"removed {domain} from autoconfig_domains in {config}"
    if host.has_systemctl():
        host.run_program("systemctl", "try-reload-or-restart", "sora")
    else:
        yield "reload sora, so that it orders no more certificates for the domain"
