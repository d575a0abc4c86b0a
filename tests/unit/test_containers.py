"""The container's files in etc/: configurations that load, and ports, probes and secrets that fit them."""

import importlib
import re
import subprocess
from pathlib import Path
from typing import Any, Final

import yaml
from twisted.trial import unittest

from sora.admin.backup.host_files import HostFiles
from sora.config.load import SecretRequirement, parse_configuration
from sora.config.model import Configuration
from sora.config.outgoing import RelaySection
from sora.core.errors import ConfigurationInvalid
from sora.core.network.listening import TcpAddress
from sora.host.container.volumes import MOUNT_POINTS
from tests.support.needs import require
from tests.support.programs import environment

ETC: Final = Path(__file__).resolve().parents[2] / "etc"
COMPOSE: Final = ETC / "compose.yaml"
KUBERNETES: Final = ETC / "kubernetes.yaml"
REFERENCE: Final = re.compile(r'"(?:file:)?(/run/secrets/[^"]+)"')


def read(text: str, variables: dict[str, str] | None = None) -> Configuration:
    """Read a configuration whose secrets are elsewhere."""
    return parse_configuration(
        text, Path("/etc/sora/sora.toml"), variables or {}, secrets=SecretRequirement.WHEN_NEEDED
    )


def ports(configuration: Configuration) -> dict[str, int]:
    """Return where servers listen, by name."""
    return {
        one.name: one.listen_address.port
        for one in configuration.list_started_servers()
        if isinstance(one.listen_address, TcpAddress)
    }


class ComposeTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.file: Any = yaml.safe_load(COMPOSE.read_text())
        self.text = (ETC / self.file["configs"]["sora"]["file"]).read_text()
        self.sora = self.file["services"]["sora"]

    def test_compose_file_publishes_the_ports_of_the_configured_servers(self) -> None:
        served = ports(read(self.text))
        self.assertEqual({int(one.rpartition(":")[2]) for one in self.sora["ports"]}, set(served.values()))

    def test_compose_file_passes_on_the_variables_that_its_configuration_reads(self) -> None:
        self.assertLess(set(re.findall(r"env-or-default:(\w+)", self.text)), set(self.sora["environment"]))

    def test_compose_file_declares_every_secret_and_volume(self) -> None:
        for path in REFERENCE.findall(self.text):
            self.assertIn(Path(path).name, self.sora["secrets"])
        for service in self.file["services"].values():
            self.assertLessEqual(set(service["secrets"]), set(self.file["secrets"]))
            self.assertLessEqual({one.partition(":")[0] for one in service["volumes"]}, set(self.file["volumes"]))

    def test_docker_compose_accepts_the_example_compose_file(self) -> None:
        require("docker-compose")
        # Debian 12 has version 1, which does not know the name of the project yet.
        text = COMPOSE.read_text().replace("\nname: sora\n", "\n")
        command = ["docker-compose", "--file", "-", "config", "--quiet"]
        # It runs on the system's Python, which must not get the PYTHONPATH of trial's worker.
        done = subprocess.run(
            command, input=text, cwd=COMPOSE.parent, env=environment(), capture_output=True, text=True, check=False
        )
        self.assertEqual(done.returncode, 0, done.stderr)


class MailHostTests(unittest.SynchronousTestCase):
    def test_mail_host_has_all_its_volumes_and_no_privileges(self) -> None:
        [service] = yaml.safe_load((ETC.parent / "compose.yaml").read_text())["services"].values()
        self.assertEqual({one.rpartition(":")[2] for one in service["volumes"]}, set(MOUNT_POINTS.values()))
        self.assertEqual({"privileged", "cap_add"} & set(service), set())

    def test_page_of_rspamd_takes_any_free_port_of_loopback(self) -> None:
        [service] = yaml.safe_load((ETC.parent / "compose.yaml").read_text())["services"].values()
        self.assertEqual([one.split(":")[:2] for one in service["ports"] if "11334" in one], [["127.0.0.1", ""]])

    def test_plain_build_gives_the_store_alone(self) -> None:
        self.assertEqual(
            re.findall(r"(?m)^FROM .*", (ETC.parent / "Dockerfile").read_text())[-1], "FROM system AS store"
        )


class KubernetesTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.objects: list[Any] = list(yaml.safe_load_all(KUBERNETES.read_text()))
        [self.deployment] = (one for one in self.objects if one["kind"] == "Deployment")
        [settings] = (one for one in self.objects if one["kind"] == "ConfigMap")
        self.text = settings["data"]["sora.toml"]
        self.pod = self.deployment["spec"]["template"]["spec"]
        [self.container] = self.pod["containers"]

    def test_kubernetes_container_ports_match_the_configured_servers(self) -> None:
        named = {one["name"]: one["containerPort"] for one in self.container["ports"]}
        self.assertEqual(named, ports(read(self.text)))
        services = [one for one in self.objects if one["kind"] == "Service"]
        self.assertEqual(len(services), 3)
        for service in services:
            self.assertEqual(service["spec"]["selector"], self.deployment["spec"]["selector"]["matchLabels"])
            self.assertLessEqual({one["targetPort"] for one in service["spec"].get("ports", ())}, set(named))

    def test_kubernetes_tells_clients_the_ports_of_its_load_balancer(self) -> None:
        [public] = (one["spec"] for one in self.objects if one.get("spec", {}).get("type") == "LoadBalancer")
        told = {service.port for service in read(self.text).autoconfig.services}
        self.assertLessEqual({one["port"] for one in public["ports"]}, told)

    def test_kubernetes_probes_use_the_metrics_port(self) -> None:
        asked = {name: self.container[name]["httpGet"] for name in ("startupProbe", "livenessProbe", "readinessProbe")}
        self.assertEqual({one["port"] for one in asked.values()}, {"metrics"})
        self.assertEqual([one["path"] for one in asked.values()], ["/livez", "/livez", "/readyz"])

    def test_kubernetes_manifest_mounts_and_documents_every_secret(self) -> None:
        mounted = {one["mountPath"]: one["name"] for one in self.container["volumeMounts"]}
        volumes = {one["name"]: one for one in self.pod["volumes"]}
        self.assertEqual(set(mounted.values()), set(volumes))
        made = KUBERNETES.read_text()
        for path in map(Path, REFERENCE.findall(self.text)):
            secret = volumes[mounted[str(path.parent)]]["secret"]["secretName"]
            key = "" if secret == "sora-tls" else f"--from-file={path.name}"
            self.assertRegex(made, rf"create secret \w+ {secret} .*{re.escape(key)}")

    def test_kubernetes_manifests_pass_strict_schema_validation(self) -> None:
        require("kubernetes-validate")
        validation: Any = importlib.import_module("kubernetes_validate")
        for one in self.objects:
            validation.validate(one, validation.latest_version(), strict=True)
        with self.assertRaises(validation.ValidationError):
            validation.validate({**self.objects[0], "misspelt": 1}, validation.latest_version(), strict=True)


class ImageTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.configuration = read((ETC / "container.toml").read_text())

    def test_container_image_exposes_the_ports_of_its_servers(self) -> None:
        [exposed] = re.findall(r"(?m)^EXPOSE (.*)", (ETC.parent / "Dockerfile").read_text())
        self.assertEqual({int(port) for port in exposed.split()}, set(ports(self.configuration).values()))

    def test_container_image_uses_only_unprivileged_ports(self) -> None:
        required = [server for server in self.configuration.list_started_servers() if not server.optional]
        self.assertEqual(
            {server.type for server in required}, {"imap", "lmtp", "managesieve", "http_user_api", "http_api"}
        )
        self.assertGreater(min(ports(self.configuration)[server.name] for server in required), 1023)

    def test_server_takes_its_host_name_from_a_variable(self) -> None:
        for name in ("container.toml", "compose.toml"):
            settings = read((ETC / name).read_text(), {"SORA_HOSTNAME": "mail.example.org"})
            self.assertEqual(settings.process.hostname, "mail.example.org")

    def test_container_has_a_relay_only_if_its_variables_name_one(self) -> None:
        variables = {
            "SORA_RELAY_TYPE": "smtp",
            "SORA_RELAY_SMTP_HOST": "smtp.example.net:465",
            "SORA_RELAY_SMTP_USE_STARTTLS": "false",
            "SORA_RELAY_SMTP_USERNAME": "true",
            "SORA_RELAY_SMTP_PASSWORD": "secret",
        }
        for name in ("container.toml", "compose.toml"):
            text = (ETC / name).read_text()
            self.assertEqual(read(text).relay, RelaySection())
            self.assertEqual(read(text, dict.fromkeys(variables, "")).relay, RelaySection())
            relay = read(text, variables).relay
            assert relay.smtp_password is not None
            self.assertEqual(
                (relay.type, relay.servers, relay.smtp_username, relay.smtp_password.reveal()),
                ("smtp", ("smtp.example.net:465",), "true", "secret"),
            )
            self.assertEqual((relay.smtp_tls, relay.smtp_use_starttls), (True, False))

    def test_number_and_list_item_come_from_variables_and_survive_a_restore_of_the_files(self) -> None:
        variables = {"SORA_PASSWORD_MIN_LENGTH": "12", "SORA_IMAP_URL": "imaps://mail.example.org"}
        for path in (ETC / "container.toml", ETC / "compose.toml"):
            restored = HostFiles(path, {path: path.read_bytes()}, variables).relocate_files()[Path("/etc/sora.toml")]
            for settings in (read(path.read_text(), variables), read(restored.decode())):
                self.assertEqual(settings.auth.password_min_length, 12)
                self.assertEqual([service.port for service in settings.autoconfig.services], [993])
        self.assertEqual((self.configuration.auth.password_min_length, self.configuration.backup.place), (1, None))

    def test_wrong_value_of_a_relay_variable_is_refused_with_its_setting(self) -> None:
        with self.assertRaisesRegex(ConfigurationInvalid, r"relay\.smtp_tls: must be true or false"):
            read((ETC / "container.toml").read_text(), {"SORA_RELAY_SMTP_TLS": "no"})

    def test_docker_build_context_includes_only_explicitly_listed_files_of_the_etc_folder(self) -> None:
        patterns = [line for line in (ETC.parent / ".dockerignore").read_text().splitlines() if line[0] != "#"]
        self.assertEqual(patterns[0], "*")
        for pattern in patterns:
            if pattern.startswith("!etc"):
                self.assertTrue((ETC.parent / pattern[1:]).is_file(), pattern)
