"""Reads the variables of `.env`, and lets an existing host follow their changes.

Nothing here stops a start. A change either takes effect, or yields a sentence that says what to do.
"""

import json
import shlex
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs

from sora.config.load import SecretRequirement, load_configuration, parse_configuration
from sora.config.model import Configuration
from sora.core.errors import ConfigurationInvalid, Impossible
from sora.core.system.file_status import is_present
from sora.host.container import volumes
from sora.host.setup import answers, configuration, host, unit
from sora.host.setup import container_engine as engine
from sora.host.setup.files import TextFile
from sora.storage.disk.object_store import STORE_FOLDERS
from sora.storage.disk.root_access import write_file_safely

_RECORD_FILE: Final = "etc/sora-host/variables.json"
"""The variables of the last start."""
_CONFIG_FILE: Final = "etc/sora.toml"
_ADMIN: Final = f"{engine.EXEC_COMMAND} sora-admin"


@attrs.frozen(kw_only=True)
class HostVariables:
    """The values of the file `.env`."""

    domain: str
    hostname: str
    email: str
    options: list[str]
    """Further options of quickstart."""
    web_server: str
    """One of `engine.WEB_SERVER_PLACES`."""

    @property
    def has_web_server(self) -> bool:
        """Whether a web server has ports 80 and 443 of the machine."""
        return self.web_server != "none"


def read_variables(environment: Mapping[str, str]) -> HostVariables:
    """Return the checked variables. Raises `Impossible` with one sentence about the first wrong one."""

    def read_variable[T](name: str, parse: Callable[[str], T], default: str | None = None) -> T:
        text = environment.get(name, "").strip() or default
        if text is None:
            raise Impossible(f"{name} is missing: set it in the file .env")
        try:
            return parse(text)
        except ValueError as error:
            raise Impossible(f"correct {name} in the file .env: {error}") from None

    domain = read_variable("SORA_DOMAIN", answers.parse_domain)
    return HostVariables(
        domain=domain,
        hostname=read_variable("SORA_HOSTNAME", answers.parse_domain),
        email=read_variable("SORA_EMAIL", lambda text: answers.parse_email(text, domain), "postmaster"),
        options=read_variable("SORA_QUICKSTART_OPTIONS", shlex.split, ""),
        web_server=read_variable(engine.WEB_SERVER_VARIABLE, _parse_place, "none"),
    )


def _parse_place(text: str) -> str:
    if text not in engine.WEB_SERVER_PLACES:
        raise ValueError(f"it says where the web server runs: {', '.join(engine.WEB_SERVER_PLACES)}")
    return text


def record_variables(variables: HostVariables, root: Path) -> None:
    """Keep the variables for the next start, unless the disk is full."""
    with suppress(OSError):
        write_file_safely(root / _RECORD_FILE, json.dumps(attrs.asdict(variables)).encode(), 0o600)


def _read_record(variables: HostVariables, root: Path) -> HostVariables:
    """Return the variables of the last start. Without a record, they count as unchanged."""
    try:
        return attrs.evolve(variables, **json.loads((root / _RECORD_FILE).read_bytes()))
    except OSError, ValueError, TypeError:
        return variables


def follow_variables(variables: HostVariables, root: Path) -> list[str]:
    """Apply the variables to the stopped host below `root`, and return what is left for the operator."""
    former = _read_record(variables, root)
    try:
        settings = load_configuration(root / _CONFIG_FILE, secrets=SecretRequirement.WHEN_NEEDED)
    except ConfigurationInvalid:
        # The server's start reports that.
        return []
    steps = [*_follow_backups(settings, root), *_list_quickstart_steps(variables, former)]
    try:
        steps += _follow_web_server(variables, former, settings, root / _CONFIG_FILE)
    except (OSError, ConfigurationInvalid) as error:
        steps.append(f"{engine.WEB_SERVER_VARIABLE} has no effect, so there is no webmail: {error}")
        variables = attrs.evolve(variables, web_server=former.web_server)
    record_variables(variables, root)
    return steps


def _follow_web_server(
    variables: HostVariables, former: HostVariables, settings: Configuration, path: Path
) -> list[str]:
    webmail, is_wanted = configuration.find_proxied_webmail(settings), variables.has_web_server
    if not (is_wanted or former.has_web_server):
        # The operator may publish the ports in compose.override.yaml.
        step = f"The webmail expects a web server: unless that reaches it already, {engine.WEB_SERVER_STEP}."
        step += f" Without one, run `{_ADMIN} quickstart {variables.domain} --email {variables.email} --no-web-server`."
        return [] if webmail is None else [step]
    is_reachable = webmail is not None and not webmail.addr.startswith("127.")
    if is_reachable != is_wanted:
        text = configuration.switch_container_web_server(path.read_text("utf-8"), settings, is_wanted=is_wanted)
        parse_configuration(text, path, secrets=SecretRequirement.WHEN_NEEDED)
        TextFile(path=path, text=text, keeps_access=True).write_file()
    return [engine.WEB_SERVER_ADVICE] if is_wanted else []


def _list_quickstart_steps(variables: HostVariables, former: HostVariables) -> Iterator[str]:
    command = f"{_ADMIN} quickstart {variables.domain} --email {variables.email}"
    if variables.options != former.options:
        options = shlex.join([*variables.options, "--yes"])
        yield (
            f"SORA_QUICKSTART_OPTIONS has changed: to apply it, run `{command} {options}`, "
            "with the opposite of any option that you want to undo, such as --no-smarthost."
        )
    if variables.email != former.email and variables.domain == former.domain:
        yield (
            f"SORA_EMAIL has changed: to add that administrator, run `{command} --yes` and "
            f"`{_ADMIN} administrators set --email {variables.email} --everything`."
        )


def _follow_backups(settings: Configuration, root: Path) -> Iterator[str]:
    """Give the directory to the server. An empty one may be a missing disk, so only the operator begins anew there."""
    if Path(settings.backup.place or unit.BACKUPS) != unit.BACKUPS:
        return
    place, server = root / unit.BACKUPS.relative_to("/"), host.find_owner(unit.ACCOUNT, unit.ACCOUNT).uid
    # A share may refuse a new owner, and still let the server write.
    with suppress(OSError):
        folders = [place / name for name in STORE_FOLDERS if is_present(place / name)] or [place]
        # Handing over visits each file.
        if any(folder.stat().st_uid != server for folder in folders) or not _can_server_write(place):
            host.give_backups_to_server(place)
    has_backups = volumes.is_used("backups", root)
    if not _can_server_write(place / "objects" if has_backups else place):
        yield (
            f"No backups are made, because user {server} cannot write to the directory of SORA_BACKUPS: "
            "allow that or name an empty one, and run `docker compose up --wait --force-recreate`."
        )
    elif not has_backups:
        yield (
            "The directory of SORA_BACKUPS has no backups: mount its disk and run `docker compose restart`, "
            f"or begin anew there with `{_ADMIN} backup --new-place`."
        )


def _can_server_write(folder: Path) -> bool:
    try:
        host.run_program("runuser", f"--user={unit.ACCOUNT}", "--", "test", "-w", folder)
    except host.HostCommandFailed:
        return False
    return True
