"""Checks the server, its storage, its backups, its outgoing mail and its host."""

import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

import attrs

from sora import aio
from sora.administration.operations.health import GIBIBYTE, SPACE_LOW, Status
from sora.administration.setting_differences import DIFFERENCE_ADVICE, find_differences
from sora.app.monitoring.health import DATABASE_SILENT, DATABASE_UNWRITABLE
from sora.config.location import HOST_FILE
from sora.config.servers import AUTOCONFIG
from sora.core.errors import Temporary
from sora.core.limits import FREE_SPACE_FACTOR
from sora.core.mailbox.names import INBOX
from sora.core.network.listening import TcpAddress
from sora.host.checks.examined_service import (
    NO_DATABASE,
    ONLY_PROXIES,
    DoctorFinding,
    ExaminedService,
    PartialCheck,
    UnmailedFinding,
    make_error,
    make_warning,
    skip_check,
)
from sora.host.checks.host_probe import DiskSpace, ServedCertificate, find_local_address
from sora.host.configuration_check import RemarkSeverity, check_configuration, is_expiry_near
from sora.host.setup import container_engine as engine
from sora.host.setup.configuration import WEB_PORT
from sora.host.setup.host import HostCommandFailed
from sora.host.setup.self_test import TrialFailed
from sora.host.setup.smarthost import describe_trial
from sora.host.setup.spam_filter import MILTER, MILTER_PORT
from sora.host.setup.unit import BACKUP_SERVICE, BACKUPS
from sora.host.setup.web_server import find_routes
from sora.recovery.backup.loss_estimate import estimate_loss, make_backup_setup
from sora.recovery.known_damage import BODY_ITEM, VERIFYING_JOB
from sora.storage.interfaces.stuck_items import ALL_WORK, JOURNAL_JOB, StuckWork

SMTP_PORT: Final = 25
SUBMISSION_PORT: Final = 465
POSTFIX_QUEUE: Final = Path("/var/spool/postfix")
WAITING_TIME_MAX: Final = 3600.0
"""Seconds that outgoing mail may wait without a finding."""
SPACE_OUT: Final = (0.03, 2 * GIBIBYTE)
"""Space is nearly used up if less than this part and less than this number of bytes are free."""
PYTHON_AGE_MAX: Final = timedelta(days=180)
"""conda-forge's OpenSSL 3.5 once had no release for 119 days."""
_DISK_TIME_MAX: Final = 50.0
"""Seconds to wait for a disk at most, because the timer gives the whole check a minute."""
_STORAGE_COMPONENTS: Final = ("database", "objects", "uploads")
"""Components of the API's overview; other checks here look closer at the rest."""
_SMARTHOST_STEP: Final = (
    "run `sora-admin quickstart DOMAIN --smarthost HOST:PORT --smarthost-user USER` with the right values"
)
_SMARTHOST_REFUSAL: Final = re.compile(r"SASL authentication failed|Server certificate not|TLS is required")
"""Postfix's reasons for waiting mail that only a change of the settings ends."""
_QUEUE_STEPS: Final = (
    (r"sora/|private/lmtp", "start sora (`systemctl start sora`), then run `postqueue -f`"),
    (
        r":25: (Connection timed out|Connection refused|Network is unreachable|No route)",
        "ask your provider to open port 25 for outgoing mail, or let another server send it: `sora-admin quickstart "
        "DOMAIN --smarthost HOST`",
    ),
    (r"SASL authentication failed", f"{_SMARTHOST_STEP}, then `postqueue -f`"),
    (r"Host or domain name not found", "{dns_step}, then run `postqueue -f`"),
)
"""Next steps by what the reason in Postfix's queue contains."""


async def check_settings(service: ExaminedService) -> list[DoctorFinding]:
    """Check the configuration file as `config check` does, and that all running nodes have the same shared settings."""
    findings: list[DoctorFinding] = await service.run_in_thread(_check_configuration_file, service)
    if service.storage is None or service.configuration.database is None or service.is_on_proxy:
        return findings
    # `check_storage` reports a database that does not answer.
    with suppress(Temporary):
        for one in find_differences(await service.storage.store.node_settings.list_nodes(), service.clock.seconds()):
            severity = RemarkSeverity.INFO if one.is_changing else RemarkSeverity.WARNING
            findings.append(DoctorFinding(severity, str(one), DIFFERENCE_ADVICE))
    return findings


def _check_configuration_file(service: ExaminedService) -> list[DoctorFinding]:
    step = f"correct it in {service.config or HOST_FILE}, then run `systemctl reload sora`"
    return [
        DoctorFinding(remark.weight, f"{remark.where}: {remark.text}", step)
        # While the server runs, `check_certificates` checks those that clients get.
        for remark in check_configuration(service.configuration, certificates=service.server_problem is not None)
        if remark.weight is not RemarkSeverity.INFO
    ]


def check_server(service: ExaminedService) -> list[DoctorFinding]:
    """Check whether the server serves, and then whether its Python is recent."""
    if service.server_problem is None:
        return _check_python_age(service)
    if service.is_trial:
        return [make_error(service.server_problem, "start the trial again with `make run`")]
    if service.server_problem in (DATABASE_SILENT, DATABASE_UNWRITABLE):
        step = "check that PostgreSQL runs and that its disk has space; `journalctl --unit sora` has the reason"
        return [make_error(service.server_problem, step)]
    if not service.host.has_systemctl():
        return [make_error(service.server_problem, "start the server; its log has the reason if it ends again")]
    step = "run `systemctl restart sora`; if it ends again, `journalctl --unit sora` has the reason"
    if service.config is None:
        step = f"there is no {HOST_FILE}: `sora-admin quickstart DOMAIN` sets this host up, or use --config"
    return [make_error(service.server_problem, step)]


def _check_python_age(service: ExaminedService) -> list[DoctorFinding]:
    oldest = datetime.fromtimestamp(service.clock.seconds(), UTC).date() - PYTHON_AGE_MAX
    old = [f"{name} is from {day}" for name, day in service.host.read_own_dates().items() if day < oldest]
    if not old:
        return []
    text = f"sora's own {' and its '.join(old)}, which the system's updates do not correct"
    return [make_warning(text, "rebuild sora: see operate/upgrade.md#update-python-and-openssl in the manual")]


async def check_storage(service: ExaminedService) -> list[DoctorFinding]:
    """Check the database, the object store, the uploads and the other jobs as the dashboard does."""
    step = f"{service.format_command('config check --connect')} shows what to correct"
    if service.storage is None:
        return [make_error(service.storage_problem, step)] if service.storage_problem else [NO_DATABASE]
    if service.is_on_proxy:
        return [ONLY_PROXIES]
    parts = {part.name: part for part in (await service.read_health(service.storage)).parts}
    findings = []
    for part in (parts[name] for name in _STORAGE_COMPONENTS):
        text = f"{part.name}: {part.detail}"
        if part.status is Status.UNREACHABLE:
            findings.append(make_error(text, step))
        elif part.status is Status.DEGRADED and part.name == "database":
            findings.append(_judge_empty_database(service, text))
        elif part.status is Status.DEGRADED and part.name == "objects":
            findings.append(make_warning(text, "look at the load of the object store, and at the network to it"))
        elif part.status is Status.DEGRADED:
            findings.append(make_warning(text, step))
    if parts["jobs"].status is Status.UNREACHABLE:
        findings.append(make_error(f"jobs: {parts['jobs'].detail}", step))
    elif parts["jobs"].status is Status.DEGRADED:
        summary = await service.storage.store.stuck_items.summarize()
        findings += [_judge_stuck_work(service, work, step) for work in summary]
    if parts["database"].status is not Status.UNREACHABLE:
        exhausted = await service.storage.store.checks.list_exhausted_mailboxes()
        findings += [_judge_exhausted_mailbox(address, name) for address, name in exhausted]
    return findings


def _judge_exhausted_mailbox(address: str, name: str) -> DoctorFinding:
    step = "move its mail to another mailbox, delete it, and create it again"
    if name == INBOX:
        step = "give the account a filter that files all mail into another mailbox"
    return make_error(f"the mailbox {name} of {address} has no UID left, so its new mail is deferred", step)


def _judge_empty_database(service: ExaminedService, text: str) -> DoctorFinding:
    """An embedded database appears by itself where a disk is missing. Any other was created, and is usually just new.

    If the object store has the accounts of another database, the checks `server` and `journal` have the error.
    """
    configuration = service.configuration
    cure = "correct [database]" if configuration.database else f"mount the disk of {configuration.embedded.state}"
    step = (
        f"if this host has had mail, stop the server, and {cure} or restore a backup; create an account only on a new"
        " host, because mail for all other addresses is refused from then on"
    )
    return make_warning(text, step) if configuration.database else make_error(text, step)


def _judge_stuck_work(service: ExaminedService, work: StuckWork, step: str) -> DoctorFinding:
    if work.job == JOURNAL_JOB and work.item == ALL_WORK:
        # A report needs the same text in two runs, and the error may name another object each time.
        text = "the journal cannot be written, so the backups stand still, and large mail may be deferred"
        return make_error(text, f"{step}; the last error was: {work.error}")
    if work.job == VERIFYING_JOB and work.item.startswith(BODY_ITEM):
        step = f"check the disk or bucket of the mail, and run {service.format_command('restore --bodies')}"
    return make_warning(f"jobs: {work.describe()}", step)


def check_attachments(service: ExaminedService) -> list[DoctorFinding]:
    """Check whether this host can start the confined process that reads attachments."""
    from sora.extraction.launcher import PROBE, ExtractionUnavailable, extract_document

    settings = service.configuration.attachments
    if not settings.enabled:
        return skip_check("`attachments.enabled` is off")
    try:
        for data in PROBE:
            extract_document(data, settings.max_time, settings.max_memory, settings.max_text)
    except ExtractionUnavailable as error:
        return [make_warning(str(error), "install libseccomp2, or set `attachments.enabled = false`")]
    return []


async def check_replication(service: ExaminedService) -> list[DoctorFinding]:
    """Check the database's standbys, and the settings with which a fail-over can lose mail."""
    if service.storage is not None:
        state = await service.storage.store.replication.read_state()
    elif service.configuration.database is not None and service.storage_problem:
        from sora.app.wiring.database import make_database_settings
        from sora.storage.postgres.maintenance.replication import PostgresReplication

        settings = make_database_settings(service.configuration.database)
        state = await PostgresReplication(None, settings, service.clock).read_state()
    else:
        return [NO_DATABASE]
    if not state.is_replicated:
        return [NO_DATABASE] if service.storage is None else skip_check("the database has no standby")
    findings = [
        (make_error if problem.stops_mail else make_warning)(problem.text, problem.next_step)
        for problem in state.find_problems()
    ]
    if service.storage is None:
        findings.append(make_error(service.storage_problem, "correct this, then run `sora-admin doctor` again"))
    return [DoctorFinding(RemarkSeverity.INFO, state.describe(), ""), *findings]


def check_ports(service: ExaminedService) -> list[DoctorFinding]:
    """Check whether the servers and Postfix answer."""
    findings = []
    if service.server_problem is None:
        for server in service.configuration.list_started_servers():
            address = server.listen_address
            if not isinstance(address, TcpAddress):
                continue
            problem = service.host.find_connection_problem(find_local_address(address.host), address.port)
            if problem is not None:
                text = f"[servers.{server.name}] does not answer at {server.addr}: {problem}"
                findings.append(make_error(text, "run `systemctl restart sora`, which adds new servers"))
        findings += _check_web_server(service)
    if not service.host.has_postfix():
        return findings
    start = "systemctl restart postfix" if service.host.has_systemctl() else "postfix start"
    for port, text, step in (
        (SMTP_PORT, "no mail comes in", f"run `{start}`"),
        (SUBMISSION_PORT, "users cannot send", "`sora-admin quickstart DOMAIN` adds the service `submissions`"),
    ):
        problem = service.host.find_connection_problem(find_local_address(""), port)
        if problem is not None:
            findings.append(make_error(f"Postfix does not answer on port {port}, so {text}: {problem}", step))
            break
    if gateway := service.host.find_hiding_address():
        text = (
            f"most mail comes from {gateway}, so the container engine seems to hide the clients' addresses: "
            "SPF and blocklists cannot stop spam, and one client's wrong passwords delay everybody"
        )
        step = "unless this machine has sent that mail, run the engine as root on Linux, with no proxy before its ports"
        findings.append(make_warning(text, step))
    return [*findings, *_check_milters(service)]


def _check_web_server(service: ExaminedService) -> Iterator[DoctorFinding]:
    """Check whether the web server in front of the webmail answers, and lets sora renew its certificates."""
    routes = find_routes(service.configuration)
    if routes is None:
        if service.host.is_compose_host() and engine.find_web_server_place() != "none":
            text = f"{engine.WEB_SERVER_VARIABLE} is set, but the webmail does not expect a web server"
            yield make_error(text, "run `docker compose restart` on the machine, and read `docker compose logs`")
        return
    step = f"give it the settings that {service.format_command('web-server nginx')} (or caddy) prints, and reload it"
    if service.host.is_compose_host() and engine.find_web_server_place() == "none":
        step = f"{engine.WEB_SERVER_STEP}; then {step}"
    if problem := service.host.find_connection_problem(service.host.find_web_server(service.hostname), WEB_PORT):
        yield make_error(f"no web server answers on port {WEB_PORT}, so there is no webmail: {problem}", step)
    elif routes.challenges is not None and not service.host.passes_challenges(service.hostname):
        yield make_error("the web server on port 80 does not pass requests on, so sora gets no certificates", step)


def _check_milters(service: ExaminedService) -> Iterator[DoctorFinding]:
    """Check whether Rspamd answers if Postfix uses it, and whether sora checks what users hand to Postfix."""
    has_spam_filter = MILTER in service.host.read_postfix_list("smtpd_milters")
    if has_spam_filter and (problem := service.host.find_connection_problem(find_local_address(""), MILTER_PORT)):
        start = "systemctl restart rspamd" if service.host.has_systemctl() else "service rspamd restart"
        yield make_error(f"Rspamd does not answer, so mail is neither filtered nor signed: {problem}", f"run `{start}`")
    list_servers = service.configuration.list_started_servers
    if list_servers("dovecot_auth") and not list_servers("milter"):
        text = "there is no [servers.milter], so users can send as anybody, and without a limit"
        yield make_warning(text, "run `sora-admin quickstart DOMAIN` again, or add the milter to Postfix yourself")


# ------------------------------------------------------------ certificates


def check_certificates(service: ExaminedService) -> list[DoctorFinding]:
    """Check the certificates that clients get: names, expiry, trust."""
    ports: dict[ServedCertificate, list[int]] = {}
    for address, port in _list_tls_ports(service):
        certificate = service.host.read_certificate(address, port, service.hostname)
        if certificate is not None:
            ports.setdefault(certificate, []).append(port)
    findings = []
    for certificate, served in ports.items():
        finding = _check_certificate(service, certificate, f"on port {', '.join(map(str, served))}")
        if finding is not None and served == [SUBMISSION_PORT] and len(ports) > 1:
            # Postfix's processes read the file when they start.
            step = "run `postfix reload`; if that does not help, `sora-admin quickstart DOMAIN` tells Postfix the file"
            finding = attrs.evolve(finding, next_step=step)
        if finding is not None and served == [WEB_PORT] and len(ports) > 1 and find_routes(service.configuration):
            finding = attrs.evolve(finding, next_step="reload the web server, which has this port, and read its log")
        if finding is not None:
            findings.append(finding)
    return [*findings, *_check_autoconfig_certificates(service)]


def _check_autoconfig_certificates(service: ExaminedService) -> Iterator[DoctorFinding]:
    """Check that the hosts at which mail clients look for their settings have a certificate."""
    ordered = service.configuration.active_letsencrypt
    for server in service.configuration.list_reachable_servers(AUTOCONFIG):
        if ordered is None or not server.tls or not isinstance(server.listen_address, TcpAddress):
            continue
        address, port = find_local_address(server.listen_address.host), server.listen_address.port
        for name in ordered.autoconfig_names:
            certificate = service.host.read_certificate(address, port, name)
            if certificate is not None and not certificate.is_for_host:
                text = f"there is no certificate for {name} yet, where mail clients look for their settings"
                yield make_warning(text, f"{service.format_command('tls list')} shows why")


def _list_tls_ports(service: ExaminedService) -> Iterator[tuple[str, int]]:
    """Yield the address and port of each server that other hosts reach, and that begins with TLS."""
    configuration = service.configuration
    for type in dict.fromkeys(server.type for server in configuration.list_started_servers()):
        for server in configuration.list_reachable_servers(type):
            if server.tls and isinstance(server.listen_address, TcpAddress):
                yield find_local_address(server.listen_address.host), server.listen_address.port
    if service.host.has_postfix():
        yield find_local_address(""), SUBMISSION_PORT
    if find_routes(configuration) is not None:
        yield service.host.find_web_server(service.hostname), WEB_PORT


def _check_certificate(service: ExaminedService, certificate: ServedCertificate, where: str) -> DoctorFinding | None:
    time_left = certificate.ends_at - datetime.fromtimestamp(service.clock.seconds(), UTC)
    step = "install a new one: `certbot renew` if it is certbot's"
    step += ", on the machine that runs this container" if service.host.is_compose_host() else ""
    if service.configuration.active_letsencrypt is not None:
        step = f"{service.format_command('tls list')} shows why there is no new one"
    if time_left < timedelta(0):
        return make_error(f"the certificate {where} expired on {certificate.ends_at:%Y-%m-%d}", step)
    if not certificate.is_for_host:
        text = f"the certificate {where} is for {certificate.names}, not for {service.hostname}"
        return make_error(text, f"get one for {service.hostname}, or correct [process] hostname")
    if certificate.is_self_made:
        if service.configuration.active_letsencrypt is None:
            step = 'order one: `provider = "letsencrypt"` in [tls] of the configuration'
        return make_error(f"the certificate {where} is self-signed, so mail clients warn of it", step)
    if certificate.distrust:
        text = f"clients do not trust the certificate {where}: {certificate.distrust}"
        step = "name a file that also has the certificates of its issuers (certbot: fullchain.pem)"
        if service.configuration.active_letsencrypt is not None:
            step = "choose an authority that clients trust: `directory_url` in [tls.letsencrypt]"
        return make_error(text, step)
    if is_expiry_near(time_left, certificate.ends_at - certificate.starts_at):
        return make_warning(f"the certificate {where} expires on {certificate.ends_at:%Y-%m-%d}", step)
    return None


# ------------------------------------------------------------ host


async def check_disk(service: ExaminedService) -> list[DoctorFinding]:
    """Check the space for the database, for bodies, for Postfix's queue and for backups."""
    configuration = service.configuration
    mail_paths = [path for path in (configuration.embedded.state, configuration.storage.objects, POSTFIX_QUEUE) if path]
    backups = configuration.backup.place or str(BACKUPS)
    paths = [*mail_paths, Path(backups)] if backups.startswith("/") else mail_paths
    needed = FREE_SPACE_FACTOR * configuration.limits.message_max
    findings_by_device = {}
    silent = []
    for path in paths:
        try:
            space = await _measure_space(service, path)
        except TimeoutError:
            text, step = f"{path} does not answer", "check its disk, or start the server that shares it"
            is_for_mail = path in mail_paths
            silent.append(
                make_error(text, step) if is_for_mail else UnmailedFinding(RemarkSeverity.WARNING, text, step)
            )
            continue
        if space is None or space.device in findings_by_device:
            continue
        step = f"add space, or free some as in operate/full-disk.md of the manual; `du -xh -d3 {path}` shows the use"
        for limit, make in ((SPACE_OUT, make_error), (SPACE_LOW, make_warning)):
            if space.free < max(min(limit[0] * space.total, limit[1]), needed):
                text = f"only {space.free / GIBIBYTE:.1f} of {space.total / GIBIBYTE:.0f} GiB are free at {path}"
                findings_by_device[space.device] = make(text, step)
                break
        if space.lacks_inodes and space.device not in findings_by_device:
            step = f"enlarge the file system, or delete files; `du -x --inodes -d3 {path}` counts them"
            findings_by_device[space.device] = make_error(f"nearly all inodes are used at {path}", step)
    return [*findings_by_device.values(), *silent]


async def _measure_space(service: ExaminedService, path: Path) -> DiskSpace | None:
    """Raise `TimeoutError` if the disk does not answer."""

    async def measure() -> DiskSpace | None:
        space: DiskSpace | None = await service.run_in_thread(service.host.measure_space, path)
        return space

    seconds = min(service.configuration.backup.timeout, _DISK_TIME_MAX)
    return await aio.timeout(aio.start(measure()), seconds, service.clock, TimeoutError)


async def check_clock(service: ExaminedService) -> list[DoctorFinding]:
    """Check whether the clock has jumped, and whether a time server corrects it."""
    if service.storage is not None and (
        doubt := (await service.storage.store.database_clock.read_state()).describe_doubt()
    ):
        return [make_warning(doubt, "if `date` is wrong on the database's host, correct it before things expire again")]
    if service.host.is_clock_synchronized():
        return []
    text = "no time server corrects the clock; a wrong one breaks certificates, signatures and sign-ins"
    step = "run `apt-get install systemd-timesyncd` and `timedatectl set-ntp true`"
    container_hint = " on the machine that runs this container" if service.host.is_container() else ""
    return [make_warning(text, f"{step}{container_hint}")]


async def check_user_directory(service: ExaminedService) -> list[DoctorFinding]:
    """Check that the last sync with the user directory was complete."""
    if service.configuration.directory is None:
        return skip_check("there is no user directory")
    if service.storage is None or service.storage.user_directory is None:
        return [NO_DATABASE]
    last = await service.storage.user_directory.links.read_outcome()
    if last is None:
        return [make_warning("no sync has ended yet", f"run {service.format_command('directory sync')}")]
    outcome, age = last
    step = f"{service.format_command('directory sync --dry-run')} has the details"
    if outcome.held:
        step += f"; if these changes are intended, run {service.format_command('directory sync --force')}"
    # Then people who have left keep their access.
    make_finding = make_error if outcome.failure or outcome.held else make_warning
    troubles = outcome.list_troubles(age, service.configuration.directory.sync_interval)
    findings = [make_finding("; ".join(troubles), step)] if troubles else []
    if own := await service.storage.user_directory.list_own_passwords():
        text = f"{len(own)} accounts, such as {own[0]}, have a password from sora, which replaces the directory's"
        step = f"{service.format_command(f'directory link {own[0]}')} lets the directory's password count again"
        findings.append(make_warning(text, step))
    return findings


async def check_backups(service: ExaminedService) -> list[DoctorFinding]:
    """Check the nightly run, and say what would be lost with this host."""
    findings = []
    if await service.run_in_thread(service.host.has_unit_failed, BACKUP_SERVICE):
        step = f"`journalctl --unit {BACKUP_SERVICE}` has the reason"
        findings.append(make_error("the last nightly backup has failed", step))
    if service.storage is None:
        return findings or [NO_DATABASE]
    setup = make_backup_setup(service.configuration, service.clock)
    now = datetime.fromtimestamp(service.clock.seconds(), UTC)
    estimate = await estimate_loss(service.storage.store, setup, now, service.format_command)
    severity = RemarkSeverity.INFO if estimate.next_step is None else RemarkSeverity.WARNING
    return [*findings, DoctorFinding(severity, estimate.sentence.removeprefix("warning: "), estimate.next_step or "")]


# ------------------------------------------------------------ outgoing mail


async def check_relay(service: ExaminedService) -> list[DoctorFinding]:
    """Check whether forwards and replies leave, and whether the smarthost lets Postfix in."""
    return [*await service.run_in_thread(_check_smarthost_refusals, service), *await _check_outbox(service)]


def _check_smarthost_refusals(service: ExaminedService) -> list[DoctorFinding]:
    """Look only at Postfix's queue: this runs every few minutes, and so many wrong sign-ins could lock the account."""
    if not service.host.has_postfix() or (relay_host := service.host.find_relay_host()) is None:
        return []
    try:
        queue = service.host.read_queue()
    except HostCommandFailed:
        # `check_ports` reports this as an error.
        return []
    if not any(_SMARTHOST_REFUSAL.search(mail.reason) for mail in queue):
        return []
    text = f"mail waits, because the sign-in or TLS has failed, probably at the smarthost {relay_host}"
    return [make_error(text, f"`postqueue -p` shows the reason; {_SMARTHOST_STEP}, then `postqueue -f`")]


async def _check_outbox(service: ExaminedService) -> list[DoctorFinding]:
    if service.is_on_proxy:
        return [ONLY_PROXIES]
    if not service.configuration.relay.type:
        file = service.config or HOST_FILE
        step = f'add to {file}: [relay] with type = "smtp", smtp_host = "127.0.0.1:25", smtp_tls = false'
        return [make_warning("there is no relay: forwards and out-of-office replies are not sent", step)]
    if service.storage is None:
        return [NO_DATABASE]
    findings = []
    step = f"{service.format_command('relay list --status failed')} lists it; then `relay show`, `retry` or `delete`"
    if unreturned := (await service.storage.store.outbox.count_backlog()).unreturned:
        findings.append(make_warning(f"mail could neither be forwarded nor returned, and is kept ({unreturned})", step))
    if held := await service.storage.store.outbox.list_held_submissions():
        findings.append(
            make_warning(
                f"a restore has stopped mail that may have left already, so that it is not sent twice ({len(held)})",
                step,
            )
        )
    now = service.clock.seconds()
    for destination in await service.storage.store.outbox.list_destinations():
        if destination.failing_since is None:
            break
        if not destination.name:
            step = "start the server that [relay] names, or correct that section; the mail then leaves by itself"
            return [make_error(f"the relay accepts no mail: {destination.error}", step)]
        waited = now - destination.failing_since.timestamp()
        if waited > WAITING_TIME_MAX:
            text = f"mail to {destination.name} has failed for {waited / 3600:.0f} hours: {destination.error}"
            findings.append(
                make_warning(text, f"{service.format_command('relay destinations')} shows when it is retried")
            )
    return findings


def check_queue(service: ExaminedService) -> list[DoctorFinding]:
    """Check whether the smarthost accepts this host, and whether mail waits too long in Postfix's queue."""
    if not service.host.has_postfix():
        return skip_check("this host has no Postfix")
    try:
        findings = _check_smarthost(service)
    except TrialFailed as error:
        return [make_error(f"no mail leaves this host: {error}", f"ask its operator, or {_SMARTHOST_STEP}")]
    return findings + _check_waiting_mail(service)


def _check_smarthost(service: ExaminedService) -> list[DoctorFinding]:
    """Check what becomes of forwards and reports at the smarthost, if there is one. Raises `TrialFailed`."""
    if (relay_host := service.host.find_relay_host()) is None:
        return []
    takes_empty_sender = service.host.try_smarthost(service.hostname)
    tried = "was not tried" if takes_empty_sender is None else describe_trial(takes_empty_sender)
    findings: list[DoctorFinding] = [PartialCheck(RemarkSeverity.INFO, f"the smarthost {relay_host} {tried}", "")]
    if takes_empty_sender is False and not service.configuration.relay.own_senders_only:
        text = "the smarthost refuses automatic replies, and probably forwards too"
        findings.append(make_error(text, f"{_SMARTHOST_STEP} and `--smarthost-senders own`"))
    if not service.host.holds_reports():
        text = "Postfix drops mail if the smarthost refuses both it and its bounce"
        findings.append(make_warning(text, "run `sora-admin quickstart DOMAIN` again"))
    return findings


def _check_waiting_mail(service: ExaminedService) -> list[DoctorFinding]:
    try:
        queue = service.host.read_queue()
    except HostCommandFailed:
        # `check_ports` reports this as an error.
        return skip_check("Postfix does not run")
    now = service.clock.seconds()
    findings = []
    if unreturned := sum(mail.is_unreturned for mail in queue):
        step = "`postqueue -p` marks it with `!`; `postcat -bhq ID` prints it, and `postsuper -d ID` deletes it"
        findings.append(make_warning(f"Postfix holds mail that could neither leave nor return ({unreturned})", step))
    late = [mail for mail in queue if now - mail.arrived_at > WAITING_TIME_MAX and not mail.is_unreturned]
    if not late:
        return findings
    reason, _ = Counter(mail.reason for mail in late).most_common(1)[0]
    is_compose_host = service.host.is_compose_host()
    dns_step = engine.NAME_SERVER_STEP if is_compose_host else "correct the DNS servers in /etc/resolv.conf"
    steps = (step.format(dns_step=dns_step) for pattern, step in _QUEUE_STEPS if re.search(pattern, reason))
    text = f"mail has waited in Postfix's queue for more than an hour ({len(late)}), mostly because: {reason}"
    return [*findings, make_warning(text, next(steps, "`postqueue -p` lists them; `postqueue -f` tries them again"))]
