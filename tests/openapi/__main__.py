"""Starts a server and has Schemathesis call its HTTP APIs: `make test-openapi`, or `… ARGS='--phases stateful'`."""

import json
import os
import subprocess
import sys
import urllib.request
from pathlib import Path

from tests.openapi.schemas import forbid_undocumented_fields
from tests.support.lab import Lab
from tests.support.programs import free_ports

HOST = "127.0.0.1"
KEY = "a-key-for-tests"
SERVERS = """
[servers.http_api]
addr = "{host}:{admin}"
api_key = "{key}"

[servers.http_user_api]
addr = "{host}:{user}"
"""
HERE = Path(__file__).parent


def main(program: str, *arguments: str) -> int:
    """Return 0 if nothing was found."""
    admin, user = free_ports(2)
    with Lab(SERVERS.format(host=HOST, admin=admin, user=user, key=KEY)) as lab:
        account = lab.account()
        # The user API comes first, because the admin API's run deletes accounts.
        found = run_schemathesis(
            program, "user", f"{user}/user/v1", arguments, EMAIL=account.address, PASSWORD=account.password
        )
        return run_schemathesis(program, "admin", f"{admin}/api/v1", arguments, KEY=KEY) or found


def run_schemathesis(program: str, name: str, place: str, arguments: tuple[str, ...], **credentials: str) -> int:
    """Run Schemathesis on one API with the given credentials."""
    base = f"http://{HOST}:{place}"
    request = urllib.request.Request(f"{base}/openapi.json")  # noqa: S310  http only
    request.add_header("Authorization", f"Bearer {credentials.get('KEY', '')}")
    with urllib.request.urlopen(request, timeout=60) as answer:  # noqa: S310
        document = json.load(answer)
    forbid_undocumented_fields(document["components"])
    file = Path(os.environ.get("TMPDIR", "/tmp"), f"{name}.json")
    file.write_text(json.dumps(document))
    command = [program, "--config-file", str(HERE / f"{name}.toml"), "run", str(file), "--url", base, *arguments]
    # Schemathesis writes its findings into its working directory.
    return subprocess.run(
        command, cwd=file.parent, env={**os.environ, **credentials, "PYTHONPATH": str(HERE)}, check=False
    ).returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
