"""Finds the state directory of a configuration: the named one, or `var` beside the configuration file.

Earlier versions used `var` in the directory in which they were started. A server continues to use data that it finds
there; commands that look for the mail elsewhere get a hint.
"""

from contextlib import suppress
from pathlib import Path

from twisted.logger import Logger

from sora.config.location import has_state
from sora.config.model import Configuration
from sora.config.storage import EmbeddedSection
from sora.core.errors import ConfigurationInvalid, NothingKept

log = Logger()


def find_former_state(
    configuration: Configuration, file: Path | None, state: Path | None, working: Path
) -> Path | None:
    """Return `var` of the working directory if a server has used it and the configuration names no other directory."""
    if state is not None or file is None or configuration.embedded.state.is_absolute():
        return None
    state_here = working / configuration.embedded.state
    with suppress(PermissionError):
        return state_here if working != file.absolute().parent and has_state(state_here) else None
    return None


def choose_state_directory(
    configuration: Configuration, file: Path | None, state: Path | None, working: Path
) -> Configuration:
    """Return the configuration with its state directory resolved.

    Raises `ConfigurationInvalid` if both the new and the former directory contain data.
    """
    resolved = configuration.with_state_directory(state, file)
    state_here = find_former_state(configuration, file, state, working)
    if state_here is None:
        return resolved
    beside = resolved.embedded.state
    if has_state(beside):
        raise ConfigurationInvalid(
            [
                f"{file}: there are two state directories, {beside} beside the file and {state_here} here: "
                "choose one with embedded.state"
            ]
        )
    log.warn(
        'the state is in {here}, the directory this was started in: write state = "{here}" into [embedded] of {file}, '
        "for `sora-admin` and for starts from elsewhere",
        event="state-elsewhere",
        here=state_here,
        file=file,
    )
    return configuration.with_state_directory(state_here)


def require_state(state: Path, *, counts_certificate: bool = True) -> None:
    """Raise `NothingKept` unless a server has stored something in a state directory."""
    try:
        held = has_state(state, counts_certificate=counts_certificate)
    except OSError as error:
        raise ConfigurationInvalid([f"state directory {state}: {error.strerror}"]) from None
    if not held:
        default_state = Path.cwd() / EmbeddedSection().state
        hint = (
            f"; there is a state directory in {default_state}"
            if default_state != state and has_state(default_state)
            else ""
        )
        raise NothingKept(
            [
                f"no server has stored anything in {state}: start the server once, or name its configuration "
                f"(--config) or its state directory (--state, or embedded.state in the configuration){hint}"
            ]
        )
