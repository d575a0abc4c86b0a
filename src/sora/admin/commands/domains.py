"""`sora-admin domains`: links domains to one organisation, manages alias domains, and removes domains."""

import sys
from contextlib import suppress
from itertools import chain

import click

from sora.admin.audit_rules import reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.commands.accounts import warn_of_kept_domain, warn_of_refused_domains
from sora.admin.invocation import Invocation, exit_refused, exit_with_error, pass_invocation
from sora.admin.parameters import check_domain_known, domain_callback, make_callback
from sora.admin.terminal import confirm, json_option, print_json, print_note, print_text, yes_option
from sora.administration.operations.accounts import list_domains
from sora.administration.operations.domain_links import (
    DomainLinks,
    Organisation,
    add_alias_domain,
    link_domains,
    list_domain_links,
    remove_alias_domain,
    rename_domain,
    unlink_domain,
)
from sora.core.errors import NotPermitted, SoraError
from sora.host.setup.root_alias import parse_root_recipient

domain_argument = click.argument("domain", callback=domain_callback)


@click.group()
def domains() -> None:
    """Link the domains of one organisation, make one an alias of another, rename or remove one.

    A domain needs no command of its own: it begins with its first account.
    """


async def _list_unlinked_domains(api: OperationCaller, links: DomainLinks) -> list[str]:
    """Return the domains with accounts that are neither linked nor an alias. Only the provider may see them."""
    names: list[str] = []
    after: str | None = ""
    with suppress(NotPermitted):
        while after is not None:
            page = await api(list_domains, after=after)
            names += [one.domain for one in page.domains]
            after = page.next_after
    named = {*chain(*(one.domains for one in links.organisations)), *(alias.domain for alias in links.aliases)}
    return [name for name in names if name not in named]


@reads_only()
@domains.command(name="list")
@json_option
@pass_invocation
def list_links(invocation: Invocation, *, as_json: bool) -> None:
    """List linked domains and alias domains, and at a terminal also all other domains."""

    async def work(api: OperationCaller) -> tuple[DomainLinks, list[str]]:
        links = await api(list_domain_links)
        return links, await _list_unlinked_domains(api, links) if sys.stdout.isatty() and not as_json else []

    links, unlinked = invocation.run_with_api(work)
    if as_json:
        print_json(links)
        return
    for organisation in links.organisations:
        print_text(f"linked: {', '.join(organisation.domains)}")
    for alias in links.aliases:
        print_text(f"{alias.domain} is an alias of {alias.main_domain}")
    for domain in unlinked:
        print_text(f"not linked: {domain}")
    if not (links.organisations or links.aliases or unlinked):
        print_note("no domains are linked, and none is an alias")


@domains.command()
@domain_argument
@click.argument("other_domain", callback=domain_callback)
@click.option("--widen-anyone", is_flag=True, help="Let all linked domains read what is shared with anyone.")
@yes_option
@pass_invocation
def link(invocation: Invocation, *, domain: str, other_domain: str, widen_anyone: bool, yes: bool) -> None:
    """Make two domains one organisation: groups, lists and shared mailboxes then cross them."""
    question = f"Let the people of {domain} and {other_domain} see each other, and what is shared with anyone?"
    confirm(question, yes=yes)

    async def work(api: OperationCaller) -> Organisation:
        for name in (domain, other_domain):
            await check_domain_known(api, name)
        return await api(link_domains, domain=domain, other_domain=other_domain, widen_anyone=widen_anyone)

    print_text(f"linked: {', '.join(invocation.run_with_api(work).domains)}")


@domains.command()
@domain_argument
@yes_option
@pass_invocation
def unlink(invocation: Invocation, *, domain: str, yes: bool) -> None:
    """Separate a domain from its organisation, and remove all rights and memberships between them."""
    confirm(f"Remove all rights and memberships between {domain} and its linked domains, for good?", yes=yes)
    for removed in invocation.call(unlink_domain, domain=domain).removed:
        print_text(f"removed {removed}")
    print_text(f"{domain} is no longer linked")


@domains.command(name="add-alias")
@domain_argument
@click.option("--of", "main_domain", callback=domain_callback, required=True, help="The domain that has the accounts.")
@pass_invocation
def add_alias(invocation: Invocation, *, domain: str, main_domain: str) -> None:
    """Let each address of DOMAIN stand for the same address in another domain."""
    invocation.call(add_alias_domain, domain=domain, main_domain=main_domain)
    print_text(f"{domain} is an alias of {main_domain}")
    warn_of_refused_domains([domain])


@domains.command(name="remove-alias")
@domain_argument
@yes_option
@pass_invocation
def remove_alias(invocation: Invocation, *, domain: str, yes: bool) -> None:
    """End an alias domain."""
    confirm(f"Take no more mail and sign-ins for {domain}?", yes=yes)
    invocation.call(remove_alias_domain, domain=domain)
    print_text(f"{domain} is no longer an alias")
    warn_of_kept_domain(domain)


@domains.command()
@domain_argument
@click.option("--to", "main_domain", callback=domain_callback, required=True, help="A new domain, or a linked one.")
@yes_option
@pass_invocation
def rename(invocation: Invocation, *, domain: str, main_domain: str, yes: bool) -> None:
    """Give the accounts, groups and shared mailboxes of DOMAIN to another domain. DOMAIN stays as its alias."""
    confirm(f"Change all addresses of {domain} to {main_domain}?", yes=yes)
    invocation.call(rename_domain, domain=domain, main_domain=main_domain)
    print_text(f"renamed {domain} to {main_domain}; {domain} is an alias of it now")
    warn_of_refused_domains([main_domain])


@domains.command()
@domain_argument
@click.option(
    "--root-to",
    metavar="ADDRESS",
    callback=make_callback(parse_root_recipient),
    help="Who gets this host's mail for root from now on. Required if that goes to DOMAIN.",
)
@yes_option
@pass_invocation
def remove(invocation: Invocation, *, domain: str, root_to: str | None, yes: bool) -> None:
    """Undo quickstart for a DOMAIN that has no addresses any more, so that mail to it leaves this host.

    Postfix no longer accepts its mail, its DKIM keys are deleted, and it gets no more certificates. Its remaining
    shared mailboxes, groups, links and rights end too. `accounts purge-domain` deletes its accounts.
    """
    from sora.administration.operations.domains import retire_domain
    from sora.host.setup import host
    from sora.host.setup.domain_removal import check_host_recipients, remove_domain
    from sora.host.setup.postfix_domains import OWN_TRANSPORT
    from sora.host.setup.web_server import format_advice

    configuration = invocation.load_configuration()

    async def work(api: OperationCaller) -> bool:
        # This is refused while the domain has addresses.
        removed = [f"removed {item}" for item in (await api(retire_domain, domain=domain)).removed]
        has_changed = False
        for line in chain(removed, remove_domain(domain, configuration, invocation.find_config(), root_to)):
            print_text(line)
            has_changed = True
        return has_changed

    try:
        if not host.has_program("postconf") or host.read_postfix_list("virtual_transport") != [OWN_TRANSPORT]:
            exit_refused(f"quickstart has not set this host up: remove {domain} from your mail server yourself")
        if not host.is_root():
            exit_refused("only root can change Postfix and the DKIM keys")
        check_host_recipients(domain, configuration, root_to)
        confirm(f"Remove {domain} from this host, with its DKIM keys and shared mailboxes, for good?", yes=yes)
        # The server may be reloading when the outcome is recorded, so this process opens the database itself.
        has_changed = invocation.run_with_api(work, is_heavy=True)
    except SoraError as error:
        exit_with_error(error)
    except OSError as error:
        exit_refused(f"{error.filename}: {error.strerror}")
    if not has_changed:
        print_note(f"warning: this host has nothing of {domain} to remove; check its spelling")
        return
    print_text(f"Mail to {domain} now goes where its MX record says: change or delete its DNS records.")
    for line in format_advice(configuration, invocation.find_config()):
        print_text(line)
