"""Runs `sora-admin quickstart`: asks, shows the changes, makes them and tests the mail."""

import os
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from shlex import join
from typing import TYPE_CHECKING, Final

import attrs
import click

from sora.admin.invocation import REFUSED, TEMPORARY, Invocation, exit_refused, exit_with_error
from sora.admin.password_input import hash_or_generate
from sora.admin.terminal import print_text
from sora.app.command_storage import CommandStorage
from sora.app.control.client import find_server_problem
from sora.config.letsencrypt import DIRECTORY
from sora.config.load import SecretRequirement, load_configuration
from sora.config.location import format_config_option
from sora.config.model import Configuration
from sora.config.servers import HTTP_API, USER_API, ServerSection
from sora.core.errors import ConfigurationInvalid, SoraError
from sora.core.network.listening import TcpAddress
from sora.core.system.file_status import is_present
from sora.host.setup import (
    answers,
    certificate,
    configuration,
    filter_resolver,
    host,
    postgresql,
    sender_rewriting,
    spam_filter,
    unit,
    zone,
)
from sora.host.setup.answers import MailSite
from sora.host.setup.certificate import OperatorCertificate
from sora.host.setup.first_account import open_account, run_with_password
from sora.host.setup.plan import QuickstartPlan, make_plan
from sora.host.setup.self_test import LOCAL_ADDRESS, MailTrial, TrialFailed
from sora.host.setup.smarthost import Smarthost, SmarthostChoice, describe_trial, parse_smarthost, try_smarthost
from sora.host.setup.web_server import RELOAD_UNIT, format_advice, make_reload_units

if TYPE_CHECKING:
    from sora.aio import Reactor


_KEY_NAME: Final = "quickstart"
"""The name of the key for the admin page."""
START_TIME_MAX: Final = 120.0
"""Seconds to wait until the server is ready. Its first start creates a database."""
UNFINISHED_FILE: Final = Path("/run/sora-quickstart.unfinished")
"""This file exists from the first change until all services have been restarted."""


def _parse_answer[T](value: str, reading: Callable[[str], T]) -> T:
    """Parse an answer. Raises `click.BadParameter` if it is invalid, so that the question is asked again."""
    try:
        return reading(value)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def _require_postfix() -> None:
    if host.has_other_mail_server():
        exit_refused(
            "quickstart sets up only Postfix, and this host has another mail server, such as Exim. To keep that, "
            "follow operate/exim.md in the manual; `apt-get install postfix` removes it, "
            "and leaves its queue undelivered"
        )
    if not host.has_program("postconf"):
        exit_refused("Postfix is not installed: `apt-get install postfix` brings it")


def set_up_host(
    invocation: Invocation,
    /,
    *,
    domain: str,
    hostname: str | None,
    email: str | None,
    cert_file: Path | None,
    key_file: Path | None,
    acme_directory_url: str | None,
    acme_ca_file: Path | None,
    smarthost: str | None,
    smarthost_user: str | None,
    smarthost_password_file: Path | None,
    smarthost_senders: str | None,
    no_smarthost: bool,
    web_server: bool | None,
    send_to: str | None,
    report_to: str | None,
    no_spam_filter: bool,
    system_postgresql: bool,
    dry_run: bool,
    yes: bool,
    **given: bool,
) -> None:
    """Show all changes, make them and test the result. The parameters are the options of the command."""
    _require_postfix()
    asks = not (yes or dry_run)
    if asks and not sys.stdin.isatty():
        raise click.UsageError("cannot ask for confirmation without a terminal: use --yes, or --dry-run to look first")
    if not dry_run and not host.is_root():
        exit_refused("only root can set up a host; --dry-run shows what would be done")
    mail_site = _collect_answers(invocation, domain, hostname, email, asks=asks)
    mail_site = _choose_authority(mail_site, acme_directory_url, acme_ca_file, has_certificate=cert_file is not None)
    mail_site = attrs.evolve(mail_site, report_to=report_to or mail_site.report_to)
    chosen_smarthost = _choose_smarthost(
        smarthost, smarthost_user, smarthost_password_file, removes=no_smarthost, is_dry_run=dry_run
    )
    chosen_smarthost = _choose_senders(
        chosen_smarthost, smarthost_senders, mail_site.hostname, asks=asks, is_dry_run=dry_run
    )
    if asks and send_to is None:
        send_to = click.prompt("An address on another server for a test (none)", default="", show_default=False)
    programs = Path(sys.executable).parent
    try:
        given_certificate = _find_certificate(cert_file, key_file, mail_site.hostname)
        planned = make_plan(
            mail_site,
            given_certificate,
            programs,
            authority_ca_file=acme_ca_file,
            wants_spam_filter=not no_spam_filter,
            leaves_wheel=system_postgresql,
            wants_web_server=web_server,
            smarthost=chosen_smarthost,
        )
    except SoraError as error:
        exit_with_error(error)
    _print_plan(planned, whole=dry_run)
    if dry_run:
        _print_next_steps(planned, whole=True)
        return
    obstacles = planned.find_obstacles() + host.list_account_obstacles()
    if obstacles := obstacles + host.list_owner_obstacles([programs / "sora-admin", mail_site.config]):
        exit_refused("; ".join(obstacles))
    if asks and not planned.is_complete:
        click.confirm("Do this?", default=True, abort=True)
    # Services and their accounts must be able to enter the folders that are made.
    os.umask(0o022)
    try:
        _set_up(planned, programs, converts_database=system_postgresql)
        fine = _try_mail(invocation, planned, given, send_to or None)
    except SoraError as error:
        exit_with_error(error)
    except OSError as error:
        exit_refused(f"{error.filename}: {error.strerror}" if error.filename else str(error))
    _print_next_steps(planned, whole=False)
    if not fine:
        sys.exit(REFUSED)


# ------------------------------------------------------------ answers


def _collect_answers(
    invocation: Invocation, domain: str, hostname: str | None, email: str | None, *, asks: bool
) -> MailSite:
    """Return the settings from the options, the existing configuration, the user's answers or the defaults."""
    config = (invocation.config or unit.CONFIG).absolute()
    likely, state = answers.guess_hostname(domain), invocation.state
    directory_url, ca_file, report_to = DIRECTORY, None, None
    autoconfig_domains: tuple[str, ...] = ()
    standing = None
    if is_present(config):
        try:
            standing = load_configuration(config, secrets=SecretRequirement.WHEN_NEEDED)
        except ConfigurationInvalid:
            # The plan reports what is wrong with the configuration.
            pass
        else:
            # The host keeps its name and its authority when further domains are added.
            hostname, report_to = hostname or standing.process.hostname, standing.doctor.report_to
            if standing.active_letsencrypt is not None:
                directory_url, ca_file = standing.active_letsencrypt.directory_url, standing.active_letsencrypt.ca_file
                autoconfig_domains = standing.active_letsencrypt.autoconfig_domains
            state = state or standing.with_state_directory(None, config).embedded.state
    question = "The name of this host, to which others connect"
    hostname = _ask_question(question, hostname, likely, answers.parse_domain, asks=asks)
    return MailSite(
        domain=domain,
        hostname=hostname,
        other_hostnames=()
        if standing is None
        else _list_other_hostnames(standing.with_state_directory(state, config), hostname),
        email=_ask_question(
            "The address of the first account",
            email,
            f"postmaster@{domain}",
            lambda text: answers.parse_email(text, domain),
            asks=asks,
        ),
        config=config,
        state=(state or unit.STATE).absolute(),
        directory_url=directory_url,
        ca_file=ca_file,
        report_to=report_to,
        autoconfig_domains=tuple(dict.fromkeys((*autoconfig_domains, domain))),
    )


def _list_other_hostnames(standing: Configuration, hostname: str) -> tuple[str, ...]:
    """Return the further names that get certificates. A former name stays one if an authority has vouched for it."""
    ordered, former = standing.active_letsencrypt, standing.process.hostname
    names = [name for name in (ordered.domains if ordered is not None else ()) if name not in (hostname, former)]
    if former is not None and former != hostname:
        served = certificate.read_served_pair(former, configuration.find_certificate_files(standing, former))
        if served is not None and not certificate.is_self_made(served):
            names.insert(0, former)
    return tuple(names)


def _choose_smarthost(
    address: str | None, user: str | None, password_file: Path | None, *, removes: bool, is_dry_run: bool
) -> SmarthostChoice | None:
    """Return the smarthost from the options, and ask for its password; None if they say nothing about one."""
    if password_file is not None and not user:
        raise click.UsageError("--smarthost-password-file needs --smarthost-user")
    if address is None:
        if user is not None:
            raise click.UsageError("--smarthost-user needs --smarthost")
        return SmarthostChoice(None, own_senders_only=False) if removes else None
    if removes:
        raise click.UsageError("use either --smarthost or --no-smarthost")
    try:
        chosen = attrs.evolve(parse_smarthost(address), user=user or "")
        if not user or (is_dry_run and password_file is None):
            return SmarthostChoice(chosen)
        return SmarthostChoice(attrs.evolve(chosen, password=_read_smarthost_password(user, password_file)))
    except ValueError as error:
        raise click.UsageError(str(error)) from None


def _choose_senders(
    choice: SmarthostChoice | None, senders: str | None, hostname: str, *, asks: bool, is_dry_run: bool
) -> SmarthostChoice | None:
    """Return the choice with the senders that its smarthost takes; `senders` is `--smarthost-senders`."""
    if choice is None or choice.smarthost is None:
        if senders is not None:
            raise click.UsageError("--smarthost-senders needs --smarthost")
        return choice
    if senders is None and not is_dry_run:
        senders = _find_smarthost_senders(choice.smarthost, hostname, asks=asks)
    return choice if senders is None else attrs.evolve(choice, own_senders_only=senders == "own")


def _find_smarthost_senders(smarthost: Smarthost, hostname: str, *, asks: bool) -> str | None:
    """Return the value for `--smarthost-senders`; None if it is unknown. Only a message would show a check of From."""
    # The trials at the end report a failure.
    with suppress(TrialFailed):
        if not try_smarthost(smarthost, hostname):
            return "own"
    if not asks:
        return None
    question = "Does the smarthost take only senders of your own domains, as sending services do?"
    return "own" if click.confirm(question, default=True) else "any"


def _read_smarthost_password(user: str, file: Path | None) -> str:
    """Return the password from a file or the terminal. Raises `ValueError`."""
    if file is None:
        if not sys.stdin.isatty():
            raise ValueError(
                "cannot ask for the smarthost's password without a terminal: use --smarthost-password-file"
            )
        return str(click.prompt(f"The password of {user} at the smarthost", hide_input=True))
    try:
        password = file.read_text("utf-8").rstrip("\n")
    except OSError, UnicodeError:
        raise ValueError(f"{file} cannot be read as a text in UTF-8") from None
    if not password:
        raise ValueError(f"{file} has no password")
    return password


def _choose_authority(
    wanted: MailSite, directory_url: str | None, ca_file: Path | None, *, has_certificate: bool
) -> MailSite:
    """Return the answers with the authority from the options, if there is one."""
    if directory_url is None:
        if ca_file is not None:
            raise click.UsageError("--acme-ca-file needs --acme-directory-url")
        return wanted
    if has_certificate:
        raise click.UsageError("with --cert-file no certificate is ordered: leave out --acme-directory-url")
    copy = None if ca_file is None else configuration.AUTHORITY_CA_FILE
    return attrs.evolve(wanted, directory_url=directory_url, ca_file=copy)


def _ask_question(question: str, given: str | None, likely: str, reading: Callable[[str], str], *, asks: bool) -> str:
    if given is None and asks:
        return str(click.prompt(question, default=likely, value_proc=lambda text: _parse_answer(text, reading)))
    return _parse_answer(given if given is not None else likely, reading)


def _find_certificate(cert_file: Path | None, key_file: Path | None, hostname: str) -> OperatorCertificate | None:
    """Return the certificate from the options, or certbot's; None if there is neither."""
    if (cert_file is None) != (key_file is None):
        raise click.UsageError("--cert-file and --key-file must be given together")
    if cert_file is None or key_file is None:
        return certificate.find_certbot_certificate(hostname)
    return certificate.check_certificate(cert_file, key_file, hostname)


# ------------------------------------------------------------ output


def _print_plan(planned: QuickstartPlan, *, whole: bool) -> None:
    for line in (*host.list_account_remarks(), *planned.remarks, *planned.format_changes(whole=whole)):
        print_text(line)
    if planned.is_complete:
        print_text("everything is set up already")


def _print_next_steps(planned: QuickstartPlan, *, whole: bool) -> None:
    """Print the DNS records to create, what a web server needs, and how to get a certificate that clients trust."""
    mail_site, set_up = planned.site, planned.configuration
    if planned.smarthost is None:
        relay_host = host.find_relay_host()
    else:
        relay_host = None if planned.smarthost.smarthost is None else planned.smarthost.smarthost.next_hop
    print_text(f"\nThe records to set in the DNS of {mail_site.domain}:\n")
    for line in zone.make_zone(set_up, mail_site.domain, zone.find_public_addresses(), relay_host):
        print_text(line)
    print_text("")
    if relay_host is None:
        print_text(f"Let your provider set the reverse DNS name of this host's address to {mail_site.hostname}.")
    print_text("Once the records are set, `sora-admin doctor` tests the whole service.")
    if not (whole or host.has_systemctl()) and any(file.path == mail_site.config for file in planned.files):
        print_text("systemd does not run here: restart the server yourself, so that it uses the changed configuration.")
    for line in format_advice(set_up, mail_site.config, whole=whole):
        print_text(line.expandtabs(4))
    served = certificate.read_served_pair(
        mail_site.hostname, configuration.find_certificate_files(set_up, mail_site.hostname)
    )
    is_trusted = planned.certificate is not None or (served is not None and not certificate.is_self_made(served))
    if is_trusted:
        return
    if set_up.active_letsencrypt is not None:
        print_text(
            f"\nMail clients warn of the certificate until one from an authority arrives. The server orders it once "
            f"{mail_site.hostname} leads here; this orders it at once:\n\n"
            f"sora-admin tls renew {mail_site.hostname}{format_config_option(mail_site.config)}"
        )
    elif host.is_container_host():
        print_text(
            "\nMail clients warn of the certificate, which nobody vouches for. To order one, set "
            f'`provider = "letsencrypt"` in [tls] of {mail_site.config}, as operate/certificates.md in the manual says.'
        )
    else:
        is_port_used = host.is_port_used(LOCAL_ADDRESS, 80)
        method = "--webroot --webroot-path /var/www/html" if is_port_used else "--standalone"
        print_text(
            f"\nMail clients warn of the certificate, which nobody vouches for. "
            f"Once {mail_site.hostname} leads here:\n\n"
            f"apt-get install certbot\ncertbot certonly {method} --domain {mail_site.hostname}\n"
            f"sora-admin quickstart {mail_site.domain}"
        )


# ------------------------------------------------------------ changes


def set_up_restored_host(config: Path, domains: Sequence[str], *, wants_spam_filter: bool) -> None:
    """Set up Postfix, Rspamd and the units for a configuration that was restored, and start everything.

    Raises `HostCommandFailed`, `ConfigurationInvalid` and `OSError`.
    """
    programs = Path(sys.executable).parent
    for domain in domains:
        mail_site = _collect_answers(Invocation(config=config), domain, None, None, asks=False)
        # A new configuration would not know the database, the bucket and the keys of the restored mail.
        planned = make_plan(mail_site, None, programs, wants_spam_filter=wants_spam_filter, keeps_configuration=True)
        for line in planned.remarks:
            print_text(line)
        if domain == domains[-1]:
            _set_up(planned, programs)
            for line in format_advice(planned.configuration, config):
                print_text(line)
        else:
            for line in planned.apply_changes():
                print_text(line)


def _is_serving_postfix(planned: QuickstartPlan) -> bool:
    """Tell whether the server is ready, with its sockets and its certificate for Postfix.

    It lacks some of them if it runs with an older configuration, or with the host's former name.
    """
    sockets = (planned.postfix.sockets / name for name in configuration.POSTFIX_SOCKETS.values())
    files = configuration.find_certificate_files(planned.configuration, planned.site.hostname)
    return find_server_problem(planned.site.state) is None and all(is_present(path) for path in (*sockets, *files))


def _hand_over_backups(backups: Path | None) -> None:
    # The parent of another directory may be a disk that is not mounted.
    if backups is not None and (backups == unit.BACKUPS or is_present(backups)):
        try:
            host.give_backups_to_server(backups)
        except PermissionError:
            # A share may refuse a new owner, and still let the server write.
            print_text(f"{backups} keeps its owner: see that the account {unit.ACCOUNT} can write there", err=True)


def _mark_unfinished(*, is_unfinished: bool) -> None:
    if not is_unfinished:
        UNFINISHED_FILE.unlink(missing_ok=True)
    elif host.has_systemctl():
        UNFINISHED_FILE.touch()


def _set_up(planned: QuickstartPlan, programs: Path, *, converts_database: bool = False) -> None:
    """Apply the plan, and start or restart both servers. Raises `HostCommandFailed`."""
    # After an interrupted run the files are complete, but the services still have their former settings.
    was_interrupted = is_present(UNFINISHED_FILE)
    state, started_at = planned.site.state, time.time()
    changes = bool(planned.files or planned.superseded) or was_interrupted
    was_complete, backups = planned.is_complete and not was_interrupted, planned.backup_directory
    _mark_unfinished(is_unfinished=not was_complete)
    is_first = backups is not None and not is_present(backups)
    # Rspamd starts as soon as it is installed, so its resolver comes first.
    has_new_resolver = planned.has_spam_filter and filter_resolver.set_up_resolver(print_text)
    for line in planned.apply_changes():
        print_text(line)
    _hand_over_backups(backups)
    if has_new_resolver or (planned.has_spam_filter and not (was_complete and spam_filter.is_running())):
        spam_filter.start(planned.packages)
    if planned.rewrites_senders:
        host.start_service(sender_rewriting.PACKAGE, again=not was_complete)
    converts_database = converts_database and not postgresql.is_converted(state)
    if host.has_systemctl():
        if converts_database:
            print_text("the database is converted; `journalctl --follow --unit sora` shows the progress")
            # Otherwise the loop below could take the former server for the new one.
            host.run_program("systemctl", "stop", "sora")
        if changes or find_server_problem(state) is not None:
            host.run_program("systemctl", "daemon-reload")
            host.run_program("systemctl", "enable", "sora")
            # The loop below waits until the server is ready or has failed, so systemctl need not wait.
            host.run_program("systemctl", "restart", "--no-block", "sora")
    elif converts_database or not _is_serving_postfix(planned):
        command = join(host.make_server_command(programs, planned.site.config))
        has_place = planned.configuration.backup.place is not None
        backup = unit.make_backup_command(programs=programs, config=planned.site.config, has_place=has_place)
        print_text(
            "sora-admin: systemd does not run here; start or restart the server, and then run this again:\n\n"
            f"{command}\n\nRun a backup every night:\n\n{backup}\n\nRun the checks every five minutes, as root:\n\n"
            f"{unit.make_doctor_command(programs=programs, config=planned.site.config)}",
            err=True,
        )
        sys.exit(TEMPORARY)
    _wait_for_server(state, started_at, postgresql.CONVERSION_TIME_MAX if converts_database else START_TIME_MAX)
    if converts_database and not postgresql.is_converted(state):
        exit_refused("the server runs, but with its former PostgreSQL; `journalctl --unit sora` has the reason")
    if planned.has_spam_filter:
        _wait_for_spam_filter()
    # Its processes then also have the certificate that may have arrived meanwhile.
    planned.postfix.restart()
    if host.has_systemctl():
        _start_further_units(planned, makes_first_backup=is_first)
    _mark_unfinished(is_unfinished=False)


def _start_further_units(planned: QuickstartPlan, *, makes_first_backup: bool) -> None:
    """Start the timers, and the unit that reloads nginx."""
    host.run_program("systemctl", "enable", "--now", unit.BACKUP_TIMER, unit.DOCTOR_TIMER)
    if make_reload_units(planned.configuration):
        host.start_service(RELOAD_UNIT, again=True)
    if makes_first_backup:
        host.run_program("systemctl", "start", "--no-block", unit.BACKUP_SERVICE)


def _wait_for_server(state: Path, started_at: float, seconds: float) -> None:
    """Wait until the server is ready; exit with the reason if it fails to start."""
    complaint = None

    def is_decided() -> bool:
        nonlocal complaint
        trouble = find_server_problem(state)
        if trouble is not None and host.has_systemd():
            complaint = host.find_start_failure("sora", started_at)
        return trouble is None or complaint is not None

    if not host.wait_until(is_decided, seconds) or complaint is not None:
        exit_refused(
            f"the server does not serve: {complaint or find_server_problem(state)}; `journalctl --unit sora` says more"
        )


def _wait_for_spam_filter() -> None:
    """Wait until Rspamd accepts mail, because Postfix does without it meanwhile."""
    if spam_filter.is_running():
        return
    print_text("Rspamd prepares its patterns, which may take a minute")
    if not host.wait_until(spam_filter.is_running, spam_filter.START_TIME_MAX):
        log = "`journalctl --unit rspamd`" if host.is_container_host() else "/var/log/rspamd/rspamd.log"
        print_text(
            f"sora-admin: Rspamd does not answer, so mail is neither filtered nor signed; {log} has the reason",
            err=True,
        )


def _try_mail(invocation: Invocation, planned: QuickstartPlan, given: dict[str, bool], send_to: str | None) -> bool:
    """Create the first account and test its mail; returns whether all tests were successful."""
    # These imports are slow, and a dry run does not need them.
    from twisted.internet.threads import deferToThread

    from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES

    mail_site, auth = planned.site, planned.configuration.auth
    invocation.config, invocation.state = mail_site.config, mail_site.state
    hashed_password, password = hash_or_generate(auth, **given)
    passing, passing_password = hash_or_generate(auth, password_stdin=False, password_hash_stdin=False)
    failures: list[str] = []
    ports = [
        server.listen_address.port
        for server in planned.configuration.list_reachable_servers("imap")
        if isinstance(server.listen_address, TcpAddress)
    ]
    # An ordered certificate may arrive at any moment, and the servers need a few seconds to show it.
    is_ordered = planned.configuration.active_letsencrypt is not None
    trial = MailTrial(
        hostname=mail_site.hostname,
        certificate=None if is_ordered else configuration.CERTIFICATE_FILE,
        address=mail_site.email,
        password=passing_password or "",
        imap_port=ports[0],
    )

    async def work(storage: CommandStorage, reactor: Reactor) -> None:
        opened = await open_account(storage, mail_site, hashed_password, tuple(DEFAULT_MAILBOXES))
        if opened.is_new:
            print_text(f"account {mail_site.email}" + (f", password {password}" if password is not None else ""))
        else:
            print_text(f"account {mail_site.email}: is there already, with its password")
        if opened.is_new_administrator:
            print_text("    it administers everything: sign in to the admin page with it")
        if opened.new_aliases:
            print_text(f"    it also gets the mail for {', '.join(sorted(opened.new_aliases))}")
        await _print_pages(planned, storage, reactor)
        await run_with_password(
            storage,
            opened.row,
            passing,
            lambda: deferToThread(_run_trials, _list_trials(planned, trial, send_to), failures),
        )

    invocation.run_with_storage(work)
    return not failures


async def _print_pages(planned: QuickstartPlan, storage: CommandStorage, reactor: Reactor) -> None:
    """Print the addresses of the webmail and the admin page, and create a key for the latter if there is none."""
    from sora.admin.client.local_caller import make_local_caller
    from sora.administration.operations.masters import create_api_key

    for server in planned.configuration.list_reachable_servers(USER_API):
        if server.webmail:
            print_text(f"webmail: {_format_url(planned, server)}")
    if configuration.find_proxied_webmail(planned.configuration) is not None:
        print_text(f"webmail: https://{planned.site.hostname}/, once the web server has the settings below")
    for server in planned.configuration.list_reachable_servers(HTTP_API):
        print_text(f"admin page: {_format_url(planned, server)}dashboard")
        # In the container, the output of the first run goes to a log.
        if not host.is_container_host() and not await storage.store.api_keys.list_keys():
            new_key = await make_local_caller(planned.configuration, storage, reactor)(create_api_key, name=_KEY_NAME)
            print_text(f"    with the key {new_key.key}, which is shown only now")


def _format_url(planned: QuickstartPlan, server: ServerSection) -> str:
    port = server.listen_address.port if isinstance(server.listen_address, TcpAddress) else 0
    return f"https://{planned.site.hostname}{'' if port == configuration.WEB_PORT else f':{port}'}/"


def _run_trials(trials: Iterator[tuple[str, Callable[[], object]]], failures: list[str]) -> None:
    """Run all tests, and print their results. The names of failed tests are added to `failures`."""
    for name, run_trial in trials:
        try:
            result = run_trial()
            print_text(f"{name}: {result if isinstance(result, str) else 'works'}")
        except TrialFailed as error:
            failures.append(name)
            print_text(f"sora-admin: {error}", err=True)


def _list_trials(
    planned: QuickstartPlan, trial: MailTrial, send_to: str | None
) -> Iterator[tuple[str, Callable[[], object]]]:
    yield "mail from outside", trial.try_incoming
    yield "mail that people send", trial.try_submission
    if planned.smarthost is not None and (smarthost := planned.smarthost.smarthost) is not None:
        yield f"the smarthost {smarthost}", lambda: describe_trial(try_smarthost(smarthost, trial.hostname))
    if send_to is not None:
        yield f"mail to {send_to}", lambda: trial.try_remote(send_to)
