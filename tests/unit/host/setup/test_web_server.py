"""The advice for a web server in front of the webmail."""

import re
import subprocess
from pathlib import Path

import yaml
from twisted.trial import unittest

from sora.config.load import SecretRequirement, parse_configuration
from sora.host.setup import container_engine as engine
from sora.host.setup import host, web_server
from tests.support.programs import CHECKOUT
from tests.unit.host.container.example_host import make_host_text

BEHIND_WEB_SERVER = """
[process]
hostname = "mail.example.org"
[servers.webmail]
type = "http_user_api"
addr = "127.0.0.1:8080"
webmail = true
trusted_networks = ["127.0.0.1"]
"""
TOPICS = ["If nginx has", "If caddy has", "For another web server"]


class AdviceTests(unittest.SynchronousTestCase):
    def list_topics(self, *installed: str) -> list[str]:
        self.patch(host, "has_program", installed.__contains__)
        self.patch(web_server, "format_config_option", lambda _: "")
        advice = "".join(web_server.format_advice(parse_configuration(BEHIND_WEB_SERVER), None))
        return [topic for topic in TOPICS if topic in advice]

    def test_advice_is_only_for_the_installed_web_server(self) -> None:
        self.assertEqual(self.list_topics("nginx"), ["If nginx has"])

    def test_advice_names_both_web_servers_and_the_manual_if_neither_is_installed(self) -> None:
        self.assertEqual(self.list_topics(), TOPICS)


class ContainerSettingsTests(unittest.SynchronousTestCase):
    def make_settings(self, kind: str, place: str, text: str = "") -> str:
        self.patch(host, "is_container_host", lambda: True)
        self.patch(engine, "find_web_server_place", lambda: place)
        self.patch(engine, "find_name_server", lambda: "127.0.0.11")
        configuration = parse_configuration(
            text or make_host_text(has_web_server=True), secrets=SecretRequirement.WHEN_NEEDED
        )
        routes = web_server.find_routes(configuration)
        assert routes is not None
        return web_server.SETTINGS_MAKERS[kind](configuration, routes)

    def test_settings_name_only_ports_aliases_and_folders_that_compose_provides(self) -> None:
        services = yaml.safe_load((CHECKOUT / "etc/host/web-server.yaml").read_text())["services"]
        published = {port.rpartition(":")[0] for port in services["web-server-machine"]["ports"]}
        [alias] = services["web-server-container"]["networks"]["default"]["aliases"]
        for place, name in (("machine", "127.0.0.1"), ("container", alias)):
            [volume] = services[f"web-server-{place}"]["volumes"]
            for kind in web_server.SETTINGS_MAKERS:
                text = self.make_settings(kind, place)
                self.assertEqual(
                    set(re.findall(r"[\w.-]+:\d{4}", text)), {one.replace("127.0.0.1", name) for one in published}
                )
                self.assertLessEqual(set(re.findall(r'"(/.*)/.*\.pem"', text)), {volume.partition(":")[0]})

    def test_nginx_in_a_container_resolves_the_name_at_each_request(self) -> None:
        self.assertEqual(
            set(re.findall("proxy_pass (.*);", self.make_settings("nginx", "container"))), {"http://$sora"}
        )

    def test_traefik_gives_sora_its_challenges_and_keeps_all_others_on_both_ports(self) -> None:
        routers = yaml.safe_load(self.make_settings("traefik", "machine"))["http"]["routers"].values()
        ranked = sorted((one["priority"], one["service"], "tls" in one) for one in routers if "priority" in one)
        services = ((999, "acme-http@internal"), (1000, "sora-challenges"))
        self.assertEqual(ranked, [(*service, has_tls) for service in services for has_tls in (False, True)])

    def test_import_that_caddy_refuses_is_taken_back(self) -> None:
        folder = Path(self.mktemp())
        folder.mkdir()
        (folder / "Caddyfile").write_text("example.org\nfile_server")
        steps = "\n".join(re.findall("(?m)^#   (.*)", self.make_settings("caddy", "container")))
        subprocess.run(["sh", "-c", f'FOLDER=.; docker() {{ [ "$3" != adapt ]; }}\n{steps}'], cwd=folder, check=False)
        self.assertEqual((folder / "Caddyfile").read_text(), "example.org\nfile_server\n")

    def test_caddyfile_gets_one_import_on_its_own_line_and_only_if_caddy_sees_the_file(self) -> None:
        folder = Path(self.mktemp())
        folder.mkdir()
        (folder / "Caddyfile").write_text("}")
        steps = "\n".join(re.findall("(?m)^#   (.*)", self.make_settings("caddy", "container")))
        for result, expected in (("false", "}"), ("true", "}\nimport sora\n"), ("true", "}\nimport sora\n")):
            subprocess.run(["sh", "-c", f"FOLDER=.; docker() {{ {result}; }}\n{steps}"], cwd=folder, check=False)
            self.assertEqual((folder / "Caddyfile").read_text(), expected)

    def test_only_caddy_needs_no_volume_with_certificates(self) -> None:
        kinds = [kind for kind in web_server.SETTINGS_MAKERS if "volume" not in self.make_settings(kind, "container")]
        self.assertEqual(kinds, ["caddy"])

    def test_certificate_of_quickstart_is_read_from_its_copy_and_another_from_its_own_path(self) -> None:
        for folder, expected in (("/etc/sora/tls", engine.SHARED_CERTIFICATES), ("/srv/tls", "/srv/tls")):
            tls = f'[tls]\ncert_file = "{folder}/tls-cert.pem"\nkey_file = "{folder}/tls-key.pem"\n'
            self.assertIn(f'"{expected}/tls-key.pem"', self.make_settings("nginx", "machine", BEHIND_WEB_SERVER + tls))

    def test_advice_names_the_variable_only_while_it_is_unset(self) -> None:
        self.patch(host, "is_container_host", lambda: True)
        for place in engine.WEB_SERVER_PLACES:
            self.patch(engine, "find_web_server_place", lambda place=place: place)
            advice = "".join(web_server.format_advice(parse_configuration(BEHIND_WEB_SERVER), None))
            self.assertEqual(engine.WEB_SERVER_VARIABLE in advice, place == "none")
