"""`sora-admin pull`: copies mail from another server by IMAP."""

from typing import TYPE_CHECKING, Any, Final

import click

from sora.admin.audit_rules import ACCOUNT_TEXT, PRIVATE_TEXT, RECORDED_TEXT
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import (
    exclude_option,
    jobs_option,
    make_callback,
    message_max_option,
    parse_listed_address,
    patterns_option,
    progress_option,
    read_user_lines,
    size_callback,
)
from sora.admin.terminal import dry_run_option, json_option, print_text
from sora.core.formats.units import parse_duration

if TYPE_CHECKING:
    from sora.migration.bulk_run import BulkRun

DEFAULT_PORTS: Final = {"implicit": 993, "starttls": 143, "none": 143}


def _parse_renamed(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    local_names = {}
    for value in values:
        remote_name, sign, local_name = value.partition("=")
        if not sign or not remote_name or not local_name:
            raise click.BadParameter(
                f"{value!r}: write THERE=HERE, with the name on the other server and the name in sora"
            )
        local_names[remote_name] = local_name
    return local_names


def _parse_host(text: str) -> str:
    """A password before the name would reach the audit log and the resolver."""
    if "@" in text:
        raise ValueError("write only the name or the address of the server, and the user with --user")
    return text


@click.command()
@click.option("--email", help="The account here, by any of its addresses.", type=ACCOUNT_TEXT)
@click.option("--user", help="The user name on the other server. Default: the address.", type=RECORDED_TEXT)
@click.option(
    "--users",
    type=click.File("rb"),
    help="A file with several accounts: the address here and the user name there on each line.",
)
@click.option(
    "--host", required=True, callback=make_callback(_parse_host), help="The other server.", type=RECORDED_TEXT
)
@click.option("--port", type=click.IntRange(1, 65_535), help="The port. Default: 993 or 143.")
@click.option(
    "--tls", type=click.Choice(list(DEFAULT_PORTS)), default="implicit", show_default=True, help="The use of TLS."
)
@click.option("--ca-file", type=click.Path(exists=True, dir_okay=False), help="PEM certificates to trust.")
@click.option(
    "--password-from",
    metavar="file:PATH|env:NAME",
    help="The password; {user} stands for the user name. Default: ask for it.",
    type=PRIVATE_TEXT,
)
@click.option("--master", help="The master user that signs in for the users.", type=RECORDED_TEXT)
@click.option("--oauth", is_flag=True, help="The password is an access token (XOAUTH2, OAUTHBEARER).")
@click.option(
    "--preserve-uids",
    is_flag=True,
    help="Keep UIDs and UIDVALIDITY, so that mail clients need not fetch all mail again.",
)
@click.option(
    "--map",
    "renamed",
    multiple=True,
    callback=_parse_renamed,
    metavar="THERE=HERE",
    help="Rename a mailbox (repeatable).",
)
@click.option(
    "--strip", help="Remove this prefix from names: INBOX/. Default: that of the namespace.", type=RECORDED_TEXT
)
@patterns_option
@exclude_option
@click.option("--shared", is_flag=True, help="Also copy other users' and public mailboxes, as the account's own.")
@click.option("--force-reimport", "again", is_flag=True, help="Also copy mail again that was moved or deleted here.")
@click.option(
    "--wait-max",
    callback=make_callback(parse_duration),
    default="1h",
    show_default=True,
    help="Stop if the other server asks for a longer pause.",
)
@click.option("--rate", callback=size_callback, help="The maximum rate for each account in bytes a second: 2mb.")
@jobs_option
@click.option("--every", callback=make_callback(parse_duration), help="Repeat the copy at this interval: 10m.")
@click.option("--delete", is_flag=True, help="Delete messages here that were copied earlier and no longer exist there.")
@message_max_option
@dry_run_option
@progress_option
@json_option
@pass_invocation
def pull(
    invocation: Invocation,
    /,
    *,
    email: str | None,
    user: str | None,
    users: Any,
    host: str,
    port: int | None,
    tls: str,
    ca_file: str | None,
    password_from: str | None,
    master: str | None,
    oauth: bool,
    message_max: int | None,
    wait_max: float,
    every: float | None,
    as_json: bool,
    jobs: int,
    progress: bool | None,
    **chosen: Any,
) -> None:
    """Copy mail from another server by IMAP, with flags and dates.

    The command can be interrupted and repeated; it then copies new messages and changed flags. Nothing is changed on
    the other server. Each of Gmail's labels becomes a mailbox, and messages without a label go to the archive.
    """
    from sora.admin.migration.bulk_command import run_bulk_command
    from sora.migration.pull import pull_account, pull_context, remote_session

    accounts = _read_users(email, user, users)
    size_max = message_max or invocation.load_configuration().limits.message_max
    server = remote_session.RemoteAccount(
        host=host,
        port=port or DEFAULT_PORTS[tls],
        tls=tls,
        ca_file=ca_file,
        master=master,
        oauth=oauth,
        wait_max=wait_max,
        on_pause=lambda text: print_text(text, err=True),
        secret=_read_secret(password_from),
    )
    options = pull_context.PullOptions(size_max=size_max, **chosen)

    async def work(run: BulkRun) -> bool:
        await run.refuse_shared_accounts(accounts)
        return await pull_account.pull_accounts(run, accounts, server, options, every=every)

    run_bulk_command(invocation, work, as_json=as_json, jobs=jobs, progress=progress)


def _read_secret(reference: str | None) -> Any:
    """Return the password, or a function that reads the password of a user."""
    from sora.config.kinds import ValueOrigin, read_secret
    from sora.config.secret import Secret
    from sora.migration.pull.remote_session import RemoteAway

    if reference is None:
        return Secret(click.prompt("Password there", hide_input=True, err=True))
    if not reference.startswith(("file:", "env:")):
        raise click.BadParameter("write file:PATH or env:NAME", param_hint="--password-from")

    def read_password(user: str) -> Secret:
        if "{user}" in reference and ("/" in user or user.startswith(".")):
            raise RemoteAway(
                f"{user!a} cannot replace {{user}} in --password-from: it has a slash, or begins with a dot"
            )
        try:
            return read_secret(reference.replace("{user}", user), ValueOrigin())
        except ValueError as error:
            raise RemoteAway(str(error)) from None

    if "{user}" not in reference:
        try:
            read_password("")
        except RemoteAway as error:
            raise click.BadParameter(str(error), param_hint="--password-from") from None
    return read_password


def _read_users(email: str | None, user: str | None, users: Any) -> list[tuple[str, str]]:
    if users is None:
        if email is None:
            raise click.UsageError("name an account: --email, or many by --users")
        return [(parse_listed_address(email), user or email)]
    if email is not None or user is not None:
        raise click.UsageError("--users excludes --email and --user")
    pairs = []
    for number, line in enumerate(read_user_lines(users), 1):
        words = line.partition("#")[0].split()
        if len(words) > 2:
            raise click.UsageError(
                f"{users.name}:{number}: write the address in sora, and optionally the user name on the other server"
            )
        if words:
            pairs.append((parse_listed_address(words[0]), words[-1]))
    return pairs
