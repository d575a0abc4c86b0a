"""Makes the settings with which nginx, Caddy or Traefik, on ports 80 and 443, passes requests on to sora.

sora orders its own certificates, because the web server also passes on the authority's requests. nginx shows the same
certificates, and a systemd unit reloads it when they change. Caddy orders its own. In front of the container, nginx
and Traefik read copies on the machine, and cron reloads them.
"""

import os
import socket
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import attrs

from sora.app.hostname import find_hostname
from sora.config.location import format_config_option
from sora.config.model import Configuration
from sora.config.servers import AUTOCONFIG, CHALLENGES
from sora.host.setup import container_engine as engine
from sora.host.setup import host
from sora.host.setup.configuration import TLS_FOLDER, find_certificate_files, find_proxied_webmail

CHALLENGE_PATH: Final = "/.well-known/acme-challenge/"
RELOAD_UNIT: Final = "sora-nginx.path"
# The import would break a Caddyfile whose only site has no braces, so it is taken back if Caddy refuses it.
_IMPORT_STEP: Final = (
    r"grep -qx 'import sora' {folder}/Caddyfile || (printf '\nimport sora\n' >> {folder}/Caddyfile;"
    " {caddy} adapt --config /etc/caddy/Caddyfile > /dev/null || ! sed -i '$d' {folder}/Caddyfile)"
)
_STEPS: Final = {
    "nginx": ("{print} > /etc/nginx/sites-enabled/sora", "nginx -t", "systemctl reload nginx"),
    "caddy": (
        "{print} > /etc/caddy/sora",
        _IMPORT_STEP.format(folder="/etc/caddy", caddy="caddy"),
        "systemctl reload caddy",
    ),
}
"""The commands that install the settings, for each web server."""
_CRON_STEP: Final = (
    f'echo "* * * * * root rm {engine.SHARED_CERTIFICATES}/changed 2> /dev/null && {{reload}}" > /etc/cron.d/sora-host'
)
_TRAEFIK_STEPS: Final = (
    "{print} > /etc/traefik/dynamic/sora.yaml",
    _CRON_STEP.format(reload="touch /etc/traefik/dynamic/sora.yaml"),
)
_MACHINE_STEPS: Final = {
    "nginx": (
        "{print} > /etc/nginx/conf.d/sora.conf",
        "nginx -t && systemctl reload nginx",
        _CRON_STEP.format(reload="systemctl reload nginx"),
    ),
    "caddy": _STEPS["caddy"],
    "traefik": _TRAEFIK_STEPS,
}
"""The same on the machine that runs the container."""
_NEIGHBOUR_STEPS: Final = {
    "nginx": (
        "{print} > $FOLDER/sora.conf",
        "docker exec $NAME nginx -s reload",
        _CRON_STEP.format(reload="docker exec $NAME nginx -s reload 2> /dev/null"),
    ),
    "caddy": (
        "{print} > $FOLDER/sora",
        # Often only the Caddyfile is mounted, and Caddy does not start with an import that it cannot find.
        "docker exec $NAME ls /etc/caddy/sora && "
        f"({_IMPORT_STEP.format(folder='$FOLDER', caddy='docker exec $NAME caddy')})",
        "docker exec $NAME caddy reload --config /etc/caddy/Caddyfile",
    ),
    "traefik": tuple(step.replace("/etc/traefik/dynamic", "$FOLDER") for step in _TRAEFIK_STEPS),
}
"""The same for a web server in another container."""
_HEADING: Final = "# From `sora-admin web-server {kind}`. Print it again when the host's name or its domains change.\n"
_NGINX_SERVER: Final = """
server {{
{listen}    server_name {name};
{body}}}
"""
_NGINX_LOCATION: Final = """\
    location {path} {{
        {passing};
        proxy_set_header Host $http_host;
{more}    }}
"""
_NGINX_WEBMAIL: Final = """\
        proxy_set_header X-Forwarded-For $remote_addr;
        proxy_set_header X-Forwarded-Proto $scheme;
        # For WebSockets and push.
        proxy_http_version 1.1;
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Connection $http_connection;
        proxy_buffering off;
        proxy_read_timeout 1h;
        # sora limits the size of uploads itself.
        proxy_request_buffering off;
        client_max_body_size 0;
"""
_NGINX_REDIRECT: Final = "    location / {\n        return 301 https://$host$request_uri;\n    }\n"
_TRAEFIK_HEAD: Final = """\
# This is for the directory of Traefik's file provider.
http:
  middlewares:
    sora-https:
      redirectScheme: {scheme: https, permanent: true}
  routers:
"""
_TRAEFIK_PRIORITY: Final = 1000
"""That of sora's router for challenges. The default is the length of a router's rule."""
# With allowACMEByPass, Traefik's own router loses to each longer rule. A redirect can bring challenges to port 443.
_TRAEFIK_OWN_CHALLENGES: Final = f"""\
    # If Traefik has an httpChallenge, its entry point on port 80 needs `allowACMEByPass: true` (from Traefik 2.11.9 and
    # 3.1.3), or sora gets no certificates. The next two routers then keep Traefik's own orders working.
    # IF ANOTHER SERVICE ORDERS CERTIFICATES ITSELF, give its router for challenges `priority: {_TRAEFIK_PRIORITY}`.
    # Without an httpChallenge, Traefik logs that it ignores these two routers, and you can delete them.
    sora-other-challenges:
      rule: "PathPrefix(`{CHALLENGE_PATH}`)"
      service: acme-http@internal
      priority: {_TRAEFIK_PRIORITY - 1}
      tls: {{}}
    sora-other-challenges-plain:
      rule: "PathPrefix(`{CHALLENGE_PATH}`)"
      service: acme-http@internal
      priority: {_TRAEFIK_PRIORITY - 1}
"""
_TRAEFIK_ROUTER: Final = """\
    sora-{name}:
      rule: "{rule}"
      service: sora-{service}
"""
_RELOAD_PATH: Final = """\
[Unit]
Description=Watch the certificates that nginx shares with sora

[Path]
PathChanged={folder}

[Install]
WantedBy=multi-user.target
"""
_RELOAD_SERVICE: Final = """\
[Unit]
Description=Reload nginx for a new certificate of sora
StartLimitIntervalSec=0

[Service]
Type=oneshot
# Several files change together.
ExecStart=sleep 10
ExecStart=systemctl try-reload-or-restart nginx.service
"""


@attrs.frozen(kw_only=True)
class WebRoutes:
    """The names that the web server serves for sora, and the addresses to which it passes their requests."""

    hostname: str
    webmail: str
    challenges: str | None
    """The address of the server that answers the authority; None if sora orders no certificates."""
    autoconfig: str | None
    autoconfig_names: tuple[str, ...]
    """The hosts at which mail clients ask for their settings."""


def find_routes(configuration: Configuration) -> WebRoutes | None:
    """Return the routes of a configuration; None if its webmail is not behind a web server on this host."""
    webmail, ordered = find_proxied_webmail(configuration), configuration.active_letsencrypt
    if webmail is None:
        return None
    challenges, autoconfig = (
        next((one.addr for one in configuration.list_started_servers(type) if one.addr.startswith("127.")), None)
        for type in (CHALLENGES, AUTOCONFIG)
    )
    address = webmail.addr
    if host.is_container_host():
        address = engine.format_upstream(address)
        # That server also answers the authority.
        servers = configuration.list_started_servers(AUTOCONFIG)
        challenges = autoconfig = next((engine.format_upstream(one.addr) for one in servers if not one.tls), None)
    return WebRoutes(
        hostname=find_hostname(configuration),
        webmail=address,
        challenges=challenges if ordered is not None else None,
        autoconfig=autoconfig,
        autoconfig_names=ordered.autoconfig_names if ordered is not None and autoconfig is not None else (),
    )


def _list_webmail_names(configuration: Configuration, routes: WebRoutes) -> list[str]:
    """Return the host's name, and its further names that have a certificate."""
    ordered = configuration.active_letsencrypt
    return list(dict.fromkeys((routes.hostname, *(ordered.domains if ordered is not None else ()))))


def _has_ipv6() -> bool:
    """Tell whether this host has IPv6. Otherwise nginx would not start with such an address."""
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError:
        return False
    return True


def _find_served_files(configuration: Configuration, hostname: str) -> tuple[Path, Path]:
    """Return the certificate and its key: those that the configuration names, or else those of quickstart."""
    tls = configuration.tls
    if configuration.active_letsencrypt is None and tls.cert_file is not None and tls.key_file is not None:
        certificate, key = tls.cert_file.absolute(), tls.key_file.absolute()
    else:
        certificate, key = find_certificate_files(configuration, hostname)
    if host.is_container_host() and (configuration.active_letsencrypt is not None or key.parent == TLS_FOLDER):
        return engine.SHARED_CERTIFICATES / certificate.name, engine.SHARED_CERTIFICATES / key.name
    return certificate, key


def _format_heading(kind: str) -> str:
    """Return the comment above the settings. In the container, it has the commands that install them."""
    heading = _HEADING.format(kind=kind)
    if not host.is_container_host():
        return heading
    lines, steps = ["Run this on the machine, as root, beside compose.yaml:"], _MACHINE_STEPS[kind]
    if engine.find_web_server_place() == "container":
        network, folder = f"{os.environ.get('SORA_PROJECT') or 'sora-host'}_default", engine.SHARED_CERTIFICATES
        mount = "the Caddyfile's directory as /etc/caddy" if kind == "caddy" else f"the volume {folder}:{folder}:ro"
        lines[:0] = [
            f"Give the web server's container the external network {network}, and {mount}.",
            "Set NAME to its name, and FOLDER to the full path of the machine's directory that has its sites.",
        ]
        steps = _NEIGHBOUR_STEPS[kind]
    lines += [f"  {step.format(print=f'docker compose exec -T mail sora-admin web-server {kind}')}" for step in steps]
    return heading + "".join(f"# {line}\n" for line in lines)


def _format_nginx_location(path: str, address: str | None, more: str = "") -> str:
    passing = [f"proxy_pass http://{address}"]
    if host.is_container_host() and engine.find_web_server_place() == "container":
        # With a variable, nginx follows the container to a new address, and also starts without it.
        passing = [
            f"resolver {engine.find_name_server()} valid=5s ipv6=off",
            f"set $sora {address}",
            "proxy_pass http://$sora",
        ]
    return _NGINX_LOCATION.format(path=path, passing=";\n        ".join(passing), more=more)


def make_nginx_settings(configuration: Configuration, routes: WebRoutes) -> str:
    """Return the `server` blocks for nginx."""
    addresses = ("", "[::]:") if _has_ipv6() else ("",)
    plain, secure = ("".join(f"    listen {one}{port};\n" for one in addresses) for port in ("80", "443 ssl"))
    challenges = ""
    if routes.challenges is not None:
        challenges = _format_nginx_location(CHALLENGE_PATH, routes.challenges)

    def format_certificate(name: str) -> str:
        certificate, key = _find_served_files(configuration, name)
        return f'    ssl_certificate "{certificate}";\n    ssl_certificate_key "{key}";\n'

    names = _list_webmail_names(configuration, routes)
    blocks = [_NGINX_SERVER.format(listen=plain, name=" ".join(names), body=challenges + _NGINX_REDIRECT)]
    webmail = _format_nginx_location("/", routes.webmail, _NGINX_WEBMAIL)
    blocks += [
        _NGINX_SERVER.format(listen=secure, name=name, body=format_certificate(name) + webmail) for name in names
    ]
    for name in routes.autoconfig_names:
        body = format_certificate(name) + challenges
        body += _format_nginx_location("/", routes.autoconfig)
        blocks.append(_NGINX_SERVER.format(listen=plain + secure, name=name, body=body))
    return _format_heading("nginx") + "".join(blocks)


def make_caddy_settings(configuration: Configuration, routes: WebRoutes) -> str:
    """Return the sites for a Caddyfile. Caddy names the client, and passes on WebSockets and uploads, by default."""
    names = _list_webmail_names(configuration, routes)
    sites = {", ".join(names): f"\treverse_proxy {routes.webmail}\n"}
    if routes.autoconfig_names:
        sites[", ".join(routes.autoconfig_names)] = f"\treverse_proxy {routes.autoconfig}\n"
    if routes.challenges is not None:
        # Caddy answers the challenges of its own orders before it looks at these routes.
        sites[", ".join(f"http://{name}" for name in (*names, *routes.autoconfig_names))] = (
            f"\thandle {CHALLENGE_PATH}* {{\n\t\treverse_proxy {routes.challenges}\n\t}}\n"
            "\thandle {\n\t\tredir https://{host}{uri} 308\n\t}\n"
        )
    return _format_heading("caddy") + "".join(f"\n{site} {{\n{body}}}\n" for site, body in sites.items())


def make_traefik_settings(configuration: Configuration, routes: WebRoutes) -> str:
    """Return a dynamic configuration for Traefik. It names no entry point and no resolver, so it suits any."""

    def format_routers(service: str, hosts: Sequence[str], condition: str = "", plain: str = "", both: str = "") -> str:
        rule = f"({' || '.join(f'Host(`{name}`)' for name in hosts)}){condition}"
        return "".join(
            _TRAEFIK_ROUTER.format(name=name, rule=rule, service=service) + both + more
            for name, more in ((service, "      tls: {}\n"), (f"{service}-plain", plain))
        )

    names = _list_webmail_names(configuration, routes)
    all_names, addresses = [*names, *routes.autoconfig_names], {"webmail": routes.webmail}
    text = _TRAEFIK_HEAD + format_routers("webmail", names, plain="      middlewares: [sora-https]\n")
    if routes.autoconfig is not None and routes.autoconfig_names:
        text += format_routers("autoconfig", routes.autoconfig_names)
        addresses["autoconfig"] = routes.autoconfig
    if routes.challenges is not None:
        priority = f"      priority: {_TRAEFIK_PRIORITY}\n"
        text += format_routers("challenges", all_names, f" && PathPrefix(`{CHALLENGE_PATH}`)", both=priority)
        text += _TRAEFIK_OWN_CHALLENGES
        addresses["challenges"] = routes.challenges
    text += "  services:\n"
    for service, address in addresses.items():
        text += f'    sora-{service}:\n      loadBalancer:\n        servers: [{{url: "http://{address}"}}]\n'
    text += "tls:\n  certificates:\n"
    for certificate, key in dict.fromkeys(_find_served_files(configuration, name) for name in all_names):
        text += f'    - certFile: "{certificate}"\n      keyFile: "{key}"\n'
    return _format_heading("traefik") + text


SETTINGS_MAKERS: Final = {"nginx": make_nginx_settings, "caddy": make_caddy_settings, "traefik": make_traefik_settings}


def make_reload_units(configuration: Configuration) -> dict[str, str]:
    """Return the systemd units, by name, that reload nginx for new certificates; none if it shows none of sora's."""
    routes = find_routes(configuration)
    if routes is None or not host.has_program("nginx"):
        return {}
    folder = _find_served_files(configuration, routes.hostname)[0].parent
    return {RELOAD_UNIT: _RELOAD_PATH.format(folder=folder), "sora-nginx.service": _RELOAD_SERVICE}


def format_advice(configuration: Configuration, config: Path | None, *, whole: bool = False) -> Iterator[str]:
    """Yield the commands for the installed web servers, if the webmail is behind one; `whole`: and their settings."""
    routes = find_routes(configuration)
    if routes is None:
        return
    if host.is_container_host():
        if engine.find_web_server_place() == "none":
            yield f"\nSo that the web server reaches this container, {engine.WEB_SERVER_STEP}."
        yield f"\n{engine.WEB_SERVER_ADVICE}"
        return
    installed = [kind for kind in _STEPS if host.has_program(kind)]
    for kind in installed or _STEPS:
        yield f"\nIf {kind} has ports 80 and 443, this lets it pass requests on to sora:\n"
        command = f"sora-admin web-server {kind}{format_config_option(config)}"
        yield from (step.format(print=command) for step in _STEPS[kind])
        if whole:
            yield f"\n{SETTINGS_MAKERS[kind](configuration, routes).rstrip()}"
    if not installed:
        yield "\nFor another web server, see operate/web-server.md in the manual."
