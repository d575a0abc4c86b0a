"""Commands of `sora-admin messages` and `sora-admin mailboxes` that list, restore and purge what was deleted."""

from collections.abc import Iterable
from datetime import datetime

import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.command_audit import get_command_record
from sora.admin.invocation import Invocation, exit_refused, pass_invocation
from sora.admin.parameters import add_account_argument, moment_callback
from sora.admin.terminal import (
    TerminalTable,
    confirm,
    dry_run_option,
    format_count,
    format_octets,
    format_time,
    json_option,
    make_visible,
    print_json,
    print_note,
    print_text,
    yes_option,
)
from sora.administration.operations.accounts import refuse_held_account
from sora.administration.operations.deleted_mail import (
    LISTED_MAX,
    PurgedMessages,
    get_deleted_usage,
    list_deleted_mailboxes,
    list_deleted_messages,
    purge_messages,
    restore_mailbox,
)
from sora.administration.operations.deleted_mail import restore_messages as restore_messages_
from sora.administration.operations.legal_holds import get_hold
from sora.core.errors import NoSuchMailbox
from sora.core.formats.units import format_duration
from sora.mail.mailbox.mailbox_rules import normalize_mailbox_name
from sora.mail.mailbox.recovery import RestoredPart
from sora.self_service.recovery import DeletedMailbox, DeletedMessage, RestoredMessageCount, RestoredTree
from sora.storage.interfaces.recovery import parse_expunged_id


def _parse_ids(values: Iterable[str]) -> tuple[str, ...]:
    """Parse the IDs of deleted messages, which may be separated by commas."""
    values = [id for value in values for id in value.split(",") if id]
    for value in values:
        try:
            parse_expunged_id(value)
        except ValueError:
            raise click.BadParameter(
                f"{value!r} is not the ID of a deleted message: `sora-admin messages deleted` lists the IDs"
            ) from None
    return tuple(dict.fromkeys(values))


def _format_deleter(deleted: DeletedMessage | DeletedMailbox) -> str:
    through = f" ({deleted.protocol} {deleted.session}".rstrip() + ")" if deleted.protocol else ""
    return f"by {make_visible(deleted.deleted_by) or 'the server'}{through}"


def _describe_retention(invocation: Invocation) -> str:
    return f"deleted mail is kept for {format_duration(invocation.load_configuration().cleanup.grace_period)}"


mailbox_option = click.option(
    "--mailbox", help="Only from this mailbox, as it is or was last called.", type=RECORDED_TEXT
)
since_option = click.option(
    "--since", callback=moment_callback, help="Only what was deleted since then: 2h, 2026-12-31."
)
until_option = click.option("--until", callback=moment_callback, help="Only what was deleted before then (UTC).")
at_option = click.option(
    "--at",
    callback=moment_callback,
    help="What the mailbox had then (2h, 2026-12-31T08:00) and no longer has, moved or deleted.",
)
into_option = click.option(
    "--into", metavar="MAILBOX", help="Restore into this mailbox, which is created if necessary.", type=RECORDED_TEXT
)


@reads_only()
@click.command(name="deleted")
@add_account_argument()
@mailbox_option
@since_option
@until_option
@at_option
@click.option(
    "--limit", type=click.IntRange(1, LISTED_MAX), default=100, show_default=True, help="The maximum number of entries."
)
@json_option
@pass_invocation
def deleted_messages(
    invocation: Invocation,
    *,
    account: str,
    mailbox: str | None,
    since: datetime | None,
    until: datetime | None,
    at: datetime | None,
    limit: int,
    as_json: bool,
) -> None:
    """List deleted messages that can be restored, latest first.

    With --json one object a line.
    """
    listing = invocation.call(
        list_deleted_messages, email=account, mailbox=mailbox, since=since, until=until, at=at, limit=limit
    )
    for row in listing.messages:
        if as_json:
            print_json(row)
            continue
        print_text(
            f"{row.id:12} {format_time(row.deleted_at, '')} {_format_deleter(row)}, from {make_visible(row.mailbox)}: "
            f"{format_time(row.date, '')} {make_visible(row.sender)}: {make_visible(row.subject)} ({row.size} bytes)"
        )
    if not listing.messages:
        print_note(f"nothing can be restored: {_describe_retention(invocation)}")
    elif listing.more:
        print_note("there are more; use --limit, or --since and --until")


def _print_part(part: RestoredPart, *, would: bool, as_json: bool) -> None:
    if as_json:
        print_json(part)
        return
    mailbox_text = make_visible(part.mailbox)
    if part.into != part.mailbox:
        mailbox_text += f" into {make_visible(part.into)}"
    if part.made:
        mailbox_text += ", which is made" if would else ", which was made"
    if part.inbox_reason is not None:
        mailbox_text += f", because it cannot be made again ({part.inbox_reason})"
    verb = "would be restored" if would else "restored"
    print_text(f"{part.messages} {'message' if part.messages == 1 else 'messages'} of {mailbox_text}: {verb}")


@click.command(name="restore")
@add_account_argument(before="ids")
@click.argument("ids", nargs=-1, metavar="[ID...]", type=RECORDED_TEXT)
@click.option("--ids", "more", multiple=True, help="The same, with commas between them.", type=RECORDED_TEXT)
@mailbox_option
@since_option
@until_option
@at_option
@into_option
@dry_run_option
@json_option
@pass_invocation
def restore_messages(
    invocation: Invocation,
    *,
    account: str,
    ids: tuple[str, ...],
    more: tuple[str, ...],
    mailbox: str | None,
    since: datetime | None,
    until: datetime | None,
    at: datetime | None,
    into: str | None,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Restore deleted messages to their mailboxes: by ID, or by mailbox and time.

    They get new UIDs and keep flags, keywords and dates; open sessions see them at once. Each can be restored once.
    """
    ids = _parse_ids((*ids, *more))
    if not (ids or mailbox or since or until or at):
        raise click.UsageError("choose the messages by their IDs, or with --mailbox, --since, --until or --at")

    async def work(api: OperationCaller) -> RestoredMessageCount:
        done = await api(
            restore_messages_,
            email=account,
            ids=ids or None,
            mailbox=mailbox,
            since=since,
            until=until,
            at=at,
            into=into,
            dry_run=dry_run,
        )
        get_command_record().has_problems = done.messages < max(len(set(ids)), 1)
        return done

    done = invocation.run_with_api(work)
    for part in done.parts:
        _print_part(part, would=dry_run, as_json=as_json)
    if done.messages == 0:
        exit_refused(f"there is nothing to restore: {_describe_retention(invocation)}, and can be restored once")
    if not dry_run and done.messages < len(ids):
        print_note(
            f"{len(ids) - done.messages} of them cannot be restored: "
            f"{_describe_retention(invocation)}, and can be restored once"
        )


@reads_only(unless="mailbox")
@click.command()
@add_account_argument()
@mailbox_option
@yes_option
@json_option
@pass_invocation
def purge(invocation: Invocation, *, account: str, mailbox: str | None, yes: bool, as_json: bool) -> None:
    """End the grace period of the mail that was deleted from one mailbox, so that it cannot be restored.

    Without --mailbox, it only shows how much was deleted from each. A legal hold forbids it.
    """
    if mailbox is None:
        usage = invocation.call(get_deleted_usage, email=account)
        if as_json:
            print_json(usage)
        else:
            rows = (
                (one.mailbox, format_count(one.messages, "message"), format_octets(one.size)) for one in usage.mailboxes
            )
            TerminalTable("", "", "", right=(1, 2)).add_rows(rows)
        print_note("nothing was purged: name one with --mailbox" if usage.mailboxes else "there is no deleted mail")
        return
    name = normalize_mailbox_name(mailbox)

    async def work(api: OperationCaller) -> PurgedMessages:
        refuse_held_account(account, (await api(get_hold, email=account)).since)
        sums = (await api(get_deleted_usage, email=account)).mailboxes
        if (shown := next((one for one in sums if one.mailbox == name), None)) is None:
            raise NoSuchMailbox(
                f"{account} has no deleted mail from a mailbox {name}: leave out --mailbox to list them"
            )
        what = f"{format_count(shown.messages, 'deleted message')} ({format_octets(shown.size)})"
        removed = f" Removals have taken {shown.removed} of them, which ends their undoing." if shown.removed else ""
        confirm(f"Purge {what} from {name} of {account}?{removed} Only a backup can bring them back.", yes=yes)
        return await api(purge_messages, email=account, mailbox=name, until=shown.last_deleted_at)

    done = invocation.run_with_api(work)
    if as_json:
        print_json(done)
        return
    print_text(f"purged {format_count(done.messages, 'message')} ({format_octets(done.size)})")
    print_text(
        f"the space is free at about {format_time(done.free_at, '')} UTC, "
        f"and that of small messages in packs by {done.packs_free_at:%Y-%m-%d}"
    )


@reads_only()
@click.command(name="deleted")
@add_account_argument()
@json_option
@pass_invocation
def deleted_mailboxes(invocation: Invocation, *, account: str, as_json: bool) -> None:
    """List deleted mailboxes that can be restored, latest first.

    With --json one object a line.
    """
    rows = invocation.call(list_deleted_mailboxes, email=account).mailboxes
    for row in rows:
        if as_json:
            print_json(row)
        else:
            name = make_visible(row.mailbox)
            print_text(
                f"{format_time(row.deleted_at, '')} {_format_deleter(row)}: "
                f"{name} ({row.messages} messages, {row.size} bytes)"
            )
    if not rows:
        print_note(f"nothing can be restored: {_describe_retention(invocation)}")


def _print_tree(tree: RestoredTree, *, as_json: bool) -> None:
    for part in (tree,) if as_json else (tree, *tree.subfolders):
        _print_part(part, would=False, as_json=as_json)
    for other in tree.still_deleted:
        name, deletion = make_visible(other.mailbox), f"was deleted at {format_time(other.deleted_at, '')}"
        if other.mailbox == tree.mailbox:
            print_note(f"there is another {name} that {deletion}: the same command restores it")
        else:
            print_note(f"{name} stays deleted: it {deletion}, not with {make_visible(tree.mailbox)}")


@click.command(name="restore")
@add_account_argument(before="names")
@click.argument("names", nargs=-1, metavar="MAILBOX...", type=RECORDED_TEXT)
@into_option
@json_option
@pass_invocation
def restore_mailboxes(
    invocation: Invocation, *, account: str, names: tuple[str, ...], into: str | None, as_json: bool
) -> None:
    """Restore deleted mailboxes with their messages and subfolders.

    A mailbox that was deleted from Trash is found by the name that it had before, and returns under that name. Of
    several with the same name the one that was deleted last is restored first. If there is a mailbox of that name, the
    messages go into it, unless it is shared: then they go into "NAME (restored)".
    """

    if not names:
        raise click.UsageError("name a mailbox")

    async def work(api: OperationCaller) -> list[str]:
        refusals, restored = [], set[str]()
        # Parents come first, because they bring their subfolders.
        for name in sorted(set(map(normalize_mailbox_name, names))):
            if name in restored:
                continue
            try:
                tree = await api(restore_mailbox, email=account, mailbox=name, into=into)
            except NoSuchMailbox as error:
                refusals.append(make_visible(str(error)))
                continue
            _print_tree(tree, as_json=as_json)
            for part in tree.subfolders:
                restored |= {part.mailbox, name + part.mailbox.removeprefix(tree.mailbox)}
        return refusals

    if refusals := invocation.run_with_api(work):
        exit_refused("; ".join([*refusals, _describe_retention(invocation)]))
