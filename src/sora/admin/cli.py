"""The entry point of `sora-admin`."""

import io
import sys
from collections.abc import Sequence
from itertools import pairwise
from typing import Any, Final

import click

from sora import __version__
from sora.admin.command_group import LazyCommandGroup
from sora.admin.invocation import CONFIG_OPTIONS

_COMMAND_LOCATIONS: Final = {
    "accounts": "commands.accounts:accounts",
    "acl": "commands.sharing:acl",
    "administrators": "commands.administrators:administrators",
    "affinity": "commands.affinity:affinity",
    "api-keys": "commands.api_keys:api_keys",
    "audit": "commands.audit:audit",
    "auth-cache": "commands.auth_cache:auth_cache",
    "backends": "commands.backends:backends",
    "backup": "backup.command:backup",
    "cache": "commands.cache:cache",
    "cells": "commands.cells:cells",
    "check": "commands.check:check",
    "cluster": "commands.cluster:cluster",
    "completion": "commands.shell:completion",
    "config": "commands.config:config",
    "connections": "commands.connections:connections",
    "credentials": "commands.credentials:credentials",
    "deliver": "commands.deliver:deliver",
    "describe": "commands.describe:describe",
    "directory": "commands.directory:directory",
    "dkim": "commands.dkim:dkim",
    "dns": "commands.dns:dns",
    "doctor": "doctor.command:doctor",
    "domains": "commands.domains:domains",
    "extract": "commands.extract:extract",
    "export-maildir": "migration.maildir_commands:export_maildir",
    "forwards": "commands.forwards:forwards",
    "groups": "commands.sharing:groups",
    "health": "commands.health:health",
    "import-files": "migration.import_command:import_files",
    "import-maildir": "migration.maildir_commands:import_maildir",
    "import-s3": "backup.import_command:import_s3",
    "mailboxes": "commands.mailboxes:mailboxes",
    "manual": "commands.shell:manual",
    "masters": "commands.masters:masters",
    "messages": "commands.messages:messages",
    "migrate": "commands.migrate:migrate",
    "migrate-dovecot": "migration.migrate_command:migrate_dovecot",
    "pull": "migration.pull_command:pull",
    "providers": "commands.providers:providers",
    "quickstart": "commands.quickstart:quickstart",
    "quota": "commands.quota:quota",
    "relay": "commands.relay:relay",
    "restore": "backup.restore_command:restore",
    "second-factor": "commands.second_factor:second_factor",
    "send-as": "commands.teams:send_as",
    "shared": "commands.sharing:shared",
    "sieve": "commands.sieve:sieve",
    "stats": "commands.connections:stats",
    "teams": "commands.teams:teams",
    "throttle": "commands.throttle:throttle",
    "tls": "commands.tls:tls",
    "uploader": "commands.uploader:uploader",
    "version": "commands.shell:version",
    "verify": "commands.check:verify",
    "web-server": "commands.web_server:web_server",
}
"""The module and attribute of each command, relative to `sora.admin`."""
_SUMMARIES: Final = {
    "accounts": "Create, list, show, change and delete accounts.",
    "acl": "Manage access control lists (RFC 4314).",
    "administrators": "Choose the accounts that may sign in to the admin page.",
    "affinity": "Assign backends of this node's proxies to users.",
    "api-keys": "Manage keys of the HTTP API.",
    "audit": "Show the audit trail, latest first: administration, deleted and moved mail, accounts opened by masters.",
    "auth-cache": "Show how many sign-ins the running server remembers.",
    "backends": "Show the backends of this node's proxies, and take them out of service.",
    "backup": "Back up accounts, messages and everything else, while the server runs.",
    "cache": "Show and empty the caches of the running server.",
    "cells": "Manage several databases: the cells, and the directory of their domains.",
    "check": "Check that the database and the object store agree.",
    "cluster": "Show the nodes of the cluster, and leave it.",
    "completion": "Print a completion script for a shell. Store it in a file, because printing it loads all commands.",
    "config": "Check and show the configuration.",
    "connections": "List and end connections on all nodes of the cluster.",
    "credentials": "Manage app passwords and other passwords of accounts.",
    "deliver": "Deliver a message from a file or standard input, with an answer for each recipient.",
    "describe": "Renew descriptions of messages that were made by an earlier version.",
    "directory": "Test the user directory (LDAP or SQL), and make accounts agree with it.",
    "dkim": "Replace the DKIM key that quickstart has made for a domain.",
    "dns": "Print the DNS records that DOMAIN needs, as lines of a zone file: MX, SPF, DKIM, DMARC and others.",
    "doctor": "Test the mail service of this host from end to end, and say what to do.",
    "domains": "Link the domains of one organisation, make one an alias of another, rename or remove one.",
    "extract": "Have the text in attachments read for searches, and show the progress.",
    "export-maildir": "Export the mail of accounts as Maildirs for Dovecot.",
    "forwards": "Manage forwards and lists: addresses whose mail goes to others.",
    "groups": "Manage groups of accounts, which can have rights in mailboxes.",
    "health": "Check whether the running server is ready, as /readyz of the metrics server does.",
    "import-files": "Import mail from files: mbox (Thunderbird, Apple Mail, Google Takeout and others), .eml, .emlx.",
    "import-maildir": "Import the mail of Maildirs (Dovecot, Courier, Maildir++ or LAYOUT=fs) into accounts.",
    "import-s3": "Bring back accounts and mail from the object store, also while the server runs.",
    "mailboxes": "Create, list, rename, delete and restore mailboxes.",
    "manual": "Print the manual page: `sora-admin manual | man -l -`.",
    "masters": "Manage masters: users that open other accounts with their own password, as ann@example.org*NAME.",
    "messages": "Search, trace and restore messages.",
    "migrate": "Show and update the database schema.",
    "migrate-dovecot": "Copy users of the Dovecot on this host, or update their copies.",
    "pull": "Copy mail from another server by IMAP, with flags and dates.",
    "quickstart": "Set this host up for the mail of DOMAIN: sora, beside the Postfix that is installed.",
    "quota": "Show and set quotas of accounts and domains.",
    "relay": "List, retry and delete outgoing mail.",
    "restore": "Restore the database, or single accounts beside a running server.",
    "providers": "Show and release links with OpenID providers, and turn main passwords off.",
    "second-factor": "Show and reset second factors, and require them for domains.",
    "send-as": "Manage who may send from the addresses of another account.",
    "shared": "Manage mailboxes that belong to a domain.",
    "sieve": "Check, explain and manage filter scripts (RFC 5228).",
    "stats": "Count connections, and list blocked names and networks.",
    "teams": "Manage team mailboxes: addresses that several people answer.",
    "throttle": "List and clear failed sign-ins to the running server.",
    "tls": 'Manage certificates with `tls.provider = "letsencrypt"`.',
    "uploader": "Show and retry uploads to the object store.",
    "version": "Print the version.",
    "web-server": "Print the settings for an nginx or Caddy that has ports 80 and 443 of this host.",
}
"""The first sentence of the help of each command, so that `--help` need not import all of them."""
_OTHER_NAMES: Final = {"mailbox": "mailboxes"}
"""Alternative names of commands."""
_WORDS_KEY: Final = "sora.admin.words"
"""The key for the words of the command line in the context's `meta`."""


class MainGroup(click.Group):
    """The top-level command. If a command was misused, it explains how that command takes an address."""

    def parse_args(self, context: click.Context, words: list[str]) -> list[str]:
        context.meta[_WORDS_KEY] = tuple(words)
        return super().parse_args(context, words)

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the list of commands without importing them."""
        listed = {name: click.Command(name, help=summary) for name, summary in _SUMMARIES.items()}
        click.Group(commands=listed).format_commands(context, formatter)

    def invoke(self, context: click.Context) -> Any:
        try:
            return super().invoke(context)
        except click.UsageError as error:
            if error.ctx is not None and (hint := _make_hint(error.ctx.command, context.meta[_WORDS_KEY])):
                text = error.format_message().removesuffix(".")
                raise click.UsageError(f"{text}; {hint}", error.ctx) from None
            raise


def _make_hint(command: click.Command, words: Sequence[str]) -> str:
    """Return how a command takes an address, if the words contain one in another form; otherwise an empty text."""
    options = {name for parameter in command.params if isinstance(parameter, click.Option) for name in parameter.opts}
    arguments = {parameter.name for parameter in command.params if isinstance(parameter, click.Argument)}
    for before, word in pairwise(["", *words]):
        if "@" in word and not word.startswith("-"):
            if "--email" in options and "account" not in arguments and not before.startswith("-"):
                return f"write the account as --email {word}"
            if "--email" not in options and "account" in arguments and before == "--email":
                return f"write the account without --email: {word}"
    return ""


@click.group(
    cls=MainGroup,
    commands=LazyCommandGroup(_COMMAND_LOCATIONS, _OTHER_NAMES),
    params=[*CONFIG_OPTIONS],
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
)
@click.version_option(__version__, prog_name="sora-admin")
def main() -> None:
    """Administer sora: accounts, passwords, quotas, sharing, configuration, consistency.

    Exit codes: 0 done, 1 refused or something found wrong, 2 misused or the configuration is wrong,
    75 something outside is away, try again, 130 ended by Ctrl-C.
    """
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            # Characters that the terminal's encoding lacks are escaped instead of ending the command.
            stream.reconfigure(errors="backslashreplace")


if __name__ == "__main__":
    main()
