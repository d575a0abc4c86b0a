"""`python -m bench --duties`: the list of all accounts as CSV, and the removal of a message from a third of them."""

import argparse
import json
import smtplib
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

from bench.measurement import wait_for_background_work
from bench.report import format_table, print_line
from bench.servers.server import HOST, find_free_ports, make_address
from bench.servers.sora import SoraServer, wait_for_work

_SIZES = (150, 15_000)
_CREATED_AT_ONCE = 1_000
_RECIPIENTS_AT_ONCE = 50
_API_KEY = "the key of this benchmark"
_SENDER = "x@forger.example"
_MESSAGE = f"From: {_SENDER}\r\nMessage-ID: <{{}}@forger.example>\r\nSubject: Pay\r\n\r\nPay now.\r\n"
# Every tenth account has a script that redirects, and each has signed in.
_USE_ACCOUNTS = """
INSERT INTO last_sign_ins SELECT id, now() FROM accounts ON CONFLICT DO NOTHING;
INSERT INTO scripts (account_id, name, text, hash, active)
SELECT id, 'rules', text, sha256(text), true
  FROM accounts, convert_to(format('if header :is "Subject" "x" { redirect "%s@example.net"; }', id), 'UTF8') AS text
 WHERE id % 10 = 0 ON CONFLICT DO NOTHING;
ANALYZE
"""


def _call_api(port: int, path: str, body: Any = None) -> tuple[bytes, float]:
    """Return the answer to a request, and the seconds that it has taken."""
    headers = {"Authorization": f"Bearer {_API_KEY}", "Content-Type": "application/json"}
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://{HOST}:{port}/api/v1{path}", data, headers)
    start = time.monotonic()
    with urllib.request.urlopen(request, timeout=600) as answer:  # noqa: S310  the server of this benchmark
        return answer.read(), time.monotonic() - start


def _measure_duties(server: SoraServer, port: int, account_count: int) -> dict[str, float]:
    recipients = [make_address(number) for number in range(1, account_count + 1, 3)]
    with smtplib.LMTP(*server.lmtp, local_hostname="bench") as client:
        for start in range(0, len(recipients), _RECIPIENTS_AT_ONCE):
            batch = recipients[start : start + _RECIPIENTS_AT_ONCE]
            client.sendmail(_SENDER, batch, _MESSAGE.format(account_count))
            # LMTP answers once for each recipient, and smtplib has read only the first answer.
            for _ in batch[1:]:
                client.getreply()
    sought = f"?message_id={account_count}@forger.example"

    def list_copies() -> list[str]:
        groups = json.loads(_call_api(port, f"/messages/copies{sought}")[0])["groups"]
        return [copy["id"] for group in groups for copy in group["copies"]]

    wait_for_work(lambda: len(recipients) - len(list_copies()), "records of the trace")
    with server.open_database() as database:
        database.execute(_USE_ACCOUNTS)
    wait_for_background_work([server])
    _call_api(port, "/account-overview?limit=20")
    table, listing = _call_api(port, "/account-overview.csv")
    preview = _call_api(port, f"/messages/copies{sought}")[1]
    answer, removing = _call_api(port, f"/messages/remove{sought}", {"copies": list_copies()})
    removal = json.loads(answer)
    if removal["copies"] != len(recipients) or table.count(b"\n") <= account_count:
        raise SystemExit(f"the removal or the list is incomplete: {removal}")
    undoing = _call_api(port, f"/removals/{removal['id']}/undo", {})[1]
    return {"the list as CSV": listing, "the preview": preview, "the removal": removing, "its undoing": undoing}


def run_duty_benchmark(options: argparse.Namespace) -> int:
    """Print the seconds of each duty, for a small and a large installation."""
    [port], results, count = find_free_ports(1), {}, 0
    settings = f'[servers.http_api]\naddr = "{HOST}:{port}"\napi_key = "{_API_KEY}"\n'
    with tempfile.TemporaryDirectory(prefix="mail-bench-", ignore_cleanup_errors=True) as folder:
        server = SoraServer(Path(folder), settings, workers=options.workers)
        try:
            server.set_up(user_count=0)
            for size in _SIZES:
                print_line(f"creating {size} accounts")
                for first in range(count + 1, size + 1, _CREATED_AT_ONCE):
                    server.add_users(first, min(size, first + _CREATED_AT_ONCE - 1))
                count, results[size] = size, _measure_duties(server, port, size)
        finally:
            server.stop()
    rows = [[name, *(f"{results[size][name]:.2f}" for size in _SIZES)] for name in results[count]]
    sys.stdout.write(format_table(["seconds", *(f"{size:,} accounts" for size in _SIZES)], rows, range(1, 3)) + "\n")
    if options.json is not None:
        options.json.write_text(json.dumps(results, indent=1) + "\n", "utf-8")
    return 0
