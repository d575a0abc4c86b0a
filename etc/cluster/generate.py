"""Writes the files of each host of a cell: `python3 generate.py cluster.toml OUTPUT [FIRST]`. It needs `openssl`.

OUTPUT gets a folder for each host. It also keeps the secrets and the certificate authority, so that the files of a
later run work together with those of an earlier one. For a further cell, FIRST is the OUTPUT of the first one.
"""

import ipaddress
import json
import os
import re
import secrets
import subprocess
import sys
import tomllib
from base64 import b64encode
from pathlib import Path
from string import Template
from typing import Any

TEMPLATES = Path(__file__).parent
ROLES = ("database", "node", "proxy")
SECRETS = (
    "superuser_password",
    "replication_password",
    "database_password",
    "cluster_key",
    "api_key",
    "s3_access_key",
    "s3_secret_key",
)
"""Files in OUTPUT/secrets. A missing one gets a random value."""
CERTIFICATE_DAYS = 3650


def generate_files(values: dict[str, Any], output: Path, first: Path | None = None) -> None:
    """Write the files of all hosts. Raises `ValueError` and `KeyError` for wrong and missing values."""
    hosts = values["hosts"]
    check_hosts(hosts, values["network"])
    output.mkdir(mode=0o700, parents=True, exist_ok=True)
    if first is not None:
        share_authority(first / "secrets", output / "secrets")
    # The proxies belong to the first cell.
    roles = ROLES if first is None else ("database", "node")
    databases, members = hosts["database"], hosts["node"] | (hosts["proxy"] if first is None else {})
    shared = {
        "trusted_proxies": list(hosts["proxy"].values()),
        **values,
        **load_secrets(output / "secrets"),
        **{f"{role}_addresses": list(hosts[role].values()) for role in ROLES},
        "etcd_enable_v2": values["etcd_api"] == "etcd",
        "etcd_clients": [f"{address}:{values['etcd_port']}" for address in databases.values()],
        "etcd_peers": ",".join(f"{name}=https://{ip}:{values['etcd_peer_port']}" for name, ip in databases.items()),
        "cluster_peers": [f"{address}:{values['cluster_port']}" for address in members.values()],
    }
    for role in roles:
        for host, address in hosts[role].items():
            own = {"host": host, "address": address}
            for name, value in shared.items():
                # JSON's lists and numbers are valid in TOML and YAML.
                own[name] = Template(value).safe_substitute(own) if isinstance(value, str) else json.dumps(value)
            issue_certificate(output, host, address, is_client=role == "database")
            for template in (TEMPLATES / role).iterdir():
                write_private_file(output / host / template.name, Template(template.read_text()).substitute(own))


def share_authority(first: Path, own: Path) -> None:
    """Give a further cell the first one's API key, and its certificate authority, which the proxies trust."""
    own.mkdir(mode=0o700, exist_ok=True)
    for name in ("ca.pem", "ca.key", "api_key"):
        write_private_file(own / name, (first / name).read_text())


def check_hosts(hosts: dict[str, dict[str, str]], network: str) -> None:
    """Raise `ValueError` unless the hosts can form a cell."""
    if len(hosts["database"]) < 3:
        raise ValueError("[hosts.database] needs three hosts: with fewer, one fault stops all mail")
    pairs = [pair for role in ROLES for pair in hosts[role].items()]
    for host, address in pairs:
        if not re.fullmatch(r"[a-z][a-z0-9-]*", host) or host == "secrets":
            raise ValueError(f"{host!r} cannot be the name of a host: use small letters, digits and hyphens")
        if ipaddress.IPv4Address(address) not in ipaddress.IPv4Network(network):
            raise ValueError(f"{host} has the address {address}, which is not in the network {network}")
        if sum(host == other[0] or address == other[1] for other in pairs) > 1:
            raise ValueError(f"the name {host} or the address {address} is used twice")


def load_secrets(folder: Path) -> dict[str, str]:
    """Return the secrets by name, and create the missing ones."""
    folder.mkdir(mode=0o700, exist_ok=True)
    for name in SECRETS:
        if not (folder / name).exists():
            is_base64 = name == "cluster_key"
            write_private_file(
                folder / name, b64encode(os.urandom(32)).decode() if is_base64 else secrets.token_hex(24)
            )
    return {name: (folder / name).read_text().strip() for name in SECRETS}


def issue_certificate(output: Path, host: str, address: str, *, is_client: bool = False) -> None:
    """Write host.pem, host.key and ca.pem into a host's folder. `is_client`: for etcd and Patroni, too."""
    authority, folder = output / "secrets", output / host
    folder.mkdir(mode=0o700, exist_ok=True)
    if not (authority / "ca.pem").exists():
        _create_certificate(authority / "ca", "sora cluster", ["critical,CA:TRUE", "keyUsage=critical,keyCertSign"])
    extensions = [
        "CA:FALSE",
        # etcd also compares the address that a peer connects from, which on loopback is 127.0.0.1.
        f"subjectAltName=IP:{address},IP:127.0.0.1",
        f"extendedKeyUsage=serverAuth{',clientAuth' if is_client else ''}",
    ]
    _create_certificate(
        folder / "host", address, extensions, "-CA", authority / "ca.pem", "-CAkey", authority / "ca.key"
    )
    write_private_file(folder / "ca.pem", (authority / "ca.pem").read_text())


def _create_certificate(stem: Path, subject: str, extensions: list[str], *signer: str | Path) -> None:
    """Write STEM.key and STEM.pem. The first extension is the value of basicConstraints."""
    command: list[str | Path] = ["openssl", "req", "-x509", "-noenc", "-newkey", "ec"]
    command += ["-pkeyopt", "ec_paramgen_curve:P-256", "-days", str(CERTIFICATE_DAYS), "-subj", f"/CN={subject}"]
    command += ["-keyout", f"{stem}.key", "-out", f"{stem}.pem", *signer]
    for extension in (f"basicConstraints={extensions[0]}", *extensions[1:]):
        command += ["-addext", extension]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise OSError(f"openssl cannot write {stem}.pem: {result.stderr.strip()}")


def write_private_file(path: Path, text: str) -> None:
    """Write a file that only its owner can read."""
    path.touch(mode=0o600)
    path.write_text(text)


def main(arguments: list[str]) -> str | None:
    """Run the command, and return its error."""
    if len(arguments) not in (2, 3):
        return __doc__
    try:
        generate_files(tomllib.loads(Path(arguments[0]).read_text()), *map(Path, arguments[1:]))
    except KeyError as error:
        return f"{arguments[0]}: {error} is missing"
    except (OSError, ValueError) as error:
        return f"{arguments[0]}: {error}"
    return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
