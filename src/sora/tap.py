"""The plugin for `twistd sora`: its options, and the service made from them."""

from collections.abc import Mapping
from pathlib import Path
from typing import ClassVar

from twisted.application.service import IService
from twisted.python import usage

from sora.app.processes.memory_tuning import collect_young_garbage
from sora.observe.log import observer


class Options(usage.Options):
    """`twistd sora [--config FILE] [--state DIR] [--ports "NAME=PORT ..."] [--try]`."""

    optParameters: ClassVar[list[list[str | None]]] = [
        ["config", "c", None, "The configuration file (TOML); without one the embedded defaults are used."],
        ["state", "s", None, "The state directory (default: that of the configuration, or var beside it)."],
        ["ports", None, "", "Ports that replace those of the configuration, by server name: 'imap=1144 lmtp=2004'."],
    ]
    optFlags: ClassVar[list[list[str | None]]] = [
        ["try", None, "With the embedded defaults: create accounts to try sora with, and print how to use it."],
    ]

    def parseArgs(self, *words: str) -> None:
        """Refuse words that are not options. Raises `usage.UsageError`."""
        if words:
            raise usage.UsageError(f"unexpected argument {words[0]}; to name a configuration file, write --config FILE")

    def postOptions(self) -> None:
        """Parse the ports. Raises `usage.UsageError`."""
        from sora.app.ports import parse_ports

        try:
            self["ports"] = parse_ports(self["ports"])
        except ValueError as error:
            raise usage.UsageError(f"--ports: {error}") from None

    def get_path(self, name: str) -> Path | None:
        """Return an option as a path, or None."""
        value = self[name]
        return None if value is None else Path(value)

    @property
    def is_attached(self) -> bool:
        """Whether twistd stays in the foreground and has no log file."""
        twistd: Mapping[str, object] = self.parent or {}
        return bool(twistd.get("nodaemon")) and not any(twistd.get(name) for name in ("logfile", "syslog", "logger"))

    @property
    def is_same_process(self) -> bool:
        """Whether twistd neither forks nor changes its account or directory."""
        twistd: Mapping[str, object] = self.parent or {}
        changes = any(twistd.get(name) is not None for name in ("uid", "gid", "chroot", "umask"))
        return bool(twistd.get("nodaemon")) and not changes and twistd.get("rundir") in (None, ".")

    @property
    def has_other_log(self) -> bool:
        """Whether twistd logs elsewhere than to its standard error."""
        twistd: Mapping[str, object] = self.parent or {}
        elsewhere = any(twistd.get(name) for name in ("logfile", "syslog")) or twistd.get("logger") not in (
            None,
            observer,
        )
        return elsewhere or not twistd.get("nodaemon")


@collect_young_garbage()
def makeService(options: Options, only: str | None = None) -> IService:
    """Build the service; `only` is a type of servers. Exits with the complaints if the configuration is invalid."""
    from sora.app.run import make_service
    from sora.core.errors import ConfigurationInvalid

    try:
        return make_service(
            options.get_path("config"),
            options.get_path("state"),
            only=only,
            ports=options["ports"],
            with_demo_account=bool(options["try"]),
            is_attached=options.is_attached,
            forward_output=options.has_other_log,
            is_same_process=options.is_same_process,
        )
    except ConfigurationInvalid as error:
        raise SystemExit("\n".join(f"sora: {complaint}" for complaint in error.complaints)) from None
