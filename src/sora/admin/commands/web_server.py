"""`sora-admin web-server`: prints the settings with which a web server passes requests on to sora."""

import click

from sora.admin.invocation import Invocation, exit_refused, pass_invocation
from sora.admin.terminal import print_text


@click.command(name="web-server")
@click.argument("kind", type=click.Choice(("nginx", "caddy", "traefik")))
@pass_invocation
def web_server(invocation: Invocation, *, kind: str) -> None:
    """Print the settings for an nginx or Caddy that has ports 80 and 443 of this host.

    With them, it passes on the webmail, JMAP, the settings for mail clients, and the requests by which sora gets its
    certificates. Those for Traefik are only for the host of compose.yaml.
    """
    from sora.host.setup import host
    from sora.host.setup.container_engine import WEB_SERVER_STEP
    from sora.host.setup.web_server import SETTINGS_MAKERS, find_routes

    configuration = invocation.load_configuration()
    routes = find_routes(configuration)
    if routes is None:
        step = WEB_SERVER_STEP if host.is_container_host() else "run `sora-admin quickstart DOMAIN --web-server` first"
        exit_refused(f"the webmail is not behind a web server: {step}")
    if host.is_container_host():
        try:
            # The settings name these files, also those of a domain that was added just now.
            host.run_program("run-service", "share-certificates")
        except host.HostCommandFailed as error:
            exit_refused(str(error))
    elif kind == "traefik":
        exit_refused("these settings are only for the host of compose.yaml: see operate/web-server.md in the manual")
    for line in SETTINGS_MAKERS[kind](configuration, routes).splitlines():
        print_text(line.expandtabs(4))
