"""Tests of the order in which a process starts, reloads and stops its roles."""

from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import succeed
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import __version__, aio
from sora.app import roles
from sora.app.processes import memory_tuning
from sora.app.wiring import api, background, servers
from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid
from sora.core.processes.process_requests import BEGIN_COMMAND
from tests.support.blocking_store import BlockingStore


class RecordingRole:
    """Writes what happens to it into a list."""

    def __init__(self, name: str, steps: list[str]) -> None:
        self.name, self.steps = name, steps
        self.error: Exception | None = None

    async def start(self) -> None:
        self.steps.append(f"start {self.name}")

    def apply_configuration(self, configuration: Any) -> None:
        if self.error is not None:
            raise self.error
        self.steps.append(f"reload {self.name}")

    async def stop(self) -> None:
        self.steps.append(f"stop {self.name}")

    async def run_operation(self, request: Any) -> str:
        return "done"


class RoleTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.steps: list[str] = []
        self.arguments: dict[str, tuple[Any, ...]] = {}
        self.replace_role(servers, "MailListeners", "listeners")
        self.replace_role(api, "HttpApiServers", "apis")
        self.replace_role(background, "BackgroundJobs", "jobs")
        self.replace_role(roles, "ProxyOnlyServer", "proxies")
        self.patch(memory_tuning, "freeze_objects", lambda: None)
        self.patch(aio, "run_in_own_thread", lambda *_: succeed(None))
        clock: Any = Clock()
        self.configuration = parse_configuration("")
        self.roles: Any = roles.ProcessRoles(clock)
        self.roles.storage = SimpleNamespace(
            store=BlockingStore(clock), parsing=SimpleNamespace(stop=lambda: None), start_cache_expiry=lambda **_: None
        )

    def replace_role(self, module: Any, class_name: str, name: str) -> None:
        def build(*arguments: Any, **_: Any) -> RecordingRole:
            self.arguments[name] = arguments
            return RecordingRole(name, self.steps)

        self.patch(module, class_name, build)

    def start(self, *names: roles.RoleName) -> None:
        self.successResultOf(aio.start(self.roles.start(self.configuration, roles.ProcessPlan(roles=names))))

    def run_operation(self, digest: str = "") -> Any:
        request = BEGIN_COMMAND.make_message({"version": __version__, "configuration": digest, "event": None})
        return aio.start(self.roles.run_operation(request))

    def test_staged_bodies_wake_the_uploader_only_in_a_process_with_jobs(self) -> None:
        self.start(roles.RoleName.LISTENERS, roles.RoleName.JOBS)
        [services] = self.arguments["listeners"]
        self.roles.jobs.wake_uploader = lambda: self.steps.append("wake")
        services.wake_uploader()
        self.roles.jobs = None
        services.wake_uploader()
        self.assertEqual(self.steps.count("wake"), 1)

    def test_roles_share_their_services_and_start_reload_and_stop_with_the_listeners_first(self) -> None:
        self.start(*roles.RoleName)
        self.roles.apply_configuration(self.configuration)
        self.successResultOf(aio.start(self.roles.stop()))
        order = ("listeners", "apis", "jobs")
        self.assertEqual(self.steps, [f"{step} {name}" for step in ("start", "reload", "stop") for name in order])
        self.assertEqual(len({arguments[0] for arguments in self.arguments.values()}), 1)

    def test_worker_starts_only_its_listeners(self) -> None:
        self.start(roles.RoleName.LISTENERS)
        self.assertEqual(self.steps, ["start listeners"])

    def test_process_without_storage_runs_only_proxies_and_no_operations(self) -> None:
        self.roles.storage = None
        self.start(*roles.RoleName)
        self.failureResultOf(self.run_operation(), ValueError)
        self.assertEqual(self.steps, ["start proxies"])

    def test_settings_that_the_listeners_refuse_reach_no_other_role(self) -> None:
        self.start(*roles.RoleName)
        self.roles.servers.error = ConfigurationInvalid(["a wrong certificate"])
        self.assertRaises(ConfigurationInvalid, self.roles.apply_configuration, self.configuration)
        self.assertEqual([step for step in self.steps if step.startswith("reload")], [])

    def test_first_operation_starts_the_api_with_the_latest_settings(self) -> None:
        self.start(roles.RoleName.JOBS)
        changed = parse_configuration('[logging]\nlevel = "debug"\n')
        self.roles.apply_configuration(changed)
        self.assertEqual([self.successResultOf(self.run_operation()) for _ in range(2)], ["done", "done"])
        self.assertEqual(self.steps, ["start jobs", "reload jobs", "start apis"])
        self.assertIs(self.arguments["apis"][1], changed)

    def test_process_with_older_settings_runs_no_command(self) -> None:
        self.start(roles.RoleName.JOBS)
        self.failureResultOf(self.run_operation("of a newer file"), ValueError)

    def test_stopping_process_starts_no_api(self) -> None:
        self.start(roles.RoleName.JOBS)
        self.successResultOf(aio.start(self.roles.stop()))
        self.failureResultOf(self.run_operation(), ValueError)
