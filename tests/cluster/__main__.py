"""`make cluster`: starts a cell on loopback, and runs it until Ctrl-C."""

import argparse
import secrets
import shutil
import signal
import sys
from functools import partial

from tests.cluster.alerts import list_active_alerts
from tests.cluster.cell import FIRST_PORT, NODES, PROXY, CellFailure, LocalCell
from tests.cluster.programs import list_missing_programs
from tests.support.programs import BIN

ACCOUNT = "demo@example.org"


def describe_cell(cell: LocalCell, password: str) -> str:
    """Return how to use a running cell."""
    proxy, node, ports, folder = cell.addresses[PROXY], cell.addresses[NODES[0]], cell.ports, cell.directory
    patronictl = f"patronictl -c {folder}/db1/patroni.yml"
    return f"""
The cell runs. Ctrl-C stops it and deletes its data.

  account     {ACCOUNT}, password {password}
  webmail     https://{proxy}:{ports["https"]}/
  dashboard   https://{node}:{ports["admin"]}/dashboard, with the key in {folder}/secrets/api_key
  proxy       {proxy}: IMAP {ports["imaps"]} and POP3 {ports["pop3s"]} with TLS,
              LMTP {ports["lmtp"]}, ManageSieve {ports["managesieve"]}
  authority   {cell.ca_file}
  logs        {folder}/*/*.log

Try in another terminal:

  {BIN}/sora-admin --config {folder}/{NODES[0]}/sora.toml doctor replication
  {patronictl} list
  {patronictl} switchover
"""


def main() -> str | None:
    """Run the cell, and return why it could not start."""
    parser = argparse.ArgumentParser(prog="python -m tests.cluster", description=__doc__)
    parser.add_argument("--port", type=int, default=FIRST_PORT, help="the first of 20 ports")
    parser.add_argument("--check-alerts", action="store_true", help="let Prometheus watch for 75 seconds, and end")
    options = parser.parse_args()
    port = options.port
    if options.check_alerts and not shutil.which("prometheus"):
        return "prometheus is missing: apt-get install prometheus"
    if not 1024 <= port <= 65500:
        parser.error("the port must be between 1024 and 65500")
    if missing := list_missing_programs():
        return "\n".join(missing)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    cell = LocalCell(port)
    try:
        cell.start(partial(print, flush=True))
        password = secrets.token_urlsafe(9)
        cell.run_admin("accounts", "create", "--email", ACCOUNT, "--password-stdin", stdin=password)
        if options.check_alerts:
            targets = [f"{cell.addresses[host]}:{cell.ports['metrics']}" for host in (*NODES, PROXY)]
            alerts = list_active_alerts(targets, rounds=15)
            print(f"{len(alerts)} alerts are firing or pending")
            return "\n".join(alerts) or None
        print(describe_cell(cell, password), flush=True)
        signal.pause()
    except CellFailure as error:
        return str(error)
    except KeyboardInterrupt:
        pass
    finally:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        cell.stop()
    return None


if __name__ == "__main__":
    sys.exit(main())
